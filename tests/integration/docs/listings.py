"""Import the files that a guide prints, so that a test runs the reader's own copy."""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from tests.integration.docs.pages import ROOT, edit, read_blocks, write_earlier_files, write_files


@contextlib.contextmanager
def listings(page: str, directory: Path) -> Iterator[None]:
    """Write the files of a page under `docs` to a directory, enter it, and make them importable."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(directory)
        write_earlier_files(ROOT / "docs" / page)
        write_files(ROOT / "docs" / page)
        patch.syspath_prepend(directory)
        names = [file.stem for file in directory.glob("*.py")]
        for name in names:  # Several guides have a `payments.py`.
            patch.delitem(sys.modules, name, raising=False)
        try:
            yield
        finally:
            for name in names:
                sys.modules.pop(name, None)


def run_until_defined(page: str, name: str) -> Any:
    """Run the untitled blocks of a page under `docs` until one defines `name`, and return them as a module."""
    module = ModuleType("__main__")
    for block in read_blocks(ROOT / "docs" / page):
        is_part_of_script = block.language == "python" and not block.title and not block.no_run
        if is_part_of_script:
            exec(compile("\n" * block.line + block.text, block.page, "exec"), vars(module))
        if hasattr(module, name):
            return module
    raise AssertionError(f"{page} doesn't define {name}")


def extend(name: str, text: str) -> None:
    """Add code to the end of a file that a page has written."""
    with Path(name).open("a", encoding="utf-8") as source:
        source.write(text)


def die_after_first_delivery(name: str) -> None:
    """Let the `bank` of a file kill the first process that it has served, before that process gets its receipt."""
    extend(
        name,
        """
import os, pathlib, signal

def deliver_and_die(key, deliver=bank.deliver):
    receipt = deliver(key)
    if not os.path.exists("killed"):
        pathlib.Path("killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
    return receipt

bank.deliver = deliver_and_die
""",
    )


def terminate_during_delivery(name: str, provider: str) -> None:
    """Let a provider send SIGTERM to its own process, and answer only once the journal has been told to close."""
    extend(
        name,
        f"""
import os, signal, threading
import journal

closing = threading.Event()

def announce_and_close(j, close=journal.Journal.close):
    closing.set()
    close(j)

def terminate_and_deliver(key, deliver={provider}.deliver):
    os.kill(os.getpid(), signal.SIGTERM)
    closing.wait()
    return deliver(key)

journal.Journal.close = announce_and_close
{provider}.deliver = terminate_and_deliver
""",
    )


def apply_diffs(page: str) -> None:
    """Make the changes in the `diff` blocks of a page under `docs`, each in the one file that has its old lines."""
    diffs = [block.text for block in read_blocks(ROOT / "docs" / page) if block.language == "diff"]
    for hunk in "@@\n".join(diffs).split("@@\n"):
        lines = hunk.splitlines(keepends=True)
        old, new = ("".join(line[1:] for line in lines if line[0] != sign) for sign in "+-")
        (file,) = [file for file in Path().glob("*.py") if old in file.read_text(encoding="utf-8")]
        edit(file.name, old, new)

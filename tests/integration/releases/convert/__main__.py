"""Converts a journal of format 1 or 2, or one that App has used, to a new local journal.

The old journal is only read. "Convert a journal" in docs/internals/format.md shows how to run this.
"""

# The converter uses the library's internals, so the manual runs it from a pinned commit. Move the pin after any change.

import argparse
import contextlib
import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import format_2
import jobs
import reading
import writing
from dump import ConversionError

import journal
from journal._base.support.files import flush


def parse_arguments() -> argparse.Namespace:
    """Return the command's arguments."""
    parser = argparse.ArgumentParser(prog="convert", description=__doc__)
    parser.add_argument("old", help="the old journal's directory or PostgreSQL URL")
    parser.add_argument("new", help="a directory that doesn't exist yet")
    parser.add_argument("--pruned-keys", type=Path, metavar="FILE", help="format 2: the keys of the pruned effects")
    parser.add_argument("--forget-pruned", action="store_true", help="format 2: treat any other pruned key as new")
    return parser.parse_args()


def check_target(text: str) -> Path:
    """Return the path of the new journal. Raise if we can't create it, or would overwrite something."""
    if "://" in text:
        raise ConversionError(
            "The new journal has to be local. Convert to a directory, and then run `journal store move DIRECTORY URL`."
        )
    new = Path(os.path.abspath(text))
    if os.path.lexists(new):
        raise ConversionError(f"{new} already exists. Choose a directory that doesn't.")
    if not new.parent.is_dir():
        raise ConversionError(f"The directory {new.parent} doesn't exist. Create it first.")
    return new


@contextlib.contextmanager
def work_directory(new: Path) -> Iterator[Path]:
    """Provide a private directory beside the target, so that a rename can put the result in place."""
    work = Path(f"{new}.converting")
    try:
        work.mkdir(mode=0o700)
    except FileExistsError:
        raise ConversionError(
            f"{work} exists, so another conversion is running or was killed. If it has ended, delete that directory."
        ) from None
    try:
        yield work
    finally:
        shutil.rmtree(work)


def convert(options: argparse.Namespace) -> list[str]:
    """Convert the journal, and return the lines of a report."""
    new = check_target(options.new)
    history = Path(f"{new}.jobs.jsonl")
    if os.path.lexists(history):
        raise ConversionError(f"{history} already exists. If it's left from an interrupted conversion, delete it.")
    kind = reading.find_kind(options.old)
    with work_directory(new) as work:
        dump = reading.read(options.old, kind, work)
        if kind == "jobs":
            contents = jobs.convert(dump)
        else:
            contents = format_2.convert(dump, options.pruned_keys, forget_pruned=options.forget_pruned)
        writing.write(work / "journal", dump.header(), contents)
        with journal.open(work / "journal", readonly=True) as j:
            unfinished = [f"Unfinished effect ({each.phase}): {each.key!r}" for each in j.unfinished()]

        if contents.history is not None:
            (work / "history").touch(mode=0o600)  # It has the jobs' inputs and results.
            with (work / "history").open("wb") as file:
                file.writelines(contents.history)
            flush(str(work / "history"))
            (work / "history").rename(history)
            contents.notes.append(f"The history of the jobs is in {history}.")
        (work / "journal").rename(new)  # This comes last, so that everything is complete if the journal exists.
        flush(str(new.parent))
    done = f"Converted the journal to {new}. Rename the old directory or schema now, so that no program uses it again."
    status = f"Run `journal status {shlex.quote(str(new))}`. It also lists uncertain effects, which may have happened."
    return [done, *contents.notes, *unfinished, status]


if __name__ == "__main__":
    try:
        report = convert(parse_arguments())
    except (ConversionError, journal.JournalError, OSError) as error:
        sys.exit(f"The conversion failed. {error}")
    print(*report, sep="\n")

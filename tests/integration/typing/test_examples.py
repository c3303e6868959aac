"""The programs that users copy pass the strict modes of mypy and pyright."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.docs.pages import ROOT, read_blocks, write_earlier_files, write_files

PAGES = [
    "start/tutorial",
    "guides/service",
    "guides/processes",
    "guides/sync",
    "guides/testing",
    "guides/consumers",
    "integrations/webhooks",
]
"""The tutorials and service guides."""

SERVICES = ["bank", "billing", "shop", "tags"]
"""The directories in `docs/examples`, apart from the ticket service."""


@pytest.fixture
def examples(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a directory with the programs of the README, the examples and `PAGES`, and return it."""
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "README.md")
    assert sorted(file.name for file in tmp_path.glob("*.py")) == ["payouts.py", "saga.py", "shop.py", "web.py"]
    Path("payouts.py").rename("readme_payouts.py")  # An example has the same name.
    shutil.copytree(ROOT / "docs/examples/tickets", tmp_path, dirs_exist_ok=True)
    for name in ("badges.py", "cron/newsletter.py", "cron/payouts.py", "cron/sheet.py"):
        shutil.copy(ROOT / "docs/examples" / name, tmp_path)
    for name in SERVICES:
        shutil.copytree(ROOT / "docs/examples" / name, tmp_path / f"example_{name}")
        make_package(tmp_path / f"example_{name}")
    for name in PAGES:
        write_package(ROOT / f"docs/{name}.md", tmp_path / re.sub(r"[/-]", "_", name))
    return tmp_path


def write_package(page: Path, package: Path) -> None:
    """Write the programs of `page` as a package."""
    package.mkdir()
    with contextlib.chdir(package):
        write_earlier_files(page)
        write_files(page)
    blocks = [block for block in read_blocks(page) if not block.no_run.startswith(("quoted from ", "a fragment"))]
    untitled = [block.text for block in blocks if block.language == "python" and not block.title]
    (package / "__main__.py").write_text("\n".join(untitled), encoding="utf-8")
    make_package(package)


def make_package(package: Path) -> None:
    """Turn a directory of programs into a package, because several examples have files of the same name."""
    files = list(package.glob("*.py"))
    modules = "|".join(re.escape(file.stem) for file in files)
    for file in files:
        source = file.read_text(encoding="utf-8")
        source = re.sub(rf"(?m)^from ({modules}) import", r"from .\1 import", source)
        source = re.sub(rf"(?m)^import ({modules})$", r"from . import \1", source)
        file.write_text(source, encoding="utf-8")
        file.rename(file.with_stem(file.stem.replace(".", "_")))  # `gunicorn.conf` is not a module name.
    (package / "__init__.py").touch()


def check(*arguments: str) -> None:
    done = subprocess.run([sys.executable, "-m", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow(nightly=True)
def test_strict_mypy_accepts_the_examples(examples: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One run checks them all, because most of its time goes into the library and its dependencies."""
    (examples / "mypy.ini").write_text(
        "[mypy]\n[mypy-localstripe.*]\nignore_missing_imports = true\n", encoding="utf-8"
    )
    monkeypatch.setenv("MYPYPATH", str(ROOT))

    # The library is checked with the project's own settings.
    check("mypy", "--strict", "--follow-imports=silent", f"--cache-dir={os.devnull}", str(examples))


def test_strict_pyright_accepts_the_examples(examples: Path) -> None:
    settings = {
        "typeCheckingMode": "strict",
        "extraPaths": [str(ROOT)],
        "reportMatchNotExhaustive": False,  # An `intents` function only matches the events that have effects.
        "ignore": ["example_*/providers.py"],  # These start the fake servers, whose packages have no types.
    }
    (examples / "pyrightconfig.json").write_text(json.dumps(settings), encoding="utf-8")

    check("pyright", "--pythonpath", sys.executable)

"""The programs of the tutorials and the service guides pass the strict mode of mypy."""

import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

from tests.integration.docs.pages import ROOT, read_blocks, write_earlier_files, write_files

PAGES = [
    "start/recover",
    "start/state",
    "start/server",
    "jobs/tutorial",
    "guides/results",
    "guides/consumers",
    "guides/webhooks",
]


def write_package(page: Path, package: Path) -> None:
    """Write the programs of `page` as a package, because several pages have files of the same name."""
    package.mkdir()
    with contextlib.chdir(package):
        write_earlier_files(page)
        write_files(page)
    untitled = [block.text for block in read_blocks(page) if block.language == "python" and not block.title]
    (package / "__main__.py").write_text("\n".join(untitled), encoding="utf-8")

    files = list(package.glob("*.py"))
    modules = "|".join(re.escape(file.stem) for file in files)
    for file in files:
        source = file.read_text(encoding="utf-8")
        source = re.sub(rf"(?m)^from ({modules}) import", r"from .\1 import", source)
        source = re.sub(rf"(?m)^import ({modules})$", r"from . import \1", source)
        file.write_text(source, encoding="utf-8")
        file.rename(file.with_stem(file.stem.replace(".", "_")))  # `gunicorn.conf` is not a module name.
    (package / "__init__.py").touch()


def test_strict_mypy_accepts_the_tutorials_and_service_guides(tmp_path: Path) -> None:
    for name in PAGES:
        write_package(ROOT / f"docs/{name}.md", tmp_path / name.replace("/", "_"))

    # The library is checked with the project's own settings.
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", f"--cache-dir={os.devnull}", "."],
        cwd=tmp_path,
        env=os.environ | {"MYPYPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr

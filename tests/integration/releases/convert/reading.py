"""Finds out what kind of journal a location has, and lets the commit that understands it write a dump."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final, Literal

from dump import ConversionError, Dump

import journal
from journal._backends.upgrade import WITH_JOBS
from journal.errors import UnsupportedFormatError

Kind = Literal["format 2", "jobs"]
_READERS: Final[dict[Kind, str]] = {"format 2": "4d9a6ba9", "jobs": "65d44cfa"}
"""A commit that reads each kind. The messages of `read_old.py` name the second one too."""


def find_kind(location: str) -> Kind:
    """Return which conversion a journal needs. Raise if it needs none, or has to be migrated instead."""
    try:
        journal.open(location, readonly=True).close()
    except FileNotFoundError:
        raise ConversionError(
            "There is no journal at the first location. Pass the directory that contains its data.mdb, or its URL."
        ) from None
    except UnsupportedFormatError as error:
        if error.found in (1, 2):
            return "format 2"
        if error.found == WITH_JOBS:
            return "jobs"
        if error.found in range(3, 8):
            raise ConversionError(
                f'The journal has format {error.found}. Follow "Migrate formats 3 to 7" in docs/internals/format.md '
                "first. You only need the converter afterwards if `App` has used the journal."
            ) from None
        raise
    raise ConversionError('This journal needs no conversion. Upgrade it with `journal store migrate "$LOCATION"`.')


def read(location: str, kind: Kind, work: Path) -> Dump:
    """Dump a journal into the directory `work`. The journal is only read."""
    code = work / "code"
    code.mkdir()
    _extract(_READERS[kind], code)
    command = [sys.executable, str(Path(__file__).with_name("read_old.py")), location, str(work)]
    environment = os.environ | {"PYTHONPATH": str(code)}
    done = subprocess.run(command, env=environment, stderr=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise ConversionError(done.stderr.strip() or f"The old code ended with status {done.returncode}.")
    return Dump(work)


def _extract(commit: str, directory: Path) -> None:
    archive = subprocess.run(["git", "archive", commit, "journal", "recovery"], capture_output=True, check=False)
    if archive.returncode:
        raise ConversionError(
            f"Git can't read commit {commit} ({archive.stderr.decode(errors='replace').strip()}). Run this in the top "
            "directory of a clone of effect-journal. If the clone is shallow, run `git fetch --unshallow` first."
        )
    subprocess.run(["tar", "-x", "-C", str(directory)], input=archive.stdout, check=True)

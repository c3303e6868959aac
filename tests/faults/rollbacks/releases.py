"""Starts processes that import version 1.0.0rc5, together with the current tests."""

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.faults.rollbacks.remote import find_library
from tests.support.processes import ForkServer, Processes

COMMIT: Final = "b3760f59"
PACKAGES: Final = ("journal", "recovery")
ROOT: Final = Path(__file__).resolve().parents[3]


class MissingReleaseError(Exception):
    """Raised if Git cannot provide the release, as in a source distribution or a shallow clone."""


@contextlib.contextmanager
def rc5_processes(source: Path | None = None) -> Iterator[Processes]:
    """Provide a fork server for the release, whose packages come from the directory `source` or from Git."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name).resolve()
        (directory / "tests").symlink_to(ROOT / "tests")
        if source is None:
            subprocess.run(["tar", "-x"], input=_read_archive(), cwd=directory, check=True)
        else:
            for package in PACKAGES:
                (directory / package).symlink_to(source.resolve() / package)
        with ForkServer(directory) as processes:
            assert processes.run(find_library) == directory / "journal"
            yield processes


def _read_archive() -> bytes:
    try:
        return subprocess.run(["git", "archive", COMMIT, *PACKAGES], cwd=ROOT, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise MissingReleaseError(f"cannot read commit {COMMIT} with Git; fetch the whole history") from error

"""Starts processes that import an earlier release, together with the current tests."""

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.faults.operations.rollbacks.remote import find_library
from tests.support.processes import ForkServer, Processes

RC6_COMMIT: Final = "65d44cfa"
PACKAGES: Final = ("journal", "recovery")
ROOT: Final = Path(__file__).resolve().parents[4]


class MissingReleaseError(Exception):
    """Raised if Git cannot provide the release, as in a source distribution or a shallow clone."""


@contextlib.contextmanager
def rc6_processes(source: Path | None = None) -> Iterator[Processes]:
    """Provide a fork server for 1.0.0rc6, whose packages come from the directory `source` or from Git."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name).resolve()
        (directory / "tests").symlink_to(ROOT / "tests")
        if source is None:
            extract(RC6_COMMIT, directory)
        else:
            for package in PACKAGES:
                (directory / package).symlink_to(source.resolve() / package)
        with ForkServer(directory) as processes:
            assert processes.run(find_library) == directory / "journal"
            yield processes


def extract(commit: str, directory: Path) -> None:
    """Put the packages of a commit into a directory."""
    subprocess.run(["tar", "-x"], input=_read_archive(commit), cwd=directory, check=True)


def _read_archive(commit: str) -> bytes:
    try:
        return subprocess.run(["git", "archive", commit, *PACKAGES], cwd=ROOT, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise MissingReleaseError(f"cannot read commit {commit} with Git; fetch the whole history") from error

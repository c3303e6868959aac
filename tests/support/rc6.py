"""The real version 1.0.0rc6, taken from Git, as a pytest plugin."""

import subprocess
from pathlib import Path
from typing import Final

import pytest

COMMIT: Final = "65d44cfa"
PACKAGES: Final = ("journal", "recovery")
ROOT: Final = Path(__file__).resolve().parents[2]


class MissingReleaseError(Exception):
    """Raised if Git cannot provide the release, as in a source distribution or a shallow clone."""


def extract_rc6(directory: Path) -> None:
    """Put the packages of 1.0.0rc6 into a directory."""
    try:
        archive = subprocess.run(["git", "archive", COMMIT, *PACKAGES], cwd=ROOT, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise MissingReleaseError(f"cannot read commit {COMMIT} with Git. Fetch the whole history.") from error
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=directory, check=True)


@pytest.fixture(scope="session")
def rc6_source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the packages of 1.0.0rc6. Mark the test with `needs("git history")`."""
    directory = tmp_path_factory.mktemp("rc6")
    try:
        extract_rc6(directory)
    except MissingReleaseError as error:
        pytest.skip(str(error))
    return directory

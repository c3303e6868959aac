"""Processes that run another version of the library, and the journals that version 0.4 writes, as a pytest plugin."""

import contextlib
import io
import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PREVIOUS_RELEASE = "0c14cebe5182290bcd17e3885f51d76e46e96c34"
"""The commit of version 0.4."""

_MAIN = """
import json, sys, journal
for line in sys.stdin:
    try:
        exec(json.loads(line))
    except Exception as error:
        print(json.dumps(f"{type(error).__name__}: {error}"), flush=True)
    else:
        print("null", flush=True)
"""


class OtherVersionError(Exception):
    """An exception in the other process. The message starts with the name of its class."""


class OtherVersion:
    """A process that imports `journal` from a directory, and runs the code that it is sent."""

    def __init__(self, source: Path) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-c", _MAIN],
            cwd=source,
            env=os.environ | {"PYTHONPATH": str(source)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def run(self, code: str) -> None:
        self.start(code)
        self.finish()

    def start(self, code: str) -> None:
        print(json.dumps(code), file=self.process.stdin, flush=True)

    def finish(self) -> None:
        assert self.process.stdout
        if error := json.loads(self.process.stdout.readline()):
            raise OtherVersionError(error)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


@pytest.fixture(scope="session")
def old_source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the packages of version 0.4. Mark the test with `needs("git history")`."""
    command = ["git", "archive", "--format=zip", PREVIOUS_RELEASE, "journal", "recovery"]
    try:
        archive = subprocess.check_output(command, cwd=ROOT)
    except (FileNotFoundError, subprocess.CalledProcessError):
        pytest.skip("the commit of version 0.4 is not available")
    directory = tmp_path_factory.mktemp("release")
    zipfile.ZipFile(io.BytesIO(archive)).extractall(directory)
    return directory


@pytest.fixture
def old_version(old_source: Path) -> Iterator[OtherVersion]:
    with contextlib.closing(OtherVersion(old_source)) as process:
        yield process


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def new_journal_location(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Callable[[], str]:
    """Return a function that returns an unused location, for each store."""
    if request.param == "postgres":
        new_url: Callable[[], str] = request.getfixturevalue("new_postgres_url")
        return new_url
    return lambda: str(tmp_path_factory.mktemp("journal"))


def write_old_journal(old_version: OtherVersion, location: str) -> str:
    """Create a journal with one operation, and return its location. The process keeps that in the variable `location`."""
    old_version.run(f"location = {location!r}")
    old_version.run("with journal.open(location) as j: j.append('orders', 'book', op_id='1')")
    return location

"""Processes that run another version of the library, and the journals that releases write, as a pytest plugin."""

import contextlib
import functools
import io
import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]
COMMITS = {
    "0.7": "def240b98fbdae77b153f5f84a13a030ef7edd7f",
    "1.0.0rc1": "4f2070919bff14dff8364d27c01812ae514af187",
}

_MAIN = """
import json, sys, journal
for line in sys.stdin:
    _result = "null"
    try:
        exec(json.loads(line))
    except Exception as error:
        print(json.dumps(f"{type(error).__name__}: {error}"), flush=True)
    else:
        print("null", _result, sep="\\n", flush=True)
"""
_LIBRARY_FILES = """
[module.__file__ for name, module in sys.modules.copy().items() if name.partition(".")[0] in ("journal", "recovery")]
"""


class OtherVersionError(Exception):
    """An exception in the other process. The message starts with the name of its class."""


class OtherVersion:
    """A process that imports `journal` from a directory, and runs the code that it is sent."""

    def __init__(self, source: Path) -> None:
        self._source = source.resolve()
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

    def evaluate(self, expression: str) -> Any:
        """Return the value of an expression, which must be JSON serializable."""
        self.start(f"_result = json.dumps(({expression}))")
        return self.finish()

    def start(self, code: str) -> None:
        print(json.dumps(code), file=self.process.stdin, flush=True)

    def finish(self) -> Any:
        assert self.process.stdout
        if error := json.loads(self.process.stdout.readline()):
            raise OtherVersionError(error)
        return json.loads(self.process.stdout.readline())

    def check_imports(self) -> None:
        """Check that no module of the library has come from another directory, such as an editable install."""
        files = self.evaluate(_LIBRARY_FILES)
        foreign = [file for file in files if not Path(file).resolve().is_relative_to(self._source)]
        assert not foreign, f"imported from outside {self._source}: {foreign}"

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


def extract_release(release: str, directory: Path) -> Path:
    """Put the packages, examples and tests of a release into a directory, and return that directory."""
    command = ["git", "archive", "--format=zip", COMMITS[release], "journal", "recovery", "docs/examples", "tests"]
    archive = subprocess.check_output(command, cwd=ROOT)
    zipfile.ZipFile(io.BytesIO(archive)).extractall(directory)
    return directory


@pytest.fixture(scope="session")
def release_source(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """Return a function that returns a directory with the packages, examples and tests of a release, such as "0.7".

    Mark the test with `needs("git history")`.
    """

    @functools.cache
    def extract(release: str) -> Path:
        try:
            return extract_release(release, tmp_path_factory.mktemp("release"))
        except (FileNotFoundError, subprocess.CalledProcessError):
            if os.environ.get("JOURNAL_REQUIRE_PROGRAMS"):
                raise
            pytest.skip(f"the commit of version {release} is not available")

    return extract


@pytest.fixture
def old_version(release_source: Callable[[str], Path]) -> Iterator[OtherVersion]:
    """Provide a process of the release whose journals need a migration."""
    with contextlib.closing(OtherVersion(release_source("0.7"))) as process:
        yield process


@pytest.fixture
def rc1(release_source: Callable[[str], Path]) -> Iterator[OtherVersion]:
    """Provide a process of version 1.0.0rc1, which can share a journal with this version."""
    with contextlib.closing(OtherVersion(release_source("1.0.0rc1"))) as process:
        yield process


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def new_journal_location(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Callable[[], str]:
    """Return a function that returns an unused location, for each store."""
    if request.param == "postgres":
        new_url: Callable[[], str] = request.getfixturevalue("new_postgres_url")
        return new_url
    return lambda: str(tmp_path_factory.mktemp("journal"))


def write_old_journal(old_version: OtherVersion, location: str) -> str:
    """Create a journal with one operation, and return its location. The process keeps it in the variable `location`."""
    old_version.run(f"location = {location!r}")
    old_version.run("with journal.open(location) as j: j.append('orders', 'book', op_id='1')")
    return location


def run_old_command(old_version: OtherVersion, *arguments: str) -> str:
    """Run a `journal` command of the other version, check that it succeeds, and return its output."""
    old_version.run("import subprocess")
    command = [sys.executable, "-m", "journal", *arguments]
    old_version.run(f"done = subprocess.run({command!r}, stdin=subprocess.DEVNULL, capture_output=True, text=True)")
    status, output = old_version.evaluate("done.returncode, done.stdout + done.stderr")
    assert status == 0, output
    return str(output)

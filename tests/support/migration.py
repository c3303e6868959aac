"""Processes that run another version of the library, and the journals that releases write, as a pytest plugin."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]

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


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def new_journal_location(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Callable[[], str]:
    """Return a function that returns an unused location, for each store."""
    if request.param == "postgres":
        new_url: Callable[[], str] = request.getfixturevalue("new_postgres_url")
        return new_url
    return lambda: str(tmp_path_factory.mktemp("journal"))

"""Another Python process, which runs the code that a test sends to it."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

_CHECKOUT = Path(__file__).resolve().parents[2]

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


class InterpreterError(Exception):
    """An exception in the other process. The message starts with the name of its class."""


class Interpreter:
    """A process that imports `journal` from a directory, and runs the code that it is sent."""

    def __init__(self, source: Path = _CHECKOUT) -> None:
        # The simulation of macOS has its own build of LMDB on this path, and two builds cannot share a journal.
        search_path = filter(None, [str(source), os.environ.get("PYTHONPATH")])
        self._process = subprocess.Popen(
            [sys.executable, "-c", _MAIN],
            cwd=source,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(search_path)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def run(self, code: str) -> None:
        self._execute(code)

    def evaluate(self, expression: str) -> Any:
        """Return the value of an expression, which must be JSON serializable."""
        return self._execute(f"_result = json.dumps(({expression}))")

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()

    def _execute(self, code: str) -> Any:
        assert self._process.stdout
        print(json.dumps(code), file=self._process.stdin, flush=True)
        if error := json.loads(self._process.stdout.readline()):
            raise InterpreterError(error)
        return json.loads(self._process.stdout.readline())

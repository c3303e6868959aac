"""Checks the public types through `api.py`, with mypy and with pyright, which many editors use."""

import os
import subprocess
import sys

import pytest

from tests.conftest import ROOT

CHECKERS = {
    "mypy": ["--follow-imports=silent", f"--cache-dir={os.devnull}", "tests/integration/typing/api.py"],
    "pyright": ["--pythonpath", sys.executable],
}


@pytest.mark.parametrize("checker", CHECKERS)
def test_type_checker_accepts_the_usage_examples(checker: str) -> None:
    command = [sys.executable, "-m", checker, *CHECKERS[checker]]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr

"""Checks `api.py` with pyright, which many editors use."""

import subprocess
import sys

from tests.conftest import ROOT


def test_pyright_accepts_the_usage_examples() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "pyright", "--pythonpath", sys.executable],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr

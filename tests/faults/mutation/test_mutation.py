"""A sample of the mutants. `python -m tests.faults.mutation` runs them all."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.faults.mutation.targets import ROOT


@pytest.mark.slow
def test_sampled_mutants_are_killed() -> None:
    """Uses one module whose tests are fast."""
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "tests.faults.mutation",
            "journal._core.maintenance.resolution",
            "--sample",
            "6",
            "--seed",
            "0",
        ],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr
    assert "6 mutants" in done.stdout

"""A check of the tool itself. `python -m tests.faults.mutation` runs the mutants."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.faults.mutation.targets import ROOT

OUTCOMES = {
    "_expire.expiry: raise _ValueArrived -> pass": "killed",
    "wait_for: return default -> pass": "survived",
}
"""Two mutants of `wait_for`, and whether the test of a value that arrives just before the timeout notices them."""


@pytest.mark.slow
def test_mutant_survives_unless_a_test_notices_it(tmp_path: Path) -> None:
    earlier = tmp_path / "output"
    earlier.write_text("".join(f"survived\tjournal/_core/jobs/waits.py:1\t{name}\n" for name in OUTCOMES))
    arguments = ["journal._core.jobs.waits", "--retry", str(earlier), "-k", "arrives_just_before_the_timeout"]

    done = subprocess.run(
        [sys.executable, "-m", "tests.faults.mutation", *arguments],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )

    rows = [line.split("\t") for line in done.stdout.splitlines() if "\t" in line]
    assert {name: outcome for outcome, _, name, _ in rows} == OUTCOMES, done.stdout + done.stderr
    assert done.returncode == 1

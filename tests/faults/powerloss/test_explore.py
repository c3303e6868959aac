"""Simulated power loss at any point of a workload."""

import re
import subprocess
import sys

import pytest

from tests.faults.powerloss.explore import explore
from tests.faults.powerloss.workload import FAULTS

IMAGES_MIN = 1_000


@pytest.mark.slow
@pytest.mark.needs("strace")
def test_power_loss_loses_and_duplicates_nothing() -> None:
    outcome = explore(seed=1)

    assert not outcome.violations
    assert outcome.images >= IMAGES_MIN


@pytest.mark.slow(nightly=True)
@pytest.mark.needs("strace")
@pytest.mark.parametrize("fault", FAULTS)
def test_injected_durability_bug_is_detected(fault: str) -> None:
    """The checks fail if flushing is disabled or an effect runs before its intent is committed."""
    # Use a subprocess, because such an image can crash the interpreter.
    arguments = ["--images", "1", "--workers", "1", "--share", "0.1", "--fault", fault]
    command = [sys.executable, "-m", "tests.faults.powerloss.explore", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 1, done.stderr
    assert re.search(r"^[1-9]\d* images, \d+ states recovered, [1-9]\d* violations$", done.stdout, re.MULTILINE)

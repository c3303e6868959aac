"""A short soak test. Use `python -m tests.faults.chaos.soak.campaign` for a long one."""

import pathlib

import pytest

from tests.faults.chaos.soak.campaign import soak
from tests.support.processes import Processes

SECONDS = 5


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_soak_loses_and_duplicates_nothing(processes: Processes, tmp_path: pathlib.Path) -> None:
    """Eight processes append, recover and read while they are killed and suspended at random."""
    soak(processes, tmp_path, SECONDS, seed=1)

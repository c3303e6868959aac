"""A short soak test."""

import pytest

from tests.faults.chaos.soak.campaign import run
from tests.faults.chaos.supervisor import Supervisor

SECONDS = 5


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_soak_loses_and_duplicates_nothing(supervisor: Supervisor) -> None:
    """Eight processes append, recover and read while they are killed and suspended at random."""
    run(supervisor, seconds=SECONDS)

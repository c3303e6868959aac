"""Short campaigns of random kills."""

import pytest

from tests.faults.chaos.deliveries import campaign, maintenance, pruning
from tests.faults.chaos.supervisor import Supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


@pytest.mark.parametrize("services", [1, 2])
def test_random_kills_lose_and_duplicate_nothing(supervisor: Supervisor, services: int) -> None:
    campaign.run(supervisor, kills=20, services=services)


def test_random_kills_during_pruning_duplicate_no_effect(supervisor: Supervisor) -> None:
    pruning.run(supervisor, kills=20)


def test_random_kills_during_vacuum_and_reindex_lose_nothing(supervisor: Supervisor) -> None:
    maintenance.run(supervisor, kills=12)

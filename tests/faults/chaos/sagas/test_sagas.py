"""Short campaigns of sagas, and their planted bugs."""

import pytest

from tests.faults.chaos.sagas.campaign import run
from tests.faults.chaos.supervisor import Supervisor
from tests.support.platforms import needs_fork
from tests.support.processes import Processes

pytestmark = [pytest.mark.slow, needs_fork]

BUG_SEEDS_MAX = 8


def test_sagas_repeat_and_forget_nothing_through_kills_and_a_release(supervisor: Supervisor) -> None:
    run(supervisor, sagas=16, kills=10)


@pytest.mark.slow(nightly=True)
def test_sagas_on_postgres_repeat_and_forget_nothing(postgres_supervisor: Supervisor) -> None:
    run(postgres_supervisor, sagas=30, kills=20)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "bug, finding",
    [
        ("no-lookup", "duplicate"),
        ("dropped-undo", "forgotten undo"),
        ("no-commitment", "shipped after a cancellation"),
        ("no-last-poll", "paid order timed out"),
        ("no-added-undo", "forgotten undo"),
        ("stale-status", "wrong status in the table"),
    ],
)
def test_campaign_with_a_planted_bug_fails(
    processes: Processes, tmp_path_factory: pytest.TempPathFactory, bug: str, finding: str
) -> None:
    """One campaign can miss a race. For example, only three of its orders may be cancelled while they ship."""
    with pytest.raises(AssertionError, match=f"^{finding}"):
        for seed in range(1, BUG_SEEDS_MAX + 1):
            with Supervisor(processes, tmp_path_factory.mktemp("sagas"), seed=seed) as supervisor:
                run(supervisor, sagas=40, kills=10, bug=bug)

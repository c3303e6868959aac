"""Short campaigns of sagas, and their planted bugs."""

import pytest

from tests.faults.chaos.sagas.campaign import run
from tests.faults.chaos.supervisor import Supervisor
from tests.support.platforms import needs_fork

pytestmark = [pytest.mark.slow, needs_fork]


def test_sagas_repeat_and_forget_nothing_through_kills_and_a_release(supervisor: Supervisor) -> None:
    run(supervisor, sagas=16, kills=10)


@pytest.mark.slow(nightly=True)
def test_sagas_on_postgres_repeat_and_forget_nothing(postgres_supervisor: Supervisor) -> None:
    run(postgres_supervisor, sagas=30, kills=20)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "bug, finding",
    [("no-lookup", "duplicate"), ("dropped-undo", "forgotten undo"), ("no-commitment", "shipped after a cancellation")],
)
def test_campaign_with_a_planted_bug_fails(supervisor: Supervisor, bug: str, finding: str) -> None:
    with pytest.raises(AssertionError, match=f"^{finding}"):
        run(supervisor, sagas=40, kills=10, bug=bug)

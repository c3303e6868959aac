"""Short campaigns that forget events, and their planted bugs."""

import pytest

from tests.faults.chaos.forgetting.campaign import run
from tests.faults.chaos.supervisor import Supervisor
from tests.support.platforms import needs_fork

pytestmark = [pytest.mark.slow, needs_fork]


def test_forgetting_through_kills_repeats_and_loses_nothing(supervisor: Supervisor) -> None:
    run(supervisor, kills=6)


@pytest.mark.slow(nightly=True)
def test_forgetting_through_a_failover_repeats_and_loses_nothing(postgres_supervisor: Supervisor) -> None:
    run(postgres_supervisor, kills=20)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("bug, finding", [("unchecked-floor", "silent gap"), ("unguarded-intent", "repeated effect")])
def test_campaign_without_a_guard_fails(supervisor: Supervisor, bug: str, finding: str) -> None:
    with pytest.raises(AssertionError, match=f"^{finding}"):
        run(supervisor, kills=6, bug=bug)

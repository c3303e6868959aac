"""Short campaigns with a mirror, and a planted bug."""

import pytest

from tests.faults.chaos.mirror.campaign import run
from tests.faults.chaos.mirror.service import SERVICES
from tests.faults.chaos.supervisor import Supervisor
from tests.support.platforms import needs_fork

pytestmark = [pytest.mark.slow, needs_fork]


@pytest.mark.parametrize("service", SERVICES)
def test_kills_and_deleted_journals_lose_and_repeat_nothing(supervisor: Supervisor, service: str) -> None:
    run(supervisor, service, kills=5, losses=3)

    if service == "consumer":
        assert supervisor.counts()["losses with a blocked tenant"] > 0


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("service", SERVICES)
def test_campaign_with_a_stale_mirror_fails(supervisor: Supervisor, service: str) -> None:
    with pytest.raises(AssertionError, match=r"^lost events"):
        run(supervisor, service, kills=0, losses=1, bug="stale-mirror")

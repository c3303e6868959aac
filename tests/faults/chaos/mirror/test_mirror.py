"""Short campaigns. Use `python -m tests.faults.chaos.mirror` for a long one."""

from pathlib import Path

import pytest

from tests.faults.chaos.mirror.campaign import generate_large, run
from tests.faults.chaos.mirror.service import SERVICES
from tests.support.platforms import needs_fork

pytestmark = [pytest.mark.slow, needs_fork]


@pytest.mark.parametrize("service", SERVICES)
def test_kills_and_deleted_journals_lose_and_repeat_nothing(tmp_path: Path, service: str) -> None:
    counts = run(tmp_path, service, generate_large(), kills=5, losses=3)

    if service == "consumer":
        assert counts["losses with a blocked tenant"] > 0


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("service", SERVICES)
def test_campaign_with_a_stale_mirror_fails(tmp_path: Path, service: str) -> None:
    with pytest.raises(AssertionError, match=r"^lost events"):
        run(tmp_path, service, generate_large(), kills=0, losses=1, bug="stale-mirror")

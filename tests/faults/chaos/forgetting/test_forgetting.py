"""Short campaigns. Use `python -m tests.faults.chaos.forgetting` for a long one."""

from pathlib import Path

import pytest

from tests.faults.chaos.forgetting.campaign import run
from tests.support.platforms import needs_fork
from tests.support.replication import replicated_server

pytestmark = [pytest.mark.slow, needs_fork]


def test_forgetting_through_kills_repeats_and_loses_nothing(tmp_path: Path) -> None:
    run(tmp_path, str(tmp_path / "journal"), kills=6)


@pytest.mark.slow(nightly=True)
@pytest.mark.usefixtures("new_cluster")  # Deselects the test if PostgreSQL is not installed.
def test_forgetting_through_a_failover_repeats_and_loses_nothing(tmp_path: Path) -> None:
    with replicated_server() as (url, fail_over):
        run(tmp_path, url, kills=20, fail_over=fail_over)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("bug, finding", [("unchecked-floor", "silent gap"), ("unguarded-intent", "repeated effect")])
def test_campaign_without_a_guard_fails(tmp_path: Path, bug: str, finding: str) -> None:
    with pytest.raises(AssertionError, match=f"^{finding}"):
        run(tmp_path, str(tmp_path / "journal"), kills=6, bug=bug)

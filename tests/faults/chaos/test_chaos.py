"""Short campaigns. Use `python -m tests.faults.chaos` for a long one."""

from pathlib import Path

import pytest

from tests.faults.chaos.bugs import BUGS
from tests.faults.chaos.campaign import Campaign
from tests.faults.crash.support.processes import Processes
from tests.faults.postgres.audit import eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def test_jobs_survive_chaos_on_lmdb(processes: Processes, tmp_path: Path) -> None:
    with Campaign(processes, tmp_path, "lmdb", seed=1) as campaign:
        campaign.inject_faults(3)
        assert campaign.finish() == []


@pytest.mark.usefixtures("new_cluster")  # Deselects the test if PostgreSQL is not installed.
def test_jobs_survive_chaos_on_postgres(processes: Processes, tmp_path: Path) -> None:
    with Campaign(processes, tmp_path, "postgres", seed=1) as campaign:
        campaign.inject_faults(3)
        assert campaign.finish() == []


def test_four_workers_that_are_killed_at_random_create_one_job_per_tick(processes: Processes, tmp_path: Path) -> None:
    with Campaign(processes, tmp_path, "lmdb", seed=1, workers=4, load=0) as campaign:
        campaign.inject_faults(5, [[worker.kill] for worker in campaign.workers])
        eventually(lambda: len(campaign.client.jobs) >= 4)
        assert campaign.finish() == []


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("bug", BUGS)
def test_planted_bug_is_found(processes: Processes, tmp_path: Path, bug: str) -> None:
    with Campaign(processes, tmp_path, "lmdb", seed=1, bug=bug) as campaign:
        eventually(lambda: any(BUGS[bug].violation in violation for violation in campaign.violations()))

"""Short campaigns of the shop, and its planted bugs."""

import shutil
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.faults.chaos.shop import client
from tests.faults.chaos.shop.bugs import BUGS, LONG_BUGS, OUTAGE_BUGS
from tests.faults.chaos.shop.campaign import Campaign
from tests.faults.chaos.shop.ledger import ORDERS, Placed
from tests.faults.chaos.shop.notices import Notices
from tests.faults.chaos.supervisor import Deck, Supervisor
from tests.support.threads import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

ONE_CONSUMER: dict[str, Any] = {"is_long": True, "workers": 1, "load": 0}


def test_service_survives_chaos_on_lmdb(supervisor: Supervisor) -> None:
    with Campaign(supervisor) as campaign:
        campaign.inject_faults(3)
        assert campaign.finish() == []
        assert campaign.coverage()["trips"]["compensated"] > 0
        assert campaign.coverage()["rentals"]["out of time"] > 0


def test_service_survives_chaos_on_postgres(postgres_supervisor: Supervisor) -> None:
    with Campaign(postgres_supervisor) as campaign:
        campaign.inject_faults(3)
        assert campaign.finish() == []
        assert campaign.coverage()["trips"]["compensated"] > 0
        assert campaign.coverage()["rentals"]["out of time"] > 0


def test_notices_survive_the_kill_of_a_consumer_that_reads_on(
    supervisor: Supervisor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "RESEND_SECONDS_MAX", 1)

    def has_read_on() -> bool:
        with campaign.client.lock:
            if not campaign.client.notices.undelivered():
                campaign.client.append_notices()
            return campaign.client.notices.count_read_on() > 0

    with Campaign(supervisor, only_concurrency=4, **ONE_CONSUMER) as campaign:
        wait_until(has_read_on, is_expensive=True)
        campaign.workers[0].kill_and_restart()
        assert campaign.finish() == []


def test_notices_survive_the_kill_of_a_consumer_at_its_in_doubt_limit(
    supervisor: Supervisor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "RESEND_SECONDS_MAX", 1)

    def has_counted(*names: str) -> bool:
        with campaign.client.lock:
            counts = campaign.coverage()["blocked streams"]
        return all(counts[name] for name in names)

    with Campaign(supervisor, only_concurrency=2, **ONE_CONSUMER) as campaign:
        for is_wide, count in [(False, "notices sent past them"), (True, "limit reached")]:
            with campaign.client.lock:
                campaign.client.begin_outage(is_wide=is_wide)
            wait_until(partial(has_counted, count), is_expensive=True)
        campaign.workers[0].kill_and_restart()
        assert campaign.finish() == []
        assert has_counted("blocked events", "events behind them", "kills")


def test_four_workers_that_are_killed_at_random_fire_each_timer_once(supervisor: Supervisor) -> None:
    with Campaign(supervisor, workers=4, load=0) as campaign:
        campaign.play([Deck([worker.kill_and_restart], pause_seconds_max=1) for worker in campaign.workers], seconds=5)
        wait_until(lambda: len(campaign.client.expected) >= 4, is_expensive=True)
        assert campaign.finish() == []


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("bug", BUGS)
def test_planted_bug_is_found(supervisor: Supervisor, bug: str) -> None:
    with Campaign(supervisor, bug=bug) as campaign:
        wait_until(
            lambda: any(BUGS[bug].violation in violation for violation in campaign.violations()), is_expensive=True
        )


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("bug", LONG_BUGS)
def test_planted_bug_is_found_in_the_notices(supervisor: Supervisor, monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    monkeypatch.setattr(Notices, "resend", lambda *_: None)  # An operator could come before the deletion.

    def append_and_check() -> bool:
        with campaign.client.lock:
            campaign.client.append_notices()  # The usual load has too few of them.
        return any(LONG_BUGS[bug].violation in violation for violation in campaign.violations())

    with Campaign(supervisor, is_long=True, load=0, bug=bug) as campaign:
        wait_until(append_and_check, is_expensive=True)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("bug", OUTAGE_BUGS)
def test_planted_bug_is_found_in_an_outage(supervisor: Supervisor, bug: str) -> None:
    def is_found() -> bool:
        return any(OUTAGE_BUGS[bug].violation in violation for violation in campaign.violations())

    with Campaign(supervisor, bug=bug, only_concurrency=2, **ONE_CONSUMER) as campaign:
        with campaign.client.lock:
            campaign.client.begin_outage(is_wide=True)
        wait_until(is_found, is_expensive=True)


@pytest.mark.slow(nightly=True)
def test_restore_from_a_stale_mirror_is_found(supervisor: Supervisor, monkeypatch: pytest.MonkeyPatch) -> None:
    stale = supervisor.directory / "stale"
    real_restore = journal.restore

    def restore_stale_copy(mirror: Path, location: str, *, lossless: bool) -> None:
        if stale.exists():
            shutil.copytree(stale, mirror, dirs_exist_ok=True)
        else:
            shutil.copytree(mirror, stale)
        real_restore(mirror, location, lossless=lossless)

    monkeypatch.setattr(journal, "restore", restore_stale_copy)
    with Campaign(supervisor, is_long=True, load=0) as campaign:
        campaign.lose_journal()
        campaign.client.journal.append(ORDERS, Placed("lost"), op_id="lost")
        with pytest.raises(AssertionError, match="the restore has lost"):
            campaign.lose_journal()

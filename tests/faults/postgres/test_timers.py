"""A real PostgreSQL standby takes over, with or without the last commits."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from journal import Retry
from tests.support.cli import json_logger, run_json
from tests.support.club import PERIOD, Club, history, members_with_timers
from tests.support.operators import BY
from tests.support.replication import ReplicatedServer
from tests.support.threads import wait_until

pytestmark = pytest.mark.postgres


@pytest.fixture
def club(tmp_path: Path) -> Club:
    return Club(tmp_path)


@contextlib.contextmanager
def started_server(*, is_lossless: bool) -> Iterator[tuple[ReplicatedServer, str]]:
    with contextlib.closing(ReplicatedServer(is_lossless=is_lossless)) as server:
        server.start()
        _, url = server.connect()
        yield server, url


def test_consumer_fires_and_compensates_once_through_synchronous_failovers(club: Club) -> None:
    """The primary crashes while the timers are pending, before the decline is recorded, and in the compensation."""

    def fail_over() -> None:
        server.promote_standby()
        server.add_standby()
        primaries.append(server.primary)

    with started_server(is_lossless=True) as (server, url), club.open(url) as j:
        primaries = [server.primary]
        club.incidents = {"charge": fail_over, "release": fail_over}
        with j.consumer("billing", intents=club.intents, start="beginning", retry=Retry(initial=0.05)):
            club.enrol(j)
            fail_over()
            assert members_with_timers(j) == ["ann", "bob"]

            club.clock.advance(PERIOD)
            wait_until(lambda: club.provider.deliveries(("bob", "apologize")), is_expensive=True)

        assert len(primaries) == 4
        club.finish_and_check(j)


@pytest.mark.parametrize("first_loss", ["setting", "firing", "decline"])
def test_failover_that_loses_commits_repeats_no_renewal_or_compensation(
    club: Club, tmp_path: Path, first_loss: str
) -> None:
    log = tmp_path / "old.log"
    with started_server(is_lossless=False) as (server, url), club.open(url, logger=json_logger(log)) as j:
        if first_loss == "setting":
            server.detach_standby()
        club.enrol(j)
        if first_loss == "firing":
            server.detach_standby()
        if first_loss == "decline":
            club.incidents["charge"] = server.detach_standby
        club.clock.advance(PERIOD)
        club.finish_and_check(j)

        server.promote_standby()
        server.detach_standby()

        assert history(j, "bob") == {"setting": [], "firing": ["joined"], "decline": ["joined", "due"]}[first_loss]
        club.enrol(j)
        club.clock.advance(PERIOD)
        assert j.admin.fire_timers() == 0
        j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
        assert j.admin.fire_timers() == 0
        (status,) = run_json("status", url)
        for loss in status["lost"]:
            j.admin.fire_timer(loss["name"], loss["op_id"], **BY)
        assert j.admin.release(**BY).still_held == 0
        club.finish_and_check(j)
        assert club.provider.lookups(("bob", "charge")) == []

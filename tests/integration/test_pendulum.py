"""The times and durations of pendulum, which are subclasses with arithmetic of their own."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pendulum
import pytest

import journal
from journal import Intent, Journal, Retry, RetryAfter, Transaction
from journal._base.codec.payloads import Codec
from journal.contrib import sql
from journal.testing import ManualClock, pass_time

START = pendulum.datetime(2026, 1, 1)
NOON = pendulum.datetime(2026, 1, 1, 13, tz="Europe/Berlin")
PLAIN_NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)

twelve_hours = pytest.mark.parametrize(
    "duration",
    [pendulum.duration(hours=12), NOON - START, pendulum.time(20).diff(pendulum.time(8))],
    ids=["Duration", "Interval", "AbsoluteDuration"],
)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def j(clock: ManualClock) -> Iterator[Journal]:
    with journal.open(":memory:", clock=clock) as opened:
        yield opened


def test_timer_at_a_datetime_is_the_same_as_one_at_the_plain_time(j: Journal) -> None:
    j.schedule("ann", "remind", op_id="1", at=NOON)
    j.schedule("ann", "remind", op_id="1", at=PLAIN_NOON)
    assert [timer.at for timer in j.timers()] == [PLAIN_NOON]


def test_timer_in_the_repeated_hour_keeps_its_pass(j: Journal) -> None:
    for fold in (0, 1):
        at = pendulum.datetime(2026, 10, 25, 2, 30, tz="Europe/Berlin", fold=fold)
        j.schedule("ann", "remind", op_id=str(fold), at=at)
    assert [f"{timer.at:%H:%M}" for timer in j.timers()] == ["00:30", "01:30"]


@twelve_hours
def test_timer_after_a_duration_is_the_same_as_one_after_the_plain_duration(j: Journal, duration: timedelta) -> None:
    j.schedule("ann", "remind", op_id="1", after=duration)
    j.schedule("ann", "remind", op_id="1", after=timedelta(hours=12))
    assert [timer.at for timer in j.timers()] == [PLAIN_NOON]


def test_command_with_plain_times_repeats_one_with_those_of_pendulum(j: Journal) -> None:
    def remind(tx: Transaction, at: datetime, after: timedelta) -> None:
        tx.schedule("ann", "first", at=at)
        tx.schedule("ann", "second", after=after)

    j.execute(remind, NOON, pendulum.duration(hours=12), key="1")
    j.execute(remind, PLAIN_NOON, timedelta(hours=12), key="1")
    assert [timer.at for timer in j.timers()] == [PLAIN_NOON, PLAIN_NOON]


def test_duration_that_a_hook_encodes_keeps_its_digest_of_rc7() -> None:
    assert Codec(enc_hook=str).fingerprint(pendulum.duration(hours=1)).hex().startswith("77afe859")


def test_import_keeps_the_time_of_an_event(j: Journal) -> None:
    j.store.import_events([{"stream": "ann", "op_id": "1", "data": "joined", "at": NOON}])
    assert [event.at for event in j.read()] == [PLAIN_NOON]


@twelve_hours
def test_clock_moves_by_a_duration(j: Journal, clock: ManualClock, duration: timedelta) -> None:
    clock.advance(duration)
    pass_time(j, clock, duration)
    assert clock() == START.add(days=1).int_timestamp * 10**9


@twelve_hours
def test_options_take_a_duration(j: Journal, clock: ManualClock, duration: timedelta) -> None:
    def intents(_: journal.Committed) -> list[Intent]:
        return [Intent("mail", hours_left, idempotent=duration, grace=duration, run_timeout=duration)]

    def hours_left() -> int:
        return round((journal.current_attempt().remaining or 0) / 3_600)

    j.append("ann", "joined", op_id="1")
    j.recover("mail", intents=intents, timeout=duration)
    assert j.result("mail") == 12
    assert Retry(initial=duration, maximum=duration).delay(1) == RetryAfter(duration).delay == 12 * 3600

    clock.advance(timedelta(hours=11))
    assert j.store.forget_events("ann", older_than=duration).events == 0
    clock.advance(timedelta(hours=2))
    assert j.store.forget_events("ann", older_than=duration).events == 1


def test_prune_takes_a_datetime() -> None:
    with closing(sqlite3.connect(":memory:")) as db:
        sql.install(db)
        db.execute("INSERT INTO journal_once VALUES ('old', ?, NULL)", [NOON.int_timestamp * 10**9])
        db.commit()
        assert sql.prune(db, NOON) == 0
        assert sql.prune(db, NOON.add(microseconds=1)) == 1

"""Timers whose events are rejected, and timers whose rows are damaged."""

from pathlib import Path

import pytest

from journal import Journal, Refused, Transaction
from journal._base.format.tables import PENDING_TIMERS, TIMER_LISTS
from journal._base.storage import scan_all
from journal._engine.timers.rows import STREAMS_PER_COMMIT
from journal.errors import CorruptRecordError
from journal.testing import ManualClock
from tests.contract.timers.shop import BY_ANN, DAY, HOUR, MINUTE, START, Opener, events, note, place, states
from tests.support import lmdb_files, rows
from tests.support.stubs import Boom, RecordingLogger
from tests.support.threads import wait_until


class Rejecting:
    """A `validate` that raises an error for some events."""

    def __init__(self, *rejected: str, error: type[Exception] = Boom) -> None:
        self.rejected = set(rejected)
        self.error = error

    def __call__(self, event: str, _: None) -> None:
        if event in self.rejected:
            raise self.error(f"unknown event {event}")


@pytest.mark.parametrize("error", [Refused, Boom])
def test_timer_fires_after_a_rollback_has_rejected_it_for_20_days(
    open_journal: Opener, clock: ManualClock, logger: RecordingLogger, error: type[Exception]
) -> None:
    validate = Rejecting("new", error=error)
    j = open_journal(validate=validate, logger=logger)
    j.schedule("ann", "new", op_id="1", after=HOUR)
    j.schedule("ann", "later", op_id="2", after=19 * DAY)
    j.schedule("bob", "healthy", op_id="3", after=HOUR)
    for _ in range(4):
        clock.advance(5 * DAY)
        j.admin.fire_timers()
    assert events(j) == ["healthy"]
    assert "unknown event new" in str(j.timers("ann")[0].error)
    assert logger.only("timer_failed").values["op_id"] == "1"

    validate.rejected.clear()
    j.recover(0, intents=lambda _: [])
    assert events(j) == ["healthy", "new", "later"]


def test_refused_timer_is_not_retried_once_its_stream_has_changed(j: Journal, clock: ManualClock) -> None:
    j.append("order-1", "placed", op_id="subscribed")
    j.schedule("order-1", "charged", op_id="dunning", after=3 * DAY)
    j.append("order-1", "left", op_id="left")
    clock.advance(3 * DAY)
    j.admin.fire_timers()

    clock.advance(100 * DAY)
    j.append("order-1", "placed", op_id="returned")
    assert j.admin.fire_timers() == 0
    assert states(j) == {"order-1": "stale"}

    assert j.admin.fire_timer("order-1", "dunning", **BY_ANN)
    assert (events(j)[-1], j.timers()) == ("charged", [])


def test_refusal_that_follows_another_error_also_ends_the_retries_when_the_stream_changes(open_journal: Opener) -> None:
    validate = Rejecting("charge")
    j = open_journal(validate=validate)
    j.schedule("ann", "charge", op_id="1", at=START)
    j.admin.fire_timers()
    validate.error = Refused
    j.admin.fire_timers()

    j.append("ann", "returned", op_id="2")
    validate.rejected.clear()
    assert j.admin.fire_timers() == 0


def test_command_can_replace_a_failing_timer(j: Journal, clock: ManualClock) -> None:
    j.execute(place, "order-1", key="1")
    j.append("order-1", "paid", op_id="2")
    clock.advance(HOUR)
    j.execute(place, "order-1", key="3")
    assert events(j) == ["placed", "paid", "placed"]
    assert states(j) == {"order-1": "pending"}


@pytest.mark.parametrize("event", ["remind", "something else"])
def test_timer_whose_id_an_append_has_taken_is_kept(j: Journal, event: str) -> None:
    j.schedule("ann", "remind", op_id="1", at=START)
    j.schedule("bob", "remind", op_id="1", at=START)
    j.append("ann", event, op_id="1")
    j.admin.fire_timers()
    assert states(j) == {"ann": "failing"}


@pytest.mark.slow
def test_timers_that_keep_failing_do_not_starve_one_that_was_fixed(open_journal: Opener, clock: ManualClock) -> None:
    def set_all(tx: Transaction) -> None:
        for number in range(50):
            tx.schedule(f"user-{number}", "broken" if number % 10 else "fixed", after=MINUTE)

    def recover_and_count() -> int:
        j.recover(0, intents=lambda _: [])
        return len(events(j))

    validate = Rejecting("broken", "fixed")
    j = open_journal(validate=validate)
    j.execute(set_all, key="all")
    clock.advance(HOUR)
    j.admin.fire_timers()
    validate.rejected.remove("fixed")
    wait_until(lambda: recover_and_count() == 5)


def test_consumer_retries_failing_timers(open_journal: Opener) -> None:
    validate = Rejecting("remind")
    j = open_journal(validate=validate)
    j.schedule("ann", "remind", op_id="1", at=START)
    j.admin.fire_timers()
    validate.rejected.clear()
    with j.consumer("mail", intents=lambda _: [], start="end"):
        wait_until(lambda: events(j))


def set_three_timers(j: Journal) -> None:
    for stream in ("ann", "bob", "cy"):
        j.schedule(stream, stream, op_id="1", at=START)


def check_that_only_bob_is_affected(j: Journal) -> None:
    assert j.admin.fire_timers() == 2
    assert [timer.state for timer in j.timers("bob")] == ["unreadable"]
    assert j.admin.status().timers.failing == 1
    j.execute(note, "bob", key="bob")
    j.execute(note, "dee", key="dee")
    j.schedule("eve", "eve", op_id="1", at=START)
    assert j.admin.fire_timers() == 1
    with pytest.raises(CorruptRecordError, match="Cancel all of them"):
        j.schedule("bob", "bob", op_id="2", after=DAY)

    j.cancel_timers("bob", op_id="3")
    assert j.timers() == []
    assert not j.admin.status().needs_operator
    assert list(j.store.verify()) == []


def test_undecodable_row_fails_only_its_stream_until_it_is_cancelled(j: Journal) -> None:
    set_three_timers(j)
    rows.commit(j, rows=[(TIMER_LISTS + b"bob", b"\xc1")])
    assert len(list(j.store.verify())) == 1
    check_that_only_bob_is_affected(j)


@pytest.mark.slow
def test_release_ends_the_holds_of_timers_that_were_cancelled_as_unreadable(j: Journal) -> None:
    for number in range(2 * STREAMS_PER_COMMIT + 1):
        j.schedule(f"user-{number}", "imported", op_id="1", at=START - 8 * DAY)
        rows.commit(j, rows=[(TIMER_LISTS + f"user-{number}".encode(), b"\xc1")])
        j.cancel_timers(f"user-{number}", op_id="2")
    j.admin.release_timers(**BY_ANN)
    assert not j.admin.status().needs_operator


def flip_value(path: Path, prefix: bytes) -> None:
    key, value = next(row for row in lmdb_files.read_rows(path).items() if row[0].startswith(prefix))
    lmdb_files.flip(path, key + value, -6)


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="damages the journal's file")
def test_corrupt_row_fails_only_its_stream_until_it_is_cancelled(open_journal: Opener, path: Path) -> None:
    with open_journal() as j:
        set_three_timers(j)
    flip_value(path, TIMER_LISTS + b"bob")
    check_that_only_bob_is_affected(open_journal())


def check_that_release_repairs_the_queue(j: Journal) -> None:
    assert j.admin.fire_timers() == 2
    assert j.admin.status().needs_operator
    j.admin.release_timers(**BY_ANN)
    assert j.admin.fire_timers() == 1
    assert not j.admin.status().needs_operator


def test_queue_row_that_names_another_stream_raises_the_alarm_until_it_is_repaired(j: Journal) -> None:
    set_three_timers(j)
    rows.commit(j, rows=[(next(scan_all(j._store, PENDING_TIMERS)).key, b"\xff")])
    check_that_release_repairs_the_queue(j)


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="damages the journal's file")
def test_corrupt_queue_row_raises_the_alarm_until_it_is_repaired(open_journal: Opener, path: Path) -> None:
    with open_journal() as j:
        set_three_timers(j)
    flip_value(path, PENDING_TIMERS)
    check_that_release_repairs_the_queue(open_journal())

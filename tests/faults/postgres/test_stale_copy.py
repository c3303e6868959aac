"""Consumers whose handle has a copy of recent reads that never expires, while another handle changes the journal."""

import contextlib
import math
import threading
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import msgspec
import pytest

import journal
from journal import Committed, Intent, Journal
from journal._base.format.records import OperationRecord
from journal._base.primitives.requests import Watch
from journal._base.storage import Pending, Receipt, read_ahead
from journal._engine.log.cursors import cursor_key
from journal._engine.runtime.watcher import Watcher
from tests.contract.recovery.payroll import BY, Payroll
from tests.faults.postgres.audit import Restore
from tests.support.network import Proxy
from tests.support.postgres import connect, sql
from tests.support.postgres_modules import import_postgres
from tests.support.stubs import RecordingLogger
from tests.support.threads import BackgroundCall, BlockingStub, wait_for, wait_until
from tests.support.timed_work import NEVER_SECONDS

pytestmark = pytest.mark.postgres

WORKERS = pytest.mark.parametrize("concurrency", [1, 4])


@pytest.fixture(autouse=True)
def endless_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_postgres("recent"), "AGE_SECONDS_MAX", math.inf)
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", NEVER_SECONDS)
    monkeypatch.setattr("journal._engine.runtime.watcher._TURN_SECONDS", NEVER_SECONDS)


@pytest.fixture
def no_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a handle learn of other handles' commits only through the requests that its consumers make."""
    committed = Watcher.committed
    last_own_events: defaultdict[Watcher, int] = defaultdict(int)

    def note_events(watcher: Watcher, writes: list[Pending]) -> None:
        for receipt in (write.result for write in writes):
            if isinstance(receipt, Receipt) and any(type(each) is OperationRecord for each in receipt.write.records):
                last_own_events[watcher] = receipt.position
        committed(watcher, writes)

    # Avoid a lost wakeup. The test may append between a consumer's read and its wait, which only a poll notices.
    def poll_for_own_events(watcher: Watcher, watches: list[Watch]) -> None:
        watcher._wake([watch for watch in watches if watch.after < last_own_events[watcher]])

    monkeypatch.setattr(Watcher, "committed", note_events)
    monkeypatch.setattr(Watcher, "_poll", poll_for_own_events)


@pytest.fixture
def errors() -> list[BaseException]:
    """Return the errors that the payroll's handle has passed to `on_error`."""
    return []


@pytest.fixture
def payroll(postgres_url: str, errors: list[BaseException]) -> Iterator[Payroll]:
    log = RecordingLogger()
    with journal.open(postgres_url, create=True, logger=log, on_error=errors.append) as j:
        yield Payroll(j, log)


@pytest.fixture
def other(postgres_url: str) -> Iterator[Journal]:
    with journal.open(postgres_url, create=True) as j:
        yield j


def count_calls(monkeypatch: pytest.MonkeyPatch, owner: Any, name: str) -> list[object]:
    """Return a list that gets an item whenever a method is called."""
    method = getattr(owner, name)
    calls: list[object] = []

    def counted(self: Any, *arguments: Any) -> Any:
        calls.append(self)
        return method(self, *arguments)

    monkeypatch.setattr(owner, name, counted)
    return calls


@WORKERS
@pytest.mark.parametrize("action", ["pause", "park"])
def test_event_from_the_copy_starts_no_effect_after_an_operators_action(
    payroll: Payroll, other: Journal, concurrency: int, action: str
) -> None:
    planning = BlockingStub()

    def intents(event: Committed) -> list[Intent]:
        if event.op_id == "ann 2":
            planning()
        return list(payroll.intents(event))

    with payroll.consumer(intents=intents, concurrency=concurrency):
        payroll.add("ann 1")
        payroll.wait_for("ann 1")
        payroll.add("ann 2")
        planning.wait_until_entered()
        if action == "pause":
            other.admin.pause("wages", **BY)
        else:
            other.admin.park_event("wages", payroll.positions["ann 2"], force=True, **BY)
        planning.open()

        if action == "pause":
            with pytest.raises(TimeoutError):
                other.wait_for_cursor("wages", payroll.positions["ann 2"], timeout=0.3)
        else:
            payroll.catch_up()

    assert payroll.calls == ["ann 1"]


@WORKERS
@pytest.mark.usefixtures("no_polls")
@pytest.mark.parametrize("takeover", ["save_cursor", "silence"])
def test_own_event_after_a_takeover_starts_no_effect(
    payroll: Payroll,
    other: Journal,
    postgres_url: str,
    monkeypatch: pytest.MonkeyPatch,
    concurrency: int,
    takeover: str,
) -> None:
    is_standing_by = threading.Event()

    def stand_by(*_: Any) -> Generator[Any, Any, bool]:
        is_standing_by.set()
        yield from ()
        return False

    with payroll.consumer(concurrency=concurrency), contextlib.ExitStack() as successor:
        payroll.add("ann 1")
        wait_until(lambda: other.cursor("wages") >= payroll.positions["ann 1"])
        wait_until(lambda: payroll.j._handle.watcher._watches)
        if takeover == "save_cursor":
            other.save_cursor("wages", other.head())
        else:
            sql(postgres_url, "UPDATE header SET silent_after = '0'")
            successor.enter_context(other.consumer("wages", intents=lambda _: []))
            wait_until(lambda: other._handle.watcher._watches)
        monkeypatch.setattr("journal._engine.consumers.progress.ownership.OwnedCursor.claim", stand_by)

        payroll.add("ann 2")
        wait_until(lambda: is_standing_by.is_set() or len(payroll.calls) > 1)

    assert payroll.calls == ["ann 1"]


@WORKERS
def test_foreign_and_enqueued_events_are_found(
    payroll: Payroll, other: Journal, postgres_url: str, concurrency: int
) -> None:
    with payroll.consumer(concurrency=concurrency):
        for number in range(2):  # The second foreign event is announced by a notice.
            payroll.catch_up()
            other.append("bob", {}, op_id=f"bob {number}")
            wait_until(lambda: f"bob {number}" in payroll.paid)  # noqa: B023 - called at once
        payroll.catch_up()
        with connect(postgres_url) as connection:
            other.enqueue(connection, "cat", {}, op_id="cat 1")
        wait_until(lambda: "cat 1" in payroll.paid)

    assert payroll.calls == ["bob 0", "bob 1", "cat 1"]


def test_projection_drains_an_enqueued_event(payroll: Payroll, other: Journal, postgres_url: str) -> None:
    applied: list[Committed] = []
    with payroll.j.projection("report", apply=applied.extend, checkpoint=partial(last_position, applied)):
        payroll.add("ann 1")
        payroll.j.wait_for_cursor("report", payroll.positions["ann 1"])
        with connect(postgres_url) as connection:
            other.enqueue(connection, "cat", {}, op_id="cat 1")

        wait_until(lambda: len(applied) == 2)


@WORKERS
@pytest.mark.usefixtures("no_polls", "no_timed_work")
def test_enqueued_payment_beats_its_timer(
    payroll: Payroll, other: Journal, postgres_url: str, concurrency: int
) -> None:
    with payroll.consumer(concurrency=concurrency):
        payroll.j.schedule("order", {}, op_id="timeout", after=timedelta(0))
        payroll.add("ann 1")
        wait_until(lambda: other.cursor("wages") >= payroll.positions["ann 1"])
        with connect(postgres_url) as connection:
            other.enqueue(connection, "order", {}, op_id="payment")

        payroll.j.admin.fire_timers()
        wait_until(lambda: len(payroll.paid) == 3)

    assert payroll.paid == ["ann 1", "payment", "timeout"]


def last_position(events: list[Committed]) -> int:
    return events[-1].position if events else 0


@pytest.mark.usefixtures("no_polls")
def test_projection_accepts_the_checkpoint_of_its_successor(
    payroll: Payroll, other: Journal, errors: list[BaseException]
) -> None:
    applied: list[Committed] = []
    is_stalled = threading.Event()
    has_taken_over = threading.Event()

    def checkpoint() -> int:
        if is_stalled.is_set() and not has_taken_over.is_set():  # Another process gets ahead of this handle.
            BackgroundCall(take_over).result()
        return last_position(applied)

    def take_over() -> None:
        other.append("bob", {}, op_id="bob 1")
        applied.extend(other.read(after=last_position(applied)))
        other.save_cursor("report", last_position(applied))
        has_taken_over.set()

    with payroll.j.projection("report", apply=applied.extend, checkpoint=checkpoint):
        payroll.add("ann 1")
        wait_until(lambda: other.cursor("report") >= payroll.positions["ann 1"])
        wait_until(lambda: payroll.j._handle.watcher._watches)
        is_stalled.set()
        payroll.add("ann 2")
        wait_for(has_taken_over)
        wait_until(lambda: payroll.j._handle.watcher._watches)

    assert [event.op_id for event in applied] == ["ann 1", "ann 2", "bob 1"]
    assert errors == []


def read_events(j: Journal, after: int) -> list[int]:
    """Read a cursor and a page of events through the copy, as a consumer does. Return the events' positions."""
    encode_query = import_postgres("reader").encode_query
    queries = [encode_query("get", keys=[cursor_key("wages")]), encode_query("events", position=after, count=256)]
    store: Any = j._store
    _, page = store._recent.read(queries)
    rows, _ = msgspec.msgpack.decode(page)
    return [position for _, position, *_ in rows]


def test_one_refresh_serves_a_consumer_and_a_projection(
    payroll: Payroll, other: Journal, monkeypatch: pytest.MonkeyPatch
) -> None:
    j = payroll.j
    read_events(j, after=0)
    last_event = j.append("ann", {}, op_id="ann 1").position
    j.run_effect("pay ann", str)
    head = j.head()
    new_event = other.append("bob", {}, op_id="bob 1").position
    j.save_cursor("wages", head)  # Its reply shows that the copy has missed a commit.
    reads = count_calls(monkeypatch, import_postgres("shared_reads").SharedReads, "read_with_reply")

    assert read_events(j, after=head) == [new_event]
    assert read_events(j, after=last_event) == [new_event]
    assert len(reads) == 1
    assert read_events(j, after=last_event - 1) == [last_event, new_event]


def test_refresh_does_not_hide_an_event_that_the_copy_has_missed(payroll: Payroll, other: Journal) -> None:
    j = payroll.j
    read_events(j, after=0)
    last_event = j.append("ann", {}, op_id="ann 1").position
    j.run_effect("pay ann", str)
    missed = other.append("bob", {}, op_id="bob 1").position
    j.run_effect("pay bob", str)

    assert read_events(j, after=j.head()) == []
    assert read_events(j, after=last_event) == [missed]


def test_refresh_does_not_hide_an_event_at_a_position_that_a_failover_has_freed(
    proxy: Proxy, copy_server: Callable[[str], Restore]
) -> None:
    url = f"{proxy.url}?failover=lossless"  # Only a handle that has seen the lost commits can then notice the loss.
    with journal.open(url, create=True) as j:
        read_events(j, after=0)
        last_event = j.append("ann", {}, op_id="ann 1").position
        fail_over = copy_server("replica")
        j.run_effect("pay ann", str)
        lost_head = j.head()
        fail_over()
        with journal.open(url) as other:
            new_event = other.append("bob", {}, op_id="bob 1").position
        assert new_event < lost_head
        assert j.admin.restored()

        assert read_events(j, after=lost_head) == []
        assert read_events(j, after=last_event) == [new_event]


def test_consumers_do_not_wait_for_each_others_timeouts_in_an_outage(
    proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of eight reads must reach the connection's queue, where its time limit runs, while the first one hangs."""
    with journal.open(proxy.url, create=True, wait_timeout=1) as j:
        queued = count_calls(monkeypatch, import_postgres("shared_reads").SharedReads, "read_with_reply")

        def read_cursor(number: int) -> None:
            read_ahead(j._store.recent(), lambda reader: reader.get([cursor_key(str(number))]))

        with proxy.holding():
            consumers = [BackgroundCall(partial(read_cursor, number)) for number in range(8)]
            wait_until(lambda: len(queued) == 8 or any(each.is_done for each in consumers))
            assert not any(each.is_done for each in consumers)
        for consumer in consumers:
            consumer.join()

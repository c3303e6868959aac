"""A consumer with several workers reads new events while others run."""

import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from journal import Committed, Intent, Journal, NotPerformed, Retry
from journal._engine.consumers.concurrent import coordinator
from journal._engine.consumers.events.concurrent_source import ConcurrentSource
from journal._engine.consumers.progress.ownership import OwnedCursor
from recovery.halts import Halt, Halts
from recovery.workers import Workers
from tests.support.postgres import connect
from tests.support.races import Races
from tests.support.stubs import Boom, RecordingLogger, Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until

Open = Callable[..., Journal]
BY: dict[str, Any] = {"actor": "eve", "reason": "test"}
HOUR = 3600


class Bank:
    """Sends the requests of each event, such as "ann charge". The customer is the event's stream."""

    def __init__(self, j: Journal, log: RecordingLogger, patch: pytest.MonkeyPatch) -> None:
        self.j = j
        self.log = log
        self.admin = j.admin
        self.read: list[str] = []
        self.sent: list[str] = []
        self.during: dict[str, Callable[[], object]] = {}
        self.held: list[BlockingStub] = []
        self._patch = patch

    def append(self, *requests: str) -> int:
        return self.j.append(requests[0][:3], list(requests), op_id=requests[0]).position

    def hold(self, request: str) -> BlockingStub:
        slow = BlockingStub()
        self.during[request] = slow
        self.held.append(slow)
        return slow

    def start_slow(self, *requests: str) -> BlockingStub:
        slow = self.hold(requests[0])
        self.append(*requests)
        slow.wait_until_entered()
        return slow

    def intents(self, event: Committed) -> list[Intent]:
        return [Intent(each, partial(self._send, each), idempotent=False) for each in event.data]

    def _send(self, request: str) -> None:
        self.during.pop(request, lambda: None)()
        self.sent.append(request)

    def _customer(self, event: Committed) -> str:
        self.read.append(event.op_id)
        return event.stream

    def consumer(self, **options: Any) -> contextlib.AbstractContextManager[Any]:
        defaults: dict[str, Any] = {"intents": self.intents, "concurrency": 4, "retry": Retry(initial=HOUR)}
        return self.j.consumer("bank", start="beginning", ordered_by=self._customer, **defaults | options)

    def save_every(self, seconds: float) -> None:
        self._patch.setattr("journal._engine.consumers.concurrent.saver.SAVE_SECONDS", seconds)

    def give_it_time(self) -> None:
        """Wait until the consumer has checked its cursor several times, and so has had the chance to read on."""
        checks: list[None] = []
        check = OwnedCursor.check_unchanged
        self._patch.setattr(OwnedCursor, "check_unchanged", lambda *arguments: checks.append(check(*arguments)))
        wait_until(lambda: len(checks) >= 5)


@pytest.fixture
def bank(open_journal: Open, monkeypatch: pytest.MonkeyPatch) -> Iterator[Bank]:
    monkeypatch.setattr("journal._engine.consumers.control._STOP_SECONDS", TIMEOUT_SECONDS)
    log = RecordingLogger()
    bank = Bank(open_journal(logger=log), log, monkeypatch)
    yield bank
    for slow in bank.held:
        slow.open()


@pytest.fixture
def halts(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Collect the stops and errors that walks have noticed. A walk shows them only after its events have ended."""
    causes: list[object] = []
    add = Halts._add

    def note(halts: Halts, halt: Halt) -> None:
        add(halts, halt)
        causes.append(halt.cause)

    monkeypatch.setattr(Halts, "_add", note)
    return causes


def test_slow_effect_delays_only_its_stream_and_the_cursor(bank: Bank) -> None:
    with bank.consumer():
        slow = bank.start_slow("ann charge")
        bank.append("ann refund")
        bank.append("bob charge")
        wait_until(lambda: "bob charge" in bank.sent)
        last = bank.append("bob refund")
        wait_until(lambda: "bob refund" in bank.sent)
        assert bank.j.cursor("bank") == 0
        slow.open()
        bank.j.wait_for_cursor("bank", last)

    assert bank.sent == ["bob charge", "bob refund", "ann charge", "ann refund"]
    assert bank.read == ["ann charge", "ann refund", "bob charge", "bob refund"]


def test_recover_leaves_new_events_for_the_next_call(bank: Bank) -> None:
    first = bank.append("ann charge")
    bank.during["ann charge"] = partial(bank.append, "bob charge")

    assert bank.j.recover("bank", intents=bank.intents, concurrency=4) == first


@pytest.mark.postgres
@pytest.mark.slow
def test_entry_of_the_outbox_starts_beside_a_slow_effect(
    facade: Any, postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with facade.open(postgres_url, create=True) as j:
        bank = Bank(j, RecordingLogger(), monkeypatch)
        bank.save_every(HOUR)
        monkeypatch.setattr("journal._engine.runtime.watcher._TURN_SECONDS", HOUR)
        with bank.consumer(), connect(postgres_url) as connection:
            slow = bank.start_slow("ann charge")
            for request in ("bob charge", "cat charge"):
                with connection.transaction():
                    Journal(j._handle).enqueue(connection, request[:3], [request], op_id=request)
                wait_until(partial(bank.sent.count, request))
            slow.open()


@pytest.mark.parametrize("state", ["caught up", "full"])
def test_progress_is_saved_and_logged_while_an_event_runs(bank: Bank, state: str) -> None:
    bank.save_every(HOUR if state == "caught up" else 0.02)
    first = bank.hold("ann charge")
    position = bank.append("ann charge")
    with bank.consumer(concurrency=2 if state == "full" else 4):
        bank.start_slow("bob charge")
        bank.hold("cat charge")
        bank.append("cat charge")
        first.open()

        wait_until(lambda: bank.log.named("recovery_settled"))
        assert bank.j.cursor("bank") == position
        assert bank.log.only("recovery_settled").values["ran"] == 1
        for slow in bank.held:
            slow.open()

    assert sum(line.values["ran"] for line in bank.log.named("recovery_settled")) == len(bank.sent)


@pytest.mark.parametrize("facade_name", ["sync"])  # The worker must be held in a thread of its own.
def test_save_that_is_found_before_its_worker_has_ended_is_logged_once(bank: Bank, races: Races) -> None:
    bank.save_every(0.002)
    first = bank.hold("ann charge")
    position = bank.append("ann charge")
    races.before(Workers, "_hand_back", bank.give_it_time)
    with bank.consumer(concurrency=2):
        second = bank.start_slow("bob charge")
        first.open()
        wait_until(lambda: bank.log.named("recovery_settled"))
        line = bank.log.named("recovery_settled")[0]
        second.open()

    assert (line.values["cursor"], line.values["ran"]) == (position, 1)


def test_round_that_never_waits_saves_its_progress(bank: Bank) -> None:
    bank.save_every(0)
    first, second, last = (bank.append(each) for each in ("ann login", "bob login", "cat login"))
    cursors = []

    def intents(_: Committed) -> list[Intent]:
        cursors.append(bank.j.cursor("bank"))
        return []

    with bank.consumer(intents=intents):
        bank.j.wait_for_cursor("bank", last)

    assert cursors == [0, first, second]


@pytest.mark.parametrize("state", ["caught up", "full"])
def test_moved_cursor_starts_no_further_effect(bank: Bank, halts: list[object], state: str) -> None:
    bank.save_every(HOUR if state == "caught up" else 0.02)
    with bank.consumer(concurrency=2 if state == "full" else 4):
        bank.start_slow("ann charge", "ann receipt")
        bank.append("ann refund")
        bank.start_slow("bob charge")

        bank.j.save_cursor("bank", bank.j.head())
        wait_until(lambda: halts)
        for slow in bank.held:
            slow.open()
        bank.j.wait_for_cursor("bank", bank.append("cat charge"))

    assert sorted(bank.sent) == ["ann charge", "bob charge", "cat charge"]


def test_failure_that_recover_has_saved_is_cleared_as_soon_as_its_event_has_run(bank: Bank) -> None:
    bank.save_every(HOUR)
    bank.during["ann charge"] = Stub(NotPerformed("down"))
    for request in ("ann charge", "bob charge", "cat charge"):
        bank.append(request)
    bank.j.recover("bank", intents=bank.intents)
    slow = [bank.hold("bob charge"), bank.hold("cat charge")]

    with bank.consumer(concurrency=2):
        wait_until(lambda: bank.admin.status().cursors[0].error is None)
        for each in slow:
            each.open()


def test_reading_goes_past_a_parked_event_while_an_earlier_one_runs(bank: Bank) -> None:
    bank.j.recover("bank", intents=bank.intents)
    slow = bank.hold("ann charge")
    bank.append("ann charge")
    bank.admin.park_event("bank", bank.append("bob charge"), force=True, **BY)
    with bank.consumer():
        last = bank.append("cat charge")
        wait_until(lambda: bank.sent)
        slow.open()
        bank.j.wait_for_cursor("bank", last)

    assert bank.sent == ["cat charge", "ann charge"]
    assert "bob charge" not in bank.read


def test_stop_ends_the_reading_and_lets_the_running_event_finish(bank: Bank) -> None:
    bank.save_every(0.02)

    def append_while_stopping() -> None:
        wait_until(control.is_stopping)
        bank.give_it_time()  # A search that began before the stop could still find the event.
        bank.append("bob charge")
        bank.give_it_time()
        slow.open()

    with bank.consumer():
        control = bank.j._ctx.consumers["bank"].control
        slow = bank.start_slow("ann charge", "ann receipt")
        appending = BackgroundCall(append_while_stopping)
    appending.result()

    assert (bank.sent, bank.read) == (["ann charge", "ann receipt"], ["ann charge"])


@pytest.mark.parametrize("step", ["seek_again", "read_page"])
def test_events_that_were_read_finish_before_a_failed_read_is_reported(
    bank: Bank, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    slow = bank.hold("ann charge")
    bank.append("ann charge")
    refund = bank.append("ann refund")
    with bank.consumer():
        wait_until(lambda: "ann refund" in bank.read)
        monkeypatch.setattr(ConcurrentSource, step, failing := Stub(Boom()))
        bank.append("ann fee")
        wait_until(lambda: failing.count)
        assert bank.log.named("consumer_failed") == []
        slow.open()
        wait_until(lambda: bank.log.named("consumer_failed"))

    assert (bank.sent[:2], failing.count) == (["ann charge", "ann refund"], 1)
    assert bank.j.cursor("bank") >= refund


def test_failed_save_is_reported_once_the_running_effect_has_ended(
    bank: Bank, halts: list[object], monkeypatch: pytest.MonkeyPatch
) -> None:
    bank.save_every(0.001)
    monkeypatch.setattr(OwnedCursor, "save_with_success", Stub(None))  # Ann's event must need a save of its own.
    first = bank.hold("ann charge")
    bank.append("ann charge")
    with bank.consumer():
        slow = bank.start_slow("bob charge", "bob receipt")
        monkeypatch.setattr(OwnedCursor, "replace_row", save := Stub(Boom()))
        first.open()
        wait_until(lambda: halts)
        time.sleep(0.02)  # Give the consumer time to report the failure too early.
        assert bank.log.named("consumer_failed") == []
        slow.open()
        wait_until(lambda: bank.log.named("consumer_failed"))

    assert bank.sent == ["ann charge", "bob charge"]
    assert save.count == 1  # In an outage, each further attempt would hold up the walk for `wait_timeout`.


def test_events_that_have_started_no_longer_count_as_waiting(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.window._KEPT_BYTES_PER_WORKER", 1)
    bank.save_every(0.02)
    with bank.consumer():
        first = bank.start_slow("ann charge")
        second = bank.hold("ann refund")
        bank.append("ann refund")
        wait_until(lambda: "ann refund" in bank.read)
        bank.append("bob charge")
        bank.give_it_time()
        assert "bob charge" not in bank.read

        first.open()
        wait_until(lambda: "bob charge" in bank.sent)
        second.open()


def test_reading_pauses_while_the_window_is_full(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.window.EVENTS_PER_WORKER", 1)
    bank.save_every(0.02)
    slow = bank.hold("ann charge")
    for request in ("ann charge", "ann refund", "bob charge"):
        bank.append(request)

    with bank.consumer(concurrency=2):
        slow.wait_until_entered()
        bank.give_it_time()
        assert bank.read == ["ann charge", "ann refund"]
        slow.open()


def test_rest_of_a_page_starts_although_enough_events_wait(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.window._KEPT_BYTES_PER_WORKER", 1)
    slow = bank.hold("ann charge")
    for request in ("ann charge", "ann refund", "bob charge"):
        bank.append(request)

    with bank.consumer():
        wait_until(lambda: "bob charge" in bank.sent)
        slow.open()


@pytest.mark.slow
def test_event_that_a_stop_keeps_waiting_lets_a_later_running_one_finish(bank: Bank) -> None:
    with bank.consumer():
        control = bank.j._ctx.consumers["bank"].control
        bank.during["ann charge"] = partial(wait_until, control.is_stopping)
        bank.during["bob charge"] = partial(wait_until, lambda: bank.j.cursor("bank"))
        bank.append("ann charge")
        bank.append("ann refund")
        bank.append("bob charge", "bob receipt")
        wait_until(lambda: not bank.during)

    assert bank.sent == ["ann charge", "bob charge", "bob receipt"]


@pytest.mark.lmdb
@pytest.mark.parametrize("facade_name", ["sync"])  # On an event loop, no worker can end at that moment.
def test_event_that_ends_just_before_the_sleep_is_noticed(
    bank: Bank, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    bank.save_every(HOUR)
    monkeypatch.setattr("journal._engine.runtime.watcher.Watcher._poll", Stub(None))
    slow = bank.hold("ann charge")
    position = bank.append("ann charge")
    handed_back = Stub(None)
    races.after(Workers, "_hand_back", handed_back)

    def end_the_event() -> None:
        slow.open()
        wait_until(lambda: handed_back.count)

    races.before(coordinator, "stream_key", end_the_event)
    with bank.consumer():
        wait_until(lambda: bank.j.cursor("bank") == position)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_queued_retry_leaves_the_cursor_where_it_is(bank: Bank, concurrency: int) -> None:
    bank.j.recover("bank", intents=bank.intents)
    parked = bank.append("ann charge")
    bank.admin.park_event("bank", parked, force=True, **BY)
    bank.append("bob charge")
    bank.j.recover("bank", intents=bank.intents)
    bank.admin.retry_consumer("bank", position=parked, **BY)

    with bank.consumer(concurrency=concurrency):
        bank.j.wait_for_cursor("bank", bank.append("cat charge"))

    assert bank.read == ["ann charge", "cat charge"]

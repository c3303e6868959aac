"""In a consumer with several workers, a failure holds up only its own stream, and an outage only a few."""

import contextlib
import threading
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

import msgspec
import pytest

from journal import Committed, Intent, Journal, NotPerformed, Retry, RetryAfter, errors
from tests.contract.recovery.payroll import BY, HOUR, QUICK, Payroll
from tests.support.stubs import Boom, RecordingLogger, Stub
from tests.support.threads import wait_until


class Wage(msgspec.Struct):
    cents: int


def employer(event: Committed) -> str:
    """Return an event's stream, but raise for those of the tax office."""
    if event.stream == "tax":
        raise KeyError("employer")
    return event.stream


@pytest.mark.slow
def test_stream_that_always_fails_leaves_the_others_running(payroll: Payroll) -> None:
    payroll.freeze("ann")
    wages = [f"{name} {number}" for number in range(20) for name in ("ann", "bob", "cat", "dan", "eve")]
    payroll.add(*wages)

    with payroll.consumer():
        wait_until(lambda: len(payroll.paid) == 80)

    assert sorted(payroll.calls) == sorted(["ann 0", *payroll.paid])
    assert [wage for wage in payroll.paid if "bob" in wage] == wages[1::5]
    assert payroll.j.cursor("wages") == 0


def test_failed_event_has_its_own_count_and_its_stream_follows_it_in_order(payroll: Payroll) -> None:
    payroll.bank["ann 1"] = Stub(*[NotPerformed("down")] * 3, None)
    payroll.bank["bob 1"] = Stub(NotPerformed("down"), None)
    payroll.add("ann 1", "ann 2", "bob 1", "ann 3")

    with payroll.consumer(retry=QUICK):
        payroll.j.wait_for_cursor("wages", payroll.positions["ann 3"])

    assert [wage for wage in payroll.paid if "ann" in wage] == ["ann 1", "ann 2", "ann 3"]
    assert [fields["attempt"] for fields in payroll.failures("ann 1")] == [1, 2, 3]
    assert [fields["attempt"] for fields in payroll.failures("bob 1")] == [1]


@pytest.mark.parametrize("reason", ["failed", "unresolved", "uncertain", "orphaned", "conflict", "skipped", None])
def test_each_kind_of_stop_holds_up_only_its_stream(payroll: Payroll, reason: str | None) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        if reason is None and event.stream == "ann":
            raise KeyError("this employer was deleted")
        return payroll.intents(event)

    def on_unresolved(intent: Intent, _: object) -> str:
        return "skip" if (reason, intent.key) == ("skipped", "ann 1") else "retry"

    if reason in ("failed", "unresolved"):
        payroll.freeze("ann 1", error=None if reason == "failed" else TimeoutError())
        payroll.options["reconcile"] = Stub(Boom())
    elif reason == "uncertain":
        with pytest.raises(errors.EffectUnresolvedError):
            payroll.j.effect("ann 1", run=Stub(TimeoutError()))
    elif reason == "orphaned":
        with pytest.raises(Boom):
            payroll.j.run_effect(("ann", 1, "ann 1", "old name"), Stub(Boom()))
    elif reason == "conflict":
        payroll.j.run_effect("ann 1", str, request="another wage")
        payroll.options["request"] = "this wage"
    payroll.add("ann 1", "ann 2")

    with payroll.consumer(intents=intents, on_unresolved=on_unresolved):
        assert payroll.wait_for_failure("ann 1").get("reason") == reason
        payroll.add("bob 1", "ann 3", "bob 2")
        payroll.wait_for("bob 2")

    assert payroll.paid == ["bob 1", "bob 2"]


@pytest.mark.parametrize(
    "ordered_by, paid", [("stream", ["bob 1"]), pytest.param(None, ["ann 2", "bob 1"], marks=pytest.mark.slow)]
)
def test_event_that_cannot_be_decoded_holds_up_only_its_stream(
    open_journal: Callable[..., Journal], ordered_by: str | None, paid: list[str]
) -> None:
    with open_journal() as old:
        old.append("ann", {"euros": 1}, op_id="ann 1")
        old.append("ann", {"cents": 1}, op_id="ann 2")
        last = old.append("bob", {"cents": 1}, op_id="bob 1")
    log = RecordingLogger()
    payroll = Payroll(open_journal(events=Wage, logger=log), log)

    for starts in (1, 2):
        with payroll.consumer(ordered_by=ordered_by):
            assert "InvalidOperationError" in payroll.wait_for_failure("ann 1", starts)["error"]
            payroll.j.wait_for_cursor("wages", last.position, only=True)
            wait_until(lambda: len(payroll.paid) == len(paid))

    assert sorted(payroll.asked) == sorted(payroll.paid) == paid


def test_outage_of_the_journal_during_an_event_does_not_count_as_its_failure(
    payroll: Payroll, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.consumers.loop._OUTAGE_SECONDS", 0.01)
    full = errors.JournalFullError(payroll.j.path, "no space left on device")
    payroll.add("ann 1")

    with payroll.consumer(intents=Stub(full, [payroll.intent("ann 1")]), retry=Retry(initial=HOUR)):
        payroll.wait_for("ann 1")

    assert payroll.paid == ["ann 1"]
    assert payroll.failures("ann 1") == []


def test_retry_does_not_wait_for_another_streams_hanging_call(payroll: Payroll) -> None:
    hanging = payroll.slow_down("ann 1")
    payroll.bank["bob 1"] = Stub(NotPerformed("down"), None)
    payroll.add("ann 1", "bob 1")

    with payroll.consumer(retry=QUICK):
        wait_until(lambda: payroll.paid == ["bob 1"])
        hanging.open()


@pytest.mark.parametrize("facade_name", ["sync"])  # On an event loop, a worker is a task.
def test_event_for_which_no_thread_can_start_is_retried(payroll: Payroll, monkeypatch: pytest.MonkeyPatch) -> None:
    pool = payroll.j._handle.pool
    start, has_room = pool.start, threading.Event()

    def intents(event: Committed) -> Iterable[Intent]:
        if not payroll.asked:
            has_room.clear()
        return payroll.intents(event)

    def start_if_possible(call: Any) -> None:
        if not has_room.is_set():
            has_room.set()
            raise RuntimeError("can't start new thread")
        start(call)

    has_room.set()
    monkeypatch.setattr(pool, "start", start_if_possible)
    payroll.add("ann 1")
    with payroll.consumer(intents=intents, retry=QUICK):
        wait_until(lambda: payroll.paid)  # `wait_for` could start a thread too.

    assert payroll.calls == ["ann 1"]
    assert [fields["error"] for fields in payroll.failures()] == ["RuntimeError: can't start new thread"]


def test_waiting_events_take_no_room_in_the_window(payroll: Payroll, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("recovery.scheduling.window.EVENTS_PER_WORKER", 2)
    payroll.freeze("ann")
    payroll.add(*[f"ann {number}" for number in range(20)], "bob 1")

    with payroll.consumer(concurrency=2):
        payroll.wait_for("bob 1")


def test_long_stream_without_effects_that_was_waiting_leaves_time_for_new_events(payroll: Payroll) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        planned = payroll.intents(event)
        return [] if event.stream == "ann" else planned

    payroll.block_ann()
    with payroll.consumer():
        payroll.add(*[f"ann {number}" for number in range(3, 30)])
        payroll.catch_up()
    payroll.add("bob 3")

    with payroll.consumer(intents=intents, on_orphaned="ignore"):
        payroll.wait_for("ann 29")

    assert payroll.asked.index("bob 3") < payroll.asked.index("ann 9")


def test_event_with_work_but_no_order_stops_the_reading_while_earlier_streams_retry(payroll: Payroll) -> None:
    payroll.freeze("ann")
    payroll.add("ann 1", "tax 1", "bob 1")

    with payroll.consumer(ordered_by=employer, retry=QUICK):
        assert "KeyError" in payroll.wait_for_failure("tax 1", 3)["error"]
        del payroll.bank["ann"]
        payroll.wait_for("ann 1")
        assert payroll.paid == ["ann 1"]
        payroll.admin.park_event("wages", payroll.positions["tax 1"], **BY)
        payroll.wait_for("bob 1")


def test_waiting_event_is_not_overtaken_if_a_release_cannot_order_it(payroll: Payroll) -> None:
    payroll.block_ann()
    payroll.bank.clear()
    is_fixed = threading.Event()

    def ordered_by(event: Committed) -> str:
        if event.op_id == "ann 1" and not is_fixed.is_set():
            raise KeyError("employer")
        return event.stream

    with payroll.consumer(ordered_by=ordered_by, retry=QUICK):
        payroll.wait_for_failure("ann 1", 3)
        assert payroll.calls == []
        is_fixed.set()
        payroll.wait_for("ann 2")

    assert payroll.paid == ["ann 1", "ann 2"]


def test_event_whose_order_is_found_later_waits_for_its_stream(payroll: Payroll) -> None:
    def ordered_by(event: Committed) -> str:
        if event.op_id == "ann 2" and not payroll.failures("ann 2"):
            raise KeyError("employer")
        return event.stream

    payroll.freeze("ann 1")
    payroll.add("ann 1", "ann 2", "bob 1")

    with payroll.consumer(ordered_by=ordered_by, retry=QUICK):
        payroll.wait_for("bob 1")

    assert payroll.paid == ["bob 1"]


def test_event_without_work_or_order_is_asked_again_while_another_stream_stays_blocked(payroll: Payroll) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        planned = payroll.intents(event)
        return planned if event.stream != "tax" or "bob 1" in payroll.paid else []

    payroll.freeze("ann", "bob")
    payroll.add("ann 1", "bob 1", "tax 1", "cat 1")

    with payroll.consumer(intents=intents, ordered_by=employer, retry=QUICK):
        payroll.wait_for("cat 1")
        wait_until(lambda: payroll.asked.count("tax 1") >= 3)
        assert payroll.failures("tax 1") == []
        del payroll.bank["bob"]
        assert "KeyError" in payroll.wait_for_failure("tax 1")["error"]


def test_event_without_work_or_order_settles_after_the_earlier_ones(payroll: Payroll) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        planned = payroll.intents(event)
        return [] if event.stream == "tax" else planned

    payroll.freeze("ann")
    payroll.add("ann 1", "tax 1", "bob 1")
    with payroll.consumer(intents=intents, ordered_by=employer):
        payroll.wait_for("bob 1")
    payroll.bank.clear()

    with payroll.consumer(intents=intents, ordered_by=employer):
        payroll.j.wait_for_cursor("wages", payroll.positions["bob 1"])

    assert payroll.asked[-1] == "tax 1"


@contextlib.contextmanager
def with_mails_between(payroll: Payroll, charges: int, **options: Any) -> Iterator[None]:
    """Run a consumer with two workers, in which a mail succeeds before each of some charges times out."""
    with payroll.consumer(concurrency=2, **options):
        for number in range(charges):
            payroll.add(f"mail {number}")
            payroll.wait_for(f"mail {number}")
            payroll.freeze(f"card{number}", error=TimeoutError())
            payroll.add(f"card{number} 1")
            payroll.wait_for_failure(f"card{number} 1")
        yield


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"idempotent": 23 * HOUR}, {}], ids=["key that expires", "no key"])
def test_no_event_starts_that_could_leave_too_many_in_doubt(payroll: Payroll, options: dict[str, Any]) -> None:
    payroll.options = options
    with with_mails_between(payroll, 4):
        payroll.add("mail 4")

    with payroll.consumer(concurrency=2, retry=QUICK):  # The doubts outlast a restart.
        payroll.wait_for_failure("card3 1", 3)
        assert "mail 4" not in payroll.asked
        payroll.admin.park_event("wages", payroll.positions["card2 1"], force=True, **BY)
        payroll.wait_for("mail 4")


def test_effect_that_can_be_repeated_for_ever_is_never_in_doubt(payroll: Payroll) -> None:
    payroll.options = {"idempotent": "forever"}

    with with_mails_between(payroll, 6):
        assert len(payroll.paid) == 6


def test_effect_is_in_doubt_although_another_of_its_event_can_be_repeated_for_ever(payroll: Payroll) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        return [Intent(f"{event.op_id} notice", str, idempotent="forever"), *payroll.intents(event)]

    payroll.options = {"idempotent": 23 * HOUR}

    with with_mails_between(payroll, 4, intents=intents):
        assert payroll.admin.status().cursors[0].is_at_limit


def test_uncertain_effect_is_in_doubt_although_a_release_declares_it_repeatable(payroll: Payroll) -> None:
    for number in range(4):
        with pytest.raises(errors.EffectUnresolvedError):
            payroll.j.effect(f"card{number} 1", run=Stub(TimeoutError()))
        payroll.j.effect(f"card{number} 1", run=str)  # This records it as uncertain.
    payroll.options = {"idempotent": "forever"}

    with with_mails_between(payroll, 4):
        assert payroll.admin.status().cursors[0].is_at_limit


def test_effect_that_did_not_happen_is_not_in_doubt(payroll: Payroll) -> None:
    with payroll.consumer(concurrency=2):
        for number in range(6):
            payroll.freeze(f"card{number}")
            payroll.add(f"card{number} 1", f"mail {number}")
            payroll.wait_for_failure(f"card{number} 1")
            payroll.wait_for(f"mail {number}")


def test_event_stays_in_doubt_if_its_retry_does_not_reach_the_effect(payroll: Payroll) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        if event.stream != "mail":
            raise KeyError("card")
        return payroll.intents(event)

    with with_mails_between(payroll, 4):
        payroll.add("mail 4")

    with payroll.consumer(intents=intents, concurrency=2, retry=QUICK):
        payroll.wait_for_failure("card3 1", 4)

    assert "mail 4" not in payroll.asked


@pytest.mark.parametrize("error", [NotPerformed("down"), RetryAfter(HOUR)], ids=["by retry", "by RetryAfter"])
def test_outage_reaches_only_a_few_streams_and_the_rest_is_read(
    payroll: Payroll, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    monkeypatch.setattr("recovery.scheduling.breaker._PROBE_SECONDS_MIN", HOUR)
    if not isinstance(error, RetryAfter):
        monkeypatch.setattr("journal._engine.consumers.concurrent.policy.RETRY_DEFAULT", Retry(initial=HOUR))
    names = [f"firm{number}" for number in range(20)]
    payroll.freeze(*names, error=error)
    payroll.add(*[f"{name} 1" for name in names])

    with payroll.consumer(retry=QUICK if isinstance(error, RetryAfter) else Retry(initial=HOUR)):
        wait_until(lambda: payroll.admin.status().cursors[0].deferred_events == 20 and len(payroll.failures()) >= 5)

    assert len(payroll.calls) == 5  # one for each worker, and one probe


def test_live_stream_behind_many_dead_ones_is_served(payroll: Payroll) -> None:
    payroll.j.append_across([(f"firm{number}", f"firm{number} 1", {}) for number in range(200)])
    payroll.freeze(*[f"firm{number}" for number in range(200)])
    payroll.add("ann 1")

    with payroll.consumer(retry=Retry(initial=0.05, factor=HOUR, maximum=HOUR)):
        wait_until(lambda: payroll.paid)
        assert payroll.calls.index("ann 1") < 20


def test_one_more_failure_beside_many_old_ones_pauses_no_stream(
    payroll: Payroll, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.consumers.concurrent.policy.RETRY_DEFAULT", Retry(initial=HOUR))
    payroll.options = {"idempotent": "forever"}
    with with_mails_between(payroll, 5):
        payroll.add("mail 5", "mail 6")
        payroll.wait_for("mail 6")


@pytest.mark.slow
def test_restart_behind_many_failures_sends_only_a_few(payroll: Payroll, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.consumers.concurrent.policy.RETRY_DEFAULT", Retry(initial=HOUR))
    payroll.options = {"idempotent": "forever"}
    with with_mails_between(payroll, 10):
        payroll.start_counting()

    with payroll.consumer(concurrency=2):
        wait_until(lambda: len(payroll.failures()) >= 3)
        payroll.catch_up()

    assert payroll.calls == ["card0 1", "card9 1", "card1 1"]  # Every second retry is the newest event's.


@pytest.mark.slow
def test_only_the_oldest_stuck_event_repeats_its_log_line(payroll: Payroll) -> None:
    payroll.freeze("ann", "bob")
    payroll.add("ann 1", "bob 1")

    with payroll.consumer(retry=Retry(stuck_after=2, initial=0.001, maximum=0.001)):
        wait_until(lambda: min(payroll.calls.count("ann 1"), payroll.calls.count("bob 1")) >= 8)
        assert len(payroll.failures("ann 1")) >= 7
        assert len(payroll.failures("bob 1")) < payroll.calls.count("bob 1") - 1
        lines = len(payroll.failures("bob 1"))
        del payroll.bank["ann"]
        wait_until(partial(payroll.wait_for_failure, "bob 1", lines + 2))

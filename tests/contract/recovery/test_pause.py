"""An operator pauses a consumer, and resumes it."""

from collections.abc import Iterable
from typing import Any

import pytest

from journal import Committed, Intent, NotPerformed
from journal._engine.consumers.loop import Consumer
from tests.contract.recovery.payroll import BY, QUICK, Payroll
from tests.support.async_adapter import blocking
from tests.support.postgres import connect
from tests.support.races import Races
from tests.support.stubs import Clock, RecordingLogger
from tests.support.threads import BackgroundCall, wait_until

WEEK = 7 * 86_400 * 10**9
WORKERS = pytest.mark.parametrize("concurrency", [1, 4])


def pause(payroll: Payroll) -> bool:
    return payroll.admin.pause("wages", **BY)


def resume(payroll: Payroll) -> bool:
    return payroll.admin.resume("wages", **BY)


def give_it_time(payroll: Payroll) -> None:
    """Let a consumer that ignored the pause get to its events."""
    with pytest.raises(TimeoutError):
        payroll.j.wait_for_cursor("wages", payroll.j.head(), timeout=0.15)


@WORKERS
def test_pause_stops_the_next_effect_of_a_running_event_and_outlasts_a_restart(
    payroll: Payroll, concurrency: int
) -> None:
    def intents(event: Committed) -> Iterable[Intent]:
        return [*payroll.intents(event), payroll.intent(f"{event.stream} tax")]

    slow = payroll.slow_down("ann 1")
    payroll.add("ann 1")
    with payroll.consumer(intents=intents, concurrency=concurrency):
        slow.wait_until_entered()
        assert pause(payroll)
        slow.open()
        give_it_time(payroll)

    with payroll.consumer(intents=intents, concurrency=concurrency):
        give_it_time(payroll)
        assert payroll.calls == ["ann 1"]
        assert resume(payroll)
        payroll.wait_for("ann 1")

    assert (payroll.calls, payroll.failures()) == (["ann 1", "ann tax"], [])


@pytest.mark.slow
def test_blocked_streams_resends_and_a_startup_recover_wait_while_parks_work(payroll: Payroll) -> None:
    payroll.block_ann()
    with payroll.consumer():
        payroll.decline("cat 1")
    pause(payroll)
    payroll.bank.clear()
    payroll.start_counting()

    with payroll.consumer(retry=QUICK):
        payroll.resend("cat 1")
        payroll.add("cat 2")
        payroll.admin.retry_consumer("wages", **BY)
        payroll.admin.park_event("wages", payroll.positions["ann 1"], **BY)
        stop = payroll.recover().stopped
        give_it_time(payroll)
        assert stop
        assert (stop.reason, payroll.asked) == ("paused", [])

        resume(payroll)
        payroll.wait_for("ann 2", "cat 2")

    assert sorted(payroll.paid, key=lambda wage: wage[:3]) == ["ann 2", "cat 1", "cat 2"]


def test_running_recover_stops_at_the_pause(payroll: Payroll) -> None:
    payroll.add("ann 1", "bob 1")
    payroll.bank["ann 1"] = lambda: BackgroundCall(lambda: pause(payroll)).result()

    settled = payroll.recover()

    assert settled.stopped
    assert (settled.stopped.reason, payroll.paid) == ("paused", ["ann 1"])
    assert "has paused it" in str(settled.stopped)
    resume(payroll)
    assert (payroll.recover().stopped, payroll.paid) == (None, ["ann 1", "bob 1"])


def test_paused_recover_stops_only_if_an_event_or_a_resend_waits(payroll: Payroll) -> None:
    with payroll.consumer():
        payroll.decline("ann 1")
    pause(payroll)
    assert payroll.recover().stopped is None

    payroll.resend("ann 1")

    stop = payroll.recover().stopped
    assert stop
    assert (stop.op_id, stop.reason) == ("ann 1", "paused")


@pytest.mark.postgres
@pytest.mark.slow
def test_paused_recover_does_not_call_an_enqueued_event_settled(facade: Any, postgres_url: str) -> None:
    with facade.open(postgres_url, create=True) as j, connect(postgres_url) as connection:
        payroll = Payroll(j, RecordingLogger())
        payroll.recover()
        pause(payroll)
        with connection.transaction():
            blocking(payroll.j).enqueue(connection, "ann", {}, op_id="ann 1")

        assert payroll.recover().stopped


@WORKERS
@pytest.mark.postgres
@pytest.mark.slow
def test_paused_consumer_drains_the_outbox(facade: Any, postgres_url: str, concurrency: int) -> None:
    with facade.open(postgres_url, create=True) as j, connect(postgres_url) as connection:
        payroll = Payroll(j, RecordingLogger())
        payroll.recover()
        pause(payroll)

        with payroll.consumer(concurrency=concurrency):
            for wage in ("ann 1", "ann 2"):
                with connection.transaction():
                    blocking(payroll.j).enqueue(connection, "ann", {}, op_id=wage)
                wait_until(lambda: not payroll.admin.outbox())

        assert ([event.op_id for event in j.read("ann")], payroll.calls) == (["ann 1", "ann 2"], [])


@pytest.mark.parametrize("has_saved_cursor", [False, True])
def test_new_consumer_can_be_paused_as_soon_as_its_block_has_started(
    payroll: Payroll, races: Races, has_saved_cursor: bool
) -> None:
    if has_saved_cursor:
        payroll.j.save_cursor("wages", 0)
    races.before(Consumer, "_lead", lambda: pause(payroll))  # This is the first step after the block was let in.

    with payroll.consumer():
        wait_until(lambda: payroll.admin.status().pauses)
        payroll.add("ann 1")
        give_it_time(payroll)

    assert payroll.calls == []


def test_status_shows_the_pause_and_raises_the_alarm_after_a_week(payroll: Payroll, clock: Clock) -> None:
    with payroll.consumer():
        payroll.catch_up()
    pause(payroll)
    payroll.add("ann 1")

    clock.advance(WEEK // 2)
    status = payroll.admin.status()
    (shown,) = status.pauses
    assert (shown.name, shown.actor, shown.reason) == ("wages", "eve", "checked")
    assert (status.cursors[0].reason, status.needs_operator) == ("paused", False)

    clock.advance(WEEK // 2)
    assert payroll.admin.status().needs_operator
    resume(payroll)
    assert not payroll.admin.status().needs_operator


@WORKERS
def test_pause_hides_no_stuck_event(payroll: Payroll, concurrency: int) -> None:
    payroll.freeze("ann", error=TimeoutError())
    payroll.add("ann 1")
    with payroll.consumer(retry=QUICK, concurrency=concurrency):
        wait_until(lambda: payroll.admin.status().cursors[0].reason == "uncertain")

    pause(payroll)

    (cursor,) = payroll.admin.status().cursors
    assert (cursor.is_paused, cursor.is_stuck, cursor.reason, cursor.op_id) == (True, True, "uncertain", "ann 1")


def test_repeated_or_outdated_request_changes_nothing(payroll: Payroll, clock: Clock) -> None:
    payroll.recover()
    assert not resume(payroll)
    pause(payroll)
    (first,) = payroll.admin.status().pauses
    assert not pause(payroll)
    resume(payroll)
    clock.advance(1)
    pause(payroll)

    assert not payroll.admin.resume("wages", expected_position=first.position, **BY)
    assert payroll.admin.status().cursors[0].is_paused


def test_paused_cursor_cannot_be_deleted(payroll: Payroll) -> None:
    payroll.recover()
    pause(payroll)

    with pytest.raises(ValueError, match="is paused"):
        payroll.j.admin.move_cursor("wages", None, actor="ann", reason="retired")


def test_only_a_cursor_that_runs_effects_can_be_paused(payroll: Payroll) -> None:
    with pytest.raises(ValueError, match="no consumer has the name"):
        pause(payroll)
    payroll.j.save_cursor("wages", 0)
    with pytest.raises(ValueError, match="runs no effects"):
        pause(payroll)


@pytest.mark.parametrize("to", ["end", None])
def test_move_past_a_resend_needs_force(payroll: Payroll, to: Any) -> None:
    with payroll.consumer(concurrency=1):
        payroll.decline("ann 1")
    payroll.admin.move_cursor("wages", 0, **BY)
    payroll.resend("ann 1")

    assert payroll.admin.move_cursor("wages", to, dry_run=True, **BY).resends == 1
    with pytest.raises(ValueError, match="has yet to resend 1 of these events"):
        payroll.admin.move_cursor("wages", to, **BY)
    payroll.admin.move_cursor("wages", to, force=True, **BY)


@WORKERS
@pytest.mark.parametrize("is_rewound", [False, True])
def test_move_keeps_the_resend_of_a_passed_event(payroll: Payroll, concurrency: int, is_rewound: bool) -> None:
    with payroll.consumer(concurrency=concurrency):
        payroll.decline("ann 1")
    payroll.resend("ann 1")
    if is_rewound:
        payroll.admin.move_cursor("wages", 0, **BY)

    payroll.admin.move_cursor("wages", "end", **BY)

    with payroll.consumer(concurrency=concurrency):
        wait_until(lambda: payroll.paid)


def test_move_past_an_answer_that_sends_a_waiting_effect_needs_force(payroll: Payroll) -> None:
    payroll.block_ann(TimeoutError())
    payroll.admin.resolve("ann 1", NotPerformed("it was not paid"), **BY)

    with pytest.raises(ValueError, match="has yet to resend 1"):
        payroll.admin.move_cursor("wages", "end", **BY)

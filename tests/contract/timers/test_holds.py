"""Timers that are so late that the clock may be wrong."""

from datetime import datetime

import pytest

from journal import Committed, Execute, Journal, Transaction
from journal._engine.timers import rows
from journal.errors import JournalBusyError
from journal.testing import ManualClock
from tests.contract.timers.shop import BY_ANN, DAY, HOUR, START, events, note, set_renewal, states
from tests.support.races import Races
from tests.support.stubs import RecordingLogger


def start_plans(tx: Transaction, times: list[datetime]) -> None:
    for number, at in enumerate(times):
        set_renewal(tx, f"plan-{number}", at)


def test_no_plan_is_charged_while_the_clock_is_30_days_ahead(
    j: Journal, clock: ManualClock, logger: RecordingLogger
) -> None:
    j.execute(start_plans, [START + day * DAY for day in range(1, 31)], key="start")
    clock.advance(30 * DAY)
    assert j.admin.fire_timers() == 0
    with pytest.raises(JournalBusyError, match="release-timers") as raised:
        j.execute(note, "plan-29", key="note")
    assert raised.value.stream == "plan-29"
    assert logger.only("timer_held").values["holds"] == "all"

    clock.advance(-29 * DAY)
    assert j.admin.fire_timers() == 1


def test_timer_that_is_exactly_a_week_late_fires(j: Journal, clock: ManualClock) -> None:
    j.schedule("ann", "remind", op_id="1", at=START)
    clock.advance(7 * DAY)
    assert j.admin.fire_timers() == 1


def test_release_after_a_long_outage_lets_all_due_timers_fire(j: Journal, clock: ManualClock) -> None:
    j.execute(start_plans, [START + hours * 2 * HOUR for hours in range(1, 131)], key="start")
    j.schedule("plan-0", "second in its stream", op_id="1", after=DAY)
    j.schedule("plan-0", "not due", op_id="2", after=30 * DAY)
    clock.advance(12 * DAY)
    assert j.admin.release_timers(**BY_ANN) == 131
    clock.advance(DAY)
    assert j.admin.fire_timers() == 131


def test_two_releases_with_the_clock_ten_years_ahead_give_two_charges(j: Journal, clock: ManualClock) -> None:
    def renew(event: Committed) -> list[Execute]:
        return [Execute(set_renewal, "plan", START + (event.sequence + 1) * 30 * DAY, name="renew")]

    j.execute(set_renewal, "plan", START + 30 * DAY, key="start")
    clock.advance(3_650 * DAY)
    for _ in range(2):
        assert j.admin.release_timers(**BY_ANN) == 1
        for _ in range(3):
            j.recover("billing", intents=renew)
    assert events(j) == ["renew", "renew"]

    clock.advance(-3_650 * DAY)
    j.admin.fire_timers()
    assert states(j) == {"plan": "pending"}
    clock.advance(90 * DAY)
    assert j.admin.fire_timers() == 1


def test_release_ends_a_hold_from_a_clock_that_has_been_corrected(j: Journal, clock: ManualClock) -> None:
    clock.advance(30 * DAY)
    j.schedule("ann", "remind", op_id="1", at=START + DAY)
    clock.advance(-30 * DAY)
    assert j.admin.status().needs_operator

    assert j.admin.release_timers(**BY_ANN) == 1
    assert not j.admin.status().needs_operator
    assert j.admin.fire_timers() == 0
    clock.advance(DAY)
    assert j.admin.fire_timers() == 1


def test_release_of_a_cron_timer_from_a_corrected_clock_loses_no_ticks(j: Journal, clock: ManualClock) -> None:
    clock.advance(10 * DAY)
    j.schedule("shop", "first", op_id="1", after=HOUR)
    j.cron("shop", "report", "30 2 * * *", "UTC", name="report")
    clock.advance(20 * DAY)
    j.cancel_timers("shop", "1", op_id="2")
    clock.advance(-30 * DAY)

    assert j.admin.release_timers(**BY_ANN) == 1
    assert [(timer.op_id, timer.state) for timer in j.timers()] == [("report#timer@2026-01-01", "pending")]


def test_release_spares_a_successor_that_is_set_while_it_runs(j: Journal, races: Races) -> None:
    def release_fire_and_renew() -> None:
        j.admin.release_timers(**BY_ANN)
        j.admin.fire_timers()
        j.execute(set_renewal, "plan", START - 30 * DAY, key="second")

    j.execute(set_renewal, "plan", START - 60 * DAY, key="first")
    races.before(rows, "update_each", release_fire_and_renew)
    j.admin.release_timers(**BY_ANN)
    assert states(j) == {"plan": "held"}


def test_timer_that_is_set_over_a_week_late_holds_only_its_stream(j: Journal, logger: RecordingLogger) -> None:
    j.schedule("ann", "imported", op_id="1", at=START - 8 * DAY)
    j.schedule("bob", "healthy", op_id="2", at=START)
    j.admin.fire_timers()
    assert (events(j), states(j)) == (["healthy"], {"ann": "held"})
    assert logger.only("timer_held").values["holds"] == "stream"
    with pytest.raises(JournalBusyError):
        j.execute(note, "ann", key="note")
    j.cancel_timers("ann", op_id="3")
    j.execute(note, "ann", key="note")


def test_timer_that_is_imported_almost_a_week_late_holds_nothing(j: Journal, clock: ManualClock) -> None:
    j.schedule("ann", "imported", op_id="1", at=START - 6.99 * DAY)
    j.schedule("bob", "healthy", op_id="2", after=HOUR)
    clock.advance(HOUR)
    assert j.admin.fire_timers() == 2


@pytest.mark.parametrize("days, remaining", [(6.99, {}), (8, {"order-1": "held"})])
def test_timer_that_waited_behind_a_failing_one_never_holds_other_streams(
    j: Journal, clock: ManualClock, days: float, remaining: dict[str, str]
) -> None:
    j.schedule("order-1", "refused", op_id="1", after=HOUR)
    j.schedule("order-1", "placed", op_id="2", after=HOUR)
    clock.advance(HOUR)
    j.admin.fire_timers()
    clock.advance(days * DAY)
    j.cancel_timers("order-1", "1", op_id="3")

    j.schedule("bob", "healthy", op_id="4", after=HOUR)
    clock.advance(HOUR)
    j.admin.fire_timers()
    assert states(j) == remaining


def test_command_on_a_held_stream_fails_only_its_own_event_in_a_consumer(j: Journal) -> None:
    def intents(event: Committed) -> list[Execute]:
        return [Execute(note, event.stream, name="note")] if event.data == "joined" else []

    j.schedule("ann", "imported", op_id="1", at=START - 8 * DAY)
    j.append("ann", "joined", op_id="2")
    healthy = j.append("bob", "joined", op_id="2")
    with j.consumer("notes", intents=intents, start="beginning", concurrency=2):
        j.wait_for_cursor("notes", healthy.position, only=True)
    assert events(j, "bob") == ["joined", "noted"]

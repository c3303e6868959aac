"""Who fires timers, and what happens if another process acts at the same moment."""

from typing import Any

import msgspec
import pytest

import journal
from journal import Committed, Intent, Journal, Reducer, Refused, Tag, Transaction
from journal._engine.timers.firing import Firing
from journal.errors import JournalBusyError
from journal.testing import ManualClock
from tests.contract.timers.shop import (
    BY_ANN,
    DAY,
    HOUR,
    MINUTE,
    ORDERS,
    START,
    Opener,
    apply,
    events,
    note,
    pay,
    place,
    states,
)
from tests.support.async_adapter import blocking
from tests.support.postgres import connect
from tests.support.races import Races
from tests.support.stubs import Boom, raising
from tests.support.threads import BlockingStub, start_together, wait_until


def remind_many(tx: Transaction, prefix: str, count: int) -> None:
    for number in range(count):
        tx.schedule(f"{prefix}{number}", "placed", after=MINUTE)


def test_late_payment_is_refused_although_no_consumer_runs(j: Journal, clock: ManualClock) -> None:
    j.execute(place, "order-1", key="place")
    clock.advance(16 * MINUTE)
    with pytest.raises(Refused, match="expired"):
        j.execute(pay, "order-1", key="pay")
    assert events(j) == ["placed", "expired"]


def test_command_that_sets_no_timer_fires_all_due_timers_of_its_streams_first(j: Journal, clock: ManualClock) -> None:
    for stream, hours in (("ann", 1), ("ann", 2), ("ann", 48), ("bob", 1)):
        j.schedule(stream, hours, op_id=str(hours), after=hours * HOUR)
    clock.advance(DAY)
    j.execute(note, "ann", key="note")
    assert events(j) == [1, 2, "noted"]


def test_command_that_refuses_on_the_state_before_a_due_timer_runs_again(j: Journal, clock: ManualClock) -> None:
    def take_seat(tx: Transaction) -> None:
        if tx.load("order-1") == "placed":
            raise Refused("the seat is held")
        tx.append("order-2", "placed")

    j.execute(place, "order-1", key="place")
    clock.advance(HOUR)
    j.execute(take_seat, key="take")
    assert events(j) == ["placed", "expired", "placed"]


def test_plain_append_and_cancel_timers_do_not_fire_a_due_timer(j: Journal) -> None:
    j.schedule("ann", "remind", op_id="1", at=START)
    j.append("ann", "left", op_id="2")
    j.cancel_timers("ann", op_id="3")
    assert (events(j), j.timers()) == (["left"], [])


@pytest.mark.parametrize("cursor, options", [(0, {}), ("mail", {"start": "end"})])
def test_recover_runs_the_effects_of_due_timers(j: Journal, cursor: Any, options: Any) -> None:
    j.schedule("ann", "remind", op_id="1", at=START)
    j.recover(cursor, intents=lambda event: [Intent(event.data, lambda: "sent", idempotent="forever")], **options)
    assert j.result("remind") == "sent"


def test_recover_leaves_half_of_its_timeout_for_effects(
    open_journal: Opener, clock: ManualClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked: list[str] = []
    j = open_journal(validate=lambda event, _: checked.append(event))
    j.execute(remind_many, "user-", 130, key="many")
    clock.advance(HOUR)
    monkeypatch.setattr(j._ctx, "monotonic", lambda: len(checked))  # Each timer takes a second.

    settled = j.recover(0, intents=lambda _: [], timeout=120)
    assert settled.stopped is None
    assert len(events(j)) == 64


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["hanging", "paused", "projection"])
def test_timers_fire_beside_a_consumer_that_makes_no_progress(j: Journal, clock: ManualClock, kind: str) -> None:
    gate = BlockingStub()
    j.execute(place, "order-1", key="place")

    def hang(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), gate, idempotent="forever")]

    if kind == "projection":
        running = j.projection("orders", apply=raising(Boom()), checkpoint=lambda: 0)
    else:
        running = j.consumer("mail", intents=hang, start="beginning")
    with running:
        if kind != "projection":
            gate.wait_until_entered()
        if kind == "paused":
            j.admin.pause("mail", **BY_ANN)
            gate.open()
        clock.advance(HOUR)
        wait_until(lambda: "expired" in events(j))
        gate.open()


@pytest.mark.slow
def test_timers_keep_firing_after_the_first_of_two_consumers_has_ended(j: Journal) -> None:
    first = j.consumer("first", intents=lambda _: [], start="end")
    first.__enter__()
    with j.consumer("second", intents=lambda _: [], start="end"):
        first.__exit__(None, None, None)
        j.schedule("ann", "remind", op_id="1", at=START)
        wait_until(lambda: events(j))


@pytest.mark.slow
def test_competing_callers_fire_each_timer_once(j: Journal, clock: ManualClock) -> None:
    j.execute(remind_many, "order-", 150, key="many")
    clock.advance(HOUR)
    counts = [call.result() for call in start_together(4, j.admin.fire_timers)]
    assert sum(counts) == len(events(j)) == 150


def test_timer_that_is_cancelled_just_before_its_commit_does_not_fire(j: Journal, races: Races) -> None:
    other = blocking(j)
    j.schedule("ann", "cancelled", op_id="1", at=START)
    j.schedule("bob", "kept", op_id="1", at=START)
    races.before(Firing, "append", lambda: other.cancel_timers("ann", op_id="2"))
    j.admin.fire_timers()
    assert events(j) == ["kept"]


def test_timer_does_not_overtake_one_that_is_moved_before_it(j: Journal, clock: ManualClock, races: Races) -> None:
    other = blocking(j)
    j.cron("ann", "report", "0 9 * * *", "UTC", name="daily")
    j.schedule("ann", "remind", op_id="1", after=5 * HOUR)
    clock.advance(6 * HOUR)
    races.before(Firing, "append", lambda: other.cron("ann", "report", "0 1 * * *", "UTC", name="daily"))
    j.admin.fire_timers()
    j.admin.fire_timers()
    assert events(j) == ["report", "remind"]


def test_timer_does_not_fire_if_the_clock_is_corrected_just_before(
    j: Journal, clock: ManualClock, races: Races
) -> None:
    j.schedule("ann", "remind", op_id="1", after=HOUR)
    clock.advance(DAY)
    races.before(Firing, "append", lambda: clock.advance(-DAY))
    assert j.admin.fire_timers() == 0


def test_timer_is_held_if_the_clock_jumps_far_ahead_just_before(j: Journal, clock: ManualClock, races: Races) -> None:
    j.schedule("ann", "remind", op_id="1", after=HOUR)
    clock.advance(DAY)
    races.before(Firing, "append", lambda: clock.advance(30 * DAY))
    assert j.admin.fire_timers() == 0
    assert j.admin.release_timers(actor="ann", reason="the clock is right") == 1


def test_cron_does_not_fire_a_future_tick_if_the_clock_is_corrected_just_before(
    j: Journal, clock: ManualClock, races: Races
) -> None:
    j.cron("reports", "report", "0 9 * * *", "UTC", name="daily")
    clock.advance(3 * DAY)
    races.before(Firing, "append", lambda: clock.advance(-2 * DAY))
    j.admin.fire_timers()
    assert [event.op_id for event in j.read()] == ["daily#timer@2026-01-01"]


def test_upcasts_and_tags_apply_to_the_event_of_an_older_release(open_journal: Opener) -> None:
    class Reminded(msgspec.Struct, tag=True):
        user: str

    with open_journal() as old:
        old.schedule("ann", {"type": "Remind", "name": "ann"}, op_id="1", at=START)
    by_user = Tag("user", Reminded, lambda event: event.user)
    upcast = {"Remind": lambda old: {"type": "Reminded", "user": old["name"]}}
    j = open_journal(events=Reminded, upcast=upcast, tags=[by_user])
    assert list(j.read(by_user("ann"))) == []
    j.admin.fire_timers()
    assert [event.data for event in j.read(by_user("ann"))] == [Reminded("ann")]


def test_script_without_the_reducer_does_not_expire_a_paid_order(
    j: Journal, open_journal: Opener, clock: ManualClock
) -> None:
    j.execute(place, "order-paid", key="place")
    j.append("order-paid", "paid", op_id="pay")
    j.execute(remind_many, "order-", 130, key="many")
    j.schedule("ann", "remind", op_id="1", after=HOUR)
    j.close()
    clock.advance(HOUR)

    script = open_journal()
    script.admin.fire_timers()
    assert events(script) == ["placed", "paid", "remind"]
    with pytest.raises(JournalBusyError, match="without your service's reducer"):
        script.execute(note, "order-paid", key="note")
    with pytest.raises(TypeError, match="need your service's reducer"):
        script.admin.fire_timer("order-paid", script.timers("order-paid")[0].op_id, **BY_ANN)


@pytest.mark.parametrize("start", ["position", "name", "consumer"])
def test_timers_need_the_validate_of_a_service_until_its_checks_are_replaced(open_journal: Opener, start: str) -> None:
    with open_journal(validate=lambda event, state: None) as service:
        if start == "consumer":
            with service.consumer("mail", intents=lambda _: [], start="end"):
                pass
        else:
            service.recover(0 if start == "position" else "mail", intents=lambda _: [])
    j = open_journal()
    j.schedule("ann", "remind", op_id="1", at=START)
    assert j.admin.fire_timers() == 0
    j.drain(replace_checks=True)
    assert j.admin.fire_timers() == 1


def test_release_with_a_narrower_prefix_still_fires_its_timers(open_journal: Opener, clock: ManualClock) -> None:
    with open_journal(state=Reducer(str, apply, str)) as old:
        old.execute(place, "order-1", key="place")
    clock.advance(HOUR)
    assert open_journal(state=ORDERS).admin.fire_timers() == 1


@pytest.mark.slow
def test_payment_that_was_enqueued_in_time_beats_its_timeout(postgres_url: str, clock: ManualClock) -> None:
    with journal.open(
        postgres_url, create=True, state=ORDERS, authorize=lambda actor, event, state: True, clock=clock
    ) as service:
        service.execute(place, "order-1", key="place")
        with connect(postgres_url) as db:
            service.enqueue(db, "order-1", "paid", op_id="pay")
    clock.advance(HOUR)

    with journal.open(postgres_url, state=ORDERS, clock=clock) as worker_without_authorize:
        assert worker_without_authorize.admin.fire_timers() == 0
    with journal.open(postgres_url, state=ORDERS, authorize=lambda actor, event, state: True, clock=clock) as service:
        assert service.admin.fire_timers() == 0
        assert events(service) == ["placed", "paid"]
        assert states(service) == {"order-1": "failing"}

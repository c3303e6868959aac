"""Setting, replacing and cancelling timers."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from journal import IdentityConflictError, Journal, Reducer, Refused, Transaction
from journal.errors import InvalidOperationError, JournalUsageError, OperationRefusedError
from journal.testing import ManualClock
from tests.contract.timers.shop import DAY, HOUR, MINUTE, ORDERS, START, Opener, events, pay, place, set_renewal


@dataclass
class Remind:
    user: str


@dataclass
class Expire:
    user: str


def test_timer_survives_a_restart_and_fires_once_when_it_is_due(open_journal: Opener, clock: ManualClock) -> None:
    with open_journal(events=Remind | Expire) as j:
        j.schedule("ann", Remind("ann"), op_id="request-1", after=3 * DAY, actor="web", metadata={"ip": "::1"})
    j = open_journal(events=Remind | Expire)
    [timer] = j.timers()
    assert (timer.stream, timer.name, timer.at, timer.state) == ("ann", "request-1", START + 3 * DAY, "pending")

    clock.advance(3 * DAY - timedelta(milliseconds=1))
    assert j.admin.fire_timers() == 0
    clock.advance(0.001)
    assert j.admin.fire_timers() == 1
    assert j.admin.fire_timers() == 0

    [event] = j.read()
    assert (event.data, event.op_id, event.actor, event.metadata) == (Remind("ann"), "request-1", "web", {"ip": "::1"})
    assert j.timers() == []


def test_payment_cancels_the_expiry_in_its_commit(j: Journal, clock: ManualClock) -> None:
    j.execute(place, "order-1", key="place")
    j.execute(pay, "order-1", key="pay")
    clock.advance(HOUR)
    assert j.admin.fire_timers() == 0
    assert j.timers() == []


def test_command_whose_event_is_refused_changes_no_timer(j: Journal) -> None:
    def pay_and_remind(tx: Transaction) -> None:
        tx.schedule("ann", "remind", after=DAY)
        tx.cancel_timers("bob")
        tx.append("order-1", "paid")

    j.schedule("bob", "remind", op_id="1", after=DAY)
    with pytest.raises(Refused):
        j.execute(pay_and_remind, key="pay")
    assert [timer.stream for timer in j.timers()] == ["bob"]


def test_timers_fire_in_order_of_time_and_then_of_setting(j: Journal, clock: ManualClock) -> None:
    def set_three(tx: Transaction) -> None:
        tx.schedule("ann", "last", after=2 * HOUR)
        tx.schedule("ann", "z", at=tx.now + HOUR)
        tx.schedule("ann", "m", after=HOUR)

    j.execute(set_three, key="three")
    j.schedule("ann", "a", op_id="0", at=START + HOUR)
    clock.advance(DAY)
    assert j.admin.fire_timers() == 4
    assert events(j) == ["z", "m", "a", "last"]


def test_scheduling_a_name_again_replaces_only_that_timer(j: Journal) -> None:
    j.schedule("ann", "old", op_id="1", name="reminder", after=HOUR)
    j.schedule("ann", "unnamed", op_id="reminder", after=2 * HOUR)
    j.schedule("bob", "other stream", op_id="1", name="reminder", after=3 * HOUR)
    j.schedule("ann", "new", op_id="2", name="reminder", after=DAY)
    assert [timer.data for timer in j.timers()] == ["unnamed", "other stream", "new"]


def test_timers_are_cancelled_by_name_by_id_or_all_together(j: Journal) -> None:
    j.cancel_timers("ann", op_id="nothing to cancel")
    j.schedule("ann", "named", op_id="1", name="reminder", after=HOUR)
    for op_id in "234":
        j.schedule("ann", "unnamed", op_id=op_id, after=HOUR)

    j.cancel_timers("ann", "reminder", op_id="by name")
    j.cancel_timers("ann", "2", op_id="by ID")
    assert [timer.op_id for timer in j.timers("ann")] == ["3", "4"]
    j.cancel_timers("ann", op_id="all")
    assert j.timers() == []


def test_retried_calls_neither_revive_a_cancelled_timer_nor_cancel_a_newer_one(j: Journal) -> None:
    j.schedule("ann", "old", op_id="1", name="reminder", at=START + HOUR)
    j.cancel_timers("ann", op_id="2")
    j.schedule("ann", "new", op_id="3", name="reminder", after=DAY)

    j.schedule("ann", "old", op_id="1", name="reminder", at=(START + HOUR).astimezone(ZoneInfo("Asia/Tokyo")))
    j.cancel_timers("ann", op_id="2")
    assert [timer.data for timer in j.timers()] == ["new"]


@pytest.mark.parametrize("event, after", [(Remind("ann"), 2 * DAY), (Remind("bob"), DAY), (Expire("ann"), DAY)])
def test_id_that_is_reused_for_another_timer_conflicts(open_journal: Opener, event: object, after: timedelta) -> None:
    j = open_journal(events=Remind | Expire)
    j.schedule("ann", Remind("ann"), op_id="1", after=DAY)
    with pytest.raises(IdentityConflictError) as raised:
        j.schedule("ann", event, op_id="1", after=after)
    assert (raised.value.stream, raised.value.op_id) == ("ann", "1")


def test_id_of_a_stored_event_conflicts_unless_the_call_is_a_true_repeat(j: Journal) -> None:
    j.append("ann", "remind", op_id="appended")
    with pytest.raises(IdentityConflictError, match="give it a new op_id"):
        j.schedule("ann", "remind", op_id="appended", after=DAY)

    j.schedule("ann", "remind", op_id="scheduled", at=START)
    j.admin.fire_timers()
    j.schedule("ann", "remind", op_id="scheduled", at=START)
    assert j.timers() == []


def test_name_that_one_command_sets_twice_needs_a_cancellation_in_between(j: Journal) -> None:
    def set_twice(tx: Transaction, cancelled: str | None) -> None:
        tx.schedule("ann", "first", name="reminder", after=HOUR)
        tx.cancel_timers("ann", cancelled)
        tx.schedule("ann", "second", name="reminder", after=DAY)

    with pytest.raises(ValueError, match="already set a timer named 'reminder'"):
        j.execute(set_twice, "another", key="1")
    assert j.timers() == []
    for cancelled in ("reminder", None):
        j.execute(set_twice, cancelled, key=str(cancelled))
        assert [timer.data for timer in j.timers()] == ["second"]


def test_ids_do_not_grow_when_each_renewal_is_keyed_by_the_last(j: Journal, clock: ManualClock) -> None:
    last_id = "subscribed"
    for month in range(1, 13):
        j.execute(set_renewal, "plan", START + month * 30 * DAY, key=f"paid:{last_id}")
        last_id = j.timers()[0].op_id
        clock.advance(30 * DAY)
        assert j.admin.fire_timers() == 1
    assert {len(event.op_id) for event in j.read()} == {len(last_id)}


def test_id_depends_only_on_the_key_and_the_name(j: Journal) -> None:
    j.execute(place, "order-1", key="abc")
    assert j.timers()[0].op_id == "ba7816bf8f01cfea414140de5dae2223#timer/expiry"


@pytest.mark.parametrize("name", ["renewal", None])
def test_timer_that_is_set_again_keeps_its_id_only_with_the_same_time_and_event(j: Journal, name: str | None) -> None:
    def set_afresh(tx: Transaction, name: str | None, event: object, at: datetime) -> None:
        tx.cancel_timers("plan")
        tx.schedule("plan", event, name=name, at=at)

    def id_after(key: str, event: object, at: datetime) -> str:
        j.execute(set_afresh, name, event, at, key=key)
        return j.timers()[0].op_id

    first = id_after("1", {"cents": 5, "plan": "pro"}, START + DAY)
    assert id_after("2", {"plan": "pro", "cents": 5}, START + DAY) == first
    other_event = id_after("3", {"cents": 6}, START + DAY)
    other_time = id_after("4", {"cents": 6}, START + 2 * DAY)
    assert len({first, other_event, other_time}) == 3


def test_two_equal_timers_that_replace_one_both_fire(j: Journal, clock: ManualClock) -> None:
    def set_copies(tx: Transaction, count: int) -> None:
        tx.cancel_timers("ann")
        for _ in range(count):
            tx.schedule("ann", "remind", at=START + DAY)

    j.execute(set_copies, 1, key="1")
    j.execute(set_copies, 2, key="2")
    clock.advance(DAY)
    assert j.admin.fire_timers() == 2


def test_order_expires_although_its_user_is_no_longer_authorized(open_journal: Opener, clock: ManualClock) -> None:
    members = {"ann"}
    seen = set()

    def authorize(actor: str, event: str, status: str) -> bool:
        seen.add((actor, event, status))
        return actor in members

    j = open_journal(state=ORDERS, authorize=authorize)
    j.execute(place, "order-1", key="place", actor="ann")
    assert ("ann", "expired", "placed") in seen

    members.clear()
    with pytest.raises(OperationRefusedError):
        j.schedule("ann", "remind", op_id="1", after=MINUTE, actor="ann")
    clock.advance(HOUR)
    j.admin.fire_timers()
    assert events(j) == ["placed", "expired"]


def test_timer_beyond_the_limits_of_a_stream_is_rejected(j: Journal) -> None:
    def set_hundred(tx: Transaction) -> None:
        for number in range(100):
            tx.schedule("ann", "remind", name=str(number), after=DAY)

    j.execute(set_hundred, key="hundred")
    j.schedule("ann", "replaces one", op_id="1", name="7", after=DAY)
    with pytest.raises(ValueError, match="101 timers"):
        j.schedule("ann", "remind", op_id="2", after=DAY)
    with pytest.raises(ValueError, match="101 timers"):
        j.cron("ann", "remind", "0 0 * * *", "UTC", name="daily")
    with pytest.raises(ValueError, match="bytes of JSON"):
        j.schedule("bob", "x" * 2**22, op_id="3", after=DAY)
    assert len(j.timers()) == 100


@pytest.mark.parametrize(
    "options, error, message",
    [
        ({}, TypeError, "exactly one of"),
        ({"at": START, "after": DAY}, TypeError, "exactly one of"),
        ({"after": 60}, TypeError, "must be a timedelta"),
        ({"at": date(2027, 1, 1)}, TypeError, "must be a datetime"),
        ({"at": START.replace(tzinfo=None)}, ValueError, "time zone"),
        ({"at": datetime.min.replace(tzinfo=UTC)}, ValueError, "1970 and 2262"),
        ({"after": timedelta.max}, ValueError, "1970 and 2262"),
        ({"after": DAY, "name": ""}, ValueError, "name must not be empty"),
        ({"after": DAY, "name": 7}, TypeError, "name must be a str"),
    ],
)
def test_invalid_option_stores_nothing(j: Journal, options: Any, error: type[Exception], message: str) -> None:
    def place_with(tx: Transaction, options: Any) -> None:
        tx.append("order-1", "placed")
        tx.schedule("order-1", "expired", **options)

    with pytest.raises(error, match=message):
        j.schedule("ann", "remind", op_id="1", **options)
    with pytest.raises(error, match=message):
        j.execute(place_with, options, key="1")
    assert (j.head(), j.timers()) == (0, [])


@pytest.mark.parametrize(
    "stream, event",
    [("user-1", object()), ("user-1", "text"), ("user-1", Expire("ann")), ("no-reducer", Remind("ann"))],
    ids=["not serializable", "undeclared", "of another reducer", "without a reducer"],
)
def test_event_that_could_never_be_appended_is_rejected_at_once(open_journal: Opener, stream: str, event: Any) -> None:
    users = Reducer(int, lambda count, _: count + 1, int, prefix="user-", events=Remind)
    trials = Reducer(int, lambda count, _: count + 1, int, prefix="trial-", events=Expire)
    j = open_journal(state=[users, trials])
    with pytest.raises(InvalidOperationError):
        j.schedule(stream, event, op_id="1", after=DAY)
    with pytest.raises(InvalidOperationError):
        j.cron(stream, event, "0 0 * * *", "UTC", name="daily")
    assert (j.head(), j.timers()) == (0, [])


def test_read_only_journal_lists_timers_but_never_fires_them(j: Journal, open_journal: Opener) -> None:
    j.schedule("ann", "remind", op_id="1", at=START)
    j.close()
    reader = open_journal(readonly=True, state=ORDERS)
    with pytest.raises(JournalUsageError):
        reader.admin.fire_timers()
    reader.recover(0, intents=lambda _: [])
    assert [timer.op_id for timer in reader.timers()] == ["1"]


@pytest.mark.parametrize("was_polled", [False, True])
def test_renewal_that_is_set_again_just_after_its_time_fires_once(
    j: Journal, clock: ManualClock, was_polled: bool
) -> None:
    j.execute(set_renewal, "plan", START + DAY, key="subscribe")
    clock.advance(DAY + MINUTE)
    if was_polled:
        j.admin.fire_timers()
    j.execute(set_renewal, "plan", START + DAY, key="change address")
    assert (events(j), j.timers()) == (["renew"], [])

    j.execute(set_renewal, "plan", START + 30 * DAY, key="paid")
    j.execute(set_renewal, "plan", START + DAY, key="late change of address")
    assert [timer.at for timer in j.timers()] == [START + 30 * DAY]


def test_timer_that_differs_from_a_fired_one_in_any_way_fires_too(j: Journal) -> None:
    first: dict[str, Any] = {"stream": "ann", "data": "renew", "name": "renewal", "at": START}
    without_delay = {"at": None, "after": timedelta()}
    changes: list[dict[str, Any]] = [{}, {"stream": "bob"}, {"data": "end"}, {"name": "other"}, {"at": START - HOUR}]
    changes += [{"name": None}, {"name": None}, without_delay, without_delay]
    for number, change in enumerate(changes):
        j.schedule(**first | change, op_id=str(number))
        assert j.admin.fire_timers() == 1

    j.store.reset("ann")
    j.schedule(**first, op_id="after the reset")
    assert j.admin.fire_timers() == 1
    assert list(j.store.verify()) == []

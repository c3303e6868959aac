"""`Intent(on_permanent_failure=...)`."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

import journal
from journal import Accepted, Committed, EffectFailedError, Intent, Journal, NotPerformed, Retry, Uncertain
from journal.errors import EffectConflictError, InvalidCompactionError
from tests.support.async_adapter import blocking
from tests.support.stubs import Boom, Clock, Stub
from tests.support.threads import TIMEOUT_SECONDS, wait_until
from tests.support.trips import BY, COMPENSATED, COMPLETED, Agency, Declined, key
from tests.support.virtual_time import run_in_virtual_time

WITHOUT_HANDLER = {"on_permanent_failure": None}
WITHOUT_LOOKUP = {"idempotent": "forever", "reconcile": None}
DAY = timedelta(days=1)

with_and_without_name = pytest.mark.parametrize("cursor", ["trips", 0])
with_each_consumer = pytest.mark.parametrize("concurrency", [1, 4])


@pytest.fixture
def agency(j: Journal) -> Agency:
    """Return an agency with one order, whose first charge will be declined."""
    agency = Agency(j)
    agency.order()
    agency.decline()
    return agency


def consumer(agency: Agency, concurrency: int) -> contextlib.AbstractContextManager[object]:
    retry = Retry(initial=0.001, maximum=0.02)
    return agency.j.consumer("trips", intents=agency.intents, start="beginning", concurrency=concurrency, retry=retry)


def time_out_first(agency: Agency) -> None:
    agency.errors["charge"].insert(0, TimeoutError())
    agency.recover()


# The handler


@with_and_without_name
def test_handler_replaces_the_rest_of_its_event_only(agency: Agency, cursor: int | str) -> None:
    agency.order("trip-2")

    settled = agency.recover(cursor)

    assert agency.requests == COMPENSATED + COMPLETED
    assert (settled.stopped, settled.ran, settled.failed_permanently) == (None, 8, 0)
    (error,) = agency.handled
    assert (error.key, error.error_type) == (key("charge"), "Declined")


@with_each_consumer
def test_consumer_retries_a_compensation_without_repeating_the_charge(agency: Agency, concurrency: int) -> None:
    agency.fail_once("cancel-flight")

    with consumer(agency, concurrency):
        agency.j.wait_for_cursor("trips", 1, timeout=TIMEOUT_SECONDS)

    assert agency.requests == [*COMPENSATED, "cancel-flight"]


@with_each_consumer
def test_intent_in_a_finally_block_stops_the_event_instead_of_being_lost(j: Journal, concurrency: int) -> None:
    def intents(_: Committed) -> Iterator[Intent]:
        try:
            yield Intent("charge", Stub(Declined()), permanent=Declined, on_permanent_failure=lambda _: [])
        finally:
            yield Intent("unlock", Stub("unlocked"))

    j.append("trip-1", "ordered", op_id="1")

    with pytest.raises(RuntimeError, match="return that intent from the handler"):
        j.recover("trips", intents=intents, concurrency=concurrency)

    assert j.cursor("trips") == 0


@pytest.mark.parametrize("options", [{"permanent": Declined}, {"give_up_if": lambda: True}], ids=["decline", "give-up"])
def test_intent_in_a_finally_block_is_not_lost_without_a_handler_either(j: Journal, options: dict[str, Any]) -> None:
    unlock = Intent("unlock", Stub("unlocked"))

    def intents(_: Committed) -> Iterator[Intent]:
        try:
            yield Intent(("charge", 1), Stub(Declined()), **options)
        finally:
            yield unlock

    def as_advised(event: Committed) -> Iterator[Intent]:
        yield Intent(("charge", event.position), Stub(Declined()), on_permanent_failure=lambda _: [unlock], **options)
        yield unlock

    j.append("trip-1", "ordered", op_id="1")

    with pytest.raises(RuntimeError, match="finish this event by hand, and then park and dismiss it"):
        j.recover("trips", intents=intents)

    j.admin.park_event("trips", 1, actor="ops", reason="unlocked by hand")
    j.admin.dismiss_event("trips", 1, actor="ops", reason="unlocked by hand")
    j.append("trip-2", "ordered", op_id="2")
    assert j.recover("trips", intents=as_advised).stopped is None
    assert j.result("unlock") == "unlocked"


def test_failed_compensation_closes_the_generator_and_is_not_hidden_by_its_error() -> None:
    closed = []

    async def steps() -> AsyncIterator[Intent]:
        cancel = Intent("cancel", Stub(NotPerformed("try again")))
        try:
            yield Intent("charge", Stub(Declined()), permanent=Declined, on_permanent_failure=lambda _: [cancel])
        finally:
            closed.append(True)
            raise Boom

    async def main(j: journal.AsyncJournal) -> None:
        await j.append("trip-1", "ordered", op_id="1")
        generator = steps()  # While we refer to it, the garbage collector can't close it.

        stop = (await j.recover(0, intents=lambda _: generator)).stopped

        assert stop is not None
        assert (stop.key, stop.reason, closed) == ("cancel", "failed", [True])

    run_in_virtual_time(main)


def test_replay_passes_the_same_error_and_sends_nothing(agency: Agency) -> None:
    agency.recover(0)

    assert agency.recover(0).reused == 4

    first, second = agency.handled
    assert (first.record, first.__cause__) == (second.record, None)
    assert agency.requests == COMPENSATED


@pytest.mark.parametrize("is_declined, rest", [(False, ["tickets"]), (True, ["cancel-hotel", "cancel-flight"])])
def test_intent_of_a_handler_can_have_a_handler(agency: Agency, is_declined: bool, rest: list[str]) -> None:
    def trip(event: Committed) -> list[Intent]:
        def try_second_card(_error: EffectFailedError) -> Iterator[Intent]:
            yield agency.step(event, "second-card", on_permanent_failure=partial(agency.undo, event))
            yield agency.step(event, "tickets")

        return [agency.step(event, "charge", on_permanent_failure=try_second_card), agency.step(event, "tickets")]

    agency.intents = trip
    agency.fail_once(rest[-1])
    if is_declined:
        agency.decline("second-card")

    assert [agency.stop_reason(), agency.stop_reason()] == ["failed", None]
    assert agency.requests == ["charge", "second-card", *rest, rest[-1]]
    assert not agency.admin.status().needs_operator


def test_handler_that_raises_is_called_again_after_its_failure_was_recorded(agency: Agency) -> None:
    agency.charge_options = {"on_permanent_failure": Stub(Boom())}
    with pytest.raises(Boom, match="on_permanent_failure of event 'order'"):
        agency.recover()
    assert agency.get_effect("charge").reason == "handled"
    agency.charge_options = {}

    assert agency.stop_reason() is None
    assert agency.requests == COMPENSATED


def test_replaced_generator_is_closed_after_the_compensations(agency: Agency) -> None:
    def trip(event: Committed) -> Iterator[Intent]:
        try:
            yield from agency.trip(event)
        finally:
            agency.requests.append("close")

    agency.intents = trip
    agency.recover()

    assert agency.requests == [*COMPENSATED, "close"]


def test_async_handlers_run_before_the_replaced_generators_are_closed(path: Any) -> None:
    steps = []

    def declined(name: str, handler: Callable[..., object]) -> Intent:
        return Intent(name, Stub(Declined()), idempotent=False, permanent=Declined, on_permanent_failure=handler)

    async def undo(_error: EffectFailedError) -> list[Intent]:
        return [Intent("undo", lambda: steps.append("undo"), idempotent=False)]

    async def try_second_card(_error: EffectFailedError) -> AsyncIterator[Intent]:
        try:
            yield declined("second", undo)
        finally:
            steps.append("close handler")

    async def trip(_event: Committed) -> AsyncIterator[Intent]:
        try:
            yield declined("first", try_second_card)
        finally:
            steps.append("close trip")

    async def main() -> None:
        async with journal.open_async(path, create=True) as j:
            await j.append("trip-1", "ordered", op_id="order")
            await j.recover(0, intents=trip)
            assert steps == ["undo", "close handler", "close trip"]

    asyncio.run(main())


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "options, error, text",
    [
        ({"permanent": ()}, ValueError, "never be called"),
        ({"on_uncertain": "continue"}, ValueError, "remove one"),
        ({"on_permanent_failure": []}, TypeError, "must be a function"),
        ({"on_permanent_failure": lambda: None}, TypeError, "on_permanent_failure"),
    ],
)
def test_invalid_option_runs_nothing(
    agency: Agency, options: dict[str, Any], error: type[Exception], text: str
) -> None:
    agency.charge_options = options

    with pytest.raises(error, match=text):
        agency.recover()

    assert agency.requests == []


@pytest.mark.invalid_input
def test_invalid_result_of_a_handler_runs_none_of_its_intents(agency: Agency) -> None:
    (event,) = agency.j.read("trip-1")
    repeat = [agency.step(event, "mail"), agency.step(event, "charge"), agency.step(event, "tickets")]
    agency.charge_options = {"on_permanent_failure": Stub(None, repeat)}

    with pytest.raises(TypeError, match="on_permanent_failure must return an iterable"):
        agency.recover()
    with pytest.raises(ValueError, match="use a new key"):
        agency.recover()

    assert agency.requests == ["flight", "hotel", "charge"]


def test_dismissed_event_is_not_compensated(agency: Agency) -> None:
    time_out_first(agency)
    agency.admin.dismiss_stream("trips", "trip-1", force=True, **BY)

    assert (agency.stop_reason(), agency.handled) == (None, [])


# Failures in doubt


@pytest.mark.parametrize(
    "outcome, rest",
    [(Accepted("paid"), ["tickets"]), (NotPerformed("no"), ["charge", "cancel-hotel", "cancel-flight"])],
    ids=["accepted", "not-performed"],
)
def test_failure_after_a_timeout_waits_for_an_operator(agency: Agency, outcome: Any, rest: list[str]) -> None:
    agency.charge_options = WITHOUT_LOOKUP
    agency.decline()
    time_out_first(agency)

    assert [agency.stop_reason() for _ in range(3)] == ["unresolved", "uncertain", "uncertain"]
    assert agency.handled == []
    assert agency.admin.status().needs_operator

    agency.admin.resolve(key("charge"), outcome, **BY)
    assert not agency.admin.status().needs_operator
    assert agency.stop_reason() is None
    assert agency.requests == ["flight", "hotel", "charge", "charge", *rest]


def test_failure_after_a_timeout_is_handled_once_the_lookup_confirms_it(agency: Agency) -> None:
    agency.charge_options = {"idempotent": "forever"}
    time_out_first(agency)

    assert (agency.stop_reason(), agency.handled) == ("unresolved", [])
    assert agency.stop_reason() is None
    assert agency.requests == ["flight", "hotel", "charge", "charge", "cancel-hotel", "cancel-flight"]


def test_uncertain_effect_with_a_handler_never_continues(agency: Agency) -> None:
    agency.charge_options = {"reconcile": lambda: None}
    time_out_first(agency)

    assert agency.stop_reason() == "uncertain"
    agency.admin.resolve(key("charge"), Uncertain(), **BY)
    assert agency.stop_reason() == "uncertain"

    assert agency.requests == ["flight", "hotel", "charge"]
    (cursor,) = agency.admin.status().cursors
    assert cursor.is_stuck
    assert "as accepted or as not performed" in str(cursor.advice)


@with_each_consumer
def test_consumer_continues_once_a_failure_in_doubt_is_resolved(agency: Agency, concurrency: int) -> None:
    agency.charge_options = WITHOUT_LOOKUP
    time_out_first(agency)

    with consumer(agency, concurrency):
        wait_until(lambda: agency.admin.consumers()[0].reason == "uncertain")
        agency.admin.resolve(key("charge"), Accepted("paid"), **BY)
        agency.j.wait_for_cursor("trips", 1, timeout=TIMEOUT_SECONDS)

    assert agency.requests == ["flight", "hotel", "charge", "charge", "tickets"]


# A handled failure is final


def test_handled_failure_cannot_be_changed_or_sent_again(agency: Agency) -> None:
    agency.recover()
    j, charge = agency.j, agency.get_effect("charge")

    outcomes: list[Any] = [NotPerformed("no"), Accepted("paid"), Uncertain()]
    for outcome in outcomes:
        with pytest.raises(EffectConflictError, match="is final"):
            j.admin.resolve(charge.key, outcome, expected_position=charge.position, actor="ann", reason="checked")
    with pytest.raises(EffectConflictError, match="is final"):
        j.clear_effect(charge.key, reason="try again")
    with pytest.raises(EffectFailedError):
        j.effect(charge.key, run=lambda: "paid", reconcile=lambda: None)
    with pytest.raises(EffectFailedError) as raised:
        j.result(charge.key)

    assert "resolve" not in str(raised.value)
    assert agency.admin.resend_stream("trips", "trip-1", **BY).events == 0
    assert not agency.admin.dismiss_event("trips", 1, **BY)
    assert agency.get_effect("charge") == charge


def test_handled_failure_is_finished_work(agency: Agency, clock: Clock) -> None:
    agency.recover()

    assert not agency.admin.status().needs_operator
    assert agency.admin.attention() == agency.admin.attention(failed=True) == []
    assert (agency.j.unfinished(), agency.j.store.stats().unfinished) == ([], 0)
    assert list(agency.j.store.verify()) == []

    clock.advance(2 * 86_400 * 10**9)
    assert agency.j.store.forget_events("", older_than=DAY).events == 1
    assert (agency.j.store.stats().unfinished, list(agency.j.store.verify())) == (0, [])


def test_operators_reason_does_not_make_a_failure_handled(agency: Agency) -> None:
    time_out_first(agency)
    position = agency.get_effect("charge").position

    agency.j.admin.resolve(key("charge"), NotPerformed("no"), expected_position=position, actor="ann", reason="handled")

    assert len(agency.j.unfinished()) == agency.j.store.stats().unfinished == 1


@with_each_consumer
@pytest.mark.parametrize("fails", [False, True])
def test_resend_whose_failure_is_handled_ends_as_its_compensations_do(
    agency: Agency, concurrency: int, fails: bool
) -> None:
    agency.charge_options = WITHOUT_HANDLER
    agency.recover()
    agency.charge_options = {}
    agency.decline()
    if fails:
        agency.decline("cancel-flight")
    agency.admin.resend_stream("trips", "trip-1", **BY)

    with consumer(agency, concurrency):
        wait_until(lambda: all(each.action != "retry" for each in agency.admin.consumers()[0].parked))

    assert agency.requests[3:] == ["charge", "cancel-hotel", "cancel-flight"]
    assert [each.key for each in agency.admin.consumers()[0].parked] == ([key("cancel-flight")] if fails else [])


# The record decides a replay


@pytest.mark.parametrize("form", [list, iter])
@pytest.mark.parametrize(
    "was_handled, has_handler, caller, reason, is_called",
    [
        (True, True, "own", None, True),
        (True, True, "other event", None, True),
        (True, True, "other consumer", None, True),
        (True, False, "own", "conflict", False),
        (True, False, "unnamed", "conflict", False),
        (True, False, "other event", None, False),
        (True, False, "other consumer", None, False),
        (False, True, "own", None, False),
        (False, True, "unnamed", None, False),
        (False, True, "other event", "conflict", False),
        (False, True, "other consumer", "conflict", False),
    ],
)
def test_record_decides_whether_the_handler_is_called(
    agency: Agency, form: Any, *, was_handled: bool, has_handler: bool, caller: str, reason: str | None, is_called: bool
) -> None:
    agency.intents = lambda event: form([agency.charge(event), agency.step(event, "tickets")])
    agency.is_shared = True
    agency.charge_options = {} if was_handled else WITHOUT_HANDLER
    agency.recover()
    agency.handled.clear()
    agency.charge_options = {"key": key("charge"), **({} if has_handler else WITHOUT_HANDLER)}
    if caller == "own":
        agency.admin.move_cursor("trips", 0, **BY)
    elif caller == "other event":
        agency.order("trip-2")
    cursors: dict[str, int | str] = {"unnamed": 0, "other consumer": "other"}

    assert agency.stop_reason(cursors.get(caller, "trips")) == reason

    assert bool(agency.handled) == is_called
    assert (agency.requests.count("charge"), agency.requests.count("tickets")) == (1, 0)
    assert len(agency.admin.attention(failed=True)) == (0 if was_handled else 1)


def test_rollback_during_a_compensation_stops_until_the_handler_is_back(agency: Agency) -> None:
    agency.fail_once("cancel-flight")
    agency.recover()

    agency.charge_options = WITHOUT_HANDLER
    assert agency.stop_reason() == "conflict"
    assert "compensations may be unfinished" in str(agency.admin.consumers()[0].advice)

    agency.charge_options = {}
    assert agency.stop_reason() is None
    assert agency.requests == [*COMPENSATED, "cancel-flight"]


def test_new_handler_leaves_an_old_dismissed_failure_in_doubt_alone(agency: Agency) -> None:
    agency.charge_options = {**WITHOUT_LOOKUP, **WITHOUT_HANDLER, "on_uncertain": "continue"}
    time_out_first(agency)
    agency.recover()
    assert agency.admin.dismiss_event("trips", 1, **BY)
    agency.charge_options = WITHOUT_LOOKUP

    assert (agency.stop_reason(0), agency.handled) == (None, [])


# Alarms


@pytest.mark.slow
def test_ten_handled_failures_in_a_row_raise_the_alarm_until_a_success(agency: Agency) -> None:
    for number in range(2, 11):
        agency.recover()
        assert not agency.admin.status().needs_operator
        agency.order(f"trip-{number}")
        agency.decline()
    agency.recover()
    status = agency.admin.status()
    assert (status.needs_operator, status.failed_in_a_row) == (True, ["charge"])

    agency.order("trip-11")
    agency.recover()
    assert not agency.admin.status().needs_operator


@with_and_without_name
def test_failed_compensation_raises_the_alarm_until_it_is_resent(agency: Agency, cursor: int | str) -> None:
    agency.decline("cancel-hotel")

    assert agency.recover(cursor).failed_permanently == 1
    assert agency.admin.status().needs_operator
    assert [each.record.key for each in agency.admin.attention()] == [key("cancel-hotel")]

    agency.admin.resolve(key("cancel-hotel"), NotPerformed("fixed"), resend=cursor == "trips", **BY)
    agency.recover(cursor)
    assert agency.requests[2:] == ["charge", "cancel-hotel", "cancel-hotel", "cancel-flight"]
    assert not agency.admin.status().needs_operator


def test_failed_compensation_keeps_its_event_until_that_is_dismissed(agency: Agency, clock: Clock) -> None:
    agency.decline("cancel-hotel")
    agency.recover()
    clock.advance(2 * 86_400 * 10**9)

    assert agency.j.store.forget_events("", older_than=DAY, past_failures=True).events == 0
    with pytest.raises(InvalidCompactionError, match="compensation that has failed"):
        agency.j.store.compact("trip-1", 1)

    assert agency.admin.dismiss_event("trips", 1, **BY)
    assert not agency.admin.status().needs_operator
    agency.j.store.compact("trip-1", 1)
    assert not agency.admin.status().needs_operator
    assert agency.j.store.forget_events("", older_than=DAY).events == 1


def test_compensation_that_has_failed_for_another_caller_stops_the_event(agency: Agency) -> None:
    with pytest.raises(EffectFailedError):
        agency.j.effect(key("cancel-hotel"), run=Stub(Declined()), reconcile=lambda: None, permanent=Declined)

    assert agency.stop_reason() == "conflict"


# Orphans


@with_and_without_name
@pytest.mark.parametrize("interrupted", ["hotel", "charge", "cancel-hotel"])
def test_intent_can_be_prepended_to_an_unfinished_saga(agency: Agency, cursor: int | str, interrupted: str) -> None:
    agency.errors[interrupted].insert(0, TimeoutError())
    assert agency.stop_reason(cursor) == "unresolved"
    agency.intents = lambda event: [agency.step(event, "audit"), *agency.trip(event)]

    assert agency.stop_reason(cursor) is None
    assert sorted(agency.requests) == sorted([*COMPENSATED, "audit", interrupted])


@pytest.mark.parametrize("renamed", ["charge", "cancel-hotel"])
def test_key_that_changes_during_a_compensation_sends_nothing(agency: Agency, renamed: str) -> None:
    agency.errors["cancel-hotel"].append(TimeoutError())
    agency.recover()
    (event,) = agency.j.read("trip-1")
    if renamed == "charge":
        agency.charge_options = {"key": "new"}
    else:
        agency.charge_options = {"on_permanent_failure": Stub([agency.step(event, "cancel-hotel", key="new")])}

    assert agency.stop_reason() == "orphaned"
    assert agency.requests == COMPENSATED[:-1]


@pytest.mark.slow
def test_compensation_is_retried_after_the_handled_failure_of_another_event(agency: Agency) -> None:
    agency.charge_options = {"key": key("charge")}
    agency.recover()
    agency.order("trip-2")
    agency.fail_once("cancel-flight")
    agency.recover()

    assert agency.stop_reason() is None
    assert agency.requests == [*COMPENSATED, "flight", "hotel", "cancel-hotel", "cancel-flight", "cancel-flight"]


@pytest.mark.parametrize(
    "is_named, between", [(True, []), (False, ["hotel"])], ids=["named cursor", "unfinished effect in between"]
)
def test_handled_failure_of_another_event_does_not_hide_a_changed_key(
    agency: Agency, is_named: bool, between: list[str]
) -> None:
    agency.charge_options = {"key": key("charge")}
    settled = agency.recover("trips" if is_named else 0)
    cursor = "trips" if is_named else settled
    for action in between:
        agency.fail_once(action)
        agency.j.recover(0, intents=lambda event, action=action: [agency.step(event, action, key=action)])
    agency.order("trip-2")
    agency.errors["flight"].append(TimeoutError())
    agency.recover(cursor)
    agency.intents = lambda event: [
        agency.step(event, "flight", key="new"),
        *(agency.step(event, action, key=action) for action in between),
        agency.charge(event),
    ]

    assert agency.stop_reason(cursor) == "orphaned"
    assert agency.requests == [*COMPENSATED, *between, "flight"]


@pytest.mark.parametrize(
    "hotel_key, reason, sent",
    [(key("hotel"), None, ["flight", "hotel"]), ("new", "orphaned", ["flight"])],
    ids=["same key", "changed key"],
)
def test_generator_is_checked_for_a_changed_key_after_it_has_retried_an_earlier_effect(
    agency: Agency, hotel_key: object, reason: str | None, sent: list[str]
) -> None:
    for action, error in [("flight", NotPerformed("try again")), ("hotel", TimeoutError())]:
        agency.errors[action].append(error)
        agency.j.recover(0, intents=lambda event, action=action: [agency.step(event, action)])
    agency.intents = lambda event: iter([agency.step(event, "flight"), agency.step(event, "hotel", key=hotel_key)])

    assert agency.stop_reason(0) == reason
    assert agency.requests == ["flight", "hotel", *sent]


def test_prepended_intent_that_fails_does_not_lose_the_compensations(agency: Agency) -> None:
    agency.fail_once("cancel-hotel")
    agency.recover()
    agency.intents = lambda event: [agency.step(event, "audit"), *agency.trip(event)]
    agency.decline("audit")

    assert agency.stop_reason() == "orphaned"


@with_each_consumer
def test_failed_effect_that_is_no_longer_yielded_is_an_orphan_on_the_same_handle(
    agency: Agency, concurrency: int
) -> None:
    j = blocking(agency.j)

    def refund(event: Committed) -> Iterator[Intent]:
        if "refunded" not in [each.data for each in j.read(event.stream)]:
            yield agency.step(event, "refund")
            j.append(event.stream, "refunded", op_id="refund")
            yield agency.step(event, "mail")

    agency.intents = refund
    agency.fail_once("mail")

    with consumer(agency, concurrency):
        wait_until(
            lambda: [(each.reason, each.key) for each in agency.admin.consumers()] == [("orphaned", key("mail"))]
        )

    assert agency.stop_reason() == "orphaned"
    assert agency.stop_reason(on_orphaned="ignore") is None

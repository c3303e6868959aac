"""`explore`. The tests of the guide to sagas also break that guide's rules, and check that it notices."""

import asyncio
import gc
import itertools
import re
import sys
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import httpx
import pytest

from journal import (
    AsyncJournal,
    Committed,
    EffectFailedError,
    Execute,
    Intent,
    Journal,
    NotPerformed,
    Reducer,
    Refused,
    RetryAfter,
    Transaction,
    current_attempt,
)
from journal.contrib import http
from journal.testing import AsyncWork, FakeProvider, ManualClock, Work, explore, pass_time
from journal.testing.histories import search
from tests.support.stubs import RecordingLogger, raising

DAY = timedelta(days=1)
Steps = Iterator[Intent | Execute]


class Declined(Exception):
    pass


class Bank:
    """Has a lookup, and answers a repeated key as it did the first time for a day."""

    def __init__(self, clock: ManualClock) -> None:
        self.clock = clock
        self.done: list[str] = []
        self.answers: dict[str, Any] = {}
        self.is_declining = False

    def decline(self) -> None:
        self.is_declining = True

    def do(self, step: str) -> str:
        key = current_attempt().idempotency_key
        if key not in self.answers or self.clock.now >= self.answers[key][0] + DAY:
            is_declined = self.is_declining and step == "charge"
            self.answers[key] = (self.clock.now, None if is_declined else step)
            self.done += [] if is_declined else [step]
        if self.answers[key][1] is None:
            raise Declined(step)
        return step

    def find(self) -> str:
        _, step = self.answers.get(current_attempt().idempotency_key, (None, None))
        if step is None:
            raise NotPerformed("no such request")
        return str(step)


def apply(status: str, event: str) -> str:
    match status, event:
        case ("new", "placed") | ("placed", "confirmed" | "cancelled"):
            return event
    raise Refused(f"the order is {status}")


ORDERS = Reducer(initial=lambda: "new", apply=apply, type=str, prefix="order-")


def store(tx: Transaction, event: str) -> None:
    tx.append("order-1", event)


def place(j: Journal) -> None:
    j.execute(store, "placed", key="place")


def cancel(j: Journal) -> None:
    j.execute(store, "cancelled", key="cancel")


def charging(**options: Any) -> Callable[[Bank, Committed], list[Intent]]:
    """Return the `intents` of a service that only charges, after its first argument."""

    def intents(bank: Bank, event: Committed) -> list[Intent]:
        given: dict[str, Any] = {name: bank.find if value == "lookup" else value for name, value in options.items()}
        return [Intent(event.effect_key("charge"), partial(bank.do, "charge"), **given)] * (event.data == "placed")

    return intents


def report_of(scenario: Callable[[Any, Any], object], **options: Any) -> str:
    with pytest.raises(AssertionError) as failure:
        explore(scenario, **options)
    return str(failure.value)


def story_of(scenario: Callable[[Any, Any], object], **options: Any) -> list[str]:
    return report_of(scenario, **options).split("marks a surprise:\n")[1].splitlines()


# Wrong programs


def checkout_of_rc8(j: Journal, shop: FakeProvider, event: Committed) -> Steps:
    """Combine two listings of the guide of 1.0.0rc8, which both refund a cancelled order."""

    def step(name: str) -> Intent:
        key = (name, event.stream) if name == "charge" else event.effect_key(name)
        return Intent(key, partial(shop.deliver, name), reconcile=partial(shop.find, name))

    if event.data == "placed":
        yield step("charge")
        yield Execute(store, "confirmed", name="confirm", on_refused=lambda _: [step("refund")])
        yield step("ship")
    elif event.data == "cancelled":
        try:
            j.result(("charge", event.stream))
        except EffectFailedError:
            return
        yield step("refund")


def test_report_of_a_double_refund_tells_the_simplest_history() -> None:
    def scenario(j: Journal, work: Work) -> None:
        shop = FakeProvider(proves_absence=True)
        place(j)
        assert not work(partial(checkout_of_rc8, j, shop), meanwhile={"the customer cancels": partial(cancel, j)})
        steps = [key for key, _ in shop.history()]
        assert steps in (["charge", "ship"], ["charge", "refund"])

    report = report_of(scenario, state=ORDERS)

    assert report.startswith("assert ['charge', 'refund', 'refund'] in ")
    assert report.endswith(
        """
The history, in which * marks a surprise:
    'placed' is stored in order-1.
  * the customer cancels before `work` starts.
    'cancelled' is stored in order-1.
    charge order-1 returns '"charge" #1'.
    The command confirm is refused.
    refund returns '"refund" #1'.
    refund (for event 2 of order-1) returns '"refund" #2'."""
    )


def paying_once(intents: Callable[[Bank, Committed], Any], *, may_need_operator: bool = False) -> Any:
    """Return a scenario in which the card may be declined, and the worker may be down for two days."""

    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        place(j)
        meanwhile = {"the card is blocked": bank.decline, "two days pass": partial(pass_time, j, work.clock, 2 * DAY)}
        resolved = work(partial(intents, bank), meanwhile=meanwhile)
        assert bank.done == ["charge"] or (bank.is_declining and not bank.done)
        assert may_need_operator or not resolved

    return scenario


def test_double_payment_after_a_key_has_expired_is_found() -> None:
    scenario = paying_once(charging(idempotent="forever", permanent=Declined), may_need_operator=True)

    assert story_of(scenario, state=ORDERS) == [
        "    'placed' is stored in order-1.",
        "  * charge arrives, but its response is lost.",
        "    Unknown to the journal, charge returns 'charge'.",
        "  * two days pass during charge.",
        "    charge returns 'charge'.",
    ]
    explore(scenario, state=ORDERS, surprises=1)


@pytest.mark.parametrize(
    "options, surprise",
    [
        ({"idempotent": False}, "charge times out and never arrives"),
        ({"reconcile": lambda: None}, "charge times out and never arrives"),
        ({"idempotent": DAY / 2, "reconcile": "repeat"}, "two days pass during charge"),
    ],
)
def test_work_returns_the_effects_that_need_an_operator_who_resolves_them_truthfully(
    options: dict[str, Any], surprise: str
) -> None:
    intents = charging(permanent=Declined, **options)

    story = story_of(paying_once(intents), state=ORDERS)

    assert f"  * {surprise}." in story
    assert "    An operator has to find out whether charge happened." in story
    explore(paying_once(intents, may_need_operator=True), state=ORDERS)


def test_operator_does_not_hide_a_lookup_that_always_raises() -> None:
    intents = charging(reconcile=raising(ValueError("id")), permanent=Declined)

    report = report_of(paying_once(intents, may_need_operator=True), state=ORDERS)

    assert report.startswith("a consumer is stuck: ")
    assert "the lookup of charge raises ValueError('id')" in report
    assert "operator has to" not in report


EXPIRED = "    The idempotency key of charge has expired."


@pytest.mark.parametrize("options", [{"on_uncertain": "continue"}, {"reconcile": "repeat"}], ids=["continue", "repeat"])
def test_history_says_once_that_a_key_has_expired(options: dict[str, Any]) -> None:
    story = story_of(paying_once(charging(permanent=Declined, idempotent=DAY / 2, **options)), state=ORDERS)

    assert story.count(EXPIRED) == 1
    assert story[story.index(EXPIRED) - 1] == "  * two days pass during charge."


@pytest.mark.parametrize("is_declined", [False, True])
def test_history_does_not_mention_the_key_of_an_effect_that_ended_in_time(is_declined: bool) -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        bank.is_declining = is_declined
        place(j)
        j.schedule("reminders", "reminder", op_id="reminder", after=2 * DAY)
        work(partial(charging(idempotent=DAY / 2, permanent=Declined), bank))
        raise AssertionError

    assert EXPIRED not in story_of(scenario)


def test_decline_that_is_not_permanent_leaves_the_consumer_stuck() -> None:
    report = report_of(paying_once(charging(reconcile="lookup")), state=ORDERS)

    assert report.startswith("a consumer is stuck: ")
    assert "* the card is blocked before `work` starts." in report


def test_history_says_why_a_decline_was_not_believed() -> None:
    class SoldOut(Exception):
        status_code = 409

    def scenario(j: Journal, work: Work) -> None:
        booking = Intent("book", raising(SoldOut()), idempotent=DAY, reconcile="repeat", permanent=SoldOut)
        j.append("trip-1", "placed", op_id="place")
        work(lambda _: [booking])

    with pytest.raises(AssertionError, match=r"doesn't believe that book has failed .*status 409.*is_answer = True"):
        explore(scenario)


def test_lookup_that_takes_an_outage_for_absence_is_found() -> None:
    def scenario(j: Journal, work: Work) -> None:
        shop = FakeProvider()
        charge = Intent("charge", partial(shop.deliver, "charge"), reconcile=raising(NotPerformed("no answer")))
        place(j)
        work(lambda _: [charge])
        assert shop.deliveries() == {"charge": 1}

    assert "  * charge arrives, but its response is lost." in story_of(scenario)


def test_intents_that_depends_on_the_current_state_is_found() -> None:
    def scenario(j: Journal, work: Work) -> None:
        def intents(event: Committed) -> Steps:
            if event.data == "placed" and j.load(event.stream).state == "placed":
                yield Execute(store, "confirmed", name="confirm")
                yield Intent(event.effect_key("mail"), lambda: "sent", idempotent="forever")

        place(j)
        work(intents)

    assert "the next item was 'The command confirm', but in a replay it is 'nothing more'" in report_of(
        scenario, state=ORDERS
    )


def test_event_that_intents_appends_in_every_replay_is_found() -> None:
    def scenario(j: Journal, work: Work) -> None:
        def intents(event: Committed) -> list[Intent]:
            if event.data == "placed":
                j.append("audit", "seen", op_id=uuid.uuid4())
            return [Intent(event.effect_key("mail"), lambda: "sent", idempotent="forever")]

        place(j)
        work(intents)

    assert report_of(scenario).startswith("a replay has stored 'seen' again")


def test_timer_that_becomes_due_during_a_step_is_a_surprise() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        place(j)
        j.schedule("order-1", "cancelled", op_id="deadline", name="deadline", after=DAY)

        def intents(event: Committed) -> Steps:
            yield from charging(reconcile="lookup", give_up_if=lambda: j.load("order-1").state != "placed")(bank, event)
            if event.data == "placed":
                yield Intent(event.effect_key("ship"), partial(ship, j), idempotent="forever")

        work(intents)

    def ship(j: Journal) -> None:
        assert j.load("order-1").state == "placed", "it has expired"

    report = report_of(scenario, state=ORDERS)

    assert report.startswith("it has expired")
    assert "* the timer 'deadline' becomes due during charge.\n    The clock moves on by 1 day, 0:00:00." in report


def test_effect_that_gives_up_after_a_while_is_a_surprise() -> None:
    scenario = paying_once(charging(reconcile="lookup", permanent=Declined, give_up_after=3 * DAY))

    assert "  * charge keeps failing for longer than its give_up_after." in story_of(scenario, state=ORDERS)


def test_failing_lookup_is_a_surprise() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        place(j)
        work(partial(charging(reconcile="lookup"), bank))
        assert not any("ConnectionError" in line.values.get("error", "") for line in log.named("effect_unresolved"))

    log = RecordingLogger()

    assert "  * the lookup of charge fails." in story_of(scenario, logger=log)


@pytest.mark.parametrize("moment", ["after the command confirm", "while the worker is idle", "just after that"])
def test_function_of_meanwhile_is_called_at_each_kind_of_moment(moment: str) -> None:
    def scenario(j: Journal, work: Work) -> None:
        reached = ["the start"]

        def intents(event: Committed) -> Steps:
            if event.data == "placed":
                yield Execute(store, "confirmed", name="confirm")
                reached.append("the end")

        def check() -> None:
            seen = [event.data for event in j.read()]
            now = {
                "after the command confirm": "confirmed" in seen and "the end" not in reached,
                "while the worker is idle": "the end" in reached and "reminder" not in seen,
                "just after that": "reminder" in seen and "the end" in reached,
            }
            assert not now[moment]

        place(j)
        j.schedule("reminders", "reminder", op_id="reminder", after=DAY)
        work(intents, meanwhile={"someone looks": check})

    assert f"  * someone looks {moment}." in story_of(scenario, surprises=1)


def test_failure_from_pytest_gets_the_history_as_a_note() -> None:
    def scenario(j: Journal, work: Work) -> None:
        place(j)
        if work(partial(charging(idempotent=False), Bank(work.clock))):
            pytest.fail("it needs an operator")

    with pytest.raises(pytest.fail.Exception, match="it needs an operator") as failure:
        explore(scenario)

    assert "* charge times out and never arrives." in failure.value.__notes__[0]


# Right programs


@pytest.mark.parametrize(
    "options", [{"reconcile": "lookup"}, {"reconcile": "lookup", "idempotent": DAY / 2}], ids=["lookup", "both"]
)
def test_charge_with_a_lookup_passes(options: dict[str, Any]) -> None:
    explore(paying_once(charging(permanent=Declined, **options)), state=ORDERS)


def test_decline_for_one_event_is_enough_to_avoid_the_warning() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        intents = partial(charging(reconcile="lookup", permanent=Declined), bank)
        place(j)
        work(intents)
        bank.decline()
        j.append("order-2", "placed", op_id="place")
        work(intents)

    explore(scenario, surprises=1)


def test_every_history_within_the_budget_runs_once() -> None:
    histories: list[str] = []

    def scenario(j: Journal, work: Work) -> None:
        def mail() -> None:
            seen.append("mail")

        seen: list[str] = []
        place(j)
        mailing = Intent("mail", mail, idempotent=False, on_uncertain="continue")
        work(lambda _: [mailing], meanwhile={"a": partial(seen.append, "a")})
        record = j.get_effect("mail")
        assert record is not None
        histories.append(f"{' '.join(seen)}: {record.phase} after {record.attempts}")

    explore(scenario, surprises=1)

    assert histories == [
        *["mail: accepted after 1"] * 2,  # This one is repeated, to check that the scenario is deterministic.
        "a mail: accepted after 1",
        "mail: accepted after 2",
        ": uncertain after 1",
        "mail: uncertain after 1",
        *["mail a: accepted after 1"] * 2,  # during the mail, and afterwards
    ]


@pytest.mark.parametrize("error", [NotPerformed("down"), RetryAfter(60), TimeoutError("down")], ids=repr)
def test_fake_that_stays_down_is_waited_out_if_the_effect_gives_up_after_a_while(error: Exception) -> None:
    def scenario(j: Journal, work: Work) -> None:
        mail = Intent("mail", raising(error), reconcile=raising(NotPerformed("no")), give_up_after=3 * DAY)
        place(j)
        assert not work(lambda _: [mail])

    explore(scenario, surprises=1)


def test_each_effect_gets_its_own_retries() -> None:
    def scenario(j: Journal, work: Work) -> None:
        throttled: set[int] = set()

        def send(number: int) -> None:
            if number not in throttled:
                throttled.add(number)
                raise RetryAfter(1)

        place(j)
        mails = [Intent(("mail", number), partial(send, number), idempotent="forever") for number in range(9)]
        assert not work(lambda _: mails)

    explore(scenario, surprises=1)


def test_outage_ends_for_an_effect_that_has_to_be_repeated_before_it_can_give_up() -> None:
    def scenario(j: Journal, work: Work) -> None:
        intents = charging(idempotent="forever", reconcile="repeat", give_up_after=timedelta(hours=1))
        place(j)
        assert not work(partial(intents, Bank(work.clock)))

    explore(scenario)


def test_permanent_exceptions_may_be_a_list() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        bank.decline()
        place(j)
        assert not work(partial(charging(reconcile="lookup", permanent=[Declined]), bank))

    explore(scenario, surprises=1)


def test_two_consumers_and_a_step_of_the_scenario_pass() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)

        def shipping(event: Committed) -> list[Intent]:
            ship = Intent(event.effect_key("ship"), partial(bank.do, "ship"), reconcile=bank.find)
            return [ship] if event.data == "confirmed" else []

        payments = partial(charging(reconcile="lookup"), bank)
        place(j)
        assert not work(payments, shipping)
        j.execute(store, "confirmed", key="approve")
        assert not work(payments, shipping)
        assert bank.done == ["charge", "ship"]

    explore(scenario, state=ORDERS)


def test_duration_ends_the_work_of_a_recurring_timer() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        j.cron("plan-1", "placed", "0 12 * * *", "UTC", name="daily")
        assert not work(partial(charging(reconcile="lookup"), bank), duration=2 * DAY)
        assert bank.done == ["charge", "charge"]

    explore(scenario, surprises=1)


def test_service_that_uses_the_http_helper_passes() -> None:
    def scenario(j: Journal, work: Work) -> None:
        charges: dict[str, int] = {}
        card = {"status": 201}

        def serve(request: httpx.Request) -> httpx.Response:
            return httpx.Response(charges.setdefault(request.headers["Idempotency-Key"], card["status"]))

        def charge() -> int:
            return http.send(client, client.build_request("POST", "https://bank.example/charges")).status_code

        def intents(event: Committed) -> Steps:
            if event.data == "placed":
                declined = Execute(store, "cancelled", name="cancel")
                options: dict[str, Any] = {"permanent": http.Rejected, "on_permanent_failure": lambda _: [declined]}
                yield Intent(("charge", event.stream), charge, idempotent=DAY / 2, reconcile="repeat", **options)
                yield Execute(store, "confirmed", name="confirm")

        with httpx.Client(transport=httpx.MockTransport(serve)) as client:
            place(j)
            assert not work(intents, meanwhile={"the card is blocked": partial(card.update, status=402)})
        (status,) = charges.values()
        assert j.load("order-1").state == {201: "confirmed", 402: "cancelled"}[status]

    explore(scenario, state=ORDERS)


def async_scenario(*, undoes: bool) -> Any:
    async def scenario(j: AsyncJournal, work: AsyncWork) -> None:
        bank, loop = Bank(work.clock), asyncio.get_running_loop()

        async def request(function: Callable[..., str], *arguments: str) -> str:
            assert asyncio.get_running_loop() is loop
            await asyncio.sleep(0)
            return function(*arguments)

        async def is_cancelled() -> bool:
            return bool((await j.load("order-1")).state == "cancelled")

        async def call_off(_: EffectFailedError) -> list[Execute]:
            return [Execute(store, "cancelled", name="cancel", on_refused=lambda _: [])]

        def step(name: str, **options: Any) -> Intent:
            return Intent(name, partial(request, bank.do, name), reconcile=partial(request, bank.find), **options)

        async def intents(event: Committed) -> AsyncIterator[Intent]:
            if event.data == "placed":
                yield step("charge", give_up_if=is_cancelled, permanent=Declined, on_permanent_failure=call_off)
            elif undoes:
                try:
                    await j.result("charge")
                except EffectFailedError:
                    return
                yield step("refund")

        await j.execute(store, "placed", key="place")
        cancel = partial(j.execute, store, "cancelled", key="cancel")
        assert not await work(intents, meanwhile={"the customer cancels": cancel, "the card is blocked": bank.decline})
        assert bank.done in ([[], ["charge", "refund"]] if await is_cancelled() else [["charge"]])

    return scenario


def test_async_service_passes_only_if_it_is_right() -> None:
    explore(async_scenario(undoes=True), state=ORDERS)

    assert "  * the customer cancels during charge." in story_of(async_scenario(undoes=False), state=ORDERS)


# Mistakes in the use of `explore`


def with_work(use: Callable[[Journal, Work, Any], object]) -> Callable[[Journal, Work], None]:
    def scenario(j: Journal, work: Work) -> None:
        place(j)
        use(j, work, partial(charging(reconcile="lookup"), Bank(work.clock)))

    return scenario


def test_generator_that_returns_an_intent_is_reported() -> None:
    def intents(charges: Any, event: Committed) -> Any:
        yield from ()
        return charges(event)

    assert "returned intents instead of yielding" in report_of(with_work(lambda j, work, c: work(partial(intents, c))))


def test_handler_may_return_an_earlier_intent_again() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = Bank(work.clock)
        bank.decline()
        reserve = Intent("reserve", partial(bank.do, "reserve"), reconcile=bank.find)
        options: dict[str, Any] = {"permanent": Declined, "on_permanent_failure": lambda _: [reserve]}
        place(j)
        work(lambda _: [reserve, Intent("charge", partial(bank.do, "charge"), reconcile=bank.find, **options)])
        assert bank.done == ["reserve"]

    explore(scenario, surprises=1)


async def async_intents(_: Committed) -> list[Intent]:
    return []


async def async_generator(_: Committed) -> AsyncIterator[Intent]:
    yield Intent("mail", print, idempotent=False)


def recur(j: Journal, work: Work, intents: Any) -> None:
    j.cron("plan-1", "renewed", "0 12 * * *", "UTC", name="daily")
    work(intents)


def jump_past_a_timer(j: Journal, work: Work, intents: Any) -> None:
    j.schedule("reminders", "reminder", op_id="reminder", after=DAY)
    work(intents, meanwhile={"a month passes": partial(work.clock.advance, 30 * DAY)})


@pytest.mark.parametrize(
    "use, error, advice",
    [
        (lambda j, work, intents: None, ValueError, "call or await `work`"),
        (lambda j, work, intents: raising(AssertionError())(), AssertionError, "calls or awaits `work`"),
        (lambda j, work, intents: work(), TypeError, r"as in work\(partial"),
        (lambda j, work, intents: work([intents]), TypeError, r"as in work\(partial"),
        (lambda j, work, intents: work(intents, meanwhile=[print]), TypeError, "must map descriptions"),
        (lambda j, work, intents: work(intents, meanwhile={"a": j.head()}), TypeError, "haven't been called yet"),
        (lambda j, work, intents: work(intents, duration=60), TypeError, "such as timedelta"),
        (lambda j, work, intents: work(intents, meanwhile={"a": partial(asyncio.sleep, 0)}), TypeError, "`async def`"),
        (lambda j, work, intents: work(intents, meanwhile={"a": raising(Refused())}), ValueError, "always refused"),
        (recur, TypeError, "pass a short `duration`"),
        (jump_past_a_timer, TypeError, r"pass_time\(j, work.clock"),
        (lambda j, work, intents: work(charging()), AssertionError, "missing 1 required positional argument"),
        (lambda j, work, intents: work(lambda _: None), AssertionError, "return an empty list"),
        (lambda j, work, intents: work(lambda _: ["charge"]), AssertionError, "Intent or Execute objects, not str"),
        (lambda j, work, intents: work(lambda _: [Intent("a", "ch_1")]), AssertionError, "run must be a function"),
    ],
)
def test_mistake_in_the_scenario_gets_advice(use: Any, error: type[Exception], advice: str) -> None:
    with pytest.raises(error, match=advice):
        explore(with_work(use), surprises=1)


@pytest.mark.parametrize("asynchronous", [async_intents, async_generator])
def test_async_intents_in_a_plain_scenario_get_advice_and_no_warning(asynchronous: Any) -> None:
    with pytest.raises(TypeError, match="make the scenario an `async def`"):
        explore(with_work(lambda j, work, _: work(asynchronous)), surprises=1)

    gc.collect()  # Python warns about something that was never awaited only when it frees it.


@pytest.mark.parametrize(
    "options, advice",
    [({"surprises": 0}, "at least 1"), ({"surprises": 1.5}, "whole number"), ({"clock": ManualClock()}, "work.clock")],
)
def test_invalid_option_gets_advice(options: dict[str, Any], advice: str) -> None:
    with pytest.raises(ValueError, match=advice):
        explore(with_work(lambda j, work, intents: work(intents)), **options)


def test_fake_that_is_shared_by_the_histories_gets_advice() -> None:
    shop = FakeProvider(proves_absence=True)

    def scenario(j: Journal, work: Work) -> None:
        place(j)
        work(lambda _: [Intent("charge", partial(shop.deliver, "a"), reconcile=partial(shop.find, "a"))])
        assert shop.deliveries() == {"a": 1}

    with pytest.raises(ValueError, match="Create your fakes inside it"):
        explore(scenario)


@pytest.mark.parametrize("changes_at", [1, 2])
def test_scenario_that_takes_another_course_later_gets_advice(changes_at: int) -> None:
    runs = itertools.count()

    def scenario(j: Journal, work: Work) -> None:
        if next(runs) < changes_at:
            place(j)
        work(partial(charging(reconcile="lookup"), Bank(work.clock)))

    with pytest.raises(ValueError, match="behaved differently"):
        explore(scenario)


def test_async_test_function_gets_advice() -> None:
    async def test() -> None:
        explore(async_scenario(undoes=True), state=ORDERS)

    with pytest.raises(TypeError, match="plain test function"):
        asyncio.run(test())


def test_permanent_exception_that_no_fake_raises_is_a_warning() -> None:
    def scenario(j: Journal, work: Work) -> None:
        place(j)
        work(partial(charging(reconcile="lookup", permanent=Declined), Bank(work.clock)))

    with pytest.warns(UserWarning, match=r"no history declined \['charge'\]") as warned:
        explore(scenario, surprises=1)

    assert warned[0].filename == __file__


def test_no_warning_for_a_random_key_or_a_step_that_takes_the_last_surprise_to_reach() -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank, name = Bank(work.clock), uuid.uuid4()

        def intents(event: Committed) -> list[Intent]:
            key, step = (name, "charge") if event.data == "placed" else ("refund", "refund")
            return [Intent(key, partial(bank.do, step), reconcile=bank.find, permanent=Declined)]

        place(j)
        work(intents, meanwhile={"the card is blocked": bank.decline, "the customer cancels": partial(cancel, j)})

    explore(scenario, state=ORDERS, surprises=1)


@pytest.mark.parametrize("is_terminal", [True, False])
def test_long_search_shows_its_progress_only_on_a_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], is_terminal: bool
) -> None:
    monkeypatch.setattr(search, "_PROGRESS_SECONDS", 0)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)

    explore(with_work(lambda j, work, intents: work(intents)))

    shown = re.findall(r"explore: 2 of \d+ histories \(surprises: (\d)\)", capsys.readouterr().err)
    assert shown == (["1", "2"] if is_terminal else [])

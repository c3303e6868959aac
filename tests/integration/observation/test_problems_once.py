"""A status reports each problem once, and nothing that an operator does hides another one."""

import threading
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry, RetryAfter, Saga, Step, Wait
from journal._ops.reports.headline import headline
from journal.testing import ManualClock
from tests.support.operators import BY
from tests.support.stubs import raising
from tests.support.threads import wait_for, wait_until

HOUR = 3_600
PATIENT = Retry(initial=24 * HOUR, stuck_after=1_000)
ACTIONS = {
    "park": lambda j: j.admin.park_event("payouts", 1, force=True, **BY),
    "pause": lambda j: j.admin.pause("payouts", **BY),
    "pause and resume": lambda j: (j.admin.pause("payouts", **BY), j.admin.resume("payouts", **BY)),
    "move": lambda j: j.admin.move_cursor("payouts", 1, force=True, **BY),
    "retry": lambda j: j.admin.retry_consumer("payouts", **BY),
    "resolve": lambda j: j.admin.resolve("ann", journal.Accepted(None), **BY),
}


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def j(clock: ManualClock) -> Iterator[Journal]:
    with journal.open(":memory:", clock=clock, grace=HOUR) as opened:
        yield opened


def order(j: Journal, *streams: str) -> None:
    for stream in streams:
        j.append(stream, "placed", op_id="order")


def failing(error: Exception, event: Committed, **options: Any) -> list[Intent]:
    return [Intent(event.stream, raising(error), idempotent=False, **options)]


def problems(j: Journal) -> list[tuple[str, int, bool]]:
    return [(each.reason, each.count, each.needs_operator) for each in j.admin.status().problems]


@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("action", ACTIONS)
def test_no_action_ends_the_alarm_for_a_missing_worker(
    j: Journal, clock: ManualClock, action: str, concurrency: int
) -> None:
    order(j, "ann")
    intents = partial(failing, NotPerformed("503"))
    with j.consumer("payouts", intents=intents, start="beginning", retry=Retry(initial=60), concurrency=concurrency):
        wait_until(lambda: j.admin.consumers()[0].error)
    order(j, "bob")
    clock.advance(600)
    assert ("unattended", 1, True) in problems(j)

    ACTIONS[action](j)

    assert ("unattended", 1, True) in problems(j)


@pytest.mark.parametrize("action", ["park", "pause", "pause and resume", "move"])
def test_no_action_ends_the_alarm_for_a_hung_worker(j: Journal, clock: ManualClock, action: str) -> None:
    entered, released = threading.Event(), threading.Event()

    def hang(_: Committed) -> list[Intent]:
        entered.set()
        wait_for(released)
        return []

    order(j, "ann", "bob")
    with j.consumer("payouts", intents=hang, start="beginning"):
        wait_for(entered)
        clock.advance(2 * HOUR)
        ACTIONS[action](j)
        found = problems(j)
        released.set()

    assert ("hung", 1, True) in found


def test_outage_of_a_single_worker_is_one_problem_with_its_backlog(j: Journal) -> None:
    order(j, *(f"customer-{number}" for number in range(30)))
    for _ in range(2):
        j.recover("payouts", intents=partial(failing, NotPerformed("503"), provider="bank"))

    (problem,) = j.admin.status().problems

    assert problem.summary == "30 streams wait for provider 'bank', which keeps failing"
    assert "503" in problem.error
    assert problem.blocks_others


def test_lookups_after_one_lost_response_are_no_outage(j: Journal) -> None:
    order(j, "ann")
    intents = partial(failing, TimeoutError(), provider="bank", reconcile=raising(NotPerformed()))
    with j.consumer("payouts", intents=intents, start="beginning", retry=Retry(initial=0.001)):
        wait_until(lambda: any(each.attempts > 2 for each in j.admin.status().problems))

        assert j.admin.consumers()[0].outages == ()


def test_leftovers_of_a_script_are_no_outage(j: Journal) -> None:
    errors = {f"lost-{number}": TimeoutError() for number in range(4)} | {"deferred": RetryAfter(HOUR)}

    def mail(event: Committed) -> list[Intent]:
        run = raising(errors[event.stream]) if event.stream in errors else dict
        return [Intent(event.stream, run, idempotent=False, provider="mail")]

    order(j, *(f"reader-{number}" for number in range(10)), *errors)
    j.recover("mails", intents=mail, keep_going=True, concurrency=4, max_sleep=0)

    assert j.admin.consumers()[0].blocked_groups == 5
    assert j.admin.consumers()[0].outages == ()


@pytest.mark.parametrize("concurrency", [1, 4])
def test_exception_of_a_stopped_worker_needs_an_operator_and_promises_no_try(
    j: Journal, clock: ManualClock, concurrency: int
) -> None:
    order(j, "ann")
    clock.advance(HOUR)
    with j.consumer("payouts", intents=lambda _: 1 / 0, start="beginning", retry=PATIENT, concurrency=concurrency):
        wait_until(lambda: j.admin.consumers()[0].error)
    assert not j.admin.status().needs_operator  # It may only be restarting.
    clock.advance(48 * HOUR)

    (problem,) = (each for each in j.admin.status().problems if each.reason == "error")

    assert (problem.needs_operator, problem.retry_at) == (True, None)


@pytest.mark.parametrize("streams", [["ann"], ["ann", "bob", "cyd"]])
def test_uncertain_effects_that_block_a_cursor_are_listed_once(
    j: Journal, clock: ManualClock, streams: list[str]
) -> None:
    def pay(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("pay"), raising(TimeoutError()), idempotent=False)]

    order(j, *streams)
    for _ in range(2):
        j.recover("payouts", intents=pay, keep_going=True, concurrency=4, max_sleep=0)
        clock.advance(2 * HOUR)

    assert problems(j) == [("uncertain", len(streams), True)]
    assert f"{len(streams)} uncertain effect" in headline(j.admin.status())


def test_headline_ends_a_long_error_between_two_words(j: Journal, clock: ManualClock) -> None:
    order(j, "ann")
    j.recover("payouts", intents=partial(failing, NotPerformed("overloaded-again " * 40)))
    clock.advance(360)

    assert headline(j.admin.status()).endswith(" overloaded-again…")


def test_saga_that_cron_runs_is_not_reported_as_stopped_while_it_polls(clock: ManualClock) -> None:
    steps = [
        Step("charge", lambda _: "receipt", idempotent="forever", undo=None),
        Wait("approval", timeout=None, poll=lambda _: None),
    ]
    orders = Saga("order", int, steps)
    with journal.open(":memory:", clock=clock, state=orders.reducer) as j:
        orders.start(j, "1", 5)
        orders.recover(j, max_sleep=0)

        assert problems(j) == [("waiting", 1, False)]

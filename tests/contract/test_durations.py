"""A `timedelta` is accepted wherever a number of seconds is, and a duration may have any finite length."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from journal import Accepted, EffectUnresolvedError, Intent, Journal, Retry, current_attempt
from journal.testing import ManualClock
from tests.support.threads import wait_until

HOUR = timedelta(hours=1)
HUGE = [pytest.param(1e300, id="float"), pytest.param(10**400, id="int"), pytest.param(timedelta.max, id="timedelta")]


def time_out() -> None:
    raise TimeoutError("no answer")


@pytest.mark.parametrize("given_to", ["open", "effect"])
def test_grace_and_run_timeout_accept_timedelta(open_journal: Callable[..., Journal], given_to: str) -> None:
    options: dict[str, Any] = {"open": {}, "effect": {}, given_to: {"grace": HOUR, "run_timeout": 2 * HOUR}}
    clock = ManualClock()
    j = open_journal(clock=clock, wait_timeout=HOUR, uncertain_after_grace=True, **options["open"])

    def look_up() -> None:
        assert not current_attempt().signal.wait(timedelta(0))

    outcome = j.effect("sent", run=lambda: round((current_attempt().remaining or 0) / 3_600), **options["effect"])
    with pytest.raises(EffectUnresolvedError):
        j.effect("lost", run=time_out, **options["effect"])
    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("lost", run=time_out, reconcile=look_up, reconcile_timeout=HOUR, **options["effect"])

    assert outcome == Accepted(2, "run")
    assert caught.value.retry_at == clock.now + HOUR


def test_idempotency_window_of_an_intent_accepts_timedelta(open_journal: Callable[..., Journal]) -> None:
    clock = ManualClock()
    j = open_journal(clock=clock)
    j.append("orders", 1, op_id="1")
    reasons = []

    for _ in range(3):
        stopped = j.recover(0, intents=lambda _: [Intent("charge", time_out, idempotent=HOUR)]).stopped
        reasons.append(stopped and stopped.reason)
        clock.advance(0.75 * HOUR)

    assert reasons == ["failed", "failed", "uncertain"]


def test_wait_for_cursor_accepts_timedelta(j: Journal) -> None:
    with pytest.raises(TimeoutError):
        j.wait_for_cursor("payments", 0, timeout=timedelta(milliseconds=1))


def test_negative_timedelta_is_rejected(j: Journal) -> None:
    with pytest.raises(ValueError, match="grace"):
        j.effect("mail", run=time_out, grace=-HOUR)

    assert j.head() == 0


@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("huge", HUGE)
def test_consumer_waits_for_a_huge_retry_delay(j: Journal, huge: float | timedelta, concurrency: int) -> None:
    failures = [TimeoutError("no answer")]

    def charge() -> None:
        if failures:
            raise failures.pop()

    event = j.append("orders", 1, op_id="1")
    with j.consumer(
        "payments",
        intents=lambda _: [Intent("charge", charge, idempotent="forever")],
        start="beginning",
        concurrency=concurrency,
        retry=Retry(initial=huge, maximum=huge),
    ):
        wait_until(lambda: any(each.error for each in j.admin.consumers()))
        assert j.admin.retry_consumer("payments", actor="ann", reason="the provider is back")
        j.wait_for_cursor("payments", event.position)


@pytest.mark.parametrize("huge", HUGE)
def test_huge_timeouts_are_accepted(open_journal: Callable[..., Journal], huge: float | timedelta) -> None:
    j = open_journal(wait_timeout=huge, run_timeout=huge, grace=huge)
    event = j.append("orders", 1, op_id="1")
    charge = Intent("charge", lambda: "paid", idempotent=huge, reconcile_timeout=huge)

    settled = j.recover("payments", intents=lambda _: [charge], timeout=huge, max_sleep=huge)
    j.wait_for_cursor("payments", event.position, timeout=huge)

    assert settled.ran == 1

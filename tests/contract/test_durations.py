"""A `timedelta` is accepted wherever a number of seconds is."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from journal import Accepted, EffectUnresolvedError, Intent, Journal, current_attempt
from journal.testing import ManualClock

HOUR = timedelta(hours=1)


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
        stopped = j.recover(intents=lambda _: [Intent("charge", time_out, idempotent=HOUR)]).stopped
        reasons.append(stopped and stopped.reason)
        clock.advance(0.75 * HOUR)

    assert reasons == ["failed", "failed", "uncertain"]


def test_wait_accepts_timedelta(j: Journal) -> None:
    assert j._wait(0, timedelta(milliseconds=1)) == 0


def test_negative_timedelta_is_rejected(j: Journal) -> None:
    with pytest.raises(ValueError, match="grace"):
        j.effect("mail", run=time_out, grace=-HOUR)

    assert j.head() == 0

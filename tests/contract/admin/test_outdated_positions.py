"""An operator records an outcome, but the effect has been retried since they looked at it."""

import contextlib

import pytest

from journal import Accepted, Intent, JournalError, NotPerformed, Uncertain
from journal.errors import EffectConflictError
from tests.support.operators import BY
from tests.support.stubs import Stub

DOWN = NotPerformed("the bank is down")
BY_HAND = Accepted("receipt 47")


class Declined(Exception):
    pass


def attempt(j, error=DOWN, key="refund", **options):
    """Let a consumer attempt the refund, and return the effect's new position."""
    j.append("orders", "cancelled", op_id="7")
    intent = Intent(key, Stub(error), **{"request": 100, "permanent": Declined, "idempotent": False, **options})
    j.recover("shop", intents=lambda _: [intent], start="beginning")
    return j.get_effect(key).position


def check_refused(j, seen_at, outcome=BY_HAND):
    before = j.get_effect("refund")
    with pytest.raises(EffectConflictError, match="it has changed"):
        j.admin.resolve("refund", outcome, expected_position=seen_at, **BY)
    assert j.get_effect("refund") == before


@pytest.mark.parametrize("idempotent", [False, "forever"])
def test_result_is_recorded_after_further_certain_failures(j, admin, idempotent):
    seen_at, *_ = (attempt(j, idempotent=idempotent) for _ in range(3))
    assert j.get_effect("refund").attempts == 3

    admin.resolve("refund", BY_HAND, expected_position=seen_at, **BY)

    assert j.result("refund") == "receipt 47"


@pytest.mark.parametrize("outcome", [NotPerformed("no trace"), Uncertain()])
def test_other_outcomes_need_the_current_position(j, outcome):
    seen_at = attempt(j)
    attempt(j)

    check_refused(j, seen_at, outcome)


def test_result_is_refused_after_a_timeout_even_if_a_lookup_has_found_nothing(open_journal):
    j = open_journal(grace=0)
    seen_at = attempt(j)
    attempt(j, TimeoutError(), reconcile=Stub(NotPerformed("no trace")), grace=0)
    attempt(j, reconcile=Stub(NotPerformed("no trace")), grace=0)
    assert not j.admin.describe_effect("refund").may_have_happened

    check_refused(j, seen_at)


@pytest.mark.parametrize("is_seen", [False, True])
def test_result_is_refused_if_a_failed_attempt_may_have_happened(j, is_seen):
    first, timed_out, _ = (attempt(j, error, idempotent="forever") for error in (DOWN, TimeoutError(), DOWN))

    check_refused(j, timed_out if is_seen else first)


def test_result_is_refused_while_a_retry_is_running(j):
    seen_at = attempt(j)

    def refund():
        check_refused(j, seen_at)
        return "re_1"

    j.recover("shop", intents=lambda _: [Intent("refund", refund, request=100, idempotent=False)])

    assert j.result("refund") == "re_1"
    check_refused(j, seen_at)


def test_result_is_refused_if_the_attempt_that_was_seen_running_has_failed(j):
    seen = []

    def refund():
        seen.append(j.get_effect("refund").position)
        raise DOWN

    with contextlib.suppress(JournalError, NotPerformed):
        j.effect("refund", run=refund)

    check_refused(j, *seen)


def test_result_is_refused_after_another_resolution(j):
    seen_at = attempt(j)
    j.admin.resolve("refund", NotPerformed("no trace"), **BY)
    attempt(j)

    check_refused(j, seen_at)


def test_result_is_refused_after_a_permanent_failure(j):
    seen_at = attempt(j)
    attempt(j, Declined())

    check_refused(j, seen_at)


def test_result_is_refused_after_an_attempt_with_a_request_that_was_not_seen(j):
    seen_at = attempt(j, request=None)
    attempt(j, request=900)
    assert j.get_effect("refund").attempts == 2

    check_refused(j, seen_at)


def test_result_is_refused_after_another_event_has_attempted_the_effect(j):
    seen_at = attempt(j)
    j.admin.park_event("shop", 1, **BY)
    j.append("orders", "cancelled again", op_id="8")
    assert attempt(j) > seen_at

    check_refused(j, seen_at)


def test_result_is_refused_after_the_effect_was_cleared(j):
    def call():
        with contextlib.suppress(JournalError, NotPerformed):
            j.effect("refund", run=Stub(DOWN))
        return j.get_effect("refund").position

    seen_at = call()
    j.clear_effect("refund", reason="start again")
    call()

    check_refused(j, seen_at)


def test_result_is_refused_for_a_position_that_is_no_failure_of_this_effect(j):
    first = attempt(j)
    with contextlib.suppress(JournalError, NotPerformed):
        j.effect("other", run=Stub(DOWN))
    last = attempt(j)

    for position in (0, first - 1, j.get_effect("other").position, last + 1):
        check_refused(j, position)

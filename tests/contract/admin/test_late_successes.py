"""An attempt outlasts its `run_timeout`, is declared not performed, and then succeeds."""

import contextlib
from collections.abc import Iterator

import pytest

from journal import Accepted, EffectUnresolvedError, Intent, Journal, NotPerformed, Uncertain
from journal.admin import Admin
from tests.support.incident import report_success_late
from tests.support.journals import leave_failed, leave_open
from tests.support.operators import BY
from tests.support.stubs import Clock, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub, wait_until


@contextlib.contextmanager
def slow_charge(j: Journal, clock: Clock) -> Iterator[None]:
    """Give up on a charge, which succeeds at the end of the block."""
    bank = BlockingStub("ch-1")
    call = BackgroundCall(lambda: j.effect("charge", run=bank, run_timeout=600))
    bank.wait_until_entered()
    try:
        clock.advance(600 * 10**9)
        for outcome in (Uncertain(), NotPerformed("no trace")):
            j.admin.resolve(
                "charge",
                outcome,
                expected_position=j.store.history("charge")[-1].position,
                actor="ann",
                reason="it hangs",
            )
        yield
    finally:
        bank.open()
        call.join()


def test_effect_with_a_late_success_waits_for_an_operator(j: Journal, clock: Clock) -> None:
    with slow_charge(j, clock):
        j.append("orders", {}, op_id="7")
    again = Stub("ch-2")
    # The second intent would be recorded together with the outcome of the first.
    order = [Intent("reserve", Stub("held"), idempotent=False), Intent("charge", again, idempotent=False)]

    stopped = j.recover(0, intents=lambda _: order).stopped

    assert again.count == 0
    assert stopped.reason == "uncertain"
    assert "Resolve it as accepted" in str(stopped.error)


def test_consumer_at_a_late_success_is_not_reported_as_resolved(j: Journal, clock: Clock) -> None:
    with slow_charge(j, clock):
        j.append("orders", {}, op_id="7")
    charge = Intent("charge", unused(), idempotent=False)

    with j.consumer("orders", intents=lambda _: [charge], start="beginning"):
        wait_until(lambda: any(each.reason for each in j.admin.consumers()))
        assert j.admin.consumers()[0].reason == "unresolved"


def test_lookup_cannot_deny_a_late_success(j: Journal) -> None:
    leave_open(j, "charge", grace=0)
    report_success_late(j, "charge", b'"ch-1"')

    with pytest.raises(EffectUnresolvedError, match="reported its success late"):
        j.effect("charge", run=unused(), reconcile=Stub(NotPerformed()), grace=0)


@pytest.mark.parametrize("is_reported_first, duplicates", [(True, 0), (False, 1)])
def test_operators_result_after_a_failed_retry_is_a_duplicate_unless_it_follows_the_late_success(
    j: Journal, admin: Admin, is_reported_first: bool, duplicates: int
) -> None:
    leave_open(j, "charge")
    admin.resolve("charge", NotPerformed("no trace"), **BY)
    leave_failed(j, "charge")

    if is_reported_first:
        report_success_late(j, "charge", b'"ch-1"')
        j.admin.resolve("charge", Accepted("ch-1"), expected_position=j.head() - 1, actor="ann", reason="reported late")
    else:
        j.admin.resolve("charge", Accepted("ch-2"), expected_position=j.head(), actor="ann", reason="charged by hand")
        report_success_late(j, "charge", b'"ch-1"')

    assert len(admin.duplicates()) == duplicates


def test_cleared_key_can_fail_and_run_again_after_a_late_success(j: Journal, admin: Admin, clock: Clock) -> None:
    with slow_charge(j, clock):
        denied_at = j.head()
    admin.resolve("charge", Accepted("ch-1"), expected_position=denied_at, **BY)
    j.clear_effect("charge", reason="refunded")

    leave_failed(j, "charge")

    assert admin.duplicates() == []
    assert j.effect("charge", run=Stub("ch-2")) == Accepted("ch-2", "run")


def test_run_after_clearing_does_not_duplicate_an_earlier_late_success(j: Journal, admin: Admin, clock: Clock) -> None:
    with slow_charge(j, clock):
        denied_at = j.head()
    admin.resolve("charge", Accepted("ch-1"), expected_position=denied_at, **BY)
    j.clear_effect("charge", reason="refunded")

    j.effect("charge", run=Stub("ch-2"))

    assert admin.duplicates() == []

"""`result` reports a failure once an effect has not happened and an operator has dismissed its event."""

from typing import Any

import pytest

from journal import Committed, EffectFailedError, EffectUnresolvedError, Intent, Journal, NotPerformed
from journal._engine.consumers.repairs import cursor_actions
from journal.admin import Admin
from tests.support.operators import BY
from tests.support.stubs import Stub, unused


class DeclinedError(Exception):
    pass


def serve(j: Journal, answer: object) -> str | None:
    """Handle the events while the bank gives this answer. Return the ID of the event that has to wait, if any."""

    def intents(event: Committed) -> list[Intent]:
        if event.op_id == "order":
            return [
                Intent("charge", Stub(answer), idempotent="forever", permanent=DeclinedError, on_uncertain="continue")
            ]
        try:
            j.result("charge")
        except EffectFailedError:
            return []
        return [Intent("refund", unused(), idempotent="forever")]

    try:
        stopped = j.recover("payments", intents=intents, start="beginning").stopped
    except EffectUnresolvedError:
        return "cancellation"
    return stopped.op_id if stopped else None


@pytest.fixture
def order(j: Journal) -> int:
    position = j.append("ann", {}, op_id="order").position
    j.append("ann", {}, op_id="cancellation")
    return position


def dismiss(admin: Admin, order: int) -> None:
    admin.park_event("payments", order, force=True, **BY)
    assert admin.dismiss_event("payments", order, **BY)


def test_cancellation_continues_once_the_unpaid_order_is_dismissed(j: Journal, admin: Admin, order: int) -> None:
    assert serve(j, TimeoutError()) == "order"
    assert serve(j, DeclinedError()) == "cancellation"
    admin.resolve("charge", NotPerformed("no charge"), **BY)
    assert serve(j, "paid") == "cancellation"

    admin.dismiss_event("payments", order, **BY)

    assert serve(j, "paid") is None


def test_dismissed_effect_in_doubt_fails_only_once_it_is_resolved(j: Journal, admin: Admin, order: int) -> None:
    serve(j, TimeoutError())
    dismiss(admin, order)
    assert serve(j, "paid") == "cancellation"

    admin.resolve("charge", NotPerformed("no charge"), **BY)

    assert serve(j, "paid") is None


def test_dismissed_effect_is_unresolved_again_once_a_retry_is_queued(j: Journal, admin: Admin, order: int) -> None:
    serve(j, NotPerformed())
    dismiss(admin, order)

    admin.retry_consumer("payments", position=order, **BY)

    with pytest.raises(EffectUnresolvedError):
        j.result("charge")


def test_dismissed_effect_stays_failed_after_its_event_is_erased(j: Journal, admin: Admin, order: int) -> None:
    serve(j, NotPerformed())
    dismiss(admin, order)
    admin.resolve("charge", NotPerformed("no charge"), **BY)
    serve(j, "paid")

    admin.erase_stream("ann", **BY)

    with pytest.raises(EffectFailedError):
        j.result("charge")


def test_retry_just_before_the_dismissal_leaves_the_effect_unresolved(
    j: Journal, admin: Admin, order: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_dismissed = cursor_actions.is_dismissed

    def retry_and_dismiss_first(*arguments: Any) -> bool:
        serve(j, TimeoutError())
        dismiss(admin, order)
        return is_dismissed(*arguments)

    serve(j, NotPerformed())
    monkeypatch.setattr(cursor_actions, "is_dismissed", retry_and_dismiss_first)

    with pytest.raises(EffectUnresolvedError):
        j.result("charge")

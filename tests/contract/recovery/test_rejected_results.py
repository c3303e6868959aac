"""An effect whose `run` has returned something that can't be stored."""

from collections.abc import Callable
from concurrent.futures import Future
from datetime import timedelta
from typing import Any
from unittest import mock

import pytest

from journal import Intent, Journal, NotPerformed, Settled
from journal.errors import EffectConflictError
from tests.support.stubs import Boom, Clock, Crash, Stub

UNSTORABLE = object()


class Response:
    def __init__(self, status_code: int) -> None:
        self.status_code = status_code


def recover(j: Journal, run: Stub, **options: Any) -> Settled:
    j.append("order-1", "placed", op_id="1")
    return j.recover("orders", intents=lambda _: [Intent("ship", run, **{"idempotent": "forever", **options})])


@pytest.mark.parametrize("lookup", [None, Stub(None), Stub(NotPerformed()), Stub(ConnectionError())])
def test_deploying_the_fix_unblocks_an_effect_that_is_idempotent_forever(j: Journal, lookup: Stub | None) -> None:
    assert recover(j, Stub(UNSTORABLE), reconcile=lookup).stopped

    assert recover(j, Stub("parcel-1"), reconcile=lookup).stopped is None

    assert j.result("ship") == "parcel-1"


def test_rejected_results_do_not_use_up_the_time_to_give_up(j: Journal, clock: Clock) -> None:
    options = {"give_up_after": timedelta(seconds=1), "on_uncertain": "continue"}
    for _ in range(3):
        recover(j, Stub(UNSTORABLE), **options)
        clock.advance(5 * 10**9)

    assert recover(j, Stub("parcel-1"), **options).stopped is None

    assert j.result("ship") == "parcel-1"


def test_lookup_that_finds_the_result_saves_the_repeat(j: Journal) -> None:
    ship = Stub(UNSTORABLE)
    recover(j, ship)

    recover(j, ship, reconcile=Stub("parcel-1"))

    assert (j.result("ship"), ship.count) == ("parcel-1", 1)


@pytest.mark.parametrize("idempotent", [False, timedelta(hours=23)])
def test_other_effect_is_not_repeated(j: Journal, idempotent: object) -> None:
    ship = Stub(UNSTORABLE, "parcel-2")
    recover(j, ship, idempotent=idempotent)

    assert recover(j, ship, idempotent=idempotent).stopped

    assert ship.count == 1


@pytest.mark.parametrize("error", [Boom("already shipped"), NotPerformed(), TimeoutError()])
def test_failed_repeat_is_never_compensated_or_denied(j: Journal, error: Exception) -> None:
    refund = Stub([])
    options = {"permanent": Boom, "on_permanent_failure": refund, "reconcile": Stub(NotPerformed())}
    ship = Stub(UNSTORABLE, error)

    stops = [recover(j, ship, **options).stopped for _ in range(4)]

    record = j.get_effect("ship")
    assert (all(stops), refund.count) == (True, 0)
    assert record is not None
    with pytest.raises(EffectConflictError, match="succeeded"):
        j.admin.resolve("ship", NotPerformed(), expected_position=record.position, actor="ann", reason="checked")


def test_interrupted_repeat_does_not_let_the_effect_give_up(j: Journal) -> None:
    ship = Stub(UNSTORABLE, Crash())
    recover(j, ship)
    with pytest.raises(Crash):
        recover(j, ship)
    refund = Stub([])

    settled = recover(j, ship, reconcile=Stub(NotPerformed()), give_up_if=lambda: True, on_permanent_failure=refund)

    assert (settled.stopped is None, refund.count, ship.count) == (False, 0, 2)


def test_crash_during_the_repeat_does_not_let_the_effect_give_up(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(grace=60)
    j = getattr(j, "sync", j)
    recover(j, Stub(UNSTORABLE))
    with mock.patch("journal._engine.effects.endings.end_intent", return_value=[]), pytest.raises(Crash):
        recover(j, Stub(Crash()))  # As in a crash, nothing ends the intent.

    recover(j, Stub(), reconcile=Stub(NotPerformed()), give_up_if=lambda: True)

    assert getattr(j.get_effect("ship"), "reason", None) == "proof-rejected"


@pytest.mark.parametrize("status", [400, 401, 599])
def test_error_response_is_looked_up_and_sent_again(open_journal, status) -> None:
    j, lookup = open_journal(grace=0), Stub(NotPerformed())
    stopped = recover(j, Stub(Response(status)), idempotent=False, reconcile=lookup).stopped
    assert f"run returned a response with status {status}" in str(stopped.error)

    assert recover(j, Stub("parcel-1"), idempotent=False, reconcile=lookup).stopped is None

    assert (j.result("ship"), lookup.count) == ("parcel-1", 1)


@pytest.mark.parametrize("result", [Response(200), Response(399), mock.NonCallableMock(spec=[], status=404), Future()])
def test_other_result_that_cannot_be_stored_is_never_sent_again(open_journal, result) -> None:
    j, run = open_journal(grace=0), Stub(result)

    for _ in range(2):
        assert recover(j, run, idempotent=False, reconcile=Stub(NotPerformed())).stopped

    assert (run.count, j.get_effect("ship").reason) == (1, "proof-rejected")


def test_error_response_to_a_repeat_does_not_hide_the_earlier_success(j: Journal) -> None:
    recover(j, Stub(UNSTORABLE))

    recover(j, Stub(Response(409)))

    assert j.get_effect("ship").reason == "proof-rejected"

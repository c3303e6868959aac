"""Effects that are called outside a job."""

from typing import Any

import pytest

from journal import (
    EffectFailedError,
    EffectUncertainError,
    EffectUnresolvedError,
    NotPerformed,
)
from tests.support.apps import DAY, Deploy, Service, by_order
from tests.support.stubs import Boom, Stub, unused

KEY = ("charge", 1)


def test_call_without_once_per_is_rejected(service: Service) -> None:
    with pytest.raises(RuntimeError, match="once_per="):
        service.finish(service.effect(unused())(1))
    assert service.app.journal.head() == 0


@pytest.mark.parametrize(
    "options,errors,runs",
    [
        ({"permanent": Boom}, [EffectFailedError] * 2, 1),
        ({"not_performed": Boom}, [Boom] * 2, 2),
        ({"idempotent": "forever"}, [Boom] * 2, 2),
        ({}, [EffectUnresolvedError, EffectUncertainError], 1),
    ],
)
def test_each_call_makes_at_most_one_attempt(service: Service, options: Any, errors: Any, runs: int) -> None:
    charge = service.effect(send := Stub(Boom()), once_per=by_order, **options)
    for error in errors:
        with pytest.raises(error):
            service.finish(charge(1))
        service.recover(DAY)
    assert send.count == runs


@pytest.mark.parametrize(
    "answer,phase,lookups",
    [("ch_1", "accepted", 1), (None, "uncertain", 2), (NotPerformed(), "failed", 2), (Boom(), "intent", 3)],
)
def test_recover_reconciles_from_stored_arguments_and_never_runs(
    deploy: Deploy, answer: Any, phase: str, lookups: int
) -> None:
    service, send = deploy(), Stub(Boom())
    with pytest.raises(EffectUnresolvedError):
        service.finish(service.effect(send, once_per=by_order)(1))
    service = deploy()
    service.effect(send, lookup := Stub(answer), once_per=by_order)
    service.recover(0, 0, DAY, DAY, DAY)
    assert (service.record(KEY).phase, send.count, lookup.calls) == (phase, 1, [(1,)] * lookups)


def test_idempotent_call_is_reconciled_when_its_window_closes(service: Service) -> None:
    with pytest.raises(Boom):
        service.finish(service.effect(Stub(Boom()), lookup := Stub("ch_1"), once_per=by_order, idempotent=DAY)(1))
    service.recover()
    assert lookup.count == 0
    service.recover(DAY)
    assert service.record(KEY).proof == "ch_1"


def test_lookup_that_needs_an_excluded_argument_waits_for_the_next_call(service: Service) -> None:
    charge = service.effect(Stub(Boom()), lookup := Stub("ch_1"), once_per=lambda: 1, exclude=["order"])
    with pytest.raises(EffectUnresolvedError):
        service.finish(charge("hunter2"))
    service.recover(DAY)
    assert (service.finish(charge("other")), lookup.calls) == ("ch_1", [("other",)])
    assert "hunter2" not in repr(list(service.app.journal.log()))


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.invalid_input
def test_unstorable_argument_is_rejected_before_any_write(service: Service, kind: str) -> None:
    with pytest.raises(TypeError, match="exclude="):
        service.finish(getattr(service, kind)(unused(), once_per=lambda: 1)(object()))
    assert service.app.journal.head() == 0


def test_step_that_raised_runs_again_at_the_next_call(service: Service) -> None:
    quote = service.step(Stub(Boom(), "cheap"), once_per=by_order)
    with pytest.raises(Boom):
        service.finish(quote(1))
    assert service.finish(quote(1)) == "cheap"

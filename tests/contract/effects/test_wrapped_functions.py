"""Decorated functions, partials and callable objects whose call does not run their body."""

import asyncio
import functools
from collections.abc import Iterator
from typing import Any

import pytest

import journal
from journal import EffectUnresolvedError, Intent, Journal, NotPerformed
from tests.support.stubs import Stub


@pytest.fixture
def j() -> Iterator[Journal]:
    """Use the sync API, because the async one would await the coroutines."""
    with journal.open(":memory:", grace=0) as opened:
        yield opened


def traced(function: Any) -> Any:
    @functools.wraps(function)
    def wrapper(*args: Any) -> Any:
        return function(*args)

    return wrapper


def blocking(function: Any) -> Any:
    @functools.wraps(function)
    def wrapper(*args: Any) -> Any:
        return asyncio.run(function(*args))

    return wrapper


async def send_async(order: int) -> Any:
    return "sent"


def send_lazily(order: int) -> Any:
    yield "sent"


async def stream(order: int) -> Any:
    yield "sent"


class LazySender:
    def __call__(self, order: int) -> Any:
        yield "sent"


@pytest.mark.parametrize("options", [{"idempotent": "forever"}, {"reconcile": Stub(NotPerformed())}])
@pytest.mark.parametrize("body", [send_async, send_lazily, stream])
def test_body_that_never_started_runs_after_a_fix(j: Journal, body: Any, options: Any) -> None:
    def deploy(send: Any) -> None:
        j.recover(0, intents=lambda event: [Intent("mail", functools.partial(send, event.data), **options)])

    j.append("orders", 1, op_id="a")
    deploy(traced(body))
    assert j.get_effect("mail").reason == "wrong-result"

    deploy(blocking(send_async))
    assert j.result("mail") == "sent"


def test_body_that_ran_and_returned_a_coroutine_has_an_unknown_outcome(j: Journal) -> None:
    @blocking
    async def charge() -> Any:
        return send_async(1)

    with pytest.raises(EffectUnresolvedError, match=r"never awaited.*may have happened"):
        j.effect("charge", run=charge, not_performed=TypeError, reconcile=Stub(None))

    j.effect("charge", run=Stub("again"), not_performed=TypeError, reconcile=Stub(None))
    assert j.get_effect("charge").phase == "uncertain"


@pytest.mark.parametrize("function", [send_lazily, stream, functools.partial(send_lazily), LazySender()])
def test_generator_function_is_rejected_before_anything_is_written(j: Journal, function: Any) -> None:
    run = functools.partial(function, 1)
    for mistake in (
        lambda: j.effect("mail", run=run, reconcile=lambda: None),
        lambda: j.effect("mail", run=lambda: 1, reconcile=function),
        lambda: j.step("quote", run),
    ):
        with pytest.raises(TypeError, match="generator function"):
            mistake()

    assert list(j.effects()) == []

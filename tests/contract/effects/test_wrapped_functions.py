"""Decorated functions, partials and callable objects whose call does not run their body."""

import asyncio
import functools
from collections.abc import Iterator
from typing import Any

import pytest

import journal
from journal import EffectFailedError, EffectUnresolvedError, Intent, Journal
from tests.support.journals import phases


@pytest.fixture
def j() -> Iterator[Journal]:
    """Use the sync API, because the async one would await the coroutines."""
    with journal.open(":memory:") as opened:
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


@pytest.mark.parametrize("idempotent", [False, "forever"])
@pytest.mark.parametrize("body", [send_async, send_lazily, stream])
def test_body_that_never_started_runs_after_a_fix(j: Journal, body: Any, idempotent: Any) -> None:
    def deploy(send: Any) -> None:
        j.recover(0, intents=lambda event: [Intent("mail", functools.partial(send, event.data), idempotent=idempotent)])

    j.append("orders", 1, op_id="a")
    deploy(traced(body))
    assert phases(j, "mail") == ["intent", "failed"]

    deploy(blocking(send_async))
    assert j.result("mail") == "sent"


def test_body_that_ran_and_returned_a_coroutine_has_an_unknown_outcome(j: Journal) -> None:
    @blocking
    async def charge() -> Any:
        return send_async(1)

    with pytest.raises(EffectUnresolvedError):
        j.effect("charge", run=charge)


def test_run_that_never_started_has_failed(j: Journal) -> None:
    with pytest.raises(EffectFailedError, match="never awaited"):
        j.effect("mail", run=functools.partial(traced(send_async), 1), reconcile=lambda: None)

    assert j.effect("mail", run=lambda: "sent", reconcile=lambda: None)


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

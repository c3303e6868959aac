"""Decorated functions, partials and callable objects whose call does not run their body."""

import asyncio
import contextlib
import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from journal import App, EffectFailedError, EffectUnresolvedError
from tests.support.apps import status
from tests.support.stubs import RecordingLogger

Decorator = Callable[[Any], Any]


def traced(function: Any) -> Any:
    @functools.wraps(function)
    def wrapper(*args: Any) -> Any:
        return function(*args)

    return wrapper


def traced_to_the_end(function: Any) -> Any:
    @functools.wraps(function)
    def wrapper(*args: Any) -> Any:
        async def finish() -> Any:
            return await function(*args)

        return finish()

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


class Sender:
    def __call__(self, order: "Order") -> "Order":
        return order


Order = list[int]


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.parametrize("decorate", [traced, traced_to_the_end, blocking])
def test_awaiting_a_plain_wrapper_is_an_error_before_anything_runs(app: App, kind: str, decorate: Decorator) -> None:
    send = getattr(app, kind)(decorate(send_async))

    @app.handler
    async def fulfil(order: int) -> None:
        await send(order)

    job = fulfil.submit(1, id="a")
    app.recover()

    assert status(job) == ("parked", "error")
    assert "async def behind a plain decorator" in str(job.info().error)
    assert list(app.journal.effects()) == []


@pytest.mark.parametrize("idempotent", [False, "forever"])
@pytest.mark.parametrize("body", [send_async, send_lazily, stream])
def test_body_that_never_started_runs_after_a_fix(path: Path, body: Any, idempotent: Any) -> None:
    def deploy(app: App, function: Any) -> Any:
        send = app.effect(name="send", idempotent=idempotent)(function)

        @app.handler
        def fulfil(order: int) -> Any:
            return send(order)

        return fulfil.submit(1, id="a")

    with contextlib.closing(App(path)) as app:
        job = deploy(app, traced(body))
        app.recover()
        assert status(job) == ("parked", "error")
        assert "the effect's decorator returned a" in str(job.info().error)

    with contextlib.closing(App(path)) as app:
        job = deploy(app, blocking(send_async))
        job.retry()
        app.recover()
        assert job.info().result == "sent"


def test_body_that_ran_and_returned_a_coroutine_has_an_unknown_outcome(app: App) -> None:
    @app.effect(once_per=lambda: 1)
    @blocking
    async def charge() -> Any:
        return send_async(1)

    with pytest.raises(EffectUnresolvedError):
        charge()


def test_run_that_never_started_has_failed(app: App) -> None:
    with pytest.raises(EffectFailedError, match="never awaited"):
        app.journal.effect("mail", run=functools.partial(traced(send_async), 1), reconcile=lambda: None)

    assert app.journal.effect("mail", run=lambda: "sent", reconcile=lambda: None)


@pytest.mark.parametrize("function", [send_lazily, stream, functools.partial(send_lazily), LazySender()])
def test_generator_function_is_rejected_before_anything_is_written(app: App, function: Any) -> None:
    @app.effect
    def charge(order: int) -> None: ...

    run = functools.partial(function, 1)
    for mistake in (
        lambda: app.effect(name="send")(function),
        lambda: charge.reconcile(function),
        lambda: app.around_job(function),
        lambda: app.journal.effect("mail", run=run, reconcile=lambda: None),
        lambda: app.journal.effect("mail", run=lambda: 1, reconcile=function),
        lambda: app.journal.step("quote", run),
    ):
        with pytest.raises(TypeError, match="generator function"):
            mistake()

    assert list(app.journal.effects()) == []


@pytest.mark.parametrize("function", [Sender(), functools.partial(Sender().__call__)])
def test_string_annotations_of_any_callable_are_resolved(app: App, function: Any) -> None:
    assert app.effect(name="send", once_per=lambda: 1)(function)([1]) == [1]


def test_error_hook_that_never_started_is_logged(path: Path) -> None:
    with contextlib.closing(App(path, logger=(logger := RecordingLogger()))) as app:

        @app.on_error
        @traced
        async def report(error: BaseException, job: object) -> None: ...

        @app.handler
        def fulfil(order: int) -> float:
            return 1 / order

        fulfil.submit(0, id="a")
        app.recover()

    assert "on_error hook returned a coroutine" in repr(logger.lines)

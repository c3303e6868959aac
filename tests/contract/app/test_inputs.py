"""The inputs of handlers, and the arguments of effects and steps."""

import asyncio
import contextlib

import pytest

from journal import App
from journal.errors import InvalidOperationError
from journal.testing import ManualClock


def test_handler_without_an_input_runs(app: App) -> None:
    @app.handler
    def tidy() -> str:
        return "done"

    @app.handler
    async def parent() -> str:
        child = await tidy.submit_async(id="child")
        return await child.result_async()

    jobs = [tidy.submit(id="1"), *tidy.submit_all([("2", None)]), parent.submit(id="1")]
    asyncio.run(app.recover_async())

    assert [job.result(0) for job in jobs] == ["done"] * 3


def test_schedule_without_an_input_runs_when_due_or_submitted() -> None:
    clock, runs = ManualClock(), []
    with contextlib.closing(App(":memory:", clock=clock)) as app:

        @app.schedule(60)
        def tidy() -> None:
            runs.append("tidy")

        tidy.submit(id="1")
        app.recover()
        clock.advance(60)
        app.recover()

    assert runs == ["tidy"] * 2


def test_wrong_number_of_inputs_is_refused(app: App) -> None:
    with pytest.raises(TypeError, match="dataclass"):
        app.handler(name="two")(lambda order, customer: None)  # type: ignore[arg-type, misc]  # the mistake
    with pytest.raises(TypeError, match="requires a value for 'order'"):
        app.handler(name="one")(lambda order: None).submit(id="1")
    with pytest.raises(InvalidOperationError):
        app.handler(name="none")(lambda: None).submit(7, id="1")  # type: ignore[call-overload]  # the mistake

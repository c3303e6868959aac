"""Sagas that finish, that are declined and undone, and that wait for an answer."""

from collections.abc import Callable
from contextlib import AsyncExitStack
from datetime import timedelta
from typing import Any

from benchmarks.scale.wide.trial import ASYNC, Trial, done, entered, expect, silent_logger, until
from journal import Saga, SagaState, Step, Undo, Wait

_FEATURE = "`Saga`"
_STEPS = ("reserve", "charge", "pack", "ship")
_ORDERS_PER_SAGA = 5
"""A saga costs about as much as this many events with an effect."""


class DeclinedError(Exception):
    """A provider's definite "no"."""


def saga_function(trial: Trial, call: Callable[[SagaState[Any]], object]) -> Callable[..., Any]:
    """Return a function for a saga, such as a step or a condition, which is `async def` for an `AsyncJournal`."""

    def run(saga: SagaState[Any], _result: object = None) -> object:
        return call(saga)

    async def run_async(saga: SagaState[Any], _result: object = None) -> object:
        return call(saga)

    return run_async if trial.interface == ASYNC else run


def _new_saga(trial: Trial, ended: list[str]) -> Saga[Any]:
    """Return a saga that waits for a review, or whose last step is declined, if its order's note says so."""

    def perform(saga: SagaState[Any]) -> str:
        if saga.step == _STEPS[-1] and saga.input.note == "declined":
            raise DeclinedError("no such address")
        return "receipt"

    undo = Undo(saga_function(trial, lambda _: "undone"))
    first, *others = (Step(name, saga_function(trial, perform), undo=undo) for name in _STEPS)
    review = Wait("review", timeout=timedelta(days=1), when=lambda order: order.note == "reviewed")
    notify = saga_function(trial, lambda saga: ended.append(saga.status))
    return Saga(
        "order",
        trial.model.order,
        [first, review, *others],
        permanent=DeclinedError,
        on_done=Step("confirm", notify),
        on_undone=Step("apologize", notify),
    )


def _orders(trial: Trial, note: str) -> dict[str, Any]:
    return trial.inputs.noted_orders([note] * (trial.size // _ORDERS_PER_SAGA))


async def script(trial: Trial) -> None:
    """Run sagas in the caller, and then in `recover` and in a consumer."""
    ended: list[str] = []
    saga = _new_saga(trial, ended)
    async with trial.opened(events=None, state=saga.reducer, logger=silent_logger()) as j:
        await _run(trial, j, saga, "paid", "done")
        await _run(trial, j, saga, "declined", "undone")
        waiting = await _run(trial, j, saga, "reviewed", "waiting")
        with trial.timed(_FEATURE, "`recover`, after `run` has done the work"):
            await done(saga.recover(j))
        await _look(trial, j, saga, waiting)

        with trial.timed(_FEATURE, "`answer` or `cancel`"):
            for saga_id in waiting[::2]:
                await done(saga.answer(j, saga_id, "review"))
            for saga_id in waiting[1::2]:
                await done(saga.cancel(j, saga_id))
        with trial.timed(_FEATURE, "`recover`, after those"):
            await done(saga.recover(j, concurrency=8))
        expect("sagas that have ended", len(ended), 3 * len(waiting))

        ended.clear()
        orders = _orders(trial, "paid")
        with trial.timed(_FEATURE, "`start`"):
            for saga_id, order in orders.items():
                await done(saga.start(j, saga_id, order))
        async with AsyncExitStack() as stack:
            with trial.timed(_FEATURE, "A backlog, in `consumer`"):
                await stack.enter_async_context(entered(saga.consumer(j)))
                await until(trial, "the backlog is done", lambda: ended == ["done"] * len(orders))


async def _run(trial: Trial, j: Any, saga: Saga[Any], note: str, status: str) -> list[str]:
    orders = _orders(trial, note)
    with trial.timed(_FEATURE, f"`run`, until it's {status}"):
        states = [await done(saga.run(j, saga_id, order)) for saga_id, order in orders.items()]
    expect("statuses", {state.status for state in states}, {status})
    return sorted(orders)


async def _look(trial: Trial, j: Any, saga: Saga[Any], waiting: list[str]) -> None:
    with trial.timed(_FEATURE, "`get`"):
        states = [await done(saga.get(j, saga_id)) for saga_id in waiting]
    with trial.timed(_FEATURE, "`unfinished`, with one saga in three"):
        unfinished = await done(saga.unfinished(j))
    expect("unfinished sagas", unfinished, states)

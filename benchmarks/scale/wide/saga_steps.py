"""The options of a saga's steps: `each`, `only_if` and `on_change`. A size counts items or sagas."""

from collections import Counter
from contextlib import AsyncExitStack
from typing import Any

from benchmarks.scale.wide.sagas import DeclinedError, saga_function
from benchmarks.scale.wide.trial import Trial, done, entered, expect, silent_logger, until
from journal import Saga, SagaState, Step, Undo


def _ship(saga: SagaState[Any]) -> str:
    if saga.input.note == "declined":
        raise DeclinedError("no such address")
    return "receipt"


async def each(trial: Trial) -> None:
    """Run sagas that have a step for each line of a long order."""
    calls: Counter[str] = Counter()
    reserve = saga_function(trial, lambda saga: calls.update([saga.status]) or saga.item.sku)
    is_many = saga_function(trial, lambda saga: saga.item.quantity > 1)
    options: dict[str, Any] = {"each": "lines", "undo": Undo(reserve)}
    steps = [
        Step("reserve", reserve, when=lambda order: order.note != "filtered", **options),
        Step("bundle", reserve, when=lambda order: order.note == "filtered", only_if=is_many, **options),
        Step("ship", saga_function(trial, _ship), undo=None),
    ]
    saga = Saga("order", trial.model.order, steps, permanent=DeclinedError)
    calls_by_note = {"paid": "until it's done", "declined": "until it's undone", "filtered": "with `only_if`"}
    orders = trial.inputs.noted_orders(list(calls_by_note))
    async with trial.opened(events=None, state=saga.reducer, logger=silent_logger()) as j:
        for saga_id, order in orders.items():
            order.lines = [trial.inputs.line() for _ in range(trial.size)]
            with trial.timed("`each`", f"`run`, {calls_by_note[order.note]}"):
                await done(saga.run(j, saga_id, order))
        with trial.timed("`each`", "`recover`, after `run` has done the work"):
            await done(saga.recover(j))
        with trial.timed("`each`", "`get`"):
            states = [await done(saga.get(j, saga_id)) for saga_id in orders]
    expect("statuses", [state.status for state in states], ["done", "undone", "done"])
    bundled = sum(line.quantity > 1 for line in states[-1].input.lines)
    expect("calls", calls, Counter(running=2 * trial.size + bundled, undoing=trial.size))


async def only_if(trial: Trial) -> None:
    """Run sagas in which one condition holds and another doesn't."""
    calls: Counter[str | None] = Counter()
    perform = saga_function(trial, lambda saga: calls.update([saga.step]) or "receipt")
    steps = [
        Step("charge", perform, undo=None),
        Step("insure", perform, undo=None, only_if=saga_function(trial, lambda saga: "charge" not in saga.results)),
        Step("ship", perform, undo=None, only_if=saga_function(trial, lambda saga: "charge" in saga.results)),
    ]
    saga = Saga("order", trial.model.order, steps)
    async with trial.opened(events=None, state=saga.reducer) as j:
        for saga_id, order in (backlog := trial.inputs.noted_orders(["paid"] * trial.size)).items():
            await done(saga.start(j, saga_id, order))
        async with AsyncExitStack() as stack:
            with trial.timed("`only_if`", "A backlog, in `consumer`"):
                await stack.enter_async_context(entered(saga.consumer(j)))
                await until(trial, "the backlog is done", lambda: calls["ship"] == len(backlog))
        orders = trial.inputs.noted_orders(["paid"] * trial.size)
        with trial.timed("`only_if`", "`run`"):
            for saga_id, order in orders.items():
                await done(saga.run(j, saga_id, order))
    expect("calls", calls, Counter(charge=2 * trial.size, ship=2 * trial.size))


async def on_change(trial: Trial) -> None:
    """Report the states of sagas that finish, and of sagas that are undone."""
    ended: set[str] = set()

    def note_change(saga: SagaState[Any]) -> None:
        if saga.status == ("undone" if saga.input.note == "declined" else "done"):
            ended.add(saga.id)

    perform = saga_function(trial, lambda _: "receipt")
    steps = [Step("charge", perform, undo=Undo(perform)), Step("ship", saga_function(trial, _ship), undo=None)]
    saga = Saga("order", trial.model.order, steps, permanent=DeclinedError, on_change=saga_function(trial, note_change))
    notes = ["paid" if number % 4 else "declined" for number in range(trial.size)]
    async with trial.opened(events=None, state=saga.reducer, logger=silent_logger()) as j:
        for begin, call in ((saga.start, "A backlog, in `consumer`"), (saga.run, "`consumer`, after `run`")):
            ended.clear()
            for saga_id, order in trial.inputs.noted_orders(notes).items():
                await done(begin(j, saga_id, order))
            with trial.timed("`on_change`", call):
                async with entered(saga.consumer(j)):
                    await until(trial, "each ending was reported", lambda: len(ended) == trial.size)

"""Many sagas at once: started in a transaction, waiting for a poll, listed and forgotten. A size counts sagas."""

import time
from contextlib import AsyncExitStack
from datetime import timedelta
from typing import Any

from benchmarks.scale.wide.operations import run_command
from benchmarks.scale.wide.sagas import saga_function
from benchmarks.scale.wide.trial import SYNC, Trial, done, entered, expect, listed, silent_logger, until
from journal import Saga, SagaState, Step, Wait
from journal.testing import ManualClock

_HOUR_NS = 3600 * 10**9
_PAGES, _PAGE_SIZE = 20, 5


def _new_saga(trial: Trial) -> Saga[Any]:
    """Return a saga of one step, which then waits for a review if its order's note says so."""
    charge = Step("charge", saga_function(trial, lambda _: "receipt"), undo=None)
    review = Wait("review", timeout=timedelta(days=30), when=lambda order: order.note == "reviewed")
    return Saga("order", trial.model.order, [charge, review])


async def _fill(trial: Trial, j: Any, saga: Saga[Any], notes: list[str]) -> dict[str, str]:
    """Start a saga for each note, and return the notes by ID. To save time, those with one note share their input."""
    orders = trial.inputs.noted_orders(notes)
    first_events: dict[str, Any] = {}
    copies = []
    for saga_id, order in orders.items():
        stream = saga.reducer.stream(saga_id)
        if event := first_events.get(order.note):
            copies.append((stream, event.op_id, event.data))
        else:
            await done(saga.start(j, saga_id, order))
            [first_events[order.note]] = await listed(j.read(stream))
    await done(j.append_across(copies))
    return dict(zip(orders, notes, strict=True))


async def connection(trial: Trial) -> None:
    """Start sagas in the application's transactions, which needs PostgreSQL."""
    if not trial.is_on_postgres:
        return
    feature, saga = "`start(connection=)`", _new_saga(trial)
    orders, batch = (trial.inputs.noted_orders(["paid"] * trial.size) for _ in range(2))
    async with trial.opened(events=None, state=saga.reducer) as j:
        async with trial.connected() as database:
            with trial.timed(feature, "A transaction for each saga"):
                for saga_id, order in orders.items():
                    await done(saga.start(j, saga_id, order, connection=database))
                    await done(database.commit())
            with trial.timed(feature, "One transaction for all"):
                for saga_id, order in batch.items():
                    await done(saga.start(j, saga_id, order, connection=database))
                await done(database.commit())
        with trial.timed(feature, "`get`, while they are in the outbox"):
            states = [await done(saga.get(j, saga_id)) for saga_id in orders]
        expect("statuses", {state.status for state in states}, {"running"})
        with trial.timed(feature, "`recover`, from the outbox"):
            await done(saga.recover(j, concurrency=8))
        expect("statuses", {(await done(saga.get(j, saga_id))).status for saga_id in orders | batch}, {"done"})


async def polls(trial: Trial) -> None:
    """Poll for each saga once when its wait begins, and again after a restart two hours later."""
    polled: set[str] = set()
    hours = 0

    def has_paid(saga: SagaState[Any]) -> bool:
        polled.add(saga.id)
        return False

    payment = Wait("payment", timeout=timedelta(days=1), poll=saga_function(trial, has_paid), every=timedelta(hours=1))
    saga = Saga("order", trial.model.order, [payment])
    options = {"events": None, "state": saga.reducer, "clock": lambda: time.time_ns() + hours * _HOUR_NS}
    async with trial.opened(**options) as j:
        await _fill(trial, j, saga, ["paid"] * trial.size)
    for call in ("Beginning each wait, with its first poll", "A restart, with every poll due"):
        async with trial.opened(**options) as j, AsyncExitStack() as stack:
            with trial.timed("Polled waits", call):
                await stack.enter_async_context(entered(saga.consumer(j)))
                await until(trial, "each saga was polled", lambda: len(polled) == trial.size)
        polled.clear()
        hours += 2


async def list_and_forget(trial: Trial) -> None:
    """List the one saga in three that is open, and then forget the others."""
    saga, clock = _new_saga(trial), ManualClock()
    async with trial.opened(events=None, state=saga.reducer, clock=clock, logger=silent_logger()) as j:
        notes = await _fill(trial, j, saga, ["paid", "reviewed", "paid"] * (trial.size // 3))
        await done(saga.recover(j, concurrency=8))
    waiting = sorted(saga_id for saga_id, note in notes.items() if note == "reviewed")
    if trial.interface == SYNC:
        listing = run_command(trial, "Open sagas", "sagas", "--limit", str(trial.size))
        expect("listed sagas", listing.count(saga.reducer.prefix), len(waiting))
    async with trial.opened(events=None, state=saga.reducer, clock=clock, logger=silent_logger()) as j:
        with trial.timed("Open sagas", "`unfinished`"):
            states = await done(saga.unfinished(j))
        expect("open sagas", [state.id for state in states], waiting)
        with trial.timed("Open sagas", f"`unfinished(limit={_PAGE_SIZE})`, {_PAGES} times at either size"):
            for _ in range(_PAGES):
                page = await done(saga.unfinished(j, limit=_PAGE_SIZE))
        expect("the first open sagas", page, states[:_PAGE_SIZE])

        clock.advance(timedelta(days=2))
        for call, events in (("Ended sagas", 2 * (len(notes) - len(waiting))), ("Again, with only open sagas", 0)):
            with trial.timed("`forget_events`", call):
                forgotten = await trial.call_blocking(
                    lambda: j.store.forget_events(saga.reducer.prefix, older_than=timedelta(days=1))
                )
            expect("forgotten events", forgotten.events, events)
        expect("open sagas after forgetting", await done(saga.unfinished(j)), states)

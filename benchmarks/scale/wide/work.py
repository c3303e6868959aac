"""The features that work through a backlog: `recover`, consumers, read models, timers and the outbox."""

from collections.abc import Callable, Iterable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import journal
from benchmarks.scale.wide.trial import WAIT_SECONDS, Trial, done, entered, expect, listed
from benchmarks.support.totals import Totals
from journal.contrib import sql
from journal.testing import ManualClock


def by_event(run: Callable[[], Any], event: journal.Committed, action: str = "mail") -> list[journal.Intent]:
    """Return an effect whose key comes from `effect_key`."""
    return [journal.Intent(event.effect_key(action), run)]


def by_stream(run: Callable[[], Any], event: journal.Committed) -> Iterator[journal.Intent]:
    """Yield a step of a process, whose key starts with its stream."""
    yield journal.Intent((event.stream, "step", event.op_id), run)


KEYS: dict[str, Callable[..., Iterable[journal.Intent]]] = {
    "keys from `effect_key`": by_event,
    'keys like `(stream, "step", name)`': by_stream,
}


async def script(trial: Trial) -> None:
    """Store a backlog, and let each feature work through it."""
    clock = ManualClock()
    async with trial.opened(clock=clock) as j:
        *_, last = await done(j.append_across(trial.inputs.operations(trial.size)))
        await _recover(trial, j)
        await _consume(trial, j, last.position)
        await _use_timers(trial, j, clock)
        if trial.is_on_postgres:
            await _use_outbox(trial, j)


async def _recover(trial: Trial, j: Any) -> None:
    send = trial.returning("sent")
    for keys, intents in KEYS.items():
        for events, expected in (("new", trial.size), ("settled", 0)):
            with trial.timed("`recover`", f"{events.capitalize()} events, {keys}"):
                settled = await done(j.recover(0, intents=partial(intents, send)))
            expect(f"effects of {events} events", settled.ran, expected)
    keys_to_run = [trial.inputs.new_id() for _ in range(trial.size // 5)]
    with trial.timed("Effects and steps", "`run_effect`"):
        for key in keys_to_run:
            await done(j.run_effect(key, send))
    with trial.timed("Status and listings", "`effects`"):
        effects = await listed(j.effects())
    expect("listed effects", len(effects), trial.size * len(KEYS) + len(keys_to_run))


async def _consume(trial: Trial, j: Any, position: int) -> None:
    for concurrency in (1, 8):
        name = f"workers-{concurrency}"
        intents = partial(by_event, trial.returning("sent"), action=name)
        with trial.timed("Consumers", f"A backlog, `concurrency={concurrency}`"):
            async with entered(j.consumer(name, intents=intents, start="beginning", concurrency=concurrency)):
                await done(j.wait_for_cursor(name, position, timeout=WAIT_SECONDS))

    totals = Totals(trial.location if trial.is_on_postgres else str(trial.directory))
    model = sql.ReadModel(
        "totals", totals.connect, lambda db, event: totals.apply(db, vars(event.data)), reset=totals.reset
    )
    with trial.timed("Read models", "A backlog"):
        async with entered(model.running(j)):
            await done(j.wait_for_cursor("totals", position, timeout=WAIT_SECONDS))
    expect("events in the read model", totals.count(), trial.size)


async def _use_timers(trial: Trial, j: Any, clock: ManualClock) -> None:
    operations = trial.inputs.operations(trial.size // 2)
    with trial.timed("Timers", "`schedule`"):
        for stream, op_id, order in operations:
            await done(j.schedule(stream, order, op_id=op_id, after=timedelta(milliseconds=order.cents)))
    with trial.timed("Timers", "`timers`"):
        timers = await done(j.timers())
    expect("listed timers", len(timers), len(operations))
    clock.advance(timedelta(minutes=2))
    with trial.timed("Timers", "Firing, in `recover`"):
        await done(j.recover(await done(j.head()), intents=lambda _: ()))
    expect("timers that have not fired", await done(j.timers()), [])


async def _use_outbox(trial: Trial, j: Any) -> None:
    operations = trial.inputs.operations(trial.size)
    async with trial.connected() as connection:
        with trial.timed("The outbox", "`enqueue`, in one transaction"):
            for stream, op_id, order in operations:
                await done(j.enqueue(connection, stream, order, op_id=op_id))
            await done(connection.commit())
    visits = trial.inputs.operations(trial.size // 5, "visit-")
    with trial.timed("The outbox", "`append`, beside the entries of other streams"):
        for stream, op_id, order in visits:
            await done(j.append(stream, order, op_id=op_id))
    with trial.timed("The outbox", "`drain`"):
        count = await done(j.drain())
    expect("drained entries", count, trial.size)

"""The costs that have a target of their own: round trips, and two comparisons with `eventsourcing`."""

import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from statistics import median
from typing import Any
from unittest import mock

import journal
from benchmarks.scale.wide.models import DATACLASS, MODELS, PYDANTIC, Inputs
from benchmarks.scale.wide.trial import expect
from benchmarks.scale.wide.work import KEYS
from benchmarks.support import backends, measure
from benchmarks.support.systems import open_store
from tests.support import postgres

_SIZE = 2_000


def print_table(options: measure.Options, backend: backends.Backend) -> None:
    """Print the targets that apply to a backend."""
    size = 20 if options.quick else _SIZE
    has_peer = measure.installed_version("eventsourcing") is not None
    rows = []
    if backend.url:
        rows += _recover_rows(backend, size, has_peer=has_peer)
        rows.append(_drain_row(backend, size))
    if has_peer:
        rows.append(_large_state_row(backend, size))
    caption = "Other targets. A rate is a fraction of the rate of `eventsourcing` in the same round."
    measure.print_aligned(caption, ["Measurement", "Min / median / max", "Target"], rows)


def _trips_row(label: str, trips: list[float], limit: float) -> list[str]:
    return [label, measure.spread(trips, ".3f"), measure.verdict(f"At most {limit}", is_met=median(trips) <= limit)]


def _rate_row(label: str, ours: list[float], theirs: list[float], limit: float) -> list[str]:
    rates = measure.ratios(theirs, ours)
    return [label, measure.spread(rates, ".2f"), measure.verdict(f"At least {limit}", is_met=median(rates) >= limit)]


def _round_trips(call: Callable[[], object]) -> int:
    """Return the number of statements that the journal sends during a call, from any thread."""
    from journal._backends.postgres import client

    connection = client.Connection
    with mock.patch.object(connection, "execute", autospec=True, side_effect=connection.execute) as execute:
        call()
    return execute.call_count


def _seconds(call: Callable[[], object], clock: Callable[[], float]) -> float:
    started = clock()
    call()
    return clock() - started


def _recover_rows(backend: backends.Backend, size: int, *, has_peer: bool) -> list[list[str]]:
    """Measure `recover` over settled events. Both libraries store the same dicts."""
    operations, rounds, rows = Inputs(MODELS[0], seed=0).operations(size), backend.options.rounds, []
    with ExitStack() as stack:
        j = stack.enter_context(journal.open(backend.new_location(stack), create=True))
        j.append_across(operations)
        calls: dict[str, Callable[[], Any]] = {}
        for keys, function in KEYS.items():
            intents = partial(function, lambda: "sent")
            expect("effects of new events", j.recover(0, intents=intents, concurrency=8).ran, size)
            calls[keys] = partial(j.recover, 0, intents=intents)
        backends.vacuum(backend.url)
        for keys, call in calls.items():
            trips = [_round_trips(call) / size for _ in range(rounds)]
            rows.append(_trips_row(f"Settled `recover`, {keys}: round trips for each event", trips, 0.03))
        if has_peer:
            peer = stack.enter_context(closing(open_store("eventsourcing", backend.new_location(stack))))
            peer.append("orders", [order for _, _, order in operations], 0)
            expect("events of eventsourcing", len(peer.read_all()), size)
            cases = {"peer": peer.read_all, **calls}
            cpu = measure.in_rounds({name: partial(_seconds, cases[name], time.process_time) for name in cases}, rounds)
            for keys in calls:
                label = f"Settled `recover`, {keys}: rate by CPU time, against reading the log"
                rows.append(_rate_row(label, cpu[keys], cpu["peer"], 0.2))
    return rows


def _drain_row(backend: backends.Backend, size: int) -> list[str]:
    inputs = Inputs(DATACLASS, seed=0)
    with ExitStack() as stack:
        j = stack.enter_context(journal.open(backend.new_location(stack), events=DATACLASS.order, create=True))
        with postgres.connect(backend.url) as connection:
            for number in range(size):
                j.enqueue(connection, f"customer-{number}", inputs.order(), op_id=inputs.new_id())
        trips = _round_trips(lambda: expect("drained entries", j.drain(), size))
    return _trips_row(f"`drain` of {size:,} streams: round trips for each entry", [trips / size], 0.06)


def _large_state_row(backend: backends.Backend, size: int) -> list[str]:
    from benchmarks.scale.wide.peer import Wishlist

    inputs = Inputs(PYDANTIC, seed=0)
    lines = [inputs.line() for _ in range(size)]
    first = PYDANTIC.order(coupon="", cents=0, note=None, lines=lines)
    reducer = journal.Reducer(
        lambda: PYDANTIC.basket(lines=[]),
        lambda basket, order: PYDANTIC.basket(lines=[*basket.lines, *order.lines]),
        PYDANTIC.basket,
    )
    with ExitStack() as stack:
        location = backend.new_location(stack)
        j = stack.enter_context(journal.open(location, events=PYDANTIC.order, state=reducer, create=True))
        j.append("wishlist", first, op_id="first")
        peer = stack.enter_context(closing(Wishlist(backend.new_location(stack), lines)))

        def append() -> None:
            j.append("wishlist", first.model_copy(update={"lines": [inputs.line()]}), op_id=inputs.new_id())

        calls = {"journal": append, "peer": lambda: peer.add(inputs.line())}
        cases = {name: partial(_seconds, call, time.perf_counter) for name, call in calls.items()}
        measure.in_rounds(cases, 1)  # This fills both caches.
        seconds = measure.in_samples(cases, rounds=backend.options.rounds, samples=4)
    return _rate_row(f"`append` to a pydantic state of {size:,} items: rate", seconds["journal"], seconds["peer"], 0.55)

"""The workloads of `throughput.events` and `overview`.

Each prepares an empty store, and returns a function that runs one round and returns the events per second. A round
checks its results outside the measured time. `samples` are the events to store, which are repeated as needed.
"""

import itertools
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from queue import SimpleQueue
from typing import Any

from benchmarks.support import measure
from benchmarks.support.stores import COPIED_ITEMS, COUNT, ITEMS, Api, Store

Round = Callable[[], float]

SMALL_EVENTS = [{"type": "deposited", "cents": number, "reference": f"payment-{number}"} for number in range(1_000)]
ROUND_SECONDS = 0.1
"""Short, so that the systems of one round meet the same conditions."""
THREADS = 32
BATCH_EVENTS = 100
STREAM_EVENTS = 50
BACKLOG_STREAM_EVENTS = 5
LOG_EVENTS = 1_000
REBUILD_EVENTS = 400
PROJECTED_EVENTS = 2_000
SQL_EVENTS = 500
COMMANDS = 40
WARM_UP_COMMANDS = 10
WARM_UP_READS = 10
"""A new connection to PostgreSQL plans each statement again for its first five calls."""
EARLIER_EVENTS = 10
TIMEOUT_SECONDS = 60
"""Long enough for a consumer or a process to start on a busy machine."""


def take(samples: Sequence[Any], count: int, start: int = 0) -> list[Any]:
    """Return `count` consecutive events from an endless repetition of the samples."""
    return [samples[number % len(samples)] for number in range(start, start + count)]


def check(store: Store, actual: object, expected: object) -> None:
    """Raise if a store's result is wrong."""
    if actual != expected:
        raise RuntimeError(f"{type(store).__name__} returned {actual!r:.200} instead of {expected!r:.200}")


def _rate(store: Store, call: Callable[[], object], expected: Callable[[], object]) -> float:
    """Return the calls per second. Each call must return the same as `expected`."""
    calls, seconds = 0, 0.0
    deadline = time.perf_counter() + ROUND_SECONDS
    while not calls or time.perf_counter() < deadline:
        started = time.perf_counter()
        result = call()
        seconds += time.perf_counter() - started
        calls += 1
        check(store, result, expected())
    return calls / seconds


def append(
    store: Store, samples: Sequence[Any], *, threads: int = 1, batch: int = 1, seconds: float = ROUND_SECONDS
) -> Round:
    """Append to as many streams as there are threads. No two threads use a stream at once."""
    numbers = itertools.count()

    def run() -> float:
        streams: deque[tuple[str, list[Any]]] = deque((f"stream-{next(numbers)}", []) for _ in range(threads))

        def call(_key: str) -> None:
            stream, stored = streams.popleft()
            events = take(samples, batch, next(numbers) * batch)
            store.append(stream, events, len(stored))
            stored.extend(events)
            streams.append((stream, stored))

        with ThreadPoolExecutor(threads) as pool:
            rate = measure.throughput(pool, call, threads, seconds)
        for stream, stored in streams:
            check(store, store.read(stream), stored)
        return rate * batch

    return run


def append_across(store: Store, samples: Sequence[Any]) -> Round:
    """Append to two streams in each commit."""
    numbers, events = itertools.count(), itertools.cycle(samples)

    def run() -> float:
        streams = [f"stream-{next(numbers)}" for _ in range(2)]
        stored: list[Any] = []

        def call() -> None:
            event = next(events)
            store.append_across(streams, event, len(stored))
            stored.append(event)

        rate = _rate(store, call, lambda: None)
        for stream in streams:
            check(store, store.read(stream), stored)
        return rate * len(streams)

    return run


def decide(store: Store, samples: Sequence[Any]) -> Round:
    """Load a stream's state, and append on the condition that the stream has not changed."""
    store.use_reducer(COUNT)
    events, counts = itertools.cycle(samples), itertools.count()
    return lambda: _rate(store, lambda: store.load_and_append("stream", next(events)), lambda: next(counts))


def command(store: Store, samples: Sequence[Any]) -> Round:
    """Run one command on each of some streams, which have a few events and are not cached."""
    numbers = itertools.count()

    def run() -> float:
        streams = [f"stream-{next(numbers)}" for _ in range(WARM_UP_COMMANDS + COMMANDS)]
        store.create_streams(streams, take(samples, EARLIER_EVENTS))
        store.use_reducer(COUNT)  # This opens the journal again, with empty caches.
        for stream in streams[COMMANDS:]:
            store.execute(stream, samples[0])
        started = time.perf_counter()
        counts = [store.execute(stream, samples[0]) for stream in streams[:COMMANDS]]
        seconds = time.perf_counter() - started
        check(store, counts, [EARLIER_EVENTS] * COMMANDS)
        return COMMANDS / seconds

    return run


def _fill(store: Store, samples: Sequence[Any]) -> list[Any]:
    events = take(samples, LOG_EVENTS)
    for start in range(0, LOG_EVENTS, STREAM_EVENTS):
        store.append(f"stream-{start}", events[start : start + STREAM_EVENTS], 0)
    return events


def read_stream(store: Store, samples: Sequence[Any]) -> Round:
    """Read one of several streams."""
    events = _fill(store, samples)[:STREAM_EVENTS]
    return lambda: len(events) * _rate(store, lambda: store.read("stream-0"), lambda: events)


def read_log(store: Store, samples: Sequence[Any]) -> Round:
    """Read all streams."""
    events = _fill(store, samples)
    return lambda: len(events) * _rate(store, store.read_all, lambda: events)


def rebuild(store: Store, samples: Sequence[Any], *, copy: bool = False) -> Round:
    """Compute a state that keeps every event. Each round has a new stream, so no cache or snapshot can help."""
    events, numbers = take(samples, REBUILD_EVENTS), itertools.count()
    warm_up_streams = [f"warm-up-{number}" for number in range(WARM_UP_READS)]
    for each in warm_up_streams:
        store.append(each, events[:EARLIER_EVENTS], 0)

    def run() -> float:
        stream = f"stream-{next(numbers)}"
        store.use_reducer(None)
        store.append(stream, events, 0)
        store.use_reducer(COPIED_ITEMS if copy else ITEMS)
        for each in warm_up_streams:
            store.rebuild(each)
        started = time.perf_counter()
        state = store.rebuild(stream)
        seconds = time.perf_counter() - started
        check(store, state, events)
        return len(events) / seconds

    return run


def catch_up(store: Store, samples: Sequence[Any], *, effects: bool, count: int = BATCH_EVENTS) -> Round:
    """Start a consumer, and wait until it has handled a backlog. It runs an effect per event or keeps a read model."""
    events = take(samples, count)
    running = store.consuming if effects else store.projecting
    numbers = itertools.count()

    def run() -> float:
        handled, finished, seconds = [], threading.Event(), 0.0

        def handle(event: Any) -> str:
            nonlocal seconds
            handled.append(event)
            if len(handled) == len(events):
                seconds = time.perf_counter() - started
                finished.set()
            return "receipt"

        store.append(f"stream-{next(numbers)}", events, 0)
        for _ in range(WARM_UP_READS):
            store.read_page(0)
        started = time.perf_counter()
        with running(handle):
            finished.wait(TIMEOUT_SECONDS)
        check(store, handled, events)
        return len(events) / seconds

    return run


def catch_up_streams(store: Store, samples: Sequence[Any], *, streams: int, api: Api) -> Round:
    """Run an effect for each event of a backlog in which the streams take turns, until all outcomes are stored."""
    events, numbers = take(samples, BACKLOG_STREAM_EVENTS), itertools.count()

    def run() -> float:
        names = [f"stream-{next(numbers)}" for _ in range(streams)]
        for sequence, event in enumerate(events):
            store.append_across(names, event, sequence)
        sent: list[Any] = []

        def send(event: Any) -> str:
            sent.append(event)
            return "receipt"

        with store.concurrent_sender(send, THREADS, api) as send_backlog:
            started = time.perf_counter()
            send_backlog()
            seconds = time.perf_counter() - started
        check(store, [sent.count(event) for event in events], [streams] * len(events))
        return len(sent) / seconds

    return run


def live(store: Store, samples: Sequence[Any], *, in_background: bool) -> Round:
    """Append one event at a time, and wait for its effect. Either a consumer or the caller runs the effect."""
    event, sequences = samples[0], itertools.count()
    sent: SimpleQueue[Any] = SimpleQueue()

    def call() -> Any:
        store.append("stream", [event], next(sequences))
        if not in_background:
            store.send_new(sent.put)
        return sent.get(timeout=TIMEOUT_SECONDS)

    def run() -> float:
        consumer = store.consuming_live(sent.put) if in_background else nullcontext()
        with consumer:
            call()  # Do not measure the start of the consumer.
            rate = _rate(store, call, lambda: event)
        check(store, sent.qsize(), 0)
        return rate

    return run


def read_model(store: Store, samples: Sequence[Any]) -> Round:
    """Apply a backlog to a SQL table, with one statement for each event."""
    events, numbers = take(samples, SQL_EVENTS), itertools.count(1)
    totals = store.use_read_model(lambda _: None)
    store.drain()

    def run() -> float:
        number = next(numbers)
        store.append(f"stream-{number}", events, 0)
        started = time.perf_counter()
        store.drain()
        seconds = time.perf_counter() - started
        check(store, totals.count(), number * len(events))
        return len(events) / seconds

    return run


def recover(store: Store, samples: Sequence[Any], *, settled: bool, count: int = BATCH_EVENTS) -> Round:
    """Recover events with one effect each. If they are `settled`, their effects have already run."""
    events, numbers = take(samples, count), itertools.count()
    sent: list[Any] = []
    cursor = 0

    def send(event: Any) -> str:
        sent.append(event)
        return "receipt"

    def run_new() -> float:
        nonlocal cursor
        sent.clear()
        store.append(f"stream-{next(numbers)}", events, 0)
        started = time.perf_counter()
        cursor = store.recover(cursor, send)
        seconds = time.perf_counter() - started
        check(store, sent, events)
        return len(events) / seconds

    def run_settled() -> float:
        rate = _rate(store, lambda: store.recover(0, send) >= cursor, lambda: True)
        check(store, sent, events)
        return len(events) * rate

    if not settled:
        return run_new
    run_new()
    return run_settled

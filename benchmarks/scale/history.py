"""Check that requests don't slow down as compacted streams, finished effects and event types accumulate."""

import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from statistics import median

import journal
from benchmarks.scale import decoding
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend
from benchmarks.support.stores import intents
from journal import Journal

REQUESTS = 30
CURSOR = "mail"


def run(options: measure.Options) -> None:
    """Measure the selected cases on each backend."""
    on_each_backend(options, _CASES, _print_tables)


def _print_tables(options: measure.Options, backend: Backend) -> None:
    for case, print_table in _CASES.items():
        if backend.selects(case):
            measure.progress(f"{backend.name}: {case}")
            print_table(options, backend)


def _print_compacted(options: measure.Options, backend: Backend) -> None:
    few, many = (2, 20) if options.quick else (20, 200)
    with ExitStack() as stack:
        cases = {}
        for count in (few, many):
            opened = stack.enter_context(journal.open(backend.new_location(stack), create=True))
            _compact_streams(opened, count)
            cases[count] = partial(_request_ms, opened)
        times = measure.in_rounds(cases, options.rounds)
    rows = [["Compacted streams", *measure.growth(times[few], times[many])]]
    measure.print_table(
        "Milliseconds for a request that calls `append`, `recover` and `save_cursor`. Lower is better.",
        ["History", f"After {few}", f"After {many}", measure.RATIO_COLUMN],
        rows,
    )


def _print_idle(options: measure.Options, backend: Backend) -> None:
    few, many = (10, 100) if options.quick else (10, 4_000)
    with ExitStack() as stack:
        cases = {}
        for count in (few, many):
            opened = stack.enter_context(journal.open(backend.new_location(stack), create=True))
            cases[count] = _idle_recovery(opened, count)
        times = measure.in_rounds(cases, options.rounds)
    measure.print_table(
        "Milliseconds for a `recover` with nothing to do, from the cursor that the last one returned. Lower is better.",
        ["History", f"After {few}", f"After {many:,}", measure.RATIO_COLUMN],
        [["Effects", *measure.growth(times[few], times[many])]],
    )


def _print_types(options: measure.Options, backend: Backend) -> None:
    few, many = 2, 60
    rows = []
    for label, declare in decoding.KINDS.items():
        with ExitStack() as stack:
            cases = {
                count: stack.enter_context(decoding.reading(backend.new_location(stack), declare, count))
                for count in (few, many)
            }
            times = measure.in_rounds(cases, options.rounds)
        rows.append([label, *measure.growth(times[few], times[many])])
    measure.print_table(
        "Microseconds of CPU time to read an event, by the number of declared types. Lower is better.",
        ["Types", f"With {few}", f"With {many}", measure.RATIO_COLUMN],
        rows,
    )


_CASES = {"compacted": _print_compacted, "idle": _print_idle, "types": _print_types}


def _compact_streams(j: Journal, count: int) -> None:
    """Add compacted streams, and save the cursor after them."""
    streams = [f"old-{number}" for number in range(count)]
    j.append_across((stream, "1", "event") for stream in streams)
    for committed in list(j.read()):
        j.store.compact(committed.stream, committed.position)
    j.save_cursor(CURSOR, j.head())


def _request_ms(j: Journal) -> float:
    """Return the median time to append an event, run its effect and save the cursor."""
    sent, times = [], []

    def send(event: int) -> str:
        sent.append(event)
        return "receipt"

    cursor: int = j.cursor(CURSOR)
    for number in range(REQUESTS):
        started = time.perf_counter()
        j.append("orders", number, op_id=str(cursor))
        cursor = j.recover(cursor, intents=partial(intents, send))
        j.save_cursor(CURSOR, cursor)
        times.append(time.perf_counter() - started)
    if sent != list(range(REQUESTS)):
        raise RuntimeError(f"the requests sent {sent} instead of each event once")
    return median(times) * 1000


def _idle_recovery(j: Journal, effects: int) -> Callable[[], float]:
    """Run effects, and return a function that returns the median milliseconds of a `recover` with nothing to do."""
    recover = partial(j.recover, intents=partial(intents, lambda _: "receipt"))
    j.append_all("orders", [(str(number), number) for number in range(effects)])
    cursor = recover(0)

    def idle_ms() -> float:
        nonlocal cursor
        times = []
        for _ in range(REQUESTS):
            started = time.perf_counter()
            cursor = recover(cursor)
            times.append(time.perf_counter() - started)
        return median(times) * 1000

    return idle_ms

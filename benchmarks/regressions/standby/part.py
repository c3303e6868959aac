"""Compare the throughput of 16 writers with that of an earlier version.

`NOTIFY` takes a lock of the whole server until its transaction has committed. If that commit waited for the standby,
the writers would wait for it one after another. Separate processes would suffer most, because they share no commit.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.regressions.standby import clients
from benchmarks.support import measure, servers, versions
from benchmarks.support.measure import CHECKOUT
from tests.support.postgres import Cluster

WRITERS = 16
_RAMP_UP_SECONDS = 0.2
"""The time for all writers to start, before their appends count."""
_ROUND_SECONDS = 1.0


class Processes(NamedTuple):
    """The processes that run the library of one checkout."""

    consumer: ProcessPoolExecutor
    writers: list[ProcessPoolExecutor]


def run(options: measure.Options) -> None:
    """Print a row for each distance to the standby, and each shape of writers that matches `--only`."""
    if not servers.has_postgres():
        return
    assert options.baseline is not None
    writers = 2 if options.quick else WRITERS
    shapes = [shape for shape in ("processes", "threads") if options.selects(shape)]
    if not shapes:
        return

    rows = []
    with (
        servers.primary(options.disk) as cluster,
        _started(CHECKOUT, writers) as new,
        _started(options.baseline.resolve(), writers) as old,
    ):
        for milliseconds in options.round_trips_ms:
            with servers.synchronous_standby(cluster, milliseconds):
                for shape in shapes:
                    measure.progress(f"standby: {shape}, with a delay of {milliseconds:g} ms")
                    rates = _measure(options, cluster, {"now": new, "baseline": old}, shape)
                    cells = measure.compare(rates["now"], rates["baseline"])
                    rows.append([f"{writers} {shape}", f"{milliseconds:g}", *cells])
    measure.print_table(
        "Single appends per second on PostgreSQL with a synchronous standby, while a consumer runs in another process. "
        f"{measure.flush_time(options.disk)}"
        "\nEach writer has its own stream, and the consumer has no effects. The standby is on the same machine, and"
        " the added latency delays its confirmations rather than the clients' requests. Higher is better.",
        ["Writers", "Added standby latency, ms", "Now", "Baseline", measure.RATIO_COLUMN],
        rows,
    )


@contextmanager
def _started(checkout: Path, writers: int) -> Iterator[Processes]:
    with ExitStack() as stack:
        consumer = stack.enter_context(versions.new_process(checkout))
        yield Processes(consumer, [stack.enter_context(versions.new_process(checkout)) for _ in range(writers)])


def _measure(
    options: measure.Options, cluster: Cluster, by_version: dict[str, Processes], shape: str
) -> dict[str, list[float]]:
    with ExitStack() as stack:
        cases = {}
        for version, (consumer, writers) in by_version.items():
            processes = writers if shape == "processes" else writers[:1]
            threads = len(writers) // len(processes)
            location = stack.enter_context(servers.new_location(cluster))
            stack.callback(_call, [consumer, *processes], clients.close)
            _call([consumer], clients.start_consumer, location)
            _call(processes, clients.connect, location)
            cases[version] = partial(_rate, processes, location, threads)
        if not options.quick:
            measure.in_rounds(cases, 1)  # Warm up.
        return measure.in_rounds(cases, options.rounds)


def _rate(processes: Sequence[ProcessPoolExecutor], location: str, threads: int) -> float:
    starts_at = time.monotonic() + _RAMP_UP_SECONDS
    counts: list[int] = _call(processes, clients.append, location, threads, starts_at, starts_at + _ROUND_SECONDS)
    return sum(counts) / _ROUND_SECONDS


def _call(processes: Sequence[ProcessPoolExecutor], function: Callable[..., Any], *arguments: object) -> list[Any]:
    """Call a function in all processes at once, and return its results."""
    calls = [process.submit(function, *arguments) for process in processes]
    return [call.result() for call in calls]

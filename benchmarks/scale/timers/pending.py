"""What it costs to have many timers pending, and how late other timers fire meanwhile.

The case `live` runs once, in a new process that opens the large journal, reads the status and starts a consumer. The
growth of its private memory is measured from before it opens the journal.
"""

import itertools
import multiprocessing
import os
import random
import subprocess
import sys
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, wait
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from queue import SimpleQueue
from statistics import median

import journal
from benchmarks.scale.timers import orders
from benchmarks.support import measure
from benchmarks.support.backends import vacuum

Call = Callable[[], object]

RATIO_MAX = 2
STATUS_SECONDS_MAX = 2
GROWTH_MB_MAX = 50
LATENCY_MS_MAX = 1_000
DUE_PER_SECOND = 100
_CALLS_PER_ROUND = 40
"""Few enough that five rounds of commands don't use any stream twice, which would find its state in the cache."""


@dataclass(frozen=True)
class Filled:
    """A journal in which each of `count` streams has a pending timer."""

    location: str
    count: int


def fill(location: str, count: int) -> Filled:
    """Create a journal with timers that won't be due during the run."""
    measure.progress(f"Setting {count:,} timers")
    with orders.open_journal(location) as j:
        orders.set_timers(j, range(count), datetime.now(UTC) + orders.FAR_AHEAD, timedelta(seconds=1))
    vacuum(location)
    return Filled(location, count)


def print_costs(options: measure.Options, store: str, few: Filled, many: Filled) -> None:
    """Compare the same calls in a journal with few timers and in one with many."""
    measure.progress(f"{store}: costs")
    rows = [_compare(options, "Opening and closing", partial(_reopen, few), partial(_reopen, many))]
    with orders.open_journal(few.location) as small, orders.open_journal(many.location) as large:
        with_few = _calls(small, few.count)
        with_many = _calls(large, many.count)
        rows += [_compare(options, label, with_few[label], with_many[label]) for label in with_few]
    rows.append(_compare_status(options, few, many))
    measure.print_aligned(
        f"{store}: milliseconds for a call, by the number of pending timers."
        "\nEach timer has a stream of its own, and the page cache is warm. An idle poll is `fire_timers()` with"
        " nothing due, and the time of `journal status` includes the start of Python.",
        ["Call", f"{few.count:,} timers", f"{many.count:,} timers", measure.RATIO_COLUMN, "Target"],
        rows,
    )


def _reopen(filled: Filled) -> None:
    with orders.open_journal(filled.location) as j:
        j.head()


def _calls(j: journal.Journal, count: int) -> dict[str, Call]:
    shuffled = itertools.cycle(random.sample(range(count), count))

    def execute(command: Callable[[journal.Transaction, int], None]) -> None:
        j.execute(command, next(shuffled), key=uuid.uuid4())

    return {
        "An idle poll": j.admin.fire_timers,
        "A command on a stream without timers": partial(execute, orders.comment),
        "A command on a stream with a timer": partial(execute, orders.amend),
        "A command that replaces a timer": partial(execute, orders.extend),
    }


def _compare(options: measure.Options, label: str, few: Call, many: Call) -> list[str]:
    repeats = 1 if options.quick else _CALLS_PER_ROUND
    cases = {call: partial(_median_ms, call, repeats) for call in (few, many)}
    times = measure.in_rounds(cases, options.rounds)
    ratio = median(measure.ratios(times[many], times[few]))
    target = measure.verdict(f"A ratio of at most {RATIO_MAX}", is_met=ratio <= RATIO_MAX)
    return [label, *measure.growth(times[few], times[many]), target]


def _compare_status(options: measure.Options, few: Filled, many: Filled) -> list[str]:
    cases = {filled: partial(_median_ms, partial(_run_status, filled), 1) for filled in (few, many)}
    times = measure.in_rounds(cases, options.rounds)
    seconds = median(times[many]) / 1_000
    target = measure.verdict(f"Under {STATUS_SECONDS_MAX} s", is_met=seconds < STATUS_SECONDS_MAX)
    return ["`journal status`, in a new process", *measure.growth(times[few], times[many]), target]


def _run_status(filled: Filled) -> None:
    subprocess.check_output([sys.executable, "-m", "journal", "status", filled.location])


def _median_ms(call: Call, repeats: int) -> float:
    times = []
    for _ in range(repeats):
        started = time.perf_counter()
        call()
        times.append(time.perf_counter() - started)
    return 1_000 * median(times)


def print_live(options: measure.Options, store: str, many: Filled) -> None:
    """Measure the latency and the memory of a service whose timers become due at a fixed rate."""
    measure.progress(f"{store}: live")
    seconds = 0.1 if options.quick else 20
    # In this process, the memory that was freed after setting the timers would hide any growth.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        pid = pool.submit(_pid_after_imports).result()
        samples = [measure.private_bytes(pid)]
        serving = pool.submit(_serve, many, seconds)
        while wait([serving], timeout=0.05).not_done:
            samples.append(measure.private_bytes(pid))
        latencies_ms = serving.result()
    p99_ms = measure.percentile(latencies_ms, 99)
    growth_mb = (max(samples) - samples[0]) / 1e6
    measure.print_aligned(
        f"{store}: {DUE_PER_SECOND} timers become due per second for {seconds} s, while {many.count:,} others are "
        "pending. The latency lasts from a timer's due time until its effect starts in a consumer.",
        ["Measure", "Result", "Target"],
        [
            ["Median latency, ms", f"{median(latencies_ms):,.0f}", ""],
            _row_with_limit("p99 latency, ms", p99_ms, LATENCY_MS_MAX),
            _row_with_limit("Peak growth of private memory, MB", growth_mb, GROWTH_MB_MAX),
        ],
    )


def _row_with_limit(label: str, value: float, limit: int) -> list[str]:
    return [label, f"{value:,.0f}", measure.verdict(f"Under {limit:,}", is_met=value < limit)]


def _pid_after_imports() -> int:
    """Return the process's ID. Unlike `os.getpid`, this function makes a new process import the library first."""
    return os.getpid()


def _serve(filled: Filled, seconds: float) -> list[float]:
    """Let new orders expire, and return their latencies in milliseconds."""
    expiring = range(filled.count, filled.count + round(seconds * DUE_PER_SECOND))
    interval = timedelta(seconds=1 / DUE_PER_SECOND)
    latencies_ms: SimpleQueue[float] = SimpleQueue()

    def notify(order: int) -> None:
        due = first_due + expiring.index(order) * interval
        latencies_ms.put((datetime.now(UTC) - due) / timedelta(milliseconds=1))

    with orders.open_journal(filled.location) as j:
        j.admin.status()  # Its memory counts too.
        orders.place(j, expiring)
        with orders.consumer(j, notify):
            first_due = datetime.now(UTC) + timedelta(seconds=seconds / 10)  # Leave time to set the timers.
            orders.set_timers(j, expiring, first_due, interval)
            return [latencies_ms.get(timeout=orders.TIMEOUT_SECONDS) for _ in expiring]

"""How soon a consumer notices that a polled operation has finished, and what the polls cost other work.

Each operation takes between 5 and 150 seconds. Its end should be noticed within one interval, plus 0.1 s for the poll
itself and for scheduling it.
"""

import random
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import journal
from benchmarks.latency.tail import MEDIAN_MS_MAX, Provider
from benchmarks.support import measure
from benchmarks.support.measure import percentile, two_digits
from benchmarks.support.stores import intents
from benchmarks.support.traffic import EFFECT_SECONDS, EVENTS_PER_SECOND, WORKERS, at_fixed_rate
from benchmarks.support.workloads import TIMEOUT_SECONDS

POLL_SECONDS = 0.02
"""The time that the provider takes to answer a poll."""
SLACK_SECONDS = 0.1
"""The interval starts when a poll has ended, so the target has to allow for the poll and for scheduling the next."""
P99_EXTRA_MS_MAX = 50


class Load(NamedTuple):
    """The times are in seconds. Unrelated events arrive until the longest operation ends."""

    operations: int = 200
    shortest: float = 5
    longest: float = 150
    interval: float = 5
    workers: int = WORKERS


QUICK_LOAD = Load(operations=4, shortest=0.1, longest=0.5, interval=1, workers=2)


class Result(NamedTuple):
    """`records` counts all that the journal's log has gained, and `latencies_ms` are those of the unrelated events."""

    delays: list[float]
    polls: int
    latencies_ms: list[float]
    records: int
    warnings: int


class Cloud:
    """Runs operations of the given durations, and notes how long after its end each one was noticed."""

    def __init__(self, durations: Sequence[float], interval: float) -> None:
        self.delays: list[float] = []
        self.polled: list[int] = []
        self._durations = durations
        self._interval = interval
        self._ends: dict[int, float] = {}
        self._announced: list[int] = []
        self._ended = threading.Semaphore(0)

    def steps(self, event: journal.Committed) -> Iterator[journal.Intent]:
        """Start an operation, poll it, and announce that it has finished."""
        number = event.data["operation"]
        yield journal.Intent(event.effect_key("start"), partial(self._start, number))
        self._poll(number)
        yield journal.Intent(event.effect_key("announce"), partial(self._announce, number))

    def check_all_end(self) -> None:
        """Wait for the operations, and raise unless each is announced once."""
        count = len(self._durations)
        for _ in range(count):
            if not self._ended.acquire(timeout=TIMEOUT_SECONDS):
                raise RuntimeError(f"only {len(self._announced)} of {count} operations were noticed")
        if sorted(self._announced) != list(range(count)):
            raise RuntimeError("an operation was announced twice")

    def _start(self, number: int) -> None:
        if number in self._ends:
            raise RuntimeError(f"operation {number} was started twice")
        self._ends[number] = time.perf_counter() + self._durations[number]

    def _poll(self, number: int) -> None:
        self.polled.append(number)
        time.sleep(POLL_SECONDS)
        delay = time.perf_counter() - self._ends[number]
        if delay < 0:
            raise journal.RetryAfter(self._interval)
        self.delays.append(delay)

    def _announce(self, number: int) -> None:
        self._announced.append(number)
        self._ended.release()


def run(options: measure.Options) -> None:
    """Run the same events with instant operations and with slow ones, and print both results and the targets."""
    load = QUICK_LOAD if options.quick else Load()
    durations = random.Random(0)
    measure.progress("Polled operations: instant")
    instant = _measure(options, load, [0] * load.operations)
    measure.progress("Polled operations: slow")
    slow = _measure(options, load, [durations.uniform(load.shortest, load.longest) for _ in range(load.operations)])
    _print_results(options, load, {"Instant": instant, f"{load.shortest:g} to {load.longest:g} s": slow})
    _print_targets(load, instant, slow)


def _measure(options: measure.Options, load: Load, durations: Sequence[float]) -> Result:
    """Start all the operations at once, and append unrelated events to the same consumer while they run."""
    cloud, provider = Cloud(durations, load.interval), Provider()
    count = round(load.longest * EVENTS_PER_SECOND)

    def steps(event: journal.Committed) -> Iterator[journal.Intent]:
        yield from cloud.steps(event) if "operation" in event.data else intents(provider.send, event)

    with tempfile.TemporaryDirectory(dir=options.disk) as directory:
        log = Path(directory, "log")
        with measure.info_lines(log), journal.open(Path(directory, "journal"), create=True) as j:
            with j.consumer("work", intents=steps, concurrency=load.workers), ThreadPoolExecutor(WORKERS) as callers:
                for number in range(load.operations):
                    j.append(f"tenant-{number}", {"operation": number}, op_id="sign-up")
                calls = []
                for number, due in at_fixed_rate(count):
                    event = {"order": number, "seconds": EFFECT_SECONDS, "fails": False, "due": due}
                    calls.append(callers.submit(j.append, f"order-{number}", event, op_id="charge"))
                for call in calls:
                    call.result()
                provider.wait(count)
                cloud.check_all_end()
            records = int(j.head())
        lines = log.read_text(encoding="utf-8").splitlines()
    warnings = sum(line.startswith(("WARNING:", "ERROR:")) for line in lines)
    return Result(cloud.delays, len(cloud.polled), provider.latencies_ms(), records, warnings)


def _print_results(options: measure.Options, load: Load, results: dict[str, Result]) -> None:
    rows = []
    for name, result in results.items():
        latencies_ms = [median(result.latencies_ms), percentile(result.latencies_ms, 99), max(result.latencies_ms)]
        rows.append([name, f"{result.polls:,}", f"{result.records:,}", *map(two_digits, latencies_ms)])
    measure.print_aligned(
        f"Polled operations: {load.operations} operations are polled every {load.interval:g} s with"
        f" `concurrency={load.workers}`, next to {EVENTS_PER_SECOND} unrelated events per second."
        "\nLatency in ms from a scheduled append of an unrelated event to the start of its effect. Lower is better."
        f"\nThe journal uses LMDB with INFO logging. Polls and unrelated effects take 20 ms."
        f" {measure.flush_time(options.disk)}"
        "\nOne consumer handles both kinds of event, and polls by raising `RetryAfter`. For comparison, the same"
        " events first run with operations that finish at once.",
        ["Operations", "Polls", "Records", "Median", "p99", "Maximum"],
        rows,
    )


def _print_targets(load: Load, instant: Result, slow: Result) -> None:
    def row(name: str, value: float, limit: float, spec: str) -> list[str]:
        return [name, f"{value:{spec}}", measure.verdict(f"At most {limit:g}", is_met=value <= limit)]

    extra_ms = percentile(slow.latencies_ms, 99) - percentile(instant.latencies_ms, 99)
    rows = [
        row("Longest delay in noticing an operation's end, s", max(slow.delays), load.interval + SLACK_SECONDS, ".2f"),
        row("Median latency of unrelated events, ms", median(slow.latencies_ms), MEDIAN_MS_MAX, ".1f"),
        row("Increase in their p99, ms", extra_ms, P99_EXTRA_MS_MAX, ".1f"),
        row("Records that the polls added to the log", slow.records - instant.records, 0, "d"),
        row("Warnings and errors", slow.warnings, 0, "d"),
    ]
    measure.print_aligned("The journal's targets for slow operations.", ["Measure", "Result", "Target"], rows)

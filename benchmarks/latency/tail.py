"""Tail latency when a few effects are slow, against `eventsourcing` and a plain thread pool.

The followers get their streams in rotation, receive events in memory without polling, and make two commits per event.
In the case `failures`, 0.2% of the effects also fail once and are retried after a second. Since a slow effect is
running most of the time, each failure is placed halfway through one. The latency ends at an effect's first attempt.
"""

import random
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from statistics import median

import journal
from benchmarks.support import measure
from benchmarks.support.measure import percentile, two_digits
from benchmarks.support.stores import intents
from benchmarks.support.traffic import EFFECT_SECONDS, EVENTS_PER_SECOND, WORKERS, Append, Event, Send, at_fixed_rate
from benchmarks.support.workloads import TIMEOUT_SECONDS

System = Callable[[Path, Send, int], AbstractContextManager[Append]]
"""Starts the given number of workers in a directory, and yields a function that appends an event for them to send."""
Results = dict[str, dict[str, list[float]]]
"""The latencies in milliseconds, by the share of failures and then by the system."""

JOURNAL = "journal"
FOLLOWERS = "eventsourcing"
POOL = "A thread pool"
SLOW_SECONDS = 3
SLOW_SHARE = 0.01
FAILING_SHARE = 0.002
RETRY_SECONDS = 1
ROUNDS = 2
ROUND_SECONDS = 10
"""The shortest round in which the failing share is a whole event."""
QUICK_SCALE = 0.01
"""`--quick` multiplies the durations of a round, a slow effect and the wait for a retry by this."""
MEDIAN_MS_MAX = 30
P99_RATIO_MAX = 0.1


class Provider:
    """Performs effects, and notes the latency of each event's first attempt."""

    def __init__(self) -> None:
        self._latencies_ms: dict[int, float] = {}
        self._performed: list[int] = []
        self._ended = threading.Semaphore(0)

    def send(self, event: Event) -> None:
        """Take the event's time. Raise `NotPerformed` in the first attempt of a failing event."""
        is_first_attempt = event["order"] not in self._latencies_ms
        if is_first_attempt:
            self._latencies_ms[event["order"]] = 1_000 * (time.perf_counter() - event["due"])
        time.sleep(event["seconds"])
        if is_first_attempt and event["fails"]:
            raise journal.NotPerformed("the provider is unavailable")
        self._performed.append(event["order"])
        self._ended.release()

    def wait(self, count: int) -> None:
        """Wait until that many effects have succeeded."""
        for _ in range(count):
            if not self._ended.acquire(timeout=TIMEOUT_SECONDS):
                raise RuntimeError(f"only {len(self._performed)} of {count} effects succeeded")

    def latencies_ms(self) -> list[float]:
        """Return the latencies, or raise unless each effect succeeded once."""
        if sorted(self._performed) != sorted(self._latencies_ms):
            raise RuntimeError("an effect was repeated or lost")
        return list(self._latencies_ms.values())


def run(options: measure.Options) -> None:
    """Print the latencies of all systems, and the journal's targets."""
    has_peer = measure.installed_version(FOLLOWERS) is not None
    results = _measure(options, ROUNDS, has_peer=has_peer, has_pool=True)
    _print_latencies(options, results)
    if "None" in results:
        print("\nThe thread pool doesn't store anything. It shows the lowest latency that this machine allows.")
    _print_targets(results)


def print_first_round(options: measure.Options, *, has_peer: bool) -> None:
    """Print the latencies for the default suite, which has no time for a second round or the thread pool."""
    _print_latencies(options, _measure(options, 1, has_peer=has_peer, has_pool=False))


def _measure(options: measure.Options, rounds: int, *, has_peer: bool, has_pool: bool) -> Results:
    """Let the systems take turns on the same schedules."""
    scale = QUICK_SCALE if options.quick else 1
    seeds = range(1 if options.quick else rounds)
    count = round(ROUND_SECONDS * scale * EVENTS_PER_SECOND)
    systems = _systems(RETRY_SECONDS * scale, has_peer=has_peer)
    pool: dict[str, System] = {POOL: _thread_pool} if has_pool else {}
    results = {}
    if options.selects("slow"):
        schedules = [_schedule(seed, count, SLOW_SECONDS * scale, has_failures=False) for seed in seeds]
        results["None"] = _take_turns(options, systems | pool, schedules)
    if options.selects("failures"):
        schedules = [_schedule(seed, count, SLOW_SECONDS * scale, has_failures=True) for seed in seeds]
        results[f"{FAILING_SHARE:.1%}"] = _take_turns(options, systems, schedules)
    return results


def _print_latencies(options: measure.Options, results: Results) -> None:
    if not results:
        return
    count = max(len(latencies[JOURNAL]) for latencies in results.values())
    rows = []
    for failures, latencies in results.items():
        for name, latencies_ms in latencies.items():
            figures = [
                median(latencies_ms),
                percentile(latencies_ms, 90),
                percentile(latencies_ms, 99),
                max(latencies_ms),
            ]
            rows.append([name, failures, *map(two_digits, figures)])
    measure.print_aligned(
        f"A few slow effects: {EVENTS_PER_SECOND} events per second for {WORKERS} workers or followers."
        f" Effects take 20 ms, but {SLOW_SHARE:.0%} take {SLOW_SECONDS} s."
        "\nLatency in ms from a scheduled append to the start of its effect,"
        f" over {count:,} events. Lower is better."
        "\nThe journal uses LMDB with INFO logging, and eventsourcing uses SQLite. Both save intents and outcomes."
        f" {measure.flush_time(options.disk)}"
        "\nOur own code divides the streams among the followers. Each failure happens during a slow effect."
        "\nEach event has a new stream, and all systems get the same schedules. A slow effect blocks only its own"
        " follower. A failure blocks one stream in the journal until the retry, but all streams of a follower."
        " There are very few failures, so those rows are rough.",
        ["System", "Failures", "Median", "p90", "p99", "Maximum"],
        rows,
    )


def _print_targets(results: Results) -> None:
    rows = []
    for failures, latencies_ms in results.items():
        median_ms = median(latencies_ms[JOURNAL])
        target = measure.verdict(f"Under {MEDIAN_MS_MAX}", is_met=median_ms < MEDIAN_MS_MAX)
        rows.append(["Median latency, ms", failures, two_digits(median_ms), target])
        if FOLLOWERS in latencies_ms:
            ratio = percentile(latencies_ms[JOURNAL], 99) / percentile(latencies_ms[FOLLOWERS], 99)
            target = measure.verdict(f"Under {P99_RATIO_MAX}", is_met=ratio < P99_RATIO_MAX)
            rows.append([f"p99, as a share of {FOLLOWERS}'s", failures, two_digits(ratio), target])
    measure.print_aligned("The journal's targets.", ["Measure", "Failures", "Result", "Target"], rows)


def _schedule(seed: int, count: int, slow_seconds: float, *, has_failures: bool) -> list[Event]:
    """Return a round's events. The seed decides which are slow, but not how many."""
    events: list[Event] = [{"order": order, "seconds": EFFECT_SECONDS, "fails": False} for order in range(count)]
    slow_count = max(1, round(count * SLOW_SHARE))
    slow_orders = sorted(random.Random(seed).sample(range(count), slow_count))
    for order in slow_orders:
        events[order]["seconds"] = slow_seconds
    if has_failures:
        # A typical failure occurs during a slow effect. With so few, random places could miss that case.
        halfway_events = round(slow_seconds * EVENTS_PER_SECOND / 2)
        failing_count = max(1, round(count * FAILING_SHARE))
        for order in slow_orders[:failing_count]:
            events[(order + halfway_events) % count]["fails"] = True
    return events


def _take_turns(
    options: measure.Options, systems: Mapping[str, System], schedules: Sequence[Sequence[Event]]
) -> dict[str, list[float]]:
    """Run a round for each schedule, and return each system's latencies in all of them."""

    def run_round(name: str, remaining: Iterator[Sequence[Event]]) -> list[float]:
        measure.progress(f"A few slow effects: {name}")
        return _latencies_ms(options, systems[name], next(remaining))

    cases = {name: partial(run_round, name, iter(schedules)) for name in systems}
    results = measure.in_rounds(cases, len(schedules))
    return {name: list(chain.from_iterable(rounds)) for name, rounds in results.items()}


def _latencies_ms(options: measure.Options, system: System, events: Sequence[Event]) -> list[float]:
    """Append each event when it is due, whether or not the earlier appends have returned."""
    provider = Provider()
    workers = 2 if options.quick else WORKERS
    with (
        tempfile.TemporaryDirectory(dir=options.disk) as directory,
        system(Path(directory), provider.send, workers) as append,
        ThreadPoolExecutor(WORKERS) as callers,
    ):
        calls = []
        for number, due in at_fixed_rate(len(events)):
            calls.append(callers.submit(append, events[number] | {"due": due}))
        for call in calls:
            call.result()
        provider.wait(len(events))
    return provider.latencies_ms()


def _systems(retry_seconds: float, *, has_peer: bool) -> dict[str, System]:
    systems: dict[str, System] = {JOURNAL: partial(_consumer, retry_seconds)}
    if has_peer:
        systems[FOLLOWERS] = partial(_followers, retry_seconds)
    return systems


@contextmanager
def _consumer(retry_seconds: float, directory: Path, send: Send, workers: int) -> Iterator[Append]:
    retry = journal.Retry(initial=retry_seconds, jitter=False)
    with (
        measure.info_lines(directory / "log"),
        journal.open(directory / "journal", create=True) as j,
        j.consumer("bank", intents=partial(intents, send), concurrency=workers, retry=retry),
    ):
        yield lambda event: j.append(f"order-{event['order']}", event, op_id="charge")


def _followers(retry_seconds: float, directory: Path, send: Send, workers: int) -> AbstractContextManager[Append]:
    from benchmarks.support.peer import live_followers

    def send_with_retry(event: Event) -> None:
        try:
            send(event)
        except journal.NotPerformed:
            time.sleep(retry_seconds)
            send(event)

    return live_followers(directory, send_with_retry, workers)


@contextmanager
def _thread_pool(_directory: Path, send: Send, workers: int) -> Iterator[Append]:
    with ThreadPoolExecutor(workers) as pool:
        yield lambda event: pool.submit(send, event)

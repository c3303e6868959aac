"""How long the events of healthy tenants wait while the endpoints of a few others fail or hang.

Events go to random tenants, and each failing tenant gets one in the first second. Systems that retry do so every
second, and must deliver each event once and in its tenant's order. A follower of `eventsourcing` retries in place,
which blocks its other tenants, or drops the event after one attempt in the row without retries. The row with a consumer
for each tenant uses `stream=`, and its startup is timed separately.
"""

import random
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import journal
from benchmarks.latency.tail import FOLLOWERS, JOURNAL, MEDIAN_MS_MAX
from benchmarks.support import measure
from benchmarks.support.measure import percentile, two_digits
from benchmarks.support.traffic import EFFECT_SECONDS, EVENTS_PER_SECOND, WORKERS, Append, Event, Send, at_fixed_rate
from benchmarks.support.workloads import TIMEOUT_SECONDS

P99_MS_MAX = 150
EXTRA_THREADS_MAX = 10
"""Beyond `concurrency`."""
DEFAULT_SUITE_SECONDS = 10
_CALLERS = "caller"


class Load(NamedTuple):
    """Of the tenants, the first `failing` fail at once, and as many again hang."""

    seconds: float = 30
    tenants: int = 1_000
    failing: int = 5
    workers: int = WORKERS
    hang_seconds: float = 5
    retry_seconds: float = 1


QUICK_LOAD = Load(seconds=0.12, tenants=4, failing=1, workers=4, hang_seconds=0.01, retry_seconds=0.01)


class System(NamedTuple):
    """`start` yields a function that appends an event. A system that `retries` must not lose any."""

    start: Callable[[Load, Path, Send], AbstractContextManager[Append]]
    retries: bool


class Result(NamedTuple):
    """`threads` is the highest number, without those of the benchmark."""

    latencies_ms: list[float]
    threads: int
    start_seconds: float
    cpu_ms_per_event: float


class Endpoints:
    """The endpoints of all tenants. An event's `order` is its tenant."""

    def __init__(self, load: Load) -> None:
        self.latencies_ms: list[float] = []
        self.is_repaired = threading.Event()
        self._load = load
        self._received: defaultdict[int, list[int]] = defaultdict(list)
        self._ended = threading.Semaphore(0)

    def send(self, event: Event) -> None:
        """Deliver an event, or raise if its tenant fails. Note the latency of a healthy one."""
        tenant, load = event["order"], self._load
        if tenant >= 2 * load.failing:
            self.latencies_ms.append(1_000 * (time.perf_counter() - event["due"]))
        elif tenant < load.failing and not self.is_repaired.is_set():
            raise journal.NotPerformed("the endpoint refuses connections")
        elif not self.is_repaired.wait(load.hang_seconds):
            raise TimeoutError("the endpoint does not answer")
        time.sleep(EFFECT_SECONDS)
        self._received[tenant].append(event["number"])
        self._ended.release()

    def check_all_arrive(self, tenants: Sequence[int]) -> None:
        """Wait for the events of a schedule, and raise unless each arrives once and in its tenant's order."""
        expected = defaultdict(list)
        for number, tenant in enumerate(tenants):
            expected[tenant].append(number)
            if not self._ended.acquire(timeout=TIMEOUT_SECONDS):
                raise RuntimeError(f"only {number} of {len(tenants)} events have arrived")
        if self._received != expected:
            raise RuntimeError("an event was repeated or out of order")


def run(options: measure.Options) -> None:
    """Print the latencies of all systems, and the journal's targets."""
    print_tables(options, has_peer=measure.installed_version(FOLLOWERS) is not None, seconds=Load().seconds)


def print_tables(options: measure.Options, *, has_peer: bool, seconds: float = DEFAULT_SUITE_SECONDS) -> None:
    """Give each system the same schedule once."""
    load = QUICK_LOAD if options.quick else Load(seconds)
    systems = {
        JOURNAL: System(_one_consumer, retries=True),
        "journal, a consumer for each tenant": System(_consumer_for_each_tenant, retries=True),
    }
    if has_peer:
        systems[FOLLOWERS] = System(_retrying_followers, retries=True)
        systems[f"{FOLLOWERS}, without retries"] = System(_dropping_followers, retries=False)
    systems["A thread pool, without retries"] = System(_thread_pool, retries=False)
    results = {}
    for name, system in systems.items():
        measure.progress(f"A few failing tenants: {name}")
        with tempfile.TemporaryDirectory(dir=options.disk) as directory:
            results[name] = _measure(system, load, Path(directory))
    _print_results(options, load, results)
    _print_targets(load, results[JOURNAL])


def _print_results(options: measure.Options, load: Load, results: dict[str, Result]) -> None:
    rows = []
    for name, (latencies_ms, threads, start_seconds, cpu_ms) in results.items():
        latencies = map(two_digits, [median(latencies_ms), percentile(latencies_ms, 99), max(latencies_ms)])
        rows.append([name, *latencies, f"{threads:,}", two_digits(cpu_ms), f"{start_seconds:.1f}"])
    measure.print_aligned(
        f"A few failing tenants: {EVENTS_PER_SECOND} events per second for {load.tenants:,} tenants and"
        f" {load.workers} workers or followers. Effects take 20 ms, but {load.failing} tenants fail at once,"
        f" and {load.failing} hang for {load.hang_seconds} s."
        "\nLatency in ms for the healthy tenants, from a scheduled append to the start of its effect,"
        f" over {len(results[JOURNAL].latencies_ms):,} events. Lower is better."
        f"\nAll tenants recover after {load.seconds} s, which caps the latency. A system without retries loses the"
        " failed events, and the thread pool stores nothing."
        "\nThe journal uses LMDB with INFO logging, and eventsourcing uses SQLite. Both save intents and outcomes."
        f" {measure.flush_time(options.disk)}"
        "\nThread counts exclude the benchmark's own threads, but CPU times include its appends.",
        ["System", "Median", "p99", "Maximum", "Threads", "CPU ms per event", "Startup, s"],
        rows,
    )


def _print_targets(load: Load, result: Result) -> None:
    rows = []
    for label, latency_ms, limit_ms in [
        ("Median latency, ms", median(result.latencies_ms), MEDIAN_MS_MAX),
        ("p99 latency, ms", percentile(result.latencies_ms, 99), P99_MS_MAX),
    ]:
        rows.append([label, two_digits(latency_ms), measure.verdict(f"Under {limit_ms}", is_met=latency_ms < limit_ms)])
    threads_max = load.workers + EXTRA_THREADS_MAX
    target = measure.verdict(f"At most {threads_max}", is_met=result.threads <= threads_max)
    rows.append(["Threads", str(result.threads), target])
    measure.print_aligned("The journal's targets for the healthy tenants.", ["Measure", "Result", "Target"], rows)


def _schedule(load: Load) -> list[int]:
    """Return the tenant of each event. Chance alone would leave most failing tenants without one in a short run."""
    choice = random.Random(0)
    tenants = choice.choices(range(load.tenants), k=round(load.seconds * EVENTS_PER_SECOND))
    failing = range(2 * load.failing)
    early = range(min(EVENTS_PER_SECOND, len(tenants) // 2))
    for tenant, number in zip(failing, choice.sample(early, len(failing)), strict=True):
        tenants[number] = tenant
    return tenants


def _measure(system: System, load: Load, directory: Path) -> Result:
    """Append each event when it is due, whether or not the appends of other tenants have returned."""
    tenants = _schedule(load)
    endpoints = Endpoints(load)
    other_threads = set(threading.enumerate())
    threads = 0
    before_start = time.perf_counter()
    with system.start(load, directory, endpoints.send) as append, ThreadPoolExecutor(WORKERS, _CALLERS) as callers:
        started = time.perf_counter()
        cpu_before = time.process_time()
        last_calls: dict[int, Future[None]] = {}
        try:
            for number, due in at_fixed_rate(len(tenants)):
                tenant = tenants[number]
                event: Event = {"order": tenant, "number": number, "due": due}
                last_calls[tenant] = callers.submit(_append_after, last_calls.get(tenant), append, event)
                own_threads = set(threading.enumerate()) - other_threads
                threads = max(threads, sum(not thread.name.startswith(_CALLERS) for thread in own_threads))
        finally:
            endpoints.is_repaired.set()
        for call in last_calls.values():
            call.result()
        if system.retries:
            endpoints.check_all_arrive(tenants)
        cpu_ms = 1_000 * (time.process_time() - cpu_before)
    return Result(endpoints.latencies_ms, threads, started - before_start, cpu_ms / len(tenants))


def _append_after(previous: Future[None] | None, append: Append, event: Event) -> None:
    """Wait for the tenant's previous append. Two callers could otherwise store its events in the wrong order."""
    if previous is not None:
        previous.result()
    append(event)


def _intents(send: Send, event: journal.Committed) -> list[journal.Intent]:
    """Return a webhook, whose receiver ignores duplicates for a day."""
    return [journal.Intent(event.effect_key("send"), partial(send, event.data), idempotent=86_400)]


def _append(j: journal.Journal, event: Event) -> None:
    j.append(f"tenant-{event['order']}", event, op_id=str(event["number"]))


@contextmanager
def _one_consumer(load: Load, directory: Path, send: Send) -> Iterator[Append]:
    retry = journal.Retry(initial=load.retry_seconds, factor=1, jitter=False)
    with (
        measure.info_lines(directory / "log"),
        journal.open(directory / "journal", create=True) as j,
        j.consumer("webhooks", intents=partial(_intents, send), concurrency=load.workers, retry=retry),
    ):
        yield partial(_append, j)


@contextmanager
def _consumer_for_each_tenant(load: Load, directory: Path, send: Send) -> Iterator[Append]:
    """Isolate the tenants without `concurrency`, at the cost of a thread for each of them."""
    retry = journal.Retry(initial=load.retry_seconds, factor=1, jitter=False)
    with (
        measure.info_lines(directory / "log"),
        ExitStack() as consumers,
        journal.open(directory / "journal", create=True) as j,
    ):
        for tenant in range(load.tenants):
            stream = f"tenant-{tenant}"
            consumers.enter_context(j.consumer(stream, intents=partial(_intents, send), stream=stream, retry=retry))
        yield partial(_append, j)


def _retrying_followers(load: Load, directory: Path, send: Send) -> AbstractContextManager[Append]:
    from benchmarks.support.peer import live_followers

    def send_until_success(event: Event) -> None:
        while True:
            with suppress(journal.NotPerformed, TimeoutError):
                send(event)
                return
            time.sleep(load.retry_seconds)

    return live_followers(directory, send_until_success, load.workers)


def _dropping_followers(load: Load, directory: Path, send: Send) -> AbstractContextManager[Append]:
    from benchmarks.support.peer import live_followers

    def send_once(event: Event) -> None:
        with suppress(journal.NotPerformed, TimeoutError):
            send(event)

    return live_followers(directory, send_once, load.workers)


@contextmanager
def _thread_pool(load: Load, _directory: Path, send: Send) -> Iterator[Append]:
    with ThreadPoolExecutor(load.workers) as pool:
        yield lambda event: pool.submit(send, event)

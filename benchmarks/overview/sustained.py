"""Effects that take as long as a provider's, in the order of each stream. The default suite runs these cases.

The ordered backlog fails if a refund starts before its charge has finished. Each sharded follower has its own thread
and SQLite file. Sustained throughput doesn't include the appends, and with 32 workers and effects of 20 ms it can't
exceed 1,600 per second.
"""

import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from statistics import median

import journal
from benchmarks.overview.instant import EQUAL_PEER, JOURNAL, PEER, PEER_COMMITS, SHARING_PEER
from benchmarks.support import measure
from benchmarks.support.measure import two_digits
from benchmarks.support.stores import intents
from benchmarks.support.traffic import EFFECT_SECONDS, WORKERS, Event, Send, at_fixed_rate
from benchmarks.support.workloads import TIMEOUT_SECONDS

Backlog = Callable[[Path, Sequence[Event], Send, int], AbstractContextManager[Callable[[], object]]]
"""Stores events in a directory, and yields a function that sends them with the given number of threads."""

STEPS = ["charge", "refund"]
SECONDS = 5
QUICK_SECONDS = 0.1
OFFERED_PER_SECOND = 100
COMPARED_ROUNDS = 3
ORDERS_PER_WORKER = 10
"""In the comparison. A round then takes 0.4 seconds at best."""


class Bank:
    """A slow provider that checks the order of each stream."""

    def __init__(self) -> None:
        self._steps: defaultdict[int, list[str]] = defaultdict(list)

    def send(self, event: Event) -> None:
        """Perform a step, or raise if it is repeated or its predecessor has not ended."""
        ended = self._steps[event["order"]]
        if len(ended) != STEPS.index(event["step"]):
            raise RuntimeError(f"{event} started after {ended}")
        time.sleep(EFFECT_SECONDS)
        ended.append(event["step"])

    def check_count(self, expected: int) -> None:
        """Raise unless that many steps were performed."""
        count = sum(map(len, self._steps.values()))
        if count != expected:
            raise RuntimeError(f"the bank performed {count} steps instead of {expected}")


def print_ordered(options: measure.Options, *, has_peer: bool) -> None:
    """Measure `recover` in one thread and in many, beside `eventsourcing` if it is installed."""
    rounds = 1 if options.quick else COMPARED_ROUNDS
    many = 2 if options.quick else WORKERS
    cases = {
        (system, workers): partial(_backlog_rate, options, backlog, workers)
        for workers in (1, many)
        for system, backlog in _backlogs(has_peer=has_peer).items()
    }
    rates = measure.in_rounds(cases, rounds)
    caption = (
        "An ordered backlog: each stream has a charge and a refund, which take 20 ms each."
        f"\nMedian events per second in {rounds} rounds of {ORDERS_PER_WORKER * len(STEPS)} events for each thread."
        " Only the journal logs at INFO level."
    )
    if has_peer:
        _print_comparison(caption, rates, many)
    else:
        rows = [[f"`concurrency={workers}`", f"{median(rates[JOURNAL, workers]):,.0f}"] for workers in (1, many)]
        measure.print_aligned(caption, ["`recover` on LMDB", JOURNAL], rows)


def _backlogs(*, has_peer: bool) -> dict[str, Backlog]:
    backlogs: dict[str, Backlog] = {JOURNAL: _journal_with_backlog}
    if has_peer:
        from benchmarks.support.peer import followers_with_backlog

        backlogs[EQUAL_PEER] = partial(followers_with_backlog, shares_commits=False)
        backlogs[SHARING_PEER] = partial(followers_with_backlog, shares_commits=True)
    return backlogs


def _print_comparison(caption: str, rates: dict[tuple[str, int], list[float]], many: int) -> None:
    labels = {1: "One `Follower`", many: f"{many} followers, divided by hand"}
    rows = []
    for workers, followers in [(1, 1), (many, 1), (many, many)]:
        for peer, commits in PEER_COMMITS.items():
            cells = measure.compare(rates[JOURNAL, workers], rates[peer, followers])
            rows.append([f"`concurrency={workers}`", labels[followers], commits, *cells])
    measure.print_aligned(
        f"{caption}"
        "\nThe runners of eventsourcing give a `Follower` one event at a time. Our own code shards the streams."
        "\nA follower makes two commits for each event, or shares one between an outcome and the next intent."
        " A ratio below 1 means the journal is slower.",
        ["`recover` on LMDB", "eventsourcing on SQLite", "Peer's commits", JOURNAL, PEER, measure.RATIO_COLUMN],
        rows,
    )


def print_sustained(options: measure.Options) -> None:
    """Measure the rate of one long `recover`, and the latencies of a consumer that keeps up."""
    seconds = QUICK_SECONDS if options.quick else SECONDS
    with measure.info_lines(options.disk / "sustained.log"):
        rate = _recover_rate(options.disk / "backlog", seconds)
        latencies_ms = _latencies_ms(options.disk / "offered", seconds)
    offered = f"A consumer at {OFFERED_PER_SECOND} events per second"
    measure.print_aligned(
        f"Sustained for {seconds} s each, on LMDB with INFO logging, effects of 20 ms and `concurrency={WORKERS}`."
        "\nLatency is measured from a scheduled append to the start of its effect.",
        ["Load", "Measure", "Result"],
        [
            ["`recover` with an ordered backlog", "Effects per second", two_digits(rate)],
            [offered, "Median latency, ms", two_digits(median(latencies_ms))],
            [offered, "p99 latency, ms", two_digits(measure.percentile(latencies_ms, 99))],
        ],
    )


def _events(orders: int) -> list[Event]:
    return [{"order": order, "step": step} for order in range(orders) for step in STEPS]


def _store(j: journal.Journal, events: Sequence[Event]) -> None:
    j.append_across((f"order-{event['order']}", event["step"], event) for event in events)


@contextmanager
def _journal_with_backlog(
    directory: Path, events: Sequence[Event], send: Send, workers: int
) -> Iterator[Callable[[], object]]:
    with measure.info_lines(directory / "log"), journal.open(directory / "journal", create=True) as j:
        _store(j, events)
        yield partial(j.recover, "bank", intents=partial(intents, send), concurrency=workers)


def _backlog_rate(options: measure.Options, backlog: Backlog, workers: int) -> float:
    events = _events(workers if options.quick else workers * ORDERS_PER_WORKER)
    bank = Bank()
    with (
        tempfile.TemporaryDirectory(dir=options.disk) as directory,
        backlog(Path(directory), events, bank.send, workers) as send_all,
    ):
        started = time.perf_counter()
        send_all()
        seconds = time.perf_counter() - started
    bank.check_count(len(events))
    return len(events) / seconds


def _recover_rate(directory: Path, seconds: float) -> float:
    effects_max = round(WORKERS * seconds / EFFECT_SECONDS)  # No machine can finish these early.
    bank = Bank()
    with journal.open(directory, create=True) as j:
        _store(j, _events(effects_max // len(STEPS)))
        started = time.perf_counter()
        settled = j.recover("bank", intents=partial(intents, bank.send), concurrency=WORKERS, timeout=seconds)
        elapsed = time.perf_counter() - started
    if settled.stopped and settled.stopped.reason != "timeout":
        raise RuntimeError(f"recovery {settled.stopped}")
    bank.check_count(settled.ran)
    return settled.ran / elapsed


def _latencies_ms(directory: Path, seconds: float) -> list[float]:
    """Append each event to a new stream when it is due, whether or not the earlier appends have returned."""
    latencies: SimpleQueue[float] = SimpleQueue()

    def send(due: float) -> None:
        latencies.put(time.perf_counter() - due)
        time.sleep(EFFECT_SECONDS)

    with (
        journal.open(directory, create=True) as j,
        j.consumer("bank", intents=partial(intents, send), concurrency=WORKERS),
        ThreadPoolExecutor(WORKERS) as callers,
    ):
        appends = []
        for number, due in at_fixed_rate(round(seconds * OFFERED_PER_SECOND), OFFERED_PER_SECOND):
            appends.append(callers.submit(j.append, f"order-{number}", due, op_id="charge"))
        for append in appends:
            append.result()
        return [1_000 * latencies.get(timeout=TIMEOUT_SECONDS) for _ in appends]

"""A process that takes samples for `part.py`. Each workload yields the cost of one event.

It also runs the baseline's library, so it uses only the API that both versions have, and no other benchmark.
Unlike `calls/sampler.py`, it uses every core, because one core would hide the cost of waking other threads.
"""

import itertools
import json
import logging
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager
from functools import partial

import journal

Samples = Generator[float, None, None]
STEPS = ["charge", "refund"]
STREAMS = 100
LIVE_PER_SECOND = 50
TIMEOUT_SECONDS = 60
SETUP_WORKERS = 32
"""They share commits, which shortens the preparation on a slow disk."""


def _intents(send: Callable[[journal.Committed], None], event: journal.Committed) -> list[journal.Intent]:
    return [journal.Intent(event.effect_key("bank"), partial(send, event), idempotent=False)]


def _store_backlog(j: journal.Journal, events: int) -> int:
    """Store a charge and a refund in each of some new streams, and return the cursor before them."""
    cursor = j.head()
    streams = [f"order-{cursor}-{number}" for number in range(events // len(STEPS))]
    j.append_across((stream, step, 1) for stream in streams for step in STEPS)
    return cursor


class _Bank:
    """Notes the order in which the effects of each stream end."""

    def __init__(self, effect_seconds: float) -> None:
        self._effect_seconds = effect_seconds
        self._steps: defaultdict[str, list[str]] = defaultdict(list)

    def send(self, event: journal.Committed) -> None:
        steps = self._steps[event.stream]
        before = list(steps)
        if self._effect_seconds:
            time.sleep(self._effect_seconds)
        steps[:] = [*before, event.op_id]  # A step that overlaps another loses one of them.

    def check(self, events: int) -> None:
        """Raise unless that many effects have run in order."""
        if list(self._steps.values()) != [STEPS] * (events // len(STEPS)):
            raise RuntimeError("an effect was repeated, lost or out of order")


def _recover_seconds(j: journal.Journal, cursor: int, workers: int, effect_seconds: float, *, expected: int) -> float:
    """Time a `recover`, and raise unless it runs the expected number of effects in order."""
    bank = _Bank(effect_seconds)
    started = time.perf_counter()
    settled = j.recover(cursor, intents=partial(_intents, bank.send), concurrency=workers)
    seconds = time.perf_counter() - started
    if settled.stopped or settled.ran != expected:
        raise RuntimeError(f"expected {expected} effects, but `recover` returned {settled!r}")
    bank.check(expected)
    return seconds


def _backlog(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    while True:
        cursor = _store_backlog(j, events)
        yield _recover_seconds(j, cursor, workers, effect_seconds, expected=events) / events


def _consumed(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    """Yield the times from the start of a consumer until it has saved its cursor after a backlog."""
    while True:
        _store_backlog(j, events)
        last = j.head()
        bank = _Bank(effect_seconds)
        started = time.perf_counter()
        with j.consumer("bank", intents=partial(_intents, bank.send), start="beginning", concurrency=workers):
            j.wait_for_cursor("bank", last, timeout=TIMEOUT_SECONDS)
            seconds = time.perf_counter() - started
        bank.check(events)
        yield seconds / events


def _in_streams(j: journal.Journal, events: int, workers: int, _effect_seconds: float) -> Samples:
    """Yield a consumer's times for instant effects in streams that take turns, as in the default suite."""
    sent: list[journal.Committed] = []

    def send(event: journal.Committed) -> None:
        sent.append(event)

    intents = partial(_intents, send)
    with _info_lines():
        for sample in itertools.count():
            stored = j.append_across((f"{sample}-{number % STREAMS}", str(number), 1) for number in range(events))
            started = time.perf_counter()
            with j.consumer("bank", intents=intents, start="beginning", concurrency=workers):
                j.wait_for_cursor("bank", stored[-1].position, timeout=TIMEOUT_SECONDS)
            seconds = time.perf_counter() - started
            if sorted(event.position for event in sent) != [event.position for event in stored]:
                raise RuntimeError("an effect was repeated or lost")
            sent.clear()
            yield seconds / events


@contextmanager
def _info_lines() -> Iterator[None]:
    logger = logging.getLogger("journal")
    level = logger.level
    with tempfile.TemporaryFile("w", encoding="utf-8") as file:
        handler = logging.StreamHandler(file)
        handler.setFormatter(logging.Formatter(logging.BASIC_FORMAT))
        logger.addHandler(handler)
        logger.setLevel(logging.INFO)
        try:
            yield
        finally:
            logger.setLevel(level)
            logger.removeHandler(handler)


def _drained(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    """Yield the times from the restart of a consumer until it has saved its cursor after the backlog of an outage.

    The provider is down until the consumer has read every event. Its circuit breaker opens after the first failures,
    so most of the events have only waited.
    """

    def refuse(_event: journal.Committed) -> None:
        raise journal.NotPerformed("the provider is down")

    options = {"start": "beginning", "concurrency": workers}
    while True:
        _store_backlog(j, events)
        last = j.head()
        deadline = time.monotonic() + TIMEOUT_SECONDS
        with j.consumer("bank", intents=partial(_intents, refuse), **options):
            while not any(each.deferred_events == events for each in j.admin.consumers()):
                if time.monotonic() > deadline:
                    raise RuntimeError(f"the consumer hasn't read all events within {TIMEOUT_SECONDS} seconds")
                time.sleep(0.05)
        bank = _Bank(effect_seconds)
        started = time.perf_counter()
        with j.consumer("bank", intents=partial(_intents, bank.send), **options):
            j.wait_for_cursor("bank", last, timeout=TIMEOUT_SECONDS)
            seconds = time.perf_counter() - started
        bank.check(events)
        yield seconds / events


def _settled(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    cursor = _store_backlog(j, events)
    _recover_seconds(j, cursor, SETUP_WORKERS, effect_seconds, expected=events)
    while True:
        yield _recover_seconds(j, cursor, workers, effect_seconds, expected=0) / events


def _commits(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    """Yield the commits of one event at a time, with its append. Events that overlap would share some by chance."""
    with j.consumer("bank", intents=partial(_intents, _Bank(effect_seconds).send), concurrency=workers):
        for sample in itertools.count():
            before = j.store.stats().commits
            for number in range(events):
                event = j.append(f"order-{sample}-{number}", 1, op_id="charge")
                j.wait_for_cursor("bank", event.position, timeout=TIMEOUT_SECONDS)
            time.sleep(1 / LIVE_PER_SECOND)  # The last commit is counted after it has become visible.
            yield (j.store.stats().commits - before) / events


def _live(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    """Yield CPU times, which include the appends."""
    ended = threading.Semaphore(0)

    def send(_event: journal.Committed) -> None:
        if effect_seconds:
            time.sleep(effect_seconds)
        ended.release()

    with j.consumer("bank", intents=partial(_intents, send), concurrency=workers):
        for sample in itertools.count():
            cpu_before = time.process_time()
            started = time.perf_counter()
            for number in range(events):
                due = started + number / LIVE_PER_SECOND
                time.sleep(max(0, due - time.perf_counter()))
                j.append(f"order-{sample}-{number}", 1, op_id="charge")
            for _ in range(events):
                if not ended.acquire(timeout=TIMEOUT_SECONDS):
                    raise RuntimeError(f"the consumer ran no effect for {TIMEOUT_SECONDS} seconds")
            time.sleep(1 / LIVE_PER_SECOND)  # Include the commit of the last outcome.
            yield (time.process_time() - cpu_before) / events


def main() -> None:
    """Read a workload and a location, print a sample for each line `sample`, and start over after any other line."""
    logging.getLogger("journal").setLevel(logging.ERROR)  # Each new journal would log `journal_created`.
    cases = {
        "ordered": _backlog,
        "instant": _backlog,
        "settled": _settled,
        "consume": _consumed,
        "streams": _in_streams,
        "drain": _drained,
        "live": _live,
        "commits": _commits,
    }
    print(journal.__file__, flush=True)
    for line in sys.stdin:
        (case, *arguments), location = json.loads(line)
        with journal.open(location, create=True) as j, closing(cases[case](j, *arguments)) as samples:
            while input() == "sample":
                print(next(samples), flush=True)
        print("closed", flush=True)


if __name__ == "__main__":
    main()

"""A process that takes samples for `benchmarks.recover.suite`. Each workload yields the seconds for one event.

It also runs the baseline's library, so it uses only the API that both versions have, and no other benchmark.
Unlike `benchmarks.events.sampler`, it uses every core, because one core would hide the cost of waking other threads.
"""

import itertools
import json
import logging
import sys
import threading
import time
from collections.abc import Callable, Generator
from contextlib import closing
from functools import partial

import journal

Samples = Generator[float, None, None]
LIVE_PER_SECOND = 50
TIMEOUT_SECONDS = 60
SETUP_WORKERS = 32
"""They share commits, which shortens the preparation on a slow disk."""


def _intents(send: Callable[[journal.Committed], None], event: journal.Committed) -> list[journal.Intent]:
    return [journal.Intent(event.effect_key("bank"), partial(send, event), idempotent=False)]


def _store_backlog(j: journal.Journal, events: int) -> int:
    """Store a charge and a refund in each of some new streams, and return the cursor before them."""
    cursor = j.head()
    streams = [f"order-{cursor}-{number}" for number in range(events // 2)]
    j.append_across((stream, step, 1) for stream in streams for step in ("charge", "refund"))
    return cursor


def _recover_seconds(j: journal.Journal, cursor: int, workers: int, effect_seconds: float, *, expected: int) -> float:
    """Time a `recover`, and raise unless it runs the expected number of effects in order."""
    charged: set[str] = set()

    def send(event: journal.Committed) -> None:
        if event.op_id == "refund" and event.stream not in charged:
            raise RuntimeError(f"the refund of {event.stream} started before its charge had ended")
        if effect_seconds:
            time.sleep(effect_seconds)
        charged.add(event.stream)

    started = time.perf_counter()
    settled = j.recover(cursor, intents=partial(_intents, send), concurrency=workers)
    seconds = time.perf_counter() - started
    if settled.stopped or settled.ran != expected:
        raise RuntimeError(f"expected {expected} effects, but `recover` returned {settled!r}")
    return seconds


def _backlog(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    while True:
        cursor = _store_backlog(j, events)
        yield _recover_seconds(j, cursor, workers, effect_seconds, expected=events) / events


def _settled(j: journal.Journal, events: int, workers: int, effect_seconds: float) -> Samples:
    cursor = _store_backlog(j, events)
    _recover_seconds(j, cursor, SETUP_WORKERS, effect_seconds, expected=events)
    while True:
        yield _recover_seconds(j, cursor, workers, effect_seconds, expected=0) / events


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
    parts = {"ordered": _backlog, "instant": _backlog, "settled": _settled, "live": _live}
    print(journal.__file__, flush=True)
    for line in sys.stdin:
        (part, *arguments), location = json.loads(line)
        with journal.open(location) as j, closing(parts[part](j, *arguments)) as samples:
            while input() == "sample":
                print(next(samples), flush=True)
        print("closed", flush=True)


if __name__ == "__main__":
    main()

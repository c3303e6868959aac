"""A request's time in a journal that has compacted streams, and that of an idle `recover` after many effects."""

import time
from collections.abc import Callable
from functools import partial
from statistics import median

from benchmarks.support.stores import intents
from journal import Journal

REQUESTS = 30
CURSOR = "mail"


def compact_streams(journal: Journal, count: int) -> None:
    """Add compacted streams, and save the cursor after them."""
    streams = [f"old-{number}" for number in range(count)]
    journal.append_across((stream, "1", "event") for stream in streams)
    for committed in list(journal.read()):
        journal.compact(committed.stream, committed.position)
    journal.save_cursor(CURSOR, journal.head())


def request_ms(journal: Journal) -> float:
    """Return the median time to append an event, run its effect and save the cursor."""
    sent, times = [], []

    def send(event: int) -> str:
        sent.append(event)
        return "receipt"

    cursor: int = journal.cursor(CURSOR)
    for number in range(REQUESTS):
        started = time.perf_counter()
        journal.append("orders", number, op_id=str(cursor))
        cursor = journal.recover(cursor, intents=partial(intents, send))
        journal.save_cursor(CURSOR, cursor)
        times.append(time.perf_counter() - started)
    if sent != list(range(REQUESTS)):
        raise RuntimeError(f"the requests sent {sent} instead of each event once")
    return median(times) * 1000


def idle_recovery(journal: Journal, effects: int) -> Callable[[], float]:
    """Run effects, and return a function that returns the median milliseconds of a `recover` with nothing to do."""
    recover = partial(journal.recover, intents=partial(intents, lambda _: "receipt"))
    journal.append_all("orders", [(str(number), number) for number in range(effects)])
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

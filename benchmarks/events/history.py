"""A request's time in a journal that has compacted streams."""

import time
from functools import partial
from statistics import median

from benchmarks.events.stores import intents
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

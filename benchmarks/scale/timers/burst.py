"""The rate at which a service works through timers that are all due at once, against APScheduler.

The time ends when the function has been called for the last timer, and the run fails if a timer is lost or repeated.
The journal fires up to 64 timers in one commit. The projection's checkpoint is in memory, and the reducer's states
aren't cached. The row with a recorded effect has no target, because APScheduler doesn't offer anything like it.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from queue import SimpleQueue
from statistics import median

import journal
from benchmarks.scale.timers import orders
from benchmarks.support import measure

Notify = Callable[[int], None]
Service = AbstractContextManager[object]
"""Calls `Notify` in the background for each order that expires."""
Backlog = Callable[[str, int, Notify], AbstractContextManager[Service]]
"""Stores a number of due timers at a location, and provides a service that hasn't started yet."""

RATIO_MIN = 3
PEER = "APScheduler"


def print_table(options: measure.Options, store: str, new_location: Callable[[], str]) -> None:
    """Give each system the same burst in a new store, in every round."""
    version = measure.installed_version("apscheduler")
    if not version or not measure.installed_version("sqlalchemy"):
        return
    from benchmarks.scale.timers import with_apscheduler

    measure.progress(f"{store}: burst")
    count = 10 if options.quick else 2_000
    backlogs: dict[str, Backlog] = {
        PEER: with_apscheduler.backlog,
        "A projection": partial(_journal_backlog, partial(journal.open, create=True), _projection),
        "A reducer and a projection": partial(_journal_backlog, orders.open_journal, _projection),
        "A reducer and a recorded effect": partial(_journal_backlog, orders.open_journal, orders.consumer),
    }
    cases = {label: partial(_rate, backlog, new_location, count) for label, backlog in backlogs.items()}
    rates = measure.in_rounds(cases, options.rounds)
    peer_rates = rates.pop(PEER)
    rows = []
    for label, own_rates in rates.items():
        ratio = median(measure.ratios(own_rates, peer_rates))
        target = measure.verdict(f"At least {RATIO_MIN}", is_met=ratio >= RATIO_MIN)
        rows.append([label, *measure.compare(own_rates, peer_rates), "" if "effect" in label else target])
    database = "SQLite on the same disk" if store == "LMDB" else "the same server"
    measure.print_aligned(
        f"{store}: timers per second in a burst of {count:,}. The journal appends each event and deletes its timer. "
        f"{PEER} {version} calls a function and deletes its job, using {database}.",
        ["The journal also runs", "journal", PEER, measure.RATIO_COLUMN, "Target"],
        rows,
    )


def _rate(backlog: Backlog, new_location: Callable[[], str], count: int) -> float:
    notified: SimpleQueue[int] = SimpleQueue()
    with backlog(new_location(), count, notified.put) as service:
        started = time.perf_counter()
        with service:
            expired = {notified.get(timeout=orders.TIMEOUT_SECONDS) for _ in range(count)}
            seconds = time.perf_counter() - started
    if len(expired) < count or not notified.empty():
        raise RuntimeError("a timer has fired twice")
    return count / seconds


@contextmanager
def _journal_backlog(
    open_journal: Callable[[str], journal.Journal],
    new_service: Callable[[journal.Journal, Notify], Service],
    location: str,
    count: int,
    notify: Notify,
) -> Iterator[Service]:
    with open_journal(location) as j:
        orders.place(j, range(count))
        orders.set_timers(j, range(count), datetime.now(UTC), timedelta(0))
    # Open it again, because a stream's state is rarely still in the cache when its timer is due.
    with open_journal(location) as j:
        yield new_service(j, notify)


def _projection(j: journal.Journal, notify: Notify) -> Service:
    position: int = j.head()

    def apply(events: list[journal.Committed]) -> None:
        nonlocal position
        for event in events:
            notify(event.data["expired"])
            position = event.position

    return j.projection("expiries", apply=apply, checkpoint=lambda: position)

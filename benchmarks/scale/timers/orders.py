"""The service that the suite measures: orders that expire, each in a stream of its own."""

import uuid
from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from functools import partial

import journal
from journal import Committed, Intent, Transaction

WORKERS = 32
TIMEOUT_SECONDS = 120
"""How long to wait for a due timer before the run fails."""
FAR_AHEAD = timedelta(days=30)
_TIMERS_PER_COMMAND = 1_000
"""With a command for each timer, setting a million would take far longer than the measurements."""
_COUNT = journal.Reducer(initial=int, apply=lambda count, _: count + 1, type=int)


def open_journal(location: str) -> journal.Journal:
    """Open the journal with a reducer, as any service with timers should."""
    return journal.open(location, state=_COUNT, create=True)


def stream_of(order: int) -> str:
    """Return the name of an order's stream."""
    return f"order-{order:07}"


def place(j: journal.Journal, orders: range) -> None:
    """Give each order its first event."""
    j.append_across((stream_of(order), "placed", {"placed": order}) for order in orders)


def set_timers(j: journal.Journal, orders: range, first_due: datetime, interval: timedelta) -> None:
    """Give each order a timer, which is due an interval after that of the previous order."""
    for offset in range(0, len(orders), _TIMERS_PER_COMMAND):
        batch = list(orders[offset : offset + _TIMERS_PER_COMMAND])
        j.execute(_set_batch, batch, first_due + offset * interval, interval, key=uuid.uuid4())


def _set_batch(tx: Transaction, orders: list[int], due: datetime, interval: timedelta) -> None:
    for order in orders:
        tx.schedule(stream_of(order), {"expired": order}, name="expiry", at=due)
        due += interval


def consumer(j: journal.Journal, notify: Callable[[int], None]) -> AbstractContextManager[object]:
    """Run a consumer that calls `notify` as an effect for each order that expires from now on."""

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("notify"), partial(notify, event.data["expired"]), idempotent=False)]

    j.save_cursor("expiries", j.head())
    return j.consumer("expiries", intents=intents, concurrency=WORKERS)


def comment(tx: Transaction, order: int) -> None:
    """Load a stream that has no timer, and append to it."""
    stream = f"{stream_of(order)}/comments"
    tx.append(stream, {"comment": tx.load(stream)})


def amend(tx: Transaction, order: int) -> None:
    """Load a stream that has a pending timer, and append to it."""
    stream = stream_of(order)
    tx.append(stream, {"amendment": tx.load(stream)})


def extend(tx: Transaction, order: int) -> None:
    """Amend an order and replace its timer, which leaves the number of pending timers unchanged."""
    amend(tx, order)
    tx.schedule(stream_of(order), {"expired": order}, name="expiry", after=FAR_AHEAD)

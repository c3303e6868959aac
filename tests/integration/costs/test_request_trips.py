"""The round trips of a whole request on PostgreSQL: a command, its effect and its row in a read model."""

import math
import operator
import statistics
from collections import Counter
from functools import partial

import pytest

import journal
from journal import Committed, Execute, Journal, Reducer, Transaction
from tests.integration.costs.calls import receipt
from tests.support.postgres_modules import import_postgres
from tests.support.threads import wait_until
from tests.support.timed_work import NEVER_SECONDS

pytestmark = pytest.mark.postgres

TOTAL = Reducer(int, operator.add, int)


def place(tx: Transaction, order: str) -> None:
    if not tx.load(order):
        tx.append(order, 1)


def are_idle(j: Journal, position: int) -> bool:
    """Return whether both consumers wait after an event. Unlike `wait_for_cursor`, this makes no round trip."""
    cursors = [watch.cursor for watch in j._handle.watcher._watches.copy()]
    return len(cursors) == 2 and all(row and row.cursor >= position for row in cursors)


@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("has_own_handle, trips_max", [(False, 5), (True, 8)])
def test_lone_request_takes_few_round_trips(
    postgres_url: str,
    counts: Counter[str],
    monkeypatch: pytest.MonkeyPatch,
    concurrency: int,
    has_own_handle: bool,
    trips_max: int,
) -> None:
    monkeypatch.setattr(import_postgres("recent"), "AGE_SECONDS_MAX", math.inf)
    monkeypatch.setattr(import_postgres("recent"), "_TURN_SECONDS", NEVER_SECONDS)
    monkeypatch.setattr("journal._engine.consumers.concurrent.saver._CAUGHT_UP_SAVE_SECONDS", NEVER_SECONDS)
    rows: list[Committed] = []
    trips = []
    with (
        journal.open(postgres_url, create=True, state=TOTAL) as j,
        journal.open(postgres_url, state=TOTAL) as other,
        j.consumer("receipts", intents=receipt, concurrency=concurrency),
        j.projection("orders", apply=rows.extend, checkpoint=lambda: rows[-1].position if rows else 0),
    ):
        web = other if has_own_handle else j
        for number in range(25):
            counts.clear()
            (event,) = web.execute(place, f"order-{number}", key=str(number))
            wait_until(partial(are_idle, j, event.position))
            trips.append(counts["trips"])

    # The first requests fill the copy. Later, a thread that reads just while a commit's reply arrives adds a trip.
    assert statistics.median(trips) <= trips_max, trips


def test_looking_for_enqueued_events_adds_no_round_trip_to_a_command_step(
    postgres_url: str, counts: Counter[str]
) -> None:
    def count_trips(step_count: int) -> int:
        steps = [Execute(place, f"step-{step_count}-{number}", name=str(number)) for number in range(step_count)]
        event = j.append("orders", 1, op_id=str(step_count))
        counts.clear()
        j.recover(event.position - 1, intents=lambda _: steps, stream="orders")
        return counts["trips"]

    with journal.open(postgres_url, create=True, state=TOTAL) as j:
        count_trips(10)  # The command learns that its streams are new.

        assert count_trips(20) - count_trips(15) == 5  # Each step only commits.

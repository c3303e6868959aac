"""Round trips, commits and received bytes of the event journal's calls on PostgreSQL."""

import asyncio
import functools
import itertools
import math
import operator
import queue
import sqlite3
import threading
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import pytest

import journal
from journal import Committed, Intent, Reducer
from journal.contrib import sql
from tests.integration.costs.calls import opened, receipt
from tests.support.consumers import run_consumer
from tests.support.postgres_modules import import_postgres
from tests.support.threads import BackgroundCall, wait_until


@dataclass
class Deposit:
    amount: int


COUNTER = Reducer(initial=lambda: 0, apply=lambda count, _: count + 1, type=int)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("operation, stream", [(Any, None), (Deposit, "account")])
def test_round_trips_of_a_request(
    postgres_url: str, counts: Counter[str], is_async: bool, operation: Any, stream: str | None
) -> None:
    with opened(postgres_url, is_async, events=operation) as call:
        cursor = call("append_all", "account", [(str(number), {"amount": 1}) for number in range(49)])[-1].position
        counts.clear()

        call("append", "account", {"amount": 1}, op_id="last")
        assert counts.pop("trips") == 1
        cursor = call("recover", cursor, stream=stream, intents=receipt)
        assert (cursor.ran, counts.pop("trips")) == (1, 4)
        call("save_cursor", "receipts", cursor, stream=stream)
        assert counts.pop("trips") <= 3

        assert call("recover", cursor, stream=stream, intents=receipt) == cursor
        assert counts.pop("trips") == 1

        assert len(call("read", "account")) == 50
        assert counts.pop("trips") == 1
        assert len(call("read")) == 50
        assert counts.pop("trips") == 1

        counts.clear()
        call("save_cursor", "receipts", cursor, stream=stream)
        assert (counts["trips"], counts["commits"]) == (1, 0)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("operation", [Any, Deposit])
def test_round_trips_to_load_and_append(
    postgres_url: str, counts: Counter[str], is_async: bool, operation: Any
) -> None:
    with opened(postgres_url, is_async, events=operation, state=COUNTER) as call:
        call("append", "account", {"amount": 1}, op_id="1")
        counts.clear()

        call("append", "account", {"amount": 1}, op_id="2", expected=call("load", "account").sequence)

        assert counts["trips"] == 2
        assert call("load", "account").state == 2


def deposit(tx: journal.Transaction, accounts: list[str]) -> None:
    tx.load(accounts[0])
    for account in accounts:
        tx.append(account, 1)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    "accounts, validate, trips", [(["ann"], None, 1), (["ann"], lambda *_: None, 2), (["ann", "bob"], None, 1)]
)
def test_command_on_a_cached_stream_saves_the_round_trip_of_load(
    postgres_url: str, counts: Counter[str], is_async: bool, accounts: list[str], validate: Any, trips: int
) -> None:
    with opened(postgres_url, is_async, state=COUNTER, validate=validate) as call:
        call("execute", deposit, accounts, key="1")
        counts.clear()

        call("append_across", [(each, "2", 1) for each in accounts], expected={"ann": call("load", "ann").sequence})
        assert (counts.pop("trips"), counts.pop("commits")) == (trips + 1, 1)

        for key in "34":
            call("execute", deposit, accounts, key=key)
            assert (counts.pop("trips"), counts.pop("commits")) == (trips, 1)


@pytest.mark.parametrize("is_async", [False, True])
def test_command_that_keeps_creating_streams_stops_reading_them(
    postgres_url: str, counts: Counter[str], is_async: bool
) -> None:
    with (
        journal.open(postgres_url, create=True, state=COUNTER) as other,
        opened(postgres_url, is_async, state=COUNTER) as call,
    ):
        other.append_across([("old", "1", 1), ("older", "1", 1)])

        def trips_for(stream: str) -> int:
            counts.clear()
            call("execute", deposit, [stream], key=stream)
            return counts["trips"]

        assert [trips_for(stream) for stream in "abcdef"] == [2, 2, 2, 2, 1, 1]
        assert [trips_for(stream) for stream in ("old", "older")] == [4, 2]
        assert [trips_for(stream) for stream in "ghijk"] == [2, 2, 2, 2, 1]


def test_command_reads_first_once_its_stream_has_another_writer(postgres_url: str, counts: Counter[str]) -> None:
    with journal.open(postgres_url, create=True, state=COUNTER) as j, journal.open(postgres_url, create=True) as other:
        j.execute(deposit, ["ann"], key="first")
        for key in "12":
            other.append("ann", 1, op_id=f"other {key}")
            counts.clear()
            j.execute(deposit, ["ann"], key=key)

        assert (counts["trips"], counts["commits"]) == (2, 1)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("state", [None, COUNTER], ids=["plain", "reducer"])
def test_append_takes_one_round_trip(postgres_url: str, counts: Counter[str], is_async: bool, state: Any) -> None:
    with opened(postgres_url, is_async, state=state) as call:
        counts.clear()
        for expected in (0, 1, None):
            call("append", "ann", 1, op_id=str(expected), expected=expected)
            assert counts.pop("trips") == 1

        call("append_across", [("ann", "both", 1), ("bob", "both", 1)], expected={"ann": 3, "bob": 0, "eve": 0})
        assert counts.pop("trips") == 1

        assert call("append", "ann", 1, op_id="0", expected=0).repeated
        assert counts.pop("trips") == 1

        with pytest.raises(journal.SequenceConflictError):
            call("append", "ann", 1, op_id="late", expected=0)
        assert counts.pop("trips") == 1


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_command", [False, True])
def test_request_on_an_uncached_stream_takes_two_round_trips(
    postgres_url: str, counts: Counter[str], is_async: bool, is_command: bool
) -> None:
    lengths = {"new": 0, "short": 2, "with snapshot": 6, "compacted": 2, "reset": 2}
    reducer = Reducer(initial=int, apply=COUNTER.apply, type=int, snapshot_every=4)
    with (
        journal.open(postgres_url, create=True, state=reducer) as other,
        opened(postgres_url, is_async, state=reducer) as call,
    ):
        other.append("reset", 1, op_id="old")
        other.store.reset("reset")
        for stream, length in lengths.items():
            for number in range(length):
                other.append(stream, 1, op_id=str(number))
        other.store.compact("compacted", through=other.head())

        for stream, length in lengths.items():
            counts.clear()
            if is_command:
                call("execute", deposit, [stream], key=stream)
            else:
                call("append", stream, 1, op_id="last", expected=call("load", stream).sequence)
            assert counts["trips"] == 2, stream
            assert call("load", stream).state == length + 1


@pytest.mark.parametrize("is_async", [False, True])
def test_load_takes_one_round_trip_once_it_has_met_another_writer(
    postgres_url: str, counts: Counter[str], is_async: bool
) -> None:
    with (
        journal.open(postgres_url, create=True, state=COUNTER) as other,
        opened(postgres_url, is_async, state=COUNTER) as call,
    ):
        for sequence, trips in enumerate([1, 2, 1, 1], 1):
            other.append("account", 1, op_id=str(sequence))
            counts.clear()
            assert call("load", "account").state == sequence
            assert counts["trips"] == trips


def test_append_on_an_outdated_state_uses_the_current_one(postgres_url: str) -> None:
    stock = Reducer(initial=int, apply=lambda left, change: range(100).index(left + change), type=int)
    with (
        journal.open(postgres_url, create=True, state=stock) as j,
        journal.open(postgres_url, create=True, state=stock) as other,
    ):
        for stream in ("refilled", "sold", "reset"):
            j.append(stream, 1, op_id="1")
        other.append("refilled", 9, op_id="2")
        other.append("sold", -1, op_id="2")
        other.store.reset("reset")
        other.append("reset", 7, op_id="1")

        j.append("refilled", -5, op_id="3")
        with pytest.raises(journal.errors.InvalidOperationError):
            j.append("sold", -1, op_id="3")
        j.append("reset", 1, op_id="3", expected=1)

        assert [j.load(stream).state for stream in ("refilled", "sold", "reset")] == [5, 0, 8]


def test_concurrent_appends_on_an_outdated_state_keep_their_order(postgres_url: str) -> None:
    text = Reducer(initial=str, apply=lambda text, letter: text + letter, type=str)

    async def write() -> Any:
        async with (
            journal.open_async(postgres_url, create=True, state=text) as j,
            journal.open_async(postgres_url, create=True) as other,
        ):
            await j.append("word", "a", op_id="a")
            await other.append("word", "b", op_id="b")
            await asyncio.gather(*[j.append("word", letter, op_id=letter) for letter in "cde"])
            return (await j.load("word")).state

    assert asyncio.run(write()) == "abcde"


def test_saved_round_trips_do_not_hide_the_writes_of_another_handle(postgres_url: str) -> None:
    withdrawals = Reducer(initial=lambda: 2, apply=lambda left, amount: range(left)[-amount], type=int)
    with (
        journal.open(postgres_url, create=True, state=withdrawals) as j,
        journal.open(postgres_url, create=True, state=withdrawals) as other,
    ):
        j.append("account", 1, op_id="1")
        other.append("account", 1, op_id="2")

        for amount in (1, 5):  # The reducer rejects the second.
            with pytest.raises(journal.SequenceConflictError):
                j.append("account", amount, op_id="3", expected=1)
        assert j.append("account", 1, op_id="2", expected=1).repeated

        j.save_cursor("receipts", 1)
        other.save_cursor("receipts", 2)
        j.save_cursor("receipts", 1)
        assert other.cursor("receipts") == 1

        other.store.compact("account", through=2, past_cursors=["receipts"])
        with pytest.raises(journal.errors.CompactedCursorError):
            j.save_cursor("receipts", 1)


@pytest.mark.parametrize("is_async, commit_size", [(False, 1), (True, 100)])
def test_round_trips_of_a_backlog(postgres_url: str, counts: Counter[str], is_async: bool, commit_size: int) -> None:
    pages: list[list[Committed]] = []
    trips: list[int] = []
    done = threading.Event()

    def apply(page: list[Committed]) -> None:
        pages.append(page)
        trips.append(counts["trips"])
        if page[-1].sequence == 5000:
            done.set()

    view: Any = {"apply": apply, "checkpoint": lambda: pages[-1][-1].position if pages else 0}

    async def follow_and_project() -> None:
        async with journal.open_async(postgres_url) as j:
            counts.clear()
            follower = j.follow(after=events[2999].position)
            assert [await anext(follower) for _ in range(2000)] == events[3000:]
            assert counts.pop("trips") <= 10
            async with j.projection("view", **view):
                assert await asyncio.to_thread(done.wait, 60)

    with opened(postgres_url, is_async) as call:
        if commit_size == 1:  # Each imported event counts as a commit.
            call(
                "store.import_events", [{"stream": "s", "op_id": str(n), "at": 10**18, "data": 1} for n in range(5000)]
            )
        else:
            for first in range(0, 5000, commit_size):
                call("append_all", "s", [(str(first + number), 1) for number in range(commit_size)])
        events: list[Committed] = []
        for stream in ("s", None):
            counts.clear()
            assert len(call("read", stream, limit=1)) == counts.pop("trips") == 1
            assert counts["received_bytes"] < 500
            events = call("read", stream)
            assert (len(events), counts["trips"]) == (5000, 3)

    if is_async:
        asyncio.run(follow_and_project())
    else:
        with journal.open(postgres_url) as j:
            counts.clear()
            assert list(itertools.islice(j.follow(after=events[2999].position), 2000)) == events[3000:]
            assert counts.pop("trips") <= 10
            with j.projection("view", **view):
                assert done.wait(60)
    assert trips[-1] - trips[0] <= 10
    assert list(itertools.chain(*pages)) == events
    assert all(len(page) <= 256 and len(page) % commit_size == 0 for page in pages)


def test_round_trips_of_a_read_models_backlog(postgres_url: str, tmp_path: Path, counts: Counter[str]) -> None:
    trips: list[int] = []

    def apply(db: sqlite3.Connection, event: Committed) -> None:
        trips.append(counts["trips"])

    table = sql.ReadModel("table", lambda: sqlite3.connect(tmp_path / "view.db"), apply, reset=["SELECT 1"])
    with journal.open(postgres_url, create=True) as j:
        for first in range(0, 5000, 100):
            j.append_all("s", [(str(first + number), 1) for number in range(100)])
        with table.running(j):
            wait_until(lambda: len(trips) == 5000, is_expensive=True)

    assert trips[-1] - trips[0] <= 15


def test_slow_reader_fetches_small_pages_when_it_needs_them(postgres_url: str, counts: Counter[str]) -> None:
    with mock.patch("journal._engine.log.pacing.FRESH_SECONDS", 0), journal.open(postgres_url, create=True) as j:
        events = j.read("s")
        j.append_all("s", [(str(number), 1) for number in range(600)])
        counts.clear()

        assert (len(list(events)), counts["trips"]) == (600, 3)


def compact_streams(j: journal.Journal, names: list[str]) -> None:
    for name in names:
        j.store.compact(name, through=j.append(name, 1, op_id="1").position)


def test_request_reads_no_more_after_a_long_history(postgres_url: str, counts: Counter[str]) -> None:
    received = []
    with journal.open(postgres_url, create=True) as j:
        for numbers in (range(20), range(20, 200)):
            compact_streams(j, list(map(str, numbers)))
            cursor = j.head()
            counts.clear()
            j.append("account", 1, op_id=str(cursor))
            j.save_cursor("receipts", j.recover(cursor, intents=receipt))
            received.append(counts["received_bytes"])
            j.admin.move_cursor("receipts", None, actor="ann", reason="retired")

    assert received[1] <= 1.4 * received[0]


def test_backlog_costs_a_consumer_two_round_trips_for_each_event(postgres_url: str, counts: Counter[str]) -> None:
    events, expected_trips = 500, 1_014
    trips: queue.Queue[int] = queue.Queue()

    def intents(event: Committed) -> list[Intent]:
        return [Intent("last", lambda: trips.put(counts["trips"]))] if event.sequence == events else receipt(event)

    with journal.open(postgres_url, create=True) as j:
        j.append_all("orders", [(str(number), number) for number in range(events)])
        counts.clear()
        BackgroundCall(lambda: run_consumer(j, "receipts", intents=intents, start="beginning"))

        assert trips.get(timeout=60) <= 1.02 * expected_trips


@pytest.mark.parametrize("stream", [None, "orders"])
def test_event_costs_a_live_consumer_three_round_trips(
    postgres_url: str, counts: Counter[str], stream: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(import_postgres("recent"), "AGE_SECONDS_MAX", math.inf)  # A slow machine would read again.
    trips: list[int] = []

    def append_instead_of_waiting(_watch: object) -> Iterator[Any]:
        """Replace the polls, whose number depends on the machine's speed."""
        trips.append(counts["trips"])
        if len(trips) == 4:
            raise SystemExit
        j.append("orders", 1, op_id=str(len(trips)))
        counts.clear()
        yield from ()

    with (
        journal.open(postgres_url, create=True) as j,
        mock.patch.object(j._ctx, "wait", append_instead_of_waiting),
    ):
        with pytest.raises(SystemExit):
            run_consumer(j, "receipts", intents=receipt, stream=stream)
        assert j.recover(0, intents=receipt).reused == 3

    assert trips[1:] == [3, 3, 3]


def test_concurrent_appends_apply_each_event_only_to_the_state_before_it(postgres_url: str) -> None:
    results: set[str] = set()

    def apply(text: str, letter: str) -> str:
        results.add(text + letter)
        return text + letter

    async def write() -> None:
        async with journal.open_async(
            postgres_url, create=True, state=Reducer(initial=str, apply=apply, type=str)
        ) as j:
            await j.append("word", "a", op_id="a")
            await asyncio.gather(*[j.append("word", letter, op_id=letter) for letter in "bcd"])

    asyncio.run(write())

    with journal.open(postgres_url) as j:
        assert results == set(accumulate(event.data for event in j.read()))


def test_opening_with_60_unchanged_types_takes_one_more_round_trip(postgres_url: str, counts: Counter[str]) -> None:
    classes = [msgspec.defstruct(f"Event{number}", [("cents", int, 0)], tag=True) for number in range(60)]
    events = functools.reduce(operator.or_, classes)

    def cost(**options: Any) -> Counter[str]:
        counts.clear()
        journal.open(postgres_url, create=True, events=events, **options).close()
        return counts.copy()

    assert cost()["commits"] == 2  # for the types, and for the secret of the logs
    assert cost()["commits"] == 0
    assert cost()["trips"] == cost(check_types="off")["trips"] + 1

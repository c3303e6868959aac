"""Round trips of `recover` over settled events and of `drain` on PostgreSQL, and what reading ahead must not hide."""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Transaction
from tests.integration.costs.calls import opened
from tests.support.postgres import connect, sql
from tests.support.stubs import Clock, raising

EVENTS = 1_000
VICTIM = "order-40"


def place(tx: Transaction, first: int) -> None:
    for number in range(first, first + 50):
        tx.append(f"order-{number}", "placed")


def by_event(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("receipt"), lambda: f"sent for {event.stream}.", request="first")]


def by_stream(event: Committed) -> Iterator[Intent]:
    for name in ("reserve", "charge"):
        yield Intent((event.stream, "step", name), str)


@pytest.fixture(autouse=True)
def never_stale(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the speed of the machine from deciding when a page is read again."""
    monkeypatch.setattr("journal._engine.consumers.events.read_ahead.FRESH_SECONDS", 3_600)


@pytest.mark.parametrize("intents, is_async", [(by_event, False), (by_stream, True)])
def test_settled_events_share_their_round_trips(
    postgres_url: str, counts: Counter[str], intents: Any, is_async: bool
) -> None:
    with opened(postgres_url, is_async) as call:
        for first in range(0, EVENTS, 50):
            call("execute", place, first, key=str(first))
        ran = call("recover", 0, intents=intents).ran
        counts.clear()
        assert call("recover", 0, intents=intents).reused == ran
    assert counts["trips"] <= 0.03 * EVENTS


def test_reading_ahead_in_vain_adds_few_round_trips(postgres_url: str, counts: Counter[str]) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [Intent((event.stream, event.op_id), str)]

    with journal.open(postgres_url, create=True) as j:
        j.append_all("orders", [(str(number), "placed") for number in range(300)])
        j.recover(0, intents=intents)
        counts.clear()
        assert j.recover(0, intents=intents).reused == 300
    assert counts["trips"] <= 320


def test_entries_of_different_streams_share_a_commit(
    postgres_url: str, postgres_server: str, counts: Counter[str]
) -> None:
    streams = [f"order-{number}" for number in range(2 * EVENTS)]
    with journal.open(postgres_url, create=True) as j, contextlib.closing(connect(postgres_server)) as connection:
        for stream in streams:
            j.enqueue(connection, stream, "placed", op_id="request", actor=stream)
        connection.commit()
        counts.clear()
        assert j.drain() == len(streams)
        assert counts["trips"] <= 0.06 * len(streams)
        assert [(event.stream, event.actor) for event in j.read()] == list(zip(streams, streams, strict=True))


@pytest.fixture
def j(postgres_url: str) -> Iterator[Journal]:
    """Return a journal with settled events."""
    with journal.open(postgres_url, create=True, clock=Clock()) as settled:
        settled.execute(place, 0, key="orders")
        settled.recover(0, intents=by_event)
        yield settled


def just_before_the_victim(action: Callable[[], object]) -> Callable[[Committed], list[Intent]]:
    def intents(event: Committed) -> list[Intent]:
        if event.stream == VICTIM:
            action()
        return by_event(event)

    return intents


def key_of_victim(j: Journal) -> Any:
    return next(j.read(VICTIM)).effect_key("receipt")


def test_intents_is_called_once_for_each_event_in_its_turn(j: Journal) -> None:
    seen: list[str] = []

    def intents(event: Committed) -> list[Intent]:
        seen.append(event.stream)
        return by_event(event) if event.stream != VICTIM else [Intent("new", raising(TimeoutError()))]

    assert j.recover(0, intents=intents).stopped
    assert seen == [f"order-{number}" for number in range(41)]


@pytest.mark.parametrize("damage", ["record", "row"])
def test_corruption_stops_recovery_at_its_own_event(j: Journal, postgres_url: str, damage: str) -> None:
    if damage == "record":
        found = f"position('{VICTIM}.' IN body)"
        sql(postgres_url, f"UPDATE log SET body = overlay(body PLACING 'x' FROM {found}) WHERE {found} > 0")
    else:
        record = j.get_effect(key_of_victim(j))
        assert record is not None
        sql(postgres_url, f"DELETE FROM log WHERE position = {record.position}")

    settled = j.recover(0, intents=by_event)

    assert settled.stopped is not None
    assert (settled.stopped.reason, settled.stopped.stream, settled.reused) == ("corrupt", VICTIM, 40)


def test_changed_request_is_a_conflict(j: Journal) -> None:
    def intents(event: Committed) -> list[Intent]:
        return by_event(event) if event.stream != VICTIM else [Intent(event.effect_key("receipt"), str, request=2)]

    stop = j.recover(0, intents=intents).stopped
    assert stop is not None
    assert (stop.reason, stop.stream) == ("conflict", VICTIM)


def test_own_clear_effect_is_seen_at_once(j: Journal) -> None:
    key = key_of_victim(j)
    assert j.recover(0, intents=just_before_the_victim(lambda: j.clear_effect(key, reason="again"))).ran == 1


def test_other_handles_clear_effect_is_seen_once_the_page_is_stale(
    j: Journal, postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.consumers.events.read_ahead.FRESH_SECONDS", 0)
    key = key_of_victim(j)
    with journal.open(postgres_url) as other:
        assert j.recover(0, intents=just_before_the_victim(lambda: other.clear_effect(key, reason="again"))).ran == 1

"""Commands on PostgreSQL, whose first run guesses that a stream is empty after they have loaded several new ones."""

import operator
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from types import FunctionType
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Execute, Journal, Reducer, Refused, Tag, Transaction
from journal.errors import StateErasedError
from tests.support.operators import BY

pytestmark = [pytest.mark.postgres, pytest.mark.slow]

BALANCE = Reducer(int, operator.add, int)
DAY = timedelta(days=1)
by_amount = Tag("amount", int, str, past_compacted=["ann"])
seen: list[int] = []
"""The balance that each run of `act` has loaded."""


def act(tx: Transaction, stream: str, if_empty: str = "append") -> None:
    """Double a balance, or do something else if there is none."""
    balance = tx.load(stream)
    seen.append(balance)
    if balance:
        tx.append(stream, balance)
        return
    match if_empty:
        case "append":
            tx.append(stream, 1)
        case "append elsewhere":
            tx.append("bob", 1)
        case "refuse":
            raise Refused
        case "fail":
            raise KeyError(stream)
        case "loop":
            while not tx.load(stream):
                pass
        case "read":
            tx.append(stream, len(tx.read(by_amount("10"))))
        case "schedule":
            tx.schedule(stream, 1, name="bonus", after=DAY)
        case "cancel":
            tx.cancel_timers(stream)


@pytest.fixture
def other(postgres_url: str) -> Iterator[Journal]:
    """Return a handle with its own cache, as in another process."""
    with journal.open(postgres_url, create=True, events=int, state=BALANCE, tags=[by_amount]) as handle:
        yield handle


@pytest.fixture
def bank(facade: Any, postgres_url: str) -> Iterator[Journal]:
    """Return a handle which never waits, and on which `act` has loaded four new streams."""
    j: Journal = facade.open(postgres_url, create=True, events=int, state=BALANCE, tags=[by_amount], wait_timeout=0)
    for number in range(4):
        j.execute(act, f"new-{number}", "return", key=f"new-{number}")
    seen.clear()
    yield j
    j.close()


def amounts(j: Journal, stream: str = "ann") -> list[int]:
    return [each.data for each in j.read(stream)]


@pytest.mark.parametrize(
    "if_empty", ["append", "append elsewhere", "refuse", "fail", "return", "loop", "read", "schedule", "cancel"]
)
def test_run_on_a_wrong_guess_is_discarded(bank: Journal, other: Journal, if_empty: str) -> None:
    other.append("ann", 10, op_id="opening")
    other.schedule("ann", 5, name="gift", after=DAY, op_id="gift")

    bank.execute(act, "ann", if_empty, key="1")

    assert seen == [0, 10]
    assert (amounts(other), amounts(other, "bob")) == ([10, 10], [])
    assert [each.name for each in other.timers("ann")] == ["gift"]


def test_run_on_a_right_guess_counts(bank: Journal, other: Journal) -> None:
    bank.execute(act, "ann", key="1")
    with pytest.raises(Refused):
        bank.execute(act, "bob", "refuse", key="2")
    with pytest.raises(KeyError):
        bank.execute(act, "eve", "fail", key="3")

    assert seen == [0, 0, 0]
    assert bank.load("ann") == other.load("ann")
    assert amounts(other) == [1]


def test_event_joins_the_new_epoch_of_a_stream_that_was_reset(bank: Journal, other: Journal) -> None:
    other.append("ann", 10, op_id="opening")
    other.store.reset("ann")

    (event,) = bank.execute(act, "ann", key="1")

    assert seen == [0, 0]
    assert (event.epoch, event.sequence, other.load("ann").state) == (2, 1, 1)


def test_compacted_stream_is_not_taken_for_empty(bank: Journal, other: Journal) -> None:
    other.store.compact("ann", other.append("ann", 10, op_id="opening").position)

    bank.execute(act, "ann", key="1")

    assert (seen, other.load("ann").state) == ([0, 10], 20)


def test_stream_that_was_forgotten_entirely_is_empty(bank: Journal, postgres_url: str) -> None:
    with journal.open(
        postgres_url, create=True, events=int, tags=[by_amount]
    ) as plain:  # A stream with a state would be kept.
        plain.append("ann", 10, op_id="opening")
        plain.recover("reader", intents=lambda _: [], start="beginning")
        for _ in range(2):  # The first call deletes the event, and the second one the stream.
            plain.store.forget_events("ann", older_than=timedelta(microseconds=1), with_streams=True)

    (event,) = bank.execute(act, "ann", key="1")

    assert (seen, event.sequence) == ([0], 1)


def test_stream_whose_events_were_forgotten_keeps_its_state(bank: Journal, other: Journal) -> None:
    other.append("ann", 10, op_id="opening")
    other.store.compact("ann", other.head())
    assert other.store.forget_events("ann", older_than=timedelta(microseconds=1), with_streams=True).events == 1

    bank.execute(act, "ann", key="1")

    assert (seen, other.load("ann").state) == ([0, 10], 20)
    assert list(other.store.verify(deep=True)) == []


@pytest.mark.parametrize("if_empty", ["append", "refuse", "return"])
def test_erased_stream_raises_and_ends_the_guessing(bank: Journal, other: Journal, if_empty: str) -> None:
    other.append_across([("ann", "opening", 10), ("eve", "opening", 7)])
    other.admin.erase_stream("ann", **BY)

    with pytest.raises(StateErasedError):
        bank.execute(act, "ann", if_empty, key="1")
    bank.execute(act, "eve", key="2")

    assert seen == [0, 7]


@pytest.mark.parametrize("if_empty", ["append", "refuse", "return"])
def test_due_timer_of_an_empty_stream_fires_first(bank: Journal, other: Journal, if_empty: str) -> None:
    other.schedule("ann", 5, after=timedelta(0), op_id="gift")

    bank.execute(act, "ann", if_empty, key="1")

    assert amounts(other) == [5, 5]


def test_repeated_key_returns_the_first_events(bank: Journal, other: Journal) -> None:
    (first,) = other.execute(act, "ann", key="1")

    assert bank.execute(act, "ann", key="1") == [replace(first, repeated=True)]
    assert amounts(other) == [1]


@pytest.mark.parametrize("if_empty", ["append", "refuse", "return"])
def test_execute_step_is_not_ended_by_a_wrong_guess(bank: Journal, other: Journal, if_empty: str) -> None:
    other.append_across([("ann", "opening", 10), ("requests", "1", 1)])

    for _ in range(2):
        bank.recover(0, intents=lambda _: [Execute(act, "ann", if_empty, name="double")], stream="requests")

    assert (seen, amounts(other)) == ([0, 10], [10, 10])


def test_wrong_guess_ends_the_guessing(bank: Journal, other: Journal) -> None:
    other.append_across([("ann", "opening", 10), ("eve", "opening", 7)])

    bank.execute(act, "ann", key="1")
    bank.execute(act, "eve", key="2")

    assert seen == [0, 10, 7]


def survey(tx: Transaction, prefix: str, old: int) -> None:
    balances = [tx.load(f"{prefix}-{number}") for number in range(20)]
    seen.append(balances[old])


@pytest.mark.parametrize("old", [0, 10])
def test_new_streams_cause_no_guess_about_an_old_one_in_the_same_command(
    bank: Journal, other: Journal, old: int
) -> None:
    for prefix in "abcdef":
        other.append(f"{prefix}-{old}", 10, op_id="opening")
        bank.execute(survey, prefix, old, key=prefix)

    assert seen == [10] * 6


def test_counts_of_generated_commands_are_bounded(
    bank: Journal, other: Journal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.log.empty_loads._STREAKS_MAX", 3)
    for name in "abc":
        generated = FunctionType(act.__code__, globals())
        generated.__qualname__ = name
        bank.execute(generated, name, "return", key=name)
    for unnamed in (lambda tx: act(tx, "ann"), partial(act, stream="ann"), operator.methodcaller("load", "ann")):
        with pytest.raises(TypeError, match="cannot be a command"):
            bank.execute(unnamed, key="unnamed")
    other.append("ann", 10, op_id="opening")
    seen.clear()

    bank.execute(act, "ann", key="1")

    assert seen == [10]  # The count of `act` has made room for the others.

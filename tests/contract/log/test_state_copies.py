"""The copies of a state in a replay, and `Reducer(copy=False)`. test_reducer_examples.py has more."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pytest

from journal import Envelope, Journal, Reducer
from journal.errors import InvalidOperationError

Open = Callable[..., Journal]
NOON = datetime(2026, 3, 28, 12, tzinfo=ZoneInfo("Europe/Berlin"))
NOBODY: list[str] = []


def store(j: Journal, *events: Any) -> None:
    j.append_all("s", [(str(number), event) for number, event in enumerate(events, j.sequence("s"))])


def store_unchecked(open_journal: Open, *events: Any) -> None:
    with open_journal() as without_reducer:
        store(without_reducer, *events)


@pytest.mark.slow
def test_rebuild_without_copies_encodes_the_state_once(open_journal: Open) -> None:
    copies: Counter[int] = Counter()

    class Item(msgspec.Struct):
        number: int

        def __post_init__(self) -> None:
            copies[self.number] += 1

    def add(items: list[Item], envelope: Envelope[Item]) -> list[Item]:
        items.append(envelope.data)
        return items

    store_unchecked(open_journal, *({"number": number} for number in range(600)))
    j = open_journal(events=Item, state=Reducer(list, add, list[Item], envelope=True, copy=False))
    loaded = j.load("s")

    assert [item.number for item in loaded.state] == list(range(600))
    assert (loaded.sequence, loaded.cursor) == (600, j.head())
    assert set(copies.values()) == {3}  # the event, the check of the last state, and the result of `load`


def test_apply_without_copies_may_modify_both_arguments(open_journal: Open) -> None:
    def take(taken: list[int], event: list[int]) -> list[int]:
        taken.append(event.pop())
        return taken

    reducer = Reducer(list, take, list[int], copy=False)
    j = open_journal(state=reducer)
    store(j, [1, 2], [3, 4])
    j.load("s").state.clear()

    assert j.load("s").state == [2, 4]
    assert j.load("s", before=j.head() + 1).state == [2, 4]
    assert [event.data for event in j.read("s")] == [[1, 2], [3, 4]]


@pytest.mark.parametrize(
    "item_type,apply,problem",
    [
        (tuple[int], lambda _, event: [event], r"\$\[0\] would read back as 'tuple'; convert it to 'tuple'"),
        (set[float], lambda _, event: [set(event)], r"\$\[0\]\[...\] would read back as 'float'"),
        (dict[int, int], lambda *_: [{"1": 1}], r"\$\[0\] would read back with other keys; convert them"),
        (set[datetime], lambda *_: [{NOON}], "without its time zone; convert it to UTC"),
        (list[int], lambda _, event: [event, event], r"\$\[1\] is the same object as at \$\[0\]; copy it"),
        (list[str], lambda *_: [NOBODY], r"\$\[0\] is a constant that other states share; copy it"),
    ],
)
@pytest.mark.invalid_input
def test_state_that_needs_a_copy_is_rejected_by_every_append(
    open_journal: Open, item_type: Any, apply: Any, problem: str
) -> None:
    with open_journal(state=Reducer(list, apply, list[item_type], copy=False)) as j:
        with pytest.raises(InvalidOperationError, match=f"{problem}.*or remove copy=False"):
            j.append("s", [1], op_id="1")
        with pytest.raises(InvalidOperationError, match=problem):
            store(j, [1], [2])
        with pytest.raises(InvalidOperationError, match=problem):
            j.append_across([("s", "1", [1]), ("t", "1", [2])])
        assert j.head() == 0


def test_replay_without_copies_refuses_a_last_state_that_needs_a_copy(open_journal: Open) -> None:
    store_unchecked(open_journal, [1], [2])
    j = open_journal(state=Reducer(list, lambda _, event: [event, event], list[list[int]], copy=False))

    with pytest.raises(InvalidOperationError, match=r"cannot apply event '1'.*the same object"):
        j.load("s")


def test_results_of_initial_and_upgrade_are_converted_without_copies(open_journal: Open) -> None:
    with open_journal(state=Reducer(list, lambda seen, event: seen | {event}, set[int], copy=False)) as j:
        store(j, 1)
        j.store.compact("s", j.head())
    reducer = Reducer(list, lambda seen, event: seen + (event,), tuple[int, ...], version=2, upgrade=list, copy=False)  # noqa: RUF005 - it needs a tuple
    j = open_journal(state=reducer)
    store(j, 2)

    assert j.load("s").state == (1, 2)


def last_number(state: float | str, event: Any) -> float | str:
    return str(state) if event == "format" else event


@pytest.mark.parametrize("earlier", ["nothing", "snapshot", "compaction"])
def test_deep_verify_reports_a_conversion_that_the_replay_missed(open_journal: Open, earlier: str) -> None:
    reducer = Reducer(float, last_number, float | str, snapshot_every=1, copy=False)
    with open_journal(state=reducer) as j:
        if earlier != "nothing":
            store(j, 0.5)
        if earlier == "compaction":
            j.store.compact("s", j.head())
    store_unchecked(open_journal, 1, "format")
    j = open_journal(state=reducer)

    assert j.load("s").state == "1"  # With copies, it would be "1.0".
    (finding,) = j.store.verify(deep=True)
    assert "would read back as 'float'" in finding.problem


@dataclass
class Customer:
    spent: int = 0
    discount = 0

    def __post_init__(self) -> None:
        if self.spent >= 100:
            self.discount = 10


def buy(customer: Customer, cents: int) -> Customer:
    customer.spent += cents - customer.discount
    return customer


@pytest.mark.parametrize("earlier", ["nothing", "snapshot", "compaction"])
def test_deep_verify_reports_a_state_that_differs_without_copies(open_journal: Open, earlier: str) -> None:
    reducer = Reducer(Customer, buy, Customer, snapshot_every=3 if earlier == "snapshot" else 100, copy=False)
    j = open_journal(state=reducer)
    store(j, 1)
    if earlier == "compaction":
        j.store.compact("s", j.head())
    store(j, 100)
    assert list(j.store.verify(deep=True)) == []
    store(j, 50)

    (finding,) = j.store.verify(deep=True)

    assert "event '2'" in finding.problem
    assert "Remove copy=False" in finding.problem


def test_deep_verify_accepts_a_set_whose_copy_has_another_order(open_journal: Open) -> None:
    def toggle(numbers: set[int], event: list[int]) -> set[int]:
        numbers ^= set(event)
        return numbers

    j = open_journal(state=Reducer(set, toggle, set[int], copy=False))
    store(j, [*range(9)], [*range(7)], [1])

    assert list(j.store.verify(deep=True)) == []


def test_state_without_copies_may_have_unset_fields(open_journal: Open) -> None:
    class Profile(msgspec.Struct):
        name: str | msgspec.UnsetType = msgspec.UNSET
        phone: str | msgspec.UnsetType = msgspec.UNSET

    j = open_journal(state=Reducer(Profile, lambda _, name: Profile(name), Profile, copy=False))
    store(j, "Ann")

    assert j.load("s").state == Profile("Ann")
    assert list(j.store.verify(deep=True)) == []


def test_deep_verify_reports_content_that_an_unchecked_copy_loses(open_journal: Open) -> None:
    store_unchecked(open_journal, "nan", "1")
    j = open_journal(state=Reducer(list, lambda numbers, text: [*numbers, float(text)], list[Any]))

    assert j.load("s").state == [None, 1.0]
    (finding,) = j.store.verify(deep=True)
    assert "is nan" in finding.problem


def test_replay_stops_soon_after_a_state_is_nested_too_deeply(open_journal: Open) -> None:
    store_unchecked(open_journal, *range(400))
    j = open_journal(state=Reducer(list, lambda state, _: [state], list[Any]))

    with pytest.raises(InvalidOperationError, match=r"cannot apply event '127'.*nested deeper"):
        j.load("s")


@pytest.mark.parametrize("copy", [True, False])
def test_failed_replay_names_the_event(open_journal: Open, copy: bool) -> None:
    store_unchecked(open_journal, 1, "two", 3)

    with pytest.raises(InvalidOperationError, match="cannot apply event '1'"):
        open_journal(state=Reducer(int, lambda total, event: total + event, int, copy=copy)).load("s")


def test_snapshot_stays_valid_when_copy_changes(open_journal: Open) -> None:
    for number, copy in enumerate([True, False, True]):
        with open_journal(state=Reducer(set, lambda seen, event: seen | {event}, set[int], copy=copy)) as j:
            store(j, number)
            j.store.compact("s", j.head())
            assert j.load("s").state == set(range(number + 1))

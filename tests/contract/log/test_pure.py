"""`Reducer(pure=True)`."""

from collections import Counter
from collections.abc import Callable
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pytest

from journal import Envelope, Journal, Reducer
from journal.errors import InvalidOperationError

Open = Callable[..., Journal]
NOON = datetime(2026, 3, 28, 12, tzinfo=ZoneInfo("Europe/Berlin"))


def store(j: Journal, *events: Any) -> None:
    j.append_all("s", [(str(number), event) for number, event in enumerate(events, j.sequence("s"))])


def test_rebuild_copies_each_item_at_most_twenty_times(open_journal: Open) -> None:
    copies: Counter[int] = Counter()

    class Item(msgspec.Struct):
        number: int

        def __post_init__(self) -> None:
            copies[self.number] += 1

    def add(state: dict[str, list[Item]], envelope: Envelope[Item]) -> dict[str, list[Item]]:
        return {"all": [*state.get("all", []), envelope.data], "last": [envelope.data]}

    with open_journal() as plain:
        store(plain, *({"number": number} for number in range(400)))
    j = open_journal(events=Item, state=Reducer(dict, add, dict[str, list[Item]], envelope=True, pure=True))
    loaded = j.load("s")

    assert [item.number for item in loaded.state["all"]] == list(range(400))
    assert (loaded.sequence, loaded.cursor) == (400, j.head())
    assert max(copies.values()) <= 20


@pytest.mark.parametrize(
    "item_type,apply,problem",
    [
        (Any, lambda state, event: state.append(event) or state, "modified"),
        (Any, lambda state, event: [*state, event.pop()], "modified"),
        (tuple[int], lambda _, event: [event], "read back exactly"),
        (set[int], lambda _, event: [event], "read back exactly"),
        (float, lambda _, event: event, "read back exactly"),
        (dict[int, int], lambda *_: [{"1": 1}], "read back exactly"),
        (datetime, lambda *_: [NOON], "read back exactly"),
        (set[datetime], lambda *_: [{NOON}], "read back exactly"),
    ],
)
def test_false_claim_is_rejected_by_every_append(open_journal: Open, item_type: Any, apply: Any, problem: str) -> None:
    with open_journal(state=Reducer(list, apply, list[item_type], pure=True)) as j:
        with pytest.raises(InvalidOperationError, match=f"{problem}.*remove pure=True"):
            j.append("s", [1], op_id="1")
        with pytest.raises(InvalidOperationError, match=problem):
            store(j, [1], [2])
        with pytest.raises(InvalidOperationError, match=problem):
            j.append_across([("s", "1", [1]), ("t", "1", [2])])
        assert j.head() == 0


def test_unchecked_events_that_modify_a_shared_list_give_the_usual_state(open_journal: Open) -> None:
    def apply(teams: dict[str, list[str]], event: str) -> dict[str, list[str]]:
        if event == "open":
            nobody: list[str] = []
            return {"red": nobody, "blue": nobody}
        if event == "sort":
            return {team: sorted(names) for team, names in teams.items()}
        teams["red"].append(event)
        return teams

    with open_journal() as plain:
        store(plain, "open", "bob", "ann", "sort")
    j = open_journal(state=Reducer(dict, apply, dict[str, list[str]], pure=True))

    assert j.load("s").state == {"red": ["ann", "bob"], "blue": []}


def test_unchecked_events_that_need_a_conversion_give_the_usual_state(open_journal: Open) -> None:
    with open_journal() as plain:
        store(plain, "1", "1")
    reducer = Reducer(dict, lambda seen, key: {key: seen.get(int(key), 0) + 1}, dict[int, int], pure=True)

    assert open_journal(state=reducer).load("s").state == {1: 2}


def test_deep_verify_reports_a_conversion_that_the_replay_missed(open_journal: Open) -> None:
    def apply(state: Any, event: Any) -> Any:
        return str(state) if event == "format" else event

    with open_journal() as plain:
        store(plain, 1, "format")
    j = open_journal(state=Reducer(float, apply, float | str, snapshot_every=1, pure=True))
    store(j, "format")

    assert "differs from a replay" in str(list(j.verify(deep=True)))


def test_failed_replay_names_the_event(open_journal: Open) -> None:
    with open_journal() as plain:
        store(plain, 1, "two", 3)

    with pytest.raises(InvalidOperationError, match="cannot apply event '1'"):
        open_journal(state=Reducer(int, lambda total, event: total + event, int, pure=True)).load("s")


def test_snapshot_stays_valid_when_pure_changes(open_journal: Open) -> None:
    for number, pure in enumerate([False, True, False]):
        with open_journal(state=Reducer(set, lambda seen, event: seen | {event}, set[int], pure=pure)) as j:
            store(j, number)
            j.compact("s", j.head())
            assert j.load("s").state == set(range(number + 1))

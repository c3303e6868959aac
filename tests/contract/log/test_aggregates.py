"""A reducer for each kind of stream."""

from collections.abc import Callable
from typing import Any
from uuid import UUID

import msgspec
import pytest
from msgspec.structs import replace

from journal import Journal, Reducer, Transaction
from journal.errors import CorruptRecordError, InvalidCompactionError, InvalidOperationError

Open = Callable[..., Journal]


class Paid(msgspec.Struct, tag="paid"):
    cents: int


class Named(msgspec.Struct, tag="named"):
    name: str


TOTALS = Reducer[int](int, lambda total, paid: total + paid.cents, int, snapshot_every=1, prefix="total:", events=Paid)
NAMES = Reducer[str](str, lambda _, named: named.name, str, snapshot_every=1, prefix="name:", events=Named)
COUNTS = Reducer[int](int, lambda count, _: count + 1, int, snapshot_every=1, events=Paid | Named)


def test_stream_uses_the_reducer_with_the_longest_prefix(open_journal: Open) -> None:
    j = open_journal(state=[COUNTS, TOTALS, NAMES])

    j.append_across([("total:1", "1", Paid(5)), ("name:1", "1", Named("Ann")), ("other", "1", Paid(7))])

    assert [j.load(stream).state for stream in ("total:1", "name:1", "other")] == [5, "Ann", 1]


def test_stream_name_is_a_plain_string() -> None:
    name: object = TOTALS.stream(UUID(int=1))

    assert (type(name), name) == (str, f"total:{UUID(int=1)}")


def test_stream_without_a_reducer_has_events_but_no_state(open_journal: Open) -> None:
    j = open_journal(state=[TOTALS, NAMES], events=Paid | Named)
    j.append("other", Paid(5), op_id="1")

    with pytest.raises(ValueError, match="'other' has no reducer"):
        j.load("other")
    assert list(j.store.verify(deep=True)) == []
    assert j.store.compact("other", 1) == 1


def pay(tx: Transaction, stream: str) -> None:
    tx.append(stream, Paid(5))


MISTYPED: dict[str, Callable[[Journal], object]] = {
    "append": lambda j: j.append("totl:1", Paid(5), op_id="1"),
    "append_across": lambda j: j.append_across([("total:1", "1", Paid(5)), ("totl:1", "1", Paid(5))]),
    "execute": lambda j: j.execute(pay, "totl:1", key="1"),
    "import_events": lambda j: j.store.import_events(
        [{"stream": "totl:1", "op_id": "1", "at": 10**18, "data": Paid(5)}]
    ),
}


@pytest.mark.parametrize("call", MISTYPED)
def test_stream_without_a_reducer_accepts_only_repeats_if_reducers_supply_the_types(
    open_journal: Open, call: str
) -> None:
    j = open_journal(state=TOTALS)
    with pytest.raises(InvalidOperationError, match=r"'totl:1': the stream has no reducer.*\['total:'\].*events="):
        MISTYPED[call](j)
    assert j.head() == 0
    j.close()

    j = open_journal(state=TOTALS, events=Paid)
    MISTYPED[call](j)
    j.close()

    j = open_journal(state=TOTALS)
    MISTYPED[call](j)
    assert j.sequence("totl:1") == 1


def test_hooks_receive_the_state_of_the_stream(open_journal: Open) -> None:
    states: set[object] = set()
    j = open_journal(state=[TOTALS, NAMES], events=Paid | Named, validate=lambda _, state: states.add(state))

    j.append_across([("total:1", "1", Paid(5)), ("name:1", "1", Named("Ann")), ("other", "1", Paid(7))])

    assert states == {0, "", None}


def test_event_of_another_aggregate_is_rejected(open_journal: Open) -> None:
    j = open_journal(state=[replace(COUNTS, events=Paid), NAMES])

    with pytest.raises(InvalidOperationError, match="events=Paid, which excludes Named"):
        j.append_all("other", [("1", Paid(5)), ("2", Named("Ann"))])
    assert j.head() == 0


@pytest.mark.parametrize(
    "options, error, message",
    [
        ({"state": [TOTALS, replace(NAMES, prefix="total:")]}, ValueError, "two reducers have the prefix 'total:'"),
        ({"state": [TOTALS, 1]}, TypeError, "list of them, not int"),
        ({"state": TOTALS, "events": Named}, TypeError, "events has Paid"),
        ({"state": [TOTALS, replace(COUNTS, events=object)]}, TypeError, "Add it to the events= of open"),
        ({"state": replace(TOTALS, events=[Paid])}, TypeError, "events must be a class"),
    ],
)
@pytest.mark.invalid_input
def test_invalid_reducers_are_rejected(open_journal: Open, options: Any, error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        open_journal(**options)


def test_stream_that_changes_its_reducer_is_replayed(open_journal: Open) -> None:
    j = open_journal(state=COUNTS)
    j.append("total:1", Paid(5), op_id="1")
    j.close()

    assert open_journal(state=[COUNTS, TOTALS]).load("total:1").state == 5


def test_compacted_stream_that_changes_its_reducer_needs_upgrade(open_journal: Open) -> None:
    j = open_journal(state=COUNTS)
    j.store.compact("total:1", j.append("total:1", Paid(5), op_id="1").position)
    j.close()
    j = open_journal(state=TOTALS)

    with pytest.raises(CorruptRecordError, match="from a reducer with the prefix ''"):
        j.load("total:1")
    j.close()
    assert open_journal(state=replace(TOTALS, version=2, upgrade=lambda count: count * 5)).load("total:1").state == 5


@pytest.mark.parametrize("other", [NAMES, COUNTS], ids=["no reducer", "shorter prefix"])
def test_process_without_the_reducer_cannot_compact_its_state_away(open_journal: Open, other: Reducer) -> None:
    j = open_journal(state=replace(TOTALS, snapshot_every=100))
    j.append("total:1", Paid(5), op_id="1")
    j.close()

    with pytest.raises(InvalidCompactionError, match="state="):
        open_journal(state=other).store.compact("total:1", 1)


def test_snapshot_of_a_shorter_prefix_does_not_allow_compaction(open_journal: Open) -> None:
    for number, reducer in enumerate([TOTALS, COUNTS, COUNTS]):
        j = open_journal(state=reducer)
        j.append("total:1", Paid(5), op_id=str(number))
        j.close()

    with pytest.raises(InvalidCompactionError, match="prefix 'total:'"):
        open_journal(state=COUNTS).store.compact("total:1", 1)

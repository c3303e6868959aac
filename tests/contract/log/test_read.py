"""Tests for `read`, `log`, `streams`, `sequence` and `head`."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from journal import Journal
from journal.errors import InvalidCursorError, InvalidOperationError
from tests.support.journals import accept


def fill(j: Journal) -> None:
    j.append("a", "a1", op_id="1")
    accept(j, "k")
    j.append("b", "b1", op_id="1")
    j.append("a", "a2", op_id="2")
    j.append("a", "a3", op_id="3")


def test_read_returns_all_operations_in_log_order(j: Journal) -> None:
    fill(j)

    assert [(c.position, c.stream, c.sequence, c.data) for c in j.read()] == [
        (1, "a", 1, "a1"),
        (4, "b", 1, "b1"),
        (5, "a", 2, "a2"),
        (6, "a", 3, "a3"),
    ]
    assert not any(c.repeated for c in j.read())


def test_read_filters_by_stream(j: Journal) -> None:
    fill(j)

    assert [c.data for c in j.read("a")] == ["a1", "a2", "a3"]
    assert [c.data for c in j.read(stream="b")] == ["b1"]
    assert list(j.read("unknown")) == []


@pytest.mark.parametrize(
    "after,expected",
    [
        (0, ["a1", "b1", "a2", "a3"]),
        (1, ["b1", "a2", "a3"]),
        (2, ["b1", "a2", "a3"]),
        (4, ["a2", "a3"]),
        (6, []),
    ],
)
def test_read_begins_after_the_cursor(j: Journal, after: int, expected: list[str]) -> None:
    fill(j)

    assert [c.data for c in j.read(after=after)] == expected
    assert [c.data for c in j.read("a", after=after)] == [name for name in expected if name.startswith("a")]


def test_read_ends_at_the_limit(j: Journal) -> None:
    fill(j)

    assert [c.data for c in j.read(limit=2)] == ["a1", "b1"]
    assert [c.data for c in j.read("a", after=1, limit=1)] == ["a2"]
    assert len(list(j.read(limit=1000))) == 4


@pytest.mark.parametrize("limit", [0, -1])
@pytest.mark.invalid_input
def test_limit_below_one_is_rejected(j: Journal, limit: int) -> None:
    fill(j)

    with pytest.raises(ValueError):
        list(j.read(limit=limit))


@pytest.mark.parametrize("after", [-1, 7, 1_000_000])
def test_out_of_range_cursor_raises_before_the_first_item(j: Journal, facade: Any, after: int) -> None:
    fill(j)

    if facade.is_async:
        items = j.read(after=after)
        with pytest.raises(InvalidCursorError) as caught:
            next(items)
    else:
        with pytest.raises(InvalidCursorError) as caught:
            j.read(after=after)

    assert (caught.value.cursor, caught.value.head) == (after, 6)


@pytest.mark.slow
def test_read_spans_multiple_pages_in_order(j: Journal) -> None:
    count = 3_000
    for first in range(0, count, 500):
        j.append_all(f"s{first % 1000}", [(str(index), index) for index in range(first, first + 500)])

    assert [c.data for c in j.read()] == list(range(count))
    assert [c.data for c in j.read("s500")] == [n for n in range(count) if n // 500 % 2]
    assert [c.position for c in j.read(after=1234, limit=700)] == list(range(1235, 1935))


def test_reader_can_write_while_it_reads(j: Journal) -> None:
    fill(j)

    for c in j.read(limit=4):
        j.append("copy", c.data, op_id=str(c.position))

    assert [c.data for c in j.read("copy")] == ["a1", "b1", "a2", "a3"]


def test_abandoned_iterator_does_not_block_write_or_close(j: Journal) -> None:
    fill(j)
    reader = iter(j.read())
    next(reader)
    j.append("a", "a4", op_id="4")

    j.close()


def test_streams_are_sorted(j: Journal) -> None:
    names = ["b", "a", "ä", "B", "a/b", "\U0001f600", "\uffff", "aa", "10", "9"]
    for op_id in ("1", "2"):
        for name in names:
            j.append(name, 1, op_id=op_id)

    assert j.streams() == sorted(names)


def test_effects_do_not_create_streams(j: Journal) -> None:
    accept(j, ("orders", 1))

    assert j.streams() == []


def test_head_is_the_last_position_of_any_kind(j: Journal) -> None:
    heads = [j.head()]
    j.append("s", 1, op_id="1")
    heads.append(j.head())
    accept(j, "k")
    heads.append(j.head())
    j.step("k", lambda: 1)
    heads.append(j.head())
    j.save_cursor("c", 3)
    list(j.read())
    j.store.stats()
    heads.append(j.head())

    assert heads == [0, 1, 3, 4, 4]


class New(msgspec.Struct):
    b: int


def test_undecodable_operation_error_has_position(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(events=dict[str, int])
    j.append("fine", {"b": 1}, op_id="1")
    j.append("old", {"a": 1}, op_id="1")
    j.append("fine", {"b": 2}, op_id="2")
    j.close()
    today = open_journal(events=New)

    with pytest.raises(InvalidOperationError) as caught:
        list(today.read())

    assert caught.value.position == 2
    assert [c.data for c in today.read("fine")] == [New(1), New(2)]
    assert [c.data for c in today.read(after=2)] == [New(2)]
    with pytest.raises(InvalidOperationError):
        today.recover(0, intents=lambda _: [])


def test_log_returns_every_record(j: Journal) -> None:
    fill(j)
    j.step("quote", lambda: 1)
    j.store.reset("b")

    found = list(j.store.log())

    assert [entry.position for entry in found] == list(range(1, j.head() + 1))
    assert [entry.kind for entry in found] == [
        "operation",
        "durability/effect",
        "durability/effect",
        "operation",
        "operation",
        "operation",
        "durability/step",
        "reset",
    ]
    assert [entry.fields["data"] for entry in found if entry.kind == "operation"] == ["a1", "b1", "a2", "a3"]
    assert list(j.store.log(after=3, limit=2)) == found[3:5]
    with pytest.raises(InvalidCursorError):
        next(j.store.log(after=9))


def test_sequence_survives_compaction_and_restarts_after_reset(j: Journal) -> None:
    fill(j)
    j.store.compact("a", j.head())
    assert [j.sequence(name) for name in ("a", "b", "unknown")] == [3, 1, 0]

    j.store.reset("a")
    assert j.sequence("a") == 0

"""`import_events`."""

import json
import operator
import tracemalloc
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, IdentityConflictError, Intent, Journal, Reducer
from journal.errors import InvalidOperationError, OperationRefusedError
from tests.support.stubs import Clock, Stub

Open = Callable[..., Journal]

PAST = 1_557_933_640_123_456_000
PAST_TEXT = "2019-05-15T17:20:40.123456+02:00"


@dataclass
class Paid:
    cents: int


@dataclass
class Refunded:
    cents: int


def row(number: int, **fields: Any) -> dict[str, Any]:
    return {"stream": "ann", "op_id": str(number), "at": PAST, "data": number} | fields


@pytest.mark.parametrize("at", [PAST, PAST_TEXT, datetime.fromisoformat(PAST_TEXT)])
def test_event_keeps_its_time_actor_and_metadata(j: Journal, clock: Clock, at: object) -> None:
    assert j.store.import_events([row(1, at=at, actor="bob", metadata={"ip": "::1", "$imported": "earlier"})]) == 1

    (event,) = j.read()
    assert (event.at_ns, event.actor, event.metadata) == (PAST, "bob", {"ip": "::1", "$imported": str(clock.now)})
    assert list(j.store.verify()) == []


@pytest.mark.parametrize(
    "at",
    [
        "2019-05-15 15:20:40.25+00",
        "2019-05-15 20:50:40.25+05:30",
        "2019-05-15T08:20:40,250-0700",
        "2019-05-15t15:20:40.250000000z",
        "20190515T152040.25Z",
        " 2019-05-15T15:20:40.25Z\r",
    ],
)
def test_each_iso_spelling_of_a_time_gives_that_time(j: Journal, at: str) -> None:
    j.store.import_events([row(1, at=at)])

    assert [event.at_ns for event in j.read()] == [1_557_933_640_250_000_000]


def test_repeats_are_skipped_and_reducer_sees_the_rest(open_journal: Open) -> None:
    j = open_journal(state=Reducer(int, operator.add, int))

    assert j.store.import_events([]) == 0
    assert j.store.import_events([row(1), row(2), row(1), row(3)]) == 3
    assert j.store.import_events([row(2, at=PAST + 1), row(4)]) == 1

    assert [(each.data, each.at_ns) for each in j.read()] == [(number, PAST) for number in (1, 2, 3, 4)]
    assert j.load("ann").state == 10


def test_stream_whose_rows_are_all_repeats_keeps_its_state(open_journal: Open) -> None:
    total = Reducer(int, operator.add, int)
    j = open_journal(state=total)
    j.store.import_events([row(1), row(2)])

    j.store.import_events([row(1), row(2), row(1, stream="bob")])

    assert j.load("ann").cursor == 2
    j.store.compact("ann", j.head())
    j.append("ann", 3, op_id="3")
    j.close()
    assert open_journal(state=total).load("ann").state == 6


def test_import_does_not_need_the_state_of_a_stream_whose_rows_are_all_repeats(open_journal: Open) -> None:
    j = open_journal()
    j.store.import_events([row(1)])
    j.store.compact("ann", j.head())  # No state is saved.
    j.close()
    j = open_journal(state=Reducer(int, operator.add, int))

    assert j.store.import_events([row(1), row(1, stream="bob")]) == 1


def test_import_does_not_bring_back_compacted_events(j: Journal) -> None:
    j.store.import_events([row(1)])
    j.store.compact("ann", j.head())

    assert j.store.import_events([row(1)]) == 0


@pytest.mark.parametrize(
    "bad, error, field",
    [
        (row(2, at=PAST // 10**9), ValueError, "at must"),
        (row(2, at=PAST // 10**6), ValueError, "at must"),
        (row(2, at=PAST // 10**3), ValueError, "at must"),
        (row(2, at=2**63), ValueError, "at must"),
        (row(2, at=1.5e18), ValueError, r"\$\.at"),
        (row(2, at="2019-05-15T15:20:40"), ValueError, "with a time zone.*not '2019-05-15T15:20:40'"),
        (row(2, at="2019-05-15 15:20:40.25"), ValueError, "with a time zone"),
        (row(2, at="2019-05-15+02:00"), ValueError, "with a time zone"),
        (row(2, at="05/06/2019 15:20:40+00"), ValueError, "ISO 8601"),
        (row(2, at=datetime.fromisoformat("2019-05-15")), ValueError, r"\$\.at"),
        (row(2, stream=""), ValueError, "stream"),
        (row(2, op_id=2), ValueError, "op_id"),
        (row(2, actor=None), ValueError, "actor"),
        (row(2, metadata={"attempt": 1}), ValueError, "metadata"),
        ({"stream": "ann", "op_id": "2", "at": PAST}, ValueError, "data"),
        (("ann", "2", PAST, 2), ValueError, "object"),
        (row(2, data="two"), InvalidOperationError, "value does not match the declared type"),
        (row(2, actor="eve"), OperationRefusedError, "authorize"),
        (row(1, data=2), IdentityConflictError, "different value"),
    ],
)
@pytest.mark.invalid_input
def test_bad_row_is_named_and_import_can_be_repeated(
    open_journal: Open, bad: Any, error: type[Exception], field: str
) -> None:
    j = open_journal(events=int, authorize=lambda actor, *_: actor != "eve")

    with pytest.raises(error, match=field) as caught:
        j.store.import_events([row(1), bad, row(3)])
    caught.match("event 2")

    j.store.import_events([row(1), row(2), row(3)])
    assert [each.data for each in j.read()] == [1, 2, 3]


def test_recovery_runs_only_the_effects_of_appended_events(j: Journal) -> None:
    sent: list[str] = []
    j.store.import_events([row(1)])
    j.append("ann", 2, op_id="2", metadata=next(j.read()).metadata)
    j.store.import_events([row(2), row(3)])
    last = j.head()

    def intents(event: Committed) -> Iterator[Intent]:
        yield Intent(event.effect_key("mail"), lambda: sent.append(event.op_id))

    assert j.recover(0, intents=intents) == int(last)
    assert sent == ["2"]


def test_export_keeps_the_classes_of_events(open_journal: Open) -> None:
    typed = open_journal(events=Paid | Refunded)
    typed.append_all("ann", [("1", Paid(5)), ("2", Refunded(5))])
    typed.close()
    lines = [json.dumps(vars(each)) for each in open_journal().read()]

    with journal.open(":memory:", events=Paid | Refunded) as copy:
        copy.store.import_events(map(json.loads, lines))

        assert [each.data for each in copy.read()] == [Paid(5), Refunded(5)]


@pytest.mark.slow
@pytest.mark.parametrize("count, size", [(600, 1_000), (12, 1_000_000)])
def test_memory_does_not_grow_with_the_number_of_events(j: Journal, count: int, size: int) -> None:
    def peak_bytes(numbers: range) -> int:
        tracemalloc.start()
        try:
            j.store.import_events(row(number, data="x" * size) for number in numbers)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    few = peak_bytes(range(count))
    assert peak_bytes(range(count, 4 * count)) < 1.5 * few


@pytest.mark.parametrize("size", [1, 100_000])
def test_lag_counts_from_the_import(path: Path, clock: Clock, size: int) -> None:
    metadata = {"k": "x" * min(size, 16_376)}  # at most 16 KiB of JSON
    with journal.open(path, create=True, clock=clock) as j:
        j.save_cursor("mail", 0)
        j.store.import_events([row(1, data="x" * size, metadata=metadata)])
        clock.advance(5 * 10**9)

        (cursor,) = j.admin.status().cursors

    assert (cursor.lag_seconds, cursor.is_stuck) == (5, False)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_passes_what_a_read_model_gets(j: Journal, concurrency: int) -> None:
    intents = Stub([])
    projected: list[Committed] = []
    j.store.import_events([row(1, data="x" * 100_000)])
    j.append("ann", 0, op_id="new")
    j.store.import_events([row(2)])

    with j.consumer("mail", intents=intents, start="beginning", concurrency=concurrency):
        j.wait_for_cursor("mail", 3)
    with j.projection("list", apply=projected.extend, checkpoint=lambda: len(projected)):
        j.wait_for_cursor("list", 3)

    assert [event.op_id for (event,) in intents.calls] == ["new"]
    assert [event.op_id for event in projected] == ["1", "new", "2"]


def test_restored_journal_has_no_effect_to_look_up(j: Journal, tmp_path: Path) -> None:
    j.store.import_events([row(1)])
    j.store.backup(tmp_path / "backup")

    with journal.open(tmp_path / "backup") as restored:
        assert restored.store.import_events([row(1), row(2)]) == 1
        assert restored.admin.restored() is not None
        assert restored.recover(0, intents=lambda _: pytest.fail("intents was called")) == int(restored.head())

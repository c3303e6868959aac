"""No commit has so many values of tags that it would time out."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import Struct

import journal
from journal import Journal, Tag
from journal._engine.log.tags import appending, building, marks
from journal.errors import InvalidOperationError
from tests.support.threads import BackgroundCall
from tests.support.usernames import WRITE_METHODS, write

Open = Callable[..., Journal]


class Issued(Struct, tag=True):
    codes: int


by_code = Tag("code", Issued, lambda event: map(str, range(event.codes)))
SERVICE: dict[str, Any] = {"events": Issued, "tags": [by_code]}


@pytest.fixture(autouse=True)
def limits_of_ten(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep these tests fast. `test_outbox_tags.py` reaches the real limit of a write."""
    monkeypatch.setattr(appending, "_EXTRA_VALUES_MAX", 10)
    monkeypatch.setattr(building, "_BUILD_ROWS", 10)


def rows(sizes: list[int]) -> list[dict[str, Any]]:
    return [
        {"stream": "codes", "op_id": str(number), "at": "2020-01-01T00:00:00Z", "data": Issued(size)}
        for number, size in enumerate(sizes)
    ]


def sizes_with(j: Journal, code: int) -> list[int]:
    return [event.data.codes for event in j.read(by_code(str(code)))]


def test_write_with_too_many_values_is_refused(open_journal: Open) -> None:
    j = open_journal(**SERVICE)

    for method in WRITE_METHODS:
        with pytest.raises(InvalidOperationError, match=r"tag 'code'.*over 10 values"):
            write(j, method, method, Issued(12))
        write(j, method, method, Issued(11))

    assert sizes_with(j, 0) == [11] * len(WRITE_METHODS)


def test_limit_counts_the_values_of_all_events_beyond_the_first_of_each(open_journal: Open) -> None:
    j = open_journal(**SERVICE)

    with pytest.raises(InvalidOperationError):
        j.append_all("codes", [(str(number), Issued(2)) for number in range(11)])
    assert len(j.append_all("codes", [(str(number), Issued(1)) for number in range(30)])) == 30


def test_import_divides_its_batches_and_stops_only_at_an_event_that_is_too_large(open_journal: Open) -> None:
    j = open_journal(**SERVICE)

    assert j.store.import_events(rows([9, 8, 7])) == 3
    with pytest.raises(InvalidOperationError, match="event 5 of the import"):
        j.store.import_events(rows([9, 8, 7, 6, 12]))

    assert sizes_with(j, 0) == [9, 8, 7, 6]


def test_build_limits_its_commits_even_within_one_event(open_journal: Open) -> None:
    sizes = [6, 4, 7, 25, 1]
    with open_journal(events=Issued) as old:
        old.store.import_events(rows(sizes))
    with open_journal(**SERVICE, readonly=True) as scanning:
        assert sizes_with(scanning, 0) == sizes
    j = open_journal(**SERVICE)
    before = j.store.stats().commits

    for code in range(25):
        assert sizes_with(j, code) == [size for size in sizes if code < size]

    assert j.store.stats().commits - before == 7  # One requires the tag. The others add 10, 7, 10, 10, 5 and 1 rows.
    assert list(j.store.verify(deep=True)) == []
    assert j.append("codes", Issued(25), op_id="3").repeated


@pytest.mark.lmdb
def test_reindex_between_the_commits_for_one_event_loses_no_value(path: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    split = marks.Backfill.split

    def split_around_reindex(backfill: marks.Backfill, size: int) -> Any:
        monkeypatch.setattr(marks.Backfill, "split", split)
        first, *others = split(backfill, size)
        yield first
        BackgroundCall(j.store.reindex).result()
        yield from others

    with journal.open(path, create=True, events=Issued) as old:
        old.store.import_events(rows([25]))
    monkeypatch.setattr(marks.Backfill, "split", split_around_reindex)

    with journal.open(path, **SERVICE) as j:
        assert [sizes_with(j, code) for code in range(25)] == [[25]] * 25

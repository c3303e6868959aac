"""What every store does for `Write.tags` and `read_tagged`, in the cases that the public API cannot arrange."""

import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal
from journal._base.codec.keys import encode_key
from journal._base.codec.payloads import decode_json
from journal._base.format.packing import digest, pack_u64
from journal._base.format.records import OperationRecord, PrunedRecord, StepRecord
from journal._base.format.tables import STREAMS, tag_value_key
from journal._base.storage import PAGE_BYTES_MAX, Conflict, Decision, OperationPage, Pending, Reader, Receipt, Write
from tests.support.threads import TIMEOUT_SECONDS

RED, BLUE = tag_value_key("colour", "red"), tag_value_key("colour", "blue")


@pytest.fixture(params=["memory", "lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def j(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Journal]:
    location: Any = {"memory": ":memory:", "lmdb": tmp_path / "journal"}.get(request.param)
    with journal.open(location or request.getfixturevalue("empty_postgres_journal"), create=True) as j:
        yield j


def event(op_id: str, payload: bytes = b"1") -> OperationRecord:
    return OperationRecord("s", 0, op_id, "", 1, digest(payload), payload)


def tagged(op_id: str, *keys: bytes, guards: dict[bytes, int] | None = None) -> Write:
    return Write(guards or {}, [event(op_id)], tags=[keys])


def commit_together(j: Journal, *requests: Write | Decision) -> Sequence[Any]:
    batch = list(map(Pending, requests))
    j._store.commit(lambda: batch, time.monotonic() + TIMEOUT_SECONDS)
    return [pending.result for pending in batch]


def read(reader: Reader, key: bytes, *, first: int = 1, limit: int = 100, backwards: bool = False) -> OperationPage:
    return reader.read_tagged(key + pack_u64(first), key + pack_u64(1_000), limit, backwards)


def positions(page: OperationPage) -> list[int]:
    return [decode_json(operation)[2] for operation in page.operations]


def test_rows_point_to_their_events_among_other_records(j: Journal) -> None:
    records: list[Any] = [StepRecord(encode_key("k"), 1, b"1"), event("a"), event("b"), event("c")]

    commit_together(j, Write({}, records, tags=[[RED, BLUE, RED], [], [RED]]))

    assert positions(read(j._store, RED)) == [2, 4]
    assert positions(read(j._store, BLUE)) == [2]
    assert [row and row.position for row in j._store.get([RED, BLUE])] == [4, 2]
    assert list(j.store.verify()) == []


def test_rejected_write_leaves_no_row_and_does_not_shift_later_rows(j: Journal) -> None:
    rejected = tagged("a", RED, guards={STREAMS + b"other": 7})

    commit_together(j, rejected, tagged("b", BLUE), tagged("c", BLUE))

    assert positions(read(j._store, RED)) == []
    assert j._store.get([RED]) == [None]
    assert positions(read(j._store, BLUE)) == [1, 2]


def test_guard_of_a_value_sees_an_earlier_write_of_the_same_commit(j: Journal) -> None:
    writes = [tagged("a", RED, guards={RED: 0}), tagged("b", BLUE, guards={BLUE: 0}), tagged("c", guards={RED: 0})]

    assert list(map(type, commit_together(j, *writes))) == [Receipt, Receipt, Conflict]


def test_decision_reads_the_rows_of_an_earlier_write_of_the_same_commit(j: Journal) -> None:
    decision = Decision(lambda reader, _: Write(answer=positions(read(reader, RED))))

    _, receipt = commit_together(j, tagged("a", RED), decision)

    assert receipt.write.answer == [1]


@pytest.mark.parametrize(
    "first, limit, backwards, expected",
    [
        (1, 2, False, ([1, 2], 2, False)),
        (1, 2, True, ([2, 3], 2, False)),
        (2, 3, False, ([2, 3], 3, True)),
        (2, 3, True, ([2, 3], 2, True)),
        (4, 3, True, ([], 0, True)),
    ],
)
def test_page_is_in_log_order_and_ends_at_its_last_row(
    j: Journal, first: int, limit: int, backwards: bool, expected: object
) -> None:
    commit_together(j, *(tagged(op_id, RED) for op_id in "abc"))

    page = read(j._store, RED, first=first, limit=limit, backwards=backwards)

    assert (positions(page), page.through, page.is_last) == expected


def test_pruned_events_are_left_out(j: Journal) -> None:
    commit_together(j, *(tagged(op_id, RED) for op_id in "abc"))
    commit_together(j, Write(rewrites=[(1, PrunedRecord(0, 1)), (2, PrunedRecord(0, 1))]))

    assert positions(read(j._store, RED)) == [3]
    assert read(j._store, RED, limit=1) == OperationPage([], 1, False, epochs=[] if j._store.is_remote else None)


@pytest.mark.parametrize("j", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)], indirect=True)
@pytest.mark.slow
def test_page_of_large_events_ends_early(j: Journal) -> None:
    large = b'"%b"' % (b"x" * (PAGE_BYTES_MAX // 2))
    commit_together(j, Write({}, [event(op_id, large) for op_id in "abc"], tags=[[RED]] * 3))

    pages = [read(j._store, RED), read(j._store, RED, backwards=True)]

    assert [(positions(page), page.through, page.is_last) for page in pages] == [([1, 2], 2, False), ([2, 3], 2, False)]

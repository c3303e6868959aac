"""The behaviour that every store shares."""

import json
import os
import random
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal._base.format.packing import digest, encode, pack_u64
from journal._base.format.records import (
    ACCEPTED,
    AT_MOST_ONCE,
    FAILED,
    INTENT,
    PRECEDING,
    CursorRow,
    OperationRecord,
    Phase,
    PrunedRecord,
    ResetRecord,
    StepRecord,
    StoredEffectEvent,
)
from journal._base.format.tables import CURSORS, EFFECTS, OPEN, PRUNED, STEPS, STREAMS, identity_key, index_keys
from journal._base.storage import (
    EMPTY_STREAM,
    PAGE_BYTES_MAX,
    Conflict,
    Decision,
    Pending,
    Reader,
    Receipt,
    Store,
    StoredRow,
    Write,
    prefix_end,
    read_together,
    scan_all,
    scan_range,
)

KEY = b"\x01key"


@pytest.fixture(params=["memory", "lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    location: Any = {"memory": ":memory:", "lmdb": tmp_path / "journal"}.get(request.param)
    url_fixture = "postgres_url" if request.param == "new-schema" else "empty_postgres_journal"
    with journal.open(location or request.getfixturevalue(url_fixture), create=True) as j:
        yield j._store
        if j._store.closed_reason is None:
            assert list(j.store.verify()) == []


def commit(store: Store, *requests: Write | Decision) -> list[Any]:
    batch = [Pending(request) for request in requests]
    store.commit(lambda: batch, time.monotonic() + 30)
    return [pending.result for pending in batch]


def operation(stream: str, op_id: str, epoch: int = 1) -> OperationRecord:
    payload = json.dumps(op_id).encode()
    return OperationRecord(stream, epoch, op_id, "ann", 5, digest(payload), payload)


def event(phase: Phase, previous: int = 0, key: bytes = KEY) -> StoredEffectEvent:
    return StoredEffectEvent(phase, key, 5, previous, 5, 1, AT_MOST_ONCE, 7)


def without(record: StoredEffectEvent) -> list[tuple[bytes, None]]:
    return [(key, None) for key in index_keys(record)]


def op_ids(store: Store, stream: str | None, after: int = 0) -> list[str]:
    found: list[str] = []
    while True:
        page = store.read_operations(stream, after, 2)
        assert len(page.operations) <= 2
        found += [json.loads(item)[3] for item in page.operations]
        if page.is_last:
            return found
        after = page.through


@pytest.mark.parametrize(
    "store", ["memory", "lmdb", pytest.param("new-schema", marks=pytest.mark.postgres)], indirect=True
)
def test_new_store_is_empty(store: Store) -> None:
    assert (store.head(), store.read_log(0, 10), op_ids(store, None)) == (0, [], [])
    assert (store.get([OPEN + KEY]), store.peek(EFFECTS + KEY), store.get([])) == ([None], None, [])
    assert (list(scan_all(store, OPEN)), store.last_operation("a", 0), store.is_restored) == ([], 0, False)


def test_store_assigns_positions_and_sequences(store: Store) -> None:
    writes = [[operation("a", "1"), operation("a", "2")], [operation("b", "3")], [operation("a", "4")]]

    receipts = commit(store, *[Write(records=records) for records in writes])

    assert [(receipt.position, receipt.sequences) for receipt in receipts] == [(1, [1, 2]), (3, [1]), (4, [3])]
    assert store.get([STREAMS + b"a"]) == [StoredRow(STREAMS + b"a", 4, None, pack_u64(3))]
    assert store.read_log(3, 10) == [StoredRow(b"", 4, replace(operation("a", "4"), sequence=3))]
    assert json.loads(store.read_operations("b", 0, 1).operations[0]) == ["b", 1, 3, "3", "ann", 5, "3", False, 1]


def test_guard_on_a_sequence_sees_the_earlier_writes_of_its_commit(store: Store) -> None:
    writes = [
        Write({STREAMS + b"a": EMPTY_STREAM - sequence}, [operation("a", str(number))])
        for number, sequence in enumerate([1, 0, 0, 1, 3])
    ]

    results = commit(store, Write(records=[operation("b", "1")]), *writes)

    assert list(map(type, results[1:])) == [Conflict, Receipt, Conflict, Receipt, Conflict]


def test_operations_are_read_by_stream_from_any_position(store: Store) -> None:
    commit(store, Write(records=[operation("a", name) for name in "123"]), Write(records=[event(INTENT)]))
    commit(store, Write(records=[operation("ab", "5")]), Write(records=[operation("a", "6")]))

    assert op_ids(store, None) == ["1", "2", "3", "5", "6"]
    assert op_ids(store, "a", after=1) == ["2", "3", "6"]
    assert [store.last_operation("a", through) for through in range(7)] == [0, 1, 2, 3, 3, 3, 6]
    assert [store.last_operation("a", 6, skip) for skip in range(6)] == [6, 3, 2, 1, 0, 0]
    assert [store.last_operation("a", 2, skip) for skip in range(3)] == [2, 1, 0]


def test_reset_restarts_the_sequence(store: Store) -> None:
    records: list[Any] = [operation("a", "1"), ResetRecord("a", 2, 5, 0), operation("a", "1", epoch=2)]

    *_, receipt = commit(store, *[Write(records=[record]) for record in records])

    assert (receipt.position, receipt.sequences) == (3, [1])
    assert [row and row.position for row in store.get([identity_key("a", n, "1") for n in (1, 2, 3)])] == [1, 3, None]


def test_failed_guard_writes_nothing_and_returns_the_current_rows(store: Store) -> None:
    guards = {EFFECTS + KEY: 0, OPEN + KEY: 0}
    loser = Write(guards, [event(INTENT)], [(CURSORS + b"c", b"\x01")])

    _, conflict, last = commit(store, Write(guards, [event(INTENT)]), loser, Write(records=[operation("a", "1")]))

    assert conflict == Conflict({EFFECTS + KEY: None, OPEN + KEY: StoredRow(OPEN + KEY, 1, event(INTENT))})
    assert (last.position, store.get([CURSORS + b"c"])) == (2, [None])


@pytest.mark.parametrize("position, expected", [(0, Conflict), (1, Receipt), (2, Conflict)])
def test_guard_needs_the_exact_position(store: Store, position: int, expected: type) -> None:
    commit(store, Write(records=[event(INTENT)]))

    (result,) = commit(store, Write({OPEN + KEY: position}, [event(ACCEPTED, 1)], without(event(INTENT))))

    assert type(result) is expected
    assert [bool(row) for row in store.get([EFFECTS + KEY, OPEN + KEY])] == [position == 1, position != 1]


def test_record_superseded_within_a_write_leaves_no_rows(store: Store) -> None:
    commit(store, Write(records=[event(INTENT)]))

    commit(store, Write({OPEN + KEY: 1}, [event(FAILED, 1), event(INTENT, PRECEDING)], without(event(INTENT))))

    rows = store.get([*index_keys(event(FAILED)), OPEN + KEY])
    assert {row.key: row.position for row in rows if row} == dict.fromkeys(index_keys(event(INTENT)), 3)


def test_batch_has_the_same_results_as_separate_commits(store: Store) -> None:
    choose, writes = random.Random(1).choice, []
    for number in range(200):
        stream, key = choose("aab"), KEY + b"%d" % (number // 6)
        append = Write(choose([{}, {OPEN + key: 0}]), [operation(stream, str(number))])
        intent = Write({OPEN + key: 0}, [event(INTENT, key=key)])
        cursor = Write(rows=[(CURSORS + stream.encode(), choose([None, encode(CursorRow(0, stream, number))]))])
        writes.append(choose([append, append, intent, cursor]))

    with journal.open(":memory:") as separate:
        assert commit(store, *writes) == [commit(separate._store, write)[0] for write in writes]
        for table in (CURSORS, OPEN, STREAMS):
            assert list(scan_all(store, table)) == list(scan_all(separate._store, table))


def test_conflicts_leave_no_gaps_in_positions_or_sequences(store: Store) -> None:
    commit(store, Write(records=[event(INTENT)]))
    absent, taken = {EFFECTS + KEY: 0}, {EFFECTS + KEY: 0, OPEN + KEY: 0}
    appends = [(taken, "a"), (absent, "b"), (absent, "a"), (taken, "c"), (absent, "b"), (taken, "a")]

    results = commit(store, *[Write(guards, [operation(name, str(n))]) for n, (guards, name) in enumerate(appends)])

    conflict = Conflict({EFFECTS + KEY: None, OPEN + KEY: StoredRow(OPEN + KEY, 1, event(INTENT))})
    places = [
        result if type(result) is Conflict else (result.position, min(result.sequences, default=0))
        for result in results
    ]
    assert places == [conflict, (2, 1), (3, 1), conflict, (4, 2), conflict]
    assert [(row.key[1:], row.position, row.value[-1]) for row in scan_all(store, STREAMS)] == [
        (b"a", 3, 1),
        (b"b", 4, 2),
    ]


def test_unconfirmed_reader_sees_later_commits(store: Store) -> None:
    reader = store.unconfirmed()
    assert reader.head() == 0
    commit(store, Write(records=[event(INTENT)]))
    assert reader.get([OPEN + KEY]) == store.get([OPEN + KEY])


def test_decisions_see_earlier_writes(store: Store) -> None:
    def increment(reader: Reader, _: object) -> Write:
        (row,) = reader.get([CURSORS + b"count"])
        count = (row.value[0] if row else 0) + 1
        return Write(rows=[(CURSORS + b"count", bytes([count]))], answer=count)

    assert [receipt.write.answer for receipt in commit(store, *[Decision(increment)] * 3)] == [1, 2, 3]
    commit(store, Write(rows=[(CURSORS + b"count", None)]))


@pytest.mark.parametrize("error", [ValueError("rejected"), SystemExit(3)])
def test_decision_that_raises_fails_alone(store: Store, error: BaseException) -> None:
    def reject(*_: object) -> Write:
        raise error

    first, second, third = commit(
        store, Write(records=[operation("a", "1")]), Decision(reject), Write(records=[operation("a", "2")])
    )

    assert (first.position, second, third.position) == (1, error, 2)


def test_data_row_has_the_head_after_its_write(store: Store) -> None:
    commit(store, Write(records=[operation("a", "1"), operation("a", "2")], rows=[(CURSORS + b"c", b"")]))

    assert store.get([CURSORS + b"c"]) == [StoredRow(CURSORS + b"c", 2)]
    commit(store, Write(rows=[(CURSORS + b"c", None), (CURSORS + b"absent", None)]))
    assert list(scan_all(store, CURSORS)) == []


def test_scan_is_sorted_by_bytes_and_bounded(store: Store) -> None:
    keys = [b"\x01a", b"\x01a\x00", b"\x01b", "\x01é".encode()]
    commit(store, *[Write(records=[event(INTENT, key=key)]) for key in reversed(keys)])

    assert [row.record.key for row in scan_all(store, OPEN)] == keys
    assert [row.record.key for row in store.scan(OPEN + keys[1], OPEN + keys[3], 10)] == keys[1:3]
    assert len(store.scan(OPEN, OPEN + b"\xff", 3)) == 3


@pytest.mark.parametrize("page", [1, 2, 10])
def test_backward_scan_is_the_reverse_of_a_scan(store: Store, page: int) -> None:
    keys = [b"\x01a", b"\x01a\x00", b"\x01b", "\x01é".encode()]
    commit(store, *[Write(records=[event(INTENT, key=key)]) for key in keys])
    bounds = [OPEN, *(OPEN + key for key in keys), OPEN + b"\x01aa", prefix_end(OPEN)]

    for start in bounds:
        for end in bounds:
            assert store.scan_back(start, end, page) == list(scan_range(store, start, end))[::-1][:page]
    assert [row.record.key for row in store.scan_back(OPEN, prefix_end(OPEN), page)] == keys[::-1][:page]


@pytest.mark.slow
def test_scan_goes_on_after_a_page_that_was_cut_short_by_its_size(store: Store) -> None:
    keys = [KEY + name for name in (b"a", b"b", b"c")]
    commit(store, Write(records=[StepRecord(key, 5, b"1" * (PAGE_BYTES_MAX // 2)) for key in keys]))

    assert [row.record.key for row in scan_all(store, STEPS)] == keys


def test_functions_that_read_together_may_read_more_than_once(store: Store) -> None:
    add_steps(store, 3)

    def count_steps(reader: Reader) -> int:
        return len(list(scan_range(reader, STEPS, prefix_end(STEPS), page=1)))

    assert read_together(store.unconfirmed(), lambda reader: reader.head(), count_steps) == [3, 3]


def test_rewrite_replaces_a_record_and_keeps_the_chain(store: Store) -> None:
    commit(store, Write(records=[StepRecord(KEY, 5, b"1")]), Write(records=[operation("a", "1")]))
    tombstone = PrunedRecord(1, 6, digest(STEPS + KEY))

    commit(store, Write(rows=[(STEPS + KEY, None)], rewrites=[(1, tombstone)]), Write(records=[operation("a", "2")]))

    assert [row and row.record for row in store.get([STEPS + KEY, PRUNED + digest(STEPS + KEY)])] == [None, tombstone]


def prune(store: Store, *positions: int, tombstone: int = 0) -> Write:
    """Return the write that prunes records, and deletes their rows."""
    records = [row for row in store.read_log(0, 100) if row.position in positions]
    rewrites = [(each, PrunedRecord(each, 6, bytes(16) if each == tombstone else None)) for each in positions]
    return Write(rows=[(key, None) for row in records for key in index_keys(row.record)], rewrites=rewrites)


def runs(store: Store) -> list[tuple[int, int]]:
    return [(row.record.first, row.position) for row in store.read_log(0, 100) if type(row.record) is PrunedRecord]


def add_steps(store: Store, count: int) -> None:
    commit(store, Write(records=[StepRecord(KEY + b"%d" % number, 5, b"1") for number in range(count)]))


@pytest.mark.parametrize("writes", ["2 3 4 5 6 7", "7 6 5 4 3 2", "4 2 6 3 7 5", "234567", "26 357 4"])
def test_pruned_records_merge_up_to_a_tombstone_or_the_last_record(store: Store, writes: str) -> None:
    add_steps(store, 7)

    commit(store, *[prune(store, *map(int, positions), tombstone=4) for positions in writes.split()])

    assert runs(store) == [(2, 4), (5, 6), (7, 7)]
    assert [row.position for row in store.read_log(2, 2)] == [4, 6]
    assert store.get([PRUNED + bytes(16)]) == [StoredRow(PRUNED + bytes(16), 4, PrunedRecord(2, 6, bytes(16)))]


def test_read_records_returns_the_run_that_covers_a_pruned_position(store: Store) -> None:
    add_steps(store, 7)
    commit(store, prune(store, 2, 3, 4))

    rows = store.read_records([1, 2, 4, 7])

    assert rows == [*store.read_log(0, 2), *store.read_log(3, 1), *store.read_log(6, 1)]
    assert [row.position for row in rows] == [1, 4, 4, 7]


def test_locate_returns_the_first_positions_of_each_range(store: Store) -> None:
    commit(store, Write(records=[StepRecord(b"\x01" + name, 5, b"1") for name in (b"b", b"a2", b"a1", b"a3")]))
    a, b, c = (STEPS + b"\x01" + name for name in (b"a", b"b", b"c"))

    found = store.locate([(b, c), (c, c + b"\x00"), (a, b)], 2)

    assert [list(rows.items()) for rows in found] == [[(b, 1)], [], [(a + b"1", 3), (a + b"2", 2)]]


def test_outdated_rewrites_leave_a_run_intact(store: Store) -> None:
    add_steps(store, 7)
    commit(store, prune(store, 4, tombstone=4))
    forget, late = prune(store, 4), prune(store, 1, 2)
    erase = Write(rewrites=[(position, StepRecord(KEY, 5, b"")) for position in (3, 5)])

    commit(store, prune(store, 2, 3, 5), forget, late, erase)

    assert runs(store) == [(1, 5)]


def test_conflicting_write_rewrites_nothing(store: Store) -> None:
    add_steps(store, 3)

    (result,) = commit(store, replace(prune(store, 1, 2), guards={OPEN + KEY: 1}))

    assert (result, runs(store)) == (Conflict({OPEN + KEY: None}), [])


@pytest.mark.parametrize("pruned", [(1,), (2, 3), (4,), (1, 2, 3, 4, 5)])
def test_pruned_operations_leave_their_stream(store: Store, pruned: tuple[int, ...]) -> None:
    commit(store, Write(records=[operation("a", name) for name in "1234"]), Write(records=[operation("b", "5")]))
    commit(store, Write(records=[operation("a", "6")]), Write(records=[operation("b", "7")]))

    commit(store, prune(store, *pruned))

    kept = [position for position in range(1, 8) if position not in pruned]
    assert op_ids(store, None) == list(map(str, kept))
    assert op_ids(store, "a") == [str(position) for position in kept if position not in (5, 7)]
    assert store.last_operation("a", 4) == max([position for position in kept if position <= 4], default=0)


def test_own_owner_is_alive(store: Store) -> None:
    status = store.owner_status(store.owner)

    assert status is not None
    assert (status.pid, status.is_silent) == (os.getpid(), False)


def test_closed_store_rejects_reads(store: Store) -> None:
    store.close()
    store.close()

    with pytest.raises(journal.errors.JournalClosedError):
        store.head()

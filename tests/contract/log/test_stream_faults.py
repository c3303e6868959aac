"""Reads, snapshots and retention with corrupt rows, concurrent calls and a full journal."""

from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import lmdb
import pytest
from msgspec.structs import replace

import journal
from journal import Journal
from journal._backends.lmdb.format import RANGES, log_key
from journal._base.format.packing import encode, pack_u64
from journal._base.format.records import CompactionRecord, DeletionRow
from journal._base.format.tables import DELETIONS, EPOCHS, FLOORS, STREAMS
from journal._base.storage import PAGE_RECORDS
from journal._engine.runtime import state_cache
from journal._ops.retention import pruning
from journal.errors import (
    CompactedCursorError,
    CorruptRecordError,
    EffectPrunedError,
    InvalidCompactionError,
    JournalFullError,
)
from tests.support.accounts import apply_entry, put, summing
from tests.support.journals import accept, data_file, leave_failed, leave_open
from tests.support.rows import before_call, commit
from tests.support.stubs import Stub

Corrupt = Callable[..., Journal]


@pytest.fixture
def j(path: Path) -> Iterator[Journal]:
    """Return a synchronous journal with three operations in stream `s`, and a snapshot after the second."""
    with journal.open(path, create=True, state=summing(snapshot_every=2)) as opened:
        put(opened, 1, 2, 3)
        yield opened


@pytest.fixture
def corrupt(j: Journal, path: Path) -> Iterator[Corrupt]:
    """Return a function that breaks the checksum of the first row with a prefix, and reopens the journal."""
    opened = [j]

    def corrupt_row(prefix: bytes, *, suffix: bytes = b"", **options: Any) -> Journal:
        j.close()
        with lmdb.open(str(data_file(path).parent), lib_version=0) as env, env.begin(write=True) as txn:
            key, value = next((bytes(k), bytes(v)) for k, v in txn.cursor() if bytes(k).startswith(prefix))
            txn.delete(key)
            txn.put(key + suffix, value[:-1] + bytes([value[-1] ^ 1]))
        opened.append(journal.open(path, **options))
        return opened[-1]

    yield corrupt_row
    opened[-1].close()


def rewrite(j: Journal, position: int, **fields: Any) -> None:
    """Change a record but keep its checksum valid."""
    (row,) = j._store.read_log(position - 1, 1)
    commit(j, rewrites=[(position, replace(row.record, **fields))])


def interrupt_compaction(j: Journal, floor: int, through: int) -> None:
    """Leave stream `s` as after a crash between the compaction record and the dropping of payloads."""
    rows = [(DELETIONS + b"s", encode(DeletionRow(0, through)))]
    commit(j, records=[CompactionRecord("s", 1, 0, 0, 0, floor, floor)], rows=rows)


def payloads(j: Journal) -> list[int]:
    return [entry.position for entry in j.store.log() if "data" in entry.fields]


def clear_state_cache(j: Journal) -> None:
    j._handle.hooks.states = state_cache.StateCache()


# Corruption


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_epoch_is_reported(j: Journal, corrupt: Corrupt) -> None:
    put(j, 4, stream="t")
    j.store.reset("t")
    j.store.compact("s", 1)
    j = corrupt(EPOCHS + b"t", state=summing())

    with pytest.raises(CorruptRecordError):
        list(j.read(after=1))
    with pytest.raises(CorruptRecordError):
        j.store.floor("t")
    assert {finding.table for finding in j.store.verify(deep=True)} == {"epochs"}


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_floor_is_reported(j: Journal, corrupt: Corrupt) -> None:
    j.store.compact("s", 1)
    j = corrupt(FLOORS)

    with pytest.raises(CorruptRecordError):
        j.save_cursor("reader", 0)
    assert {finding.table for finding in j.store.verify()} == {"floors"}


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_streams_raises_if_a_name_is_corrupt(corrupt: Corrupt) -> None:
    j = corrupt(STREAMS, suffix=b"x")

    with pytest.raises(CorruptRecordError):
        j.streams()


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_operation_of_earlier_epoch_is_reported(j: Journal, corrupt: Corrupt) -> None:
    j.store.reset("s")
    put(j, 4)
    j = corrupt(log_key(2))

    with pytest.raises(CorruptRecordError):
        list(j.read())
    with pytest.raises(CorruptRecordError):
        j.store.compact("s", 4)
    assert [entry.position for entry in j.store.log() if entry.kind == "corrupt"] == [2]


@pytest.mark.parametrize("payload", [b"", b"{"])
def test_missing_or_malformed_payload_is_corrupt(j: Journal, payload: bytes) -> None:
    rewrite(j, 2, payload=payload)

    with pytest.raises(CorruptRecordError):
        list(j.read())
    assert ("snapshots", 2) in [(finding.table, finding.position) for finding in j.store.verify(deep=True)]


def test_load_raises_if_stream_index_is_ahead_of_log(j: Journal) -> None:
    commit(j, rows=[(STREAMS + b"s", pack_u64(4))])

    with pytest.raises(CorruptRecordError, match="index is at 4"):
        j.load("s")


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_effects_are_not_pruned(j: Journal, corrupt: Corrupt) -> None:
    for key in ("bad intent", "bad proof", "valid"):
        accept(j, key)
    rewrite(j, 7, proof=b"{")
    j = corrupt(log_key(4))

    with pytest.raises(CorruptRecordError):
        j.store.prune_effects(older_than=timedelta(0))
    with pytest.raises(CorruptRecordError) as caught:
        j.store.history("bad intent")
    assert (caught.value.key, caught.value.position) == ("bad intent", 4)


@pytest.mark.lmdb
@pytest.mark.parametrize("key, error", [("charge", CorruptRecordError), (("s", 1, "2", "x"), InvalidCompactionError)])
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_open_effect_blocks_compaction(j: Journal, corrupt: Corrupt, key: Any, error: Any) -> None:
    leave_open(j, key)
    leave_open(j, ("t", 1, "2", "x"))
    j = corrupt(log_key(5))

    with pytest.raises(error) as caught:
        j.store.compact("s", 2)

    assert caught.value.key == key
    assert j.store.compact("s", 2, past_effects=[key], past_state=True) == 2


# Interrupted and concurrent calls


def test_interrupted_compaction_is_completed_by_the_next(j: Journal) -> None:
    interrupt_compaction(j, floor=2, through=2)

    j.store.compact("other", 0)

    assert (payloads(j), list(j.store.verify())) == ([3], [])


def test_pending_deletion_never_passes_the_floor(j: Journal) -> None:
    interrupt_compaction(j, floor=2, through=3)

    with pytest.raises(CorruptRecordError, match="above the floor"):
        j.store.compact("s", 2)
    assert payloads(j) == [1, 2, 3]


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_pending_deletion_in_corrupt_stream_stops_compaction(j: Journal, corrupt: Corrupt) -> None:
    put(j, 4, stream="t")
    put(j, 5, stream="u")
    interrupt_compaction(j, floor=2, through=2)
    j = corrupt(RANGES, state=summing())

    with pytest.raises(CorruptRecordError):
        j.store.compact("u", 5)
    assert payloads(j) == [1, 2, 3, 4, 5]


def test_compaction_can_be_overtaken_by_another(j: Journal) -> None:
    before_call(j, "read_operations", lambda: j.store.compact("s", 3))

    assert j.store.compact("s", 1) == 3
    assert (payloads(j), list(j.store.verify())) == ([], [])


@pytest.mark.parametrize("action, balance", [(lambda j: j.store.compact("s", 3), 6), (lambda j: j.store.reset("s"), 0)])
def test_load_restarts_if_operations_are_dropped_concurrently(
    j: Journal, action: Any, balance: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.log.snapshots._AHEAD_RECORDS", 0)  # so that PostgreSQL needs a second read
    clear_state_cache(j)
    before_call(j, "read_operations", lambda: (action(j), j.store.compact("s", 3)))

    assert j.load("s").state.balance == balance


def test_history_of_concurrently_pruned_effect_is_not_corrupt(j: Journal) -> None:
    accept(j, "k")
    before_call(j, "read_log", lambda: j.store.prune_effects(older_than=timedelta(0)))

    with pytest.raises(EffectPrunedError):
        j.store.history("k")


def test_history_of_concurrently_pruned_cleared_key_is_empty(j: Journal) -> None:
    accept(j, "k")
    j.clear_effect("k", reason="send again")
    before_call(j, "read_log", lambda: j.store.prune_effects(older_than=timedelta(0)))

    assert j.store.history("k") == []


def test_read_raises_if_stream_is_compacted_after_the_call(j: Journal) -> None:
    reading = j.read()
    j.store.compact("s", 2)

    with pytest.raises(CompactedCursorError):
        next(reading)


def test_effect_that_changes_during_pruning_is_kept(j: Journal) -> None:
    def keep(_: object) -> bool:
        j.clear_effect("k", reason="send again")
        accept(j, "k", "second")
        return False

    accept(j, "k")

    assert j.store.prune_effects(older_than=timedelta(0), keep=keep) == 0
    assert [record.proof for record in j.effects()] == ["second"]


def test_unfinished_lists_effect_that_is_retried_concurrently(j: Journal) -> None:
    leave_failed(j, "k")
    before_call(j, "scan", lambda: leave_open(j, "k"), skip=1)

    assert [(record.key, record.phase) for record in j.unfinished()] == [("k", "intent")]


# Limits


@pytest.mark.parametrize(
    "call",
    [lambda j: j.store.compact("s", 3), lambda j: j.store.prune_effects(older_than=timedelta(0))],
    ids=["compact", "prune"],
)
def test_cleanup_raises_if_smallest_transaction_does_not_fit(j: Journal, call: Any) -> None:
    accept(j, "k")
    with pytest.MonkeyPatch.context() as patch:
        attempts = Stub(j._store.commit, JournalFullError("journal", "the disk is full"))
        patch.setattr(j._store, "commit", attempts)
        with pytest.raises(JournalFullError):
            call(j)

    assert attempts.count > 2
    assert call(j) > 0
    assert list(j.store.verify()) == []


def test_pruning_splits_transactions_by_number_of_events(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pruning, "PRUNE_EVENTS_MAX", 2)
    for key in "abc":
        accept(j, key)
    before = j.store.stats().commits

    assert j.store.prune_effects(older_than=timedelta(0)) == 3
    assert j.store.stats().commits >= before + 3


def test_append_catches_up_from_distant_cached_state(j: Journal) -> None:
    stale = j._handle.hooks.states
    clear_state_cache(j)
    j.append_all("s", [(f"op-{n}", {"n": 1}) for n in range(PAGE_RECORDS + 1)])
    j._handle.hooks.states = stale

    put(j, 4)

    assert j.load("s").state.balance == 10 + PAGE_RECORDS + 1


def test_evicted_state_is_recomputed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_cache, "STATES_MAX", 1)
    apply = Stub(apply_entry)
    with journal.open(":memory:", state=summing(apply=apply)) as j:
        put(j, 1)
        put(j, 2, stream="t")

        assert (j.load("t").state.balance, apply.count) == (2, 2)
        assert (j.load("s").state.balance, apply.count) == (1, 3)


def test_evicted_epoch_is_read_again(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.log.hooks.EPOCHS_CACHED_MAX", 1)
    put(j, 1, stream="t")
    for stream in "st":
        j.store.reset(stream)

    results = [j.append(stream, {"n": 1}, op_id="1") for stream in "sts"]

    assert [(result.epoch, result.repeated) for result in results] == [(2, False), (2, False), (2, True)]


@pytest.mark.slow
def test_long_keys_with_common_prefix_stay_sorted_across_pages(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._base.storage.PAGE_RECORDS", 2)
    keys = sorted(["a", "z", *("x" * length + end for length in (477, 478, 479, 600) for end in ("", *"abcde"))])
    for number, key in enumerate(keys):
        (accept if number % 3 else leave_open)(j, key)

    for number, key in enumerate(keys, 1):
        assert [record.key for record in j.effects(after=key)] == keys[number:]
        assert [record.key for record in j.effects(prefix=key)] == [other for other in keys if other.startswith(key)]

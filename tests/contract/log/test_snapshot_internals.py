"""Snapshot tests that read or alter the store through private interfaces."""

from collections.abc import Callable
from typing import Any
from unittest import mock

import msgspec
import pytest

import journal
from journal import AlreadyCommitted, IdentityConflictError, Journal, Reducer, SequenceConflictError
from journal._base.format.records import CompactionRecord
from journal.errors import CorruptRecordError
from journal.values import Loaded
from tests.support.accounts import Account, apply_entry, put, summing
from tests.support.rows import commit, save_snapshot, snapshot_of

Open = Callable[..., Journal]


def compact_records(j: Journal, floor: int) -> None:
    """Write a compaction record directly, without saving a snapshot."""
    commit(j, records=[CompactionRecord("s", 1, 0, 0, 0, floor, floor)])


@pytest.mark.parametrize("every", [1, 2, 5, 100])
def test_snapshot_is_saved_every_n_operations(open_journal: Open, every: int) -> None:
    j = open_journal(state=summing(snapshot_every=every))
    put(j, *range(100, 107))

    row = snapshot_of(j)

    assert (0 if row is None else row.sequence) == 7 // every * every
    assert row is None or (row.position, row.epoch, row.version) == (row.sequence, 1, 1)
    assert j.head() == 7


def test_append_all_saves_snapshot_at_last_operation(open_journal: Open) -> None:
    j = open_journal(state=summing(snapshot_every=2))
    j.append_all("s", [(str(n), {"n": n}) for n in range(5)])

    row = snapshot_of(j)

    assert row is not None
    assert (row.sequence, row.position) == (5, 5)


def test_version_change_rebuilds_state(open_journal: Open) -> None:
    j = open_journal(state=summing(snapshot_every=2))
    put(j, 1, 2, 3)
    j.close()

    def double(account: Account, entry: Any) -> Account:
        return apply_entry(apply_entry(account, entry), entry)

    j = open_journal(state=summing(apply=double, version=2, snapshot_every=2))
    put(j, 4)

    assert j.load("s").state.balance == 20
    row = snapshot_of(j)
    assert row is not None
    assert (row.version, row.sequence) == (2, 4)


def test_snapshot_that_does_not_decode_is_rebuilt(open_journal: Open) -> None:
    j = open_journal(state=summing(snapshot_every=2))
    put(j, 1, 2, 3)
    j.close()
    counting = Reducer(lambda: 0, lambda state, entry: state + entry["n"], int, snapshot_every=100)
    j = open_journal(state=counting)

    assert j.load("s").state == 6
    put(j, 4)
    row = snapshot_of(j)
    assert row is not None
    assert (row.sequence, row.state) == (4, b"10")


def test_corrupt_snapshot_is_rebuilt(open_journal: Open) -> None:
    j = open_journal(state=summing(snapshot_every=2))
    put(j, 1, 2, 3)
    save_snapshot(j, "not a snapshot")
    j.close()
    j = open_journal(state=summing(snapshot_every=2))

    assert j.load("s").state.balance == 6
    put(j, 4)
    row = snapshot_of(j)
    assert row is not None
    assert row.sequence == 4


def test_state_survives_compaction(open_journal: Open) -> None:
    j = open_journal(state=summing(snapshot_every=2))
    put(j, 1, 2, 3)
    compact_records(j, 2)
    j.close()
    j = open_journal(state=summing(snapshot_every=2))

    assert j.load("s").state == Account(6, [1, 2, 3])


@pytest.mark.parametrize("mode", ["version", "type", "corrupt", "none"])
def test_compacted_stream_without_usable_snapshot_raises(open_journal: Open, mode: str) -> None:
    j = open_journal(state=None if mode == "none" else summing(snapshot_every=2))
    put(j, 1, 2, 3)
    compact_records(j, 2)
    if mode == "corrupt":
        save_snapshot(j, "not a snapshot")
    j.close()
    other = Reducer(lambda: 0, lambda state, entry: state + entry["n"], int)
    j = open_journal(state={"version": summing(version=2), "type": other}.get(mode, summing()))

    with pytest.raises(CorruptRecordError) as caught:
        j.load("s")
    with pytest.raises(CorruptRecordError):
        put(j, 4)

    assert caught.value.stream == "s"
    assert j.append("s", {"n": 3}, op_id="3") == msgspec.structs.replace(next(j.read(after=2)), repeated=True)
    with pytest.raises(IdentityConflictError):
        j.append("s", {"n": 4}, op_id="3")
    with pytest.raises(SequenceConflictError):
        j.append("s", {"n": 4}, op_id="4", expected=1)
    put(j, 5, stream="t")
    assert j.load("t").state is not None


def test_snapshot_below_floor_is_unusable(open_journal: Open) -> None:
    j = open_journal(state=summing(snapshot_every=2))
    put(j, 1, 2, 3)
    compact_records(j, 3)
    j.close()
    j = open_journal(state=summing())

    with pytest.raises(CorruptRecordError):
        j.load("s")
    with pytest.raises(CorruptRecordError):
        put(j, 4)
    assert isinstance(j.append("s", {"n": 3}, op_id="3"), AlreadyCommitted)


def test_cached_state_below_floor_is_ignored(open_journal: Open) -> None:
    j: Any = open_journal(state=summing(snapshot_every=100))
    put(j, 1, 2)
    cache = j._handle.hooks.states
    old = cache.get("s")
    put(j, 3, 4)
    row = snapshot_of(j)
    assert row is not None
    save_snapshot(j, msgspec.structs.replace(row, sequence=4, position=4, state=b'{"balance":1000}'))
    compact_records(j, 4)
    put(j, 5)
    cache._states["s"] = old

    assert j.load("s").state.balance == 1005
    cache._states["s"] = old
    put(j, 6)
    assert j.load("s").state.balance == 1011


def test_reset_invalidates_cache_and_snapshot(open_journal: Open) -> None:
    j: Any = open_journal(state=summing(snapshot_every=2))
    put(j, 1, 2, 3)
    old = snapshot_of(j)
    j.store.reset("s")

    assert j.load("s") == Loaded(Account(), journal.values.Cursor(0), 0)
    save_snapshot(j, old)
    put(j, 5)
    assert j.load("s") == Loaded(Account(5, [5]), journal.values.Cursor(5), 1)
    j.close()
    assert open_journal(state=summing()).load("s") == Loaded(Account(5, [5]), journal.values.Cursor(5), 1)


def test_deep_verify_detects_snapshot_that_differs_from_replay(open_journal: Open) -> None:
    j: Any = open_journal(state=summing(snapshot_every=2))
    put(j, 1, 2, 3)
    assert list(j.store.verify(deep=True)) == []
    row = snapshot_of(j)
    assert row is not None
    wrong = msgspec.structs.replace(row, state=b'{"balance":1000}')
    save_snapshot(j, wrong)

    found = list(j.store.verify(deep=True))

    assert list(j.store.verify()) == []
    assert [(finding.table, finding.position) for finding in found] == [("snapshots", 2)]


@pytest.mark.parametrize("later", [(), (3,)], ids=["before the next event", "after it"])
def test_deep_verify_detects_compacted_state_at_a_wrong_position(open_journal: Open, later: tuple[int, ...]) -> None:
    j = open_journal(state=summing())
    put(j, 1, 2)
    j.store.compact("s", 2)
    row = snapshot_of(j)
    assert row is not None
    save_snapshot(j, msgspec.structs.replace(row, position=5))
    put(j, *later)

    (finding,) = j.store.verify(deep=True)

    assert (finding.table, finding.position) == ("snapshots", 2)
    assert "its snapshot has the position 5" in finding.problem


@pytest.mark.parametrize("count", [2, 300])
def test_append_catches_up_with_operations_from_another_process(open_journal: Open, count: int) -> None:
    j = open_journal(state=Reducer(int, lambda total, number: total + number, int))
    j.append("s", 1, op_id="first")
    with mock.patch.object(type(j._handle.hooks.states), "put"):
        j.append_all("s", [(str(number), 1) for number in range(count)])
    j.append("s", 1, op_id="last")

    assert j.load("s").state == count + 2

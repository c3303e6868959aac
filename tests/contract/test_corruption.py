"""Invalid data files and corrupt records."""

import pickle
import shutil
import zlib
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import lmdb
import msgspec
import pytest

import journal
from journal import Accepted, EffectUnresolvedError, Intent, Journal, JournalError
from journal._backends.lmdb.format import BODY, decode_value, encode_body, log_key
from journal.errors import CorruptRecordError, UnsupportedFormatError
from tests.support.journals import accept, data_file, leave_open
from tests.support.lmdb_files import read_rows, write_rows
from tests.support.peer import Peer
from tests.support.platforms import changes_open_files
from tests.support.stubs import Boom, Stub, unused

pytestmark = [pytest.mark.lmdb, pytest.mark.no_mirror(reason="they damage the data file")]

Open = Callable[..., Journal]


def snapshot(path: Path) -> dict[str, bytes]:
    return {str(file.relative_to(path)): file.read_bytes() for file in sorted(path.rglob("*")) if file.is_file()}


def fill(open_journal: Open) -> None:
    j = open_journal()
    j.append_all("s", [(str(index), "x" * 2000) for index in range(300)])
    accept(j, "k", "m-1")
    j.close()


# Invalid files


@pytest.mark.parametrize("create", [True, False])
def test_unrelated_directory_is_rejected_unmodified(path: Path, create: bool) -> None:
    path.mkdir()
    (path / "notes.txt").write_text("something else")

    with pytest.raises(UnsupportedFormatError):
        journal.open(path, create=create)

    assert snapshot(path) == {"notes.txt": b"something else"}


@pytest.mark.parametrize("filled", [True, False])
def test_unrelated_lmdb_database_is_rejected_unmodified(path: Path, filled: bool) -> None:
    with lmdb.open(str(path), lib_version=0, max_dbs=2) as environment:
        if filled:
            with environment.begin(write=True) as txn:
                txn.put(b"key", b"value")
    before = data_file(path).read_bytes()

    with pytest.raises(UnsupportedFormatError):
        journal.open(path)

    assert data_file(path).read_bytes() == before
    with lmdb.open(str(path), lib_version=0, max_dbs=2) as environment, environment.begin() as txn:
        assert txn.get(b"key") == (b"value" if filled else None)


@pytest.mark.parametrize(
    "content",
    [b"", b"\x00" * 4096, b"\x00" * 65536, b"garbage " * 4096, b"x"],
    ids=["empty", "zero page", "zero pages", "garbage", "one byte"],
)
@pytest.mark.parametrize("create", [True, False])
def test_invalid_data_file_is_rejected_unmodified(open_journal: Open, path: Path, content: bytes, create: bool) -> None:
    fill(open_journal)
    data_file(path).write_bytes(content)

    for _ in range(2):
        with pytest.raises(UnsupportedFormatError):
            journal.open(path, create=create)

    assert data_file(path).read_bytes() == content


@pytest.mark.parametrize("create", [True, False])
def test_missing_data_file_is_not_recreated(open_journal: Open, path: Path, create: bool) -> None:
    fill(open_journal)
    data_file(path).unlink()

    for _ in range(2):
        with pytest.raises((UnsupportedFormatError, FileNotFoundError)):
            journal.open(path, create=create)

    assert list(path.rglob("data.mdb")) == []


@pytest.mark.slow
@pytest.mark.parametrize("kept", [1, 4095, 4096, 8192, 12288, 0.25, 0.5, 0.75, -4096, -1])
def test_truncated_data_file_is_rejected_without_a_crash(
    open_journal: Open, path: Path, start_peer: Callable[..., Peer], kept: Any
) -> None:
    """Reading a missing page would raise SIGBUS. Opening may succeed if only unused pages were lost."""
    fill(open_journal)
    file = data_file(path)
    original = file.read_bytes()
    size = int(len(original) * kept) if isinstance(kept, float) else kept % len(original)
    file.write_bytes(original[:size])
    peer = start_peer("look")
    message = peer.expect("raised", "looked")

    if message["event"] == "raised":
        assert message["error"] == "UnsupportedFormatError"
        assert file.read_bytes() == original[:size]
    else:
        assert size > 12288
        assert len(message["operations"]) == 300
        assert message["records"] == [["k", "accepted", 1, "m-1"]]


@pytest.mark.slow
@pytest.mark.parametrize("readonly", [True, False])
def test_file_with_only_meta_pages_is_rejected(
    open_journal: Open, path: Path, start_peer: Callable[..., Peer], readonly: bool
) -> None:
    fill(open_journal)
    file = data_file(path)
    file.write_bytes(file.read_bytes()[: 2 * 4096])
    peer = start_peer("look", options={"readonly": readonly})

    assert peer.expect("raised")["error"] == "UnsupportedFormatError"


def test_newer_format_is_rejected_unmodified(open_journal: Open, path: Path) -> None:
    fill(open_journal)
    with lmdb.open(str(path), lib_version=0) as environment, environment.begin(write=True) as txn:
        row = txn.get(b"\x01journal")
        assert row is not None
        version, *rest = msgspec.msgpack.decode(row[:-4])
        content = msgspec.msgpack.encode([version + 1, *rest])
        txn.put(b"\x01journal", content + zlib.crc32(content, zlib.crc32(b"\x01journal")).to_bytes(4, "little"))
    before = data_file(path).read_bytes()

    for options in ({}, {"create": True}, {"readonly": True}):
        with pytest.raises(UnsupportedFormatError) as caught:
            journal.open(path, **options)
        for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
            assert str(version + 1) in str(error.found)
            assert str(version) in str(error.supported)
        assert str(version + 1) in str(caught.value)

    assert data_file(path).read_bytes() == before


def test_open_succeeds_after_data_file_is_restored(open_journal: Open, path: Path) -> None:
    fill(open_journal)
    file = data_file(path)
    original = file.read_bytes()
    file.write_bytes(b"")
    with pytest.raises(UnsupportedFormatError):
        journal.open(path)
    file.write_bytes(original)

    assert open_journal().get_effect("k") is not None


# Files changed while open


@changes_open_files
def test_commit_fails_after_data_file_is_deleted(j: Journal, path: Path) -> None:
    accept(j, "k")
    data_file(path).unlink()
    run = unused()

    with pytest.raises((JournalError, OSError)):
        j.append("s", 1, op_id="1")
    with pytest.raises((JournalError, OSError)):
        j.effect("new", run=run, reconcile=unused())

    assert run.count == 0


@changes_open_files
def test_commit_fails_after_data_file_is_replaced(open_journal: Open, path: Path, tmp_path: Path) -> None:
    j = open_journal()
    accept(j, "k")
    file = data_file(path)
    copy = tmp_path / "copy.mdb"
    shutil.copyfile(file, copy)
    copy.rename(file)
    before = file.read_bytes()
    run = unused()

    with pytest.raises((JournalError, OSError)):
        j.append("s", 1, op_id="1")
    with pytest.raises((JournalError, OSError)):
        j.effect("new", run=run, reconcile=unused())

    assert run.count == 0
    assert file.read_bytes() == before


@changes_open_files
def test_file_deleted_during_run_raises_outcome_unrecorded(j: Journal, path: Path) -> None:
    run = Stub(lambda: data_file(path).unlink())

    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=run, reconcile=unused())

    assert (caught.value.key, caught.value.reason) == ("k", "outcome-unrecorded")
    assert caught.value.__cause__ is not None
    with pytest.raises((JournalError, OSError)):
        j.effect("k", run=run, reconcile=Stub("m-1"))
    assert run.count == 1


# Corrupt records


def corrupt(path: Path, marker: str) -> None:
    """Overwrite every occurrence of `marker` in the data file with invalid UTF-8."""
    file = data_file(path)
    content = file.read_bytes()
    assert marker.encode() in content
    file.write_bytes(content.replace(marker.encode(), b"\xff" * len(marker)))


@pytest.fixture
def corrupt_journal(open_journal: Open, path: Path) -> Journal:
    """Return a journal with a corrupt operation, proof, error text and step result."""
    j = open_journal()
    j.append("bad", "first", op_id="1")
    j.append("bad", "PAYLOAD-MARKER-0123456789", op_id="2")
    j.append("fine", "third", op_id="1")
    accept(j, "bad", "PROOF-MARKER-0123456789")
    accept(j, "fine", "m-1")
    leave_open(j, "open")
    leave_open(j, "bad-open", Boom("ERROR-MARKER-0123456789"))
    j.step("bad", lambda: "STEP-MARKER-0123456789")
    j.close()
    corrupt(path, "PAYLOAD-MARKER-0123456789")
    corrupt(path, "ERROR-MARKER-0123456789")
    corrupt(path, "STEP-MARKER-0123456789")
    corrupt(path, "PROOF-MARKER-0123456789")
    return open_journal()


def test_corrupt_effect_raises_and_does_not_run(corrupt_journal: Journal) -> None:
    called = unused()

    for call in (
        lambda: corrupt_journal.effect("bad", run=called, reconcile=called),
        lambda: corrupt_journal.get_effect("bad"),
    ):
        with pytest.raises(CorruptRecordError) as caught:
            call()
        for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
            assert (error.key, error.position) == ("bad", 5)

    assert called.count == 0


def test_corrupt_effect_blocks_its_own_key_only(corrupt_journal: Journal) -> None:
    assert corrupt_journal.effect("fine", run=unused(), reconcile=unused()) == Accepted("m-1", "run")
    assert corrupt_journal.effect("open", run=unused(), reconcile=Stub("m-2")) == Accepted("m-2", "reconcile")
    assert corrupt_journal.effect("new", run=lambda: 1, reconcile=unused()) == Accepted(1, "run")
    assert corrupt_journal.step("new", lambda: 1) == 1


@pytest.mark.parametrize("guarantee", ["at_most_once", "idempotent"])
def test_corrupt_open_effect_is_not_run_or_reconciled(corrupt_journal: Journal, guarantee: str) -> None:
    called = unused()

    with pytest.raises(CorruptRecordError) as caught:
        if guarantee == "idempotent":
            corrupt_journal.run_effect("bad-open", called)
        else:
            corrupt_journal.effect("bad-open", run=called, reconcile=called)

    assert caught.value.key == "bad-open"
    assert called.count == 0


@pytest.mark.parametrize("change", [1, -1])
@pytest.mark.parametrize("guarantee", ["at_most_once", "idempotent"])
def test_effect_with_corrupt_index_key_is_not_run(open_journal: Open, path: Path, guarantee: str, change: int) -> None:
    """The lookup finds nothing, so the corruption must be detected in an adjacent row."""
    j = open_journal()
    for key in ("a", "k", "z"):
        accept(j, key)
    j.close()
    row_key, corrupt_key = b"\x30\x01k", b"\x30\x01" + bytes([ord("k") + change])
    with lmdb.open(str(path), lib_version=0) as environment, environment.begin(write=True) as txn:
        row = txn.pop(row_key)
        assert row is not None
        txn.put(corrupt_key, row)
    j = open_journal()
    called, head = unused(), j.head()

    with pytest.raises(CorruptRecordError) as caught:
        if guarantee == "idempotent":
            j.run_effect("k", called)
        else:
            j.effect("k", run=called, reconcile=called)

    assert caught.value.key == "k"
    assert (called.count, j.head()) == (0, head)
    assert j.effect("0", run=lambda: 1, reconcile=unused()) == Accepted(1, "run")


def test_corrupt_step_is_not_computed_again(corrupt_journal: Journal) -> None:
    body, head = unused(), corrupt_journal.head()

    with pytest.raises(CorruptRecordError) as caught:
        corrupt_journal.step("bad", body)

    assert caught.value.key == "bad"
    assert (body.count, corrupt_journal.head()) == (0, head)


def test_corrupt_operation_error_has_position(corrupt_journal: Journal) -> None:
    for stream in ("bad", None):
        with pytest.raises(CorruptRecordError) as caught:
            list(corrupt_journal.read(stream))
        assert caught.value.position == 2


def test_corrupt_operation_blocks_its_own_stream_only(corrupt_journal: Journal) -> None:
    assert [c.data for c in corrupt_journal.read("fine")] == ["third"]
    assert corrupt_journal.append("fine", "fourth", op_id="2").position == corrupt_journal.head()
    assert [c.data for c in corrupt_journal.read("fine")] == ["third", "fourth"]


def test_verify_uses_nothing_from_a_corrupt_intent_that_still_decodes(open_journal: Open, path: Path) -> None:
    with open_journal() as j:
        j.append("s", 1, op_id="1")
        j.recover(0, intents=lambda _: [Intent("mail", lambda: None, idempotent="forever")])
    value = read_rows(path)[log_key(2)]
    damaged = msgspec.structs.replace(decode_value(value), event_position=-1)
    write_rows(path, {log_key(2): value.replace(value[BODY], encode_body(2, damaged))})

    assert [(finding.table, finding.position) for finding in open_journal().store.verify()] == [("log", 2)]


def test_corrupt_effect_stops_recovery(corrupt_journal: Journal) -> None:
    called = unused()

    settled = corrupt_journal.recover(0, intents=lambda _: [Intent("bad", called, reconcile=called)], stream="fine")

    stop = settled.stopped
    assert stop is not None
    assert (settled, stop.reason, stop.key) == (0, "corrupt", "bad")
    assert isinstance(stop.error, CorruptRecordError)
    assert called.count == 0


# Isolation of corrupt records


def read_until_error(items: Iterator[Any]) -> tuple[list[Any], CorruptRecordError]:
    found: list[Any] = []
    with pytest.raises(CorruptRecordError) as caught:
        found.extend(items)
    return found, caught.value


@pytest.fixture
def corrupt_at_11(open_journal: Open, path: Path) -> Journal:
    j = open_journal()
    j.append_all("s", [(str(number), f"MARKER-{number:02}") for number in range(1, 21)])
    j.close()
    corrupt(path, "MARKER-11")
    return open_journal()


@pytest.mark.parametrize("stream", [None, "s"])
def test_operations_before_a_corrupt_one_are_read(corrupt_at_11: Journal, stream: str | None) -> None:
    found, error = read_until_error(corrupt_at_11.read(stream))

    assert [committed.position for committed in found] == list(range(1, 11))
    assert error.position == 11
    assert [committed.position for committed in corrupt_at_11.read(stream, limit=10)] == list(range(1, 11))
    assert [committed.position for committed in corrupt_at_11.read(stream, after=11)] == list(range(12, 21))


@pytest.mark.parametrize("concurrency", [1, 3])
def test_recovery_settles_operations_before_corrupt_one(corrupt_at_11: Journal, concurrency: int) -> None:
    ran: list[int] = []

    def intents(committed: Any) -> list[Intent]:
        return [Intent(committed.effect_key("e"), lambda: ran.append(committed.position))]

    with pytest.raises(CorruptRecordError) as caught:
        corrupt_at_11.recover(0, intents=intents, concurrency=concurrency)

    assert caught.value.position == 11
    assert sorted(ran) == list(range(1, 11))
    assert corrupt_at_11.recover(11, intents=intents, concurrency=concurrency) == 20


def test_effects_raises_at_a_corrupt_effect(corrupt_journal: Journal) -> None:
    _, error = read_until_error(corrupt_journal.effects())

    assert (error.key, error.position) == ("bad", 5)
    assert [record.key for record in corrupt_journal.effects(phase="accepted", after="bad")] == ["fine"]


def test_paging_past_corrupt_effect_raises(corrupt_journal: Journal) -> None:
    assert [record.key for record in corrupt_journal.effects(after="bad-open", limit=1)] == ["fine"]
    found, error = read_until_error(corrupt_journal.effects(after="bad", limit=1))

    assert (found, error.key) == ([], "bad-open")


def test_unfinished_raises_at_a_corrupt_effect(corrupt_journal: Journal) -> None:
    with pytest.raises(CorruptRecordError) as caught:
        corrupt_journal.unfinished()

    assert caught.value.key == "bad-open"


def test_unfinished_raises_if_corrupt_effect_key_is_unreadable(open_journal: Open, path: Path) -> None:
    """The index does not store long keys in full."""
    j = open_journal()
    leave_open(j, "k" * 600, Boom("ERROR-MARKER-0123456789"))
    leave_open(j, "open")
    j.close()
    corrupt(path, "ERROR-MARKER-0123456789")

    with pytest.raises(CorruptRecordError) as caught:
        open_journal().unfinished()

    assert caught.value.position == 2


@pytest.mark.slow
def test_prune_raises_and_keeps_corrupt_effects(open_journal: Open, path: Path) -> None:
    j = open_journal()
    for number in range(300):
        accept(j, f"k-{number:03}", f"PROOF-{number:03}")
    leave_open(j, "first", Boom("ERROR-MARKER-0123456789"))
    j.effect("first", run=unused(), reconcile=Stub("m-1"))
    j.close()
    corrupt(path, "PROOF-123")
    corrupt(path, "ERROR-MARKER-0123456789")
    j = open_journal()

    with pytest.raises(CorruptRecordError):
        j.store.prune_effects(older_than=timedelta(0))

    for key in ("k-123", "first"):
        with pytest.raises(CorruptRecordError):
            j.store.history(key)


def test_corrupt_effect_blocks_compaction_unless_overridden(open_journal: Open, path: Path) -> None:
    j = open_journal()
    committed: Any = j.append("s", 1, op_id="1")
    key = committed.effect_key("e")
    leave_open(j, key, Boom("ERROR-MARKER-0123456789"))
    j.close()
    corrupt(path, "ERROR-MARKER-0123456789")
    j = open_journal()

    with pytest.raises(journal.errors.InvalidCompactionError) as caught:
        j.store.compact("s", 1)

    assert caught.value.key == key
    assert j.store.compact("s", 1, past_effects=[key]) == 1


@pytest.mark.not_on("win32", reason="LMDB 1.0 cannot create the test's file under Wine")
def test_newer_lmdb_file_format_is_rejected(path: Path) -> None:
    with lmdb.open(str(path), lib_version=1, max_dbs=2) as environment, environment.begin(write=True) as txn:
        txn.put(b"key", b"value")
    before = data_file(path).read_bytes()

    with pytest.raises(UnsupportedFormatError):
        journal.open(path)

    assert data_file(path).read_bytes() == before

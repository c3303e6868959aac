"""Detection, containment and repair of corrupt rows and pages."""

import contextlib
import itertools
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._backends.lmdb import environment, pages, reader, store as store_module, verify
from journal._backends.lmdb.format import HEADER_KEY, LOG, OWNERS, RANGES, TABLES, log_key, with_checksum
from journal._backends.lmdb.store import LmdbStore
from journal._base.codec.keys import encode_key
from journal._base.format.packing import pack_u64
from journal._base.format.tables import EFFECTS, INDEX_TABLES, OPEN, RESTORED_KEY, STEPS, TAG_RESETS
from journal._base.storage import LastPage, Reader, Receipt, Write, checked, prefix_end, scan_all
from journal._base.support import files
from journal.errors import CorruptRecordError
from tests.support.journals import accept
from tests.support.lmdb_files import OpenStore, commit, flip, read_rows, step, write_rows
from tests.support.stubs import Boom, Stub, raising, unused
from tests.support.threads import BackgroundCall


def keys_backwards(source: Reader, table: bytes, page_size: int) -> list[bytes]:
    """Page through a table from its end, and raise `CorruptRecordError` at a corrupt row."""
    keys: list[bytes] = []
    end = prefix_end(table)
    while page := source.scan_back(table, end, page_size):
        keys += [row.key for row in checked(page)]
        if isinstance(page, LastPage):
            break
        end = keys[-1]
    return keys


def index_rows(path: Path) -> dict[bytes, bytes]:
    return {key: value for key, value in read_rows(path).items() if key[:1] in {*INDEX_TABLES, RANGES}}


def findings(open_store: OpenStore) -> list[tuple[str, int | None]]:
    with contextlib.closing(open_store()) as store:
        return [(finding.table, finding.position) for finding in store.verify()]


@pytest.mark.slow
@pytest.mark.parametrize("offset, mask", [(0, 0xFF), (0, 0x10), (0, 1), (1, 0x80), (7, 1), (12, 0xFF), (-1, 1)])
def test_flipped_byte_is_detected_and_never_hides_a_row(golden: Path, offset: int, mask: int) -> None:
    file, rows = golden / "data.mdb", read_rows(golden)
    content = file.read_bytes()
    del rows[HEADER_KEY]

    def check(snapshot: reader.Snapshot) -> None:
        assert list(verify.check_snapshot(snapshot))
        for key, value in rows.items():
            with contextlib.suppress(CorruptRecordError):
                assert snapshot.search([key]) == {key: value}
        for table in INDEX_TABLES:
            assert len(list(scan_all(snapshot, table))) >= sum(key[:1] == table for key in rows)
            with contextlib.suppress(CorruptRecordError):
                found = keys_backwards(snapshot, table, 2)
                assert found == [key for key in reversed(rows) if key[:1] == table]
        with contextlib.suppress(CorruptRecordError):
            page = snapshot.read_operations(None, 0, 100)
            assert len(page.operations) == 5 or not page.is_last

    for key, value in rows.items():
        file.write_bytes(content)
        flip(golden, key + value, offset, mask)
        with environment.open_private(str(file), readonly=True) as private:
            private.run(check)


@pytest.mark.slow
@pytest.mark.parametrize("offset, mask", [(0, 0xFF), (0, 0x10), (0, 0x40), (7, 1), (7, 0x80), (12, 0xFF), (-1, 1)])
@pytest.mark.parametrize("table, index", [*itertools.product([STEPS, EFFECTS, LOG], [0, -1]), (LOG, 1), (OWNERS, 0)])
def test_corrupt_edge_of_a_table_never_makes_an_effect_run_again(
    path: Path, table: bytes, index: int, offset: int, mask: int
) -> None:
    with journal.open(path, create=True) as j:
        for name in "abc":  # With these rows, LMDB's search for a new effect meets the first key of the log.
            j.save_cursor(name, 0)
        for name in "abyz":
            j.step(name * 8, lambda: 1)
            accept(j, name * 8)
    row = [key + value for key, value in read_rows(path).items() if key[:1] == table][index]
    flip(path, row, offset, mask)
    runs = {f"new-{number}": Stub("proof", "proof") for number in range(10)}
    settled = unused()
    with journal.open(path) as j:
        for key, run in [*runs.items(), *runs.items(), *((name * 8, settled) for name in "abyz")]:
            with contextlib.suppress(CorruptRecordError, journal.EffectUnresolvedError):
                assert j.effect(key, run=run, reconcile=raising(Boom())) == journal.Accepted("proof", "run")
        assert max(run.count for run in runs.values()) <= 1
        assert settled.count == 0
        assert len(list(j.store.log())) >= 12


@pytest.mark.parametrize("mask", [0x80, 0x40])
@pytest.mark.slow
def test_writes_around_an_out_of_order_key_hide_no_row(path: Path, open_store: OpenStore, mask: int) -> None:
    """LMDB inserts a row at the wrong place if its binary search happens to compare with the corrupt key."""
    old, new = [f"k{number:02}" for number in range(12)], [f"k{number:02}+" for number in range(12)]
    store = open_store()
    commit(store, *map(step, old))
    store.close()
    content = (path / "data.mdb").read_bytes()
    for key, value in index_rows(path).items():
        (path / "data.mdb").write_bytes(content)
        flip(path, key + value, 1, mask)
        store = open_store()
        written = [name for name in new if commit(store, Write(records=step(name).records)) == [Receipt]]
        assert Receipt not in commit(store, *map(step, old + written))
        store.close()


@pytest.mark.parametrize("offset, mask", [(0, 0xFF), (0, 0x10), (1, 0x80), (3, 0x40), (3, 0x20), (-1, 1)])
def test_backward_scan_never_passes_a_corrupt_row(path: Path, open_store: OpenStore, offset: int, mask: int) -> None:
    with contextlib.closing(open_store()) as store:
        commit(store, *(step(f"k{number}") for number in range(5)))
    content = (path / "data.mdb").read_bytes()
    for key, value in index_rows(path).items():
        (path / "data.mdb").write_bytes(content)
        flip(path, key + value, offset, mask)
        with contextlib.closing(open_store()) as store:
            for page in (1, 2, 10):
                with pytest.raises(CorruptRecordError):
                    keys_backwards(store, STEPS, page)


def test_write_that_meets_corruption_fails_alone(golden: Path, open_store: OpenStore) -> None:
    write_rows(golden, {OPEN + b"\x01open": b"garbage"})
    results = commit(open_store(), step("a"), Write({OPEN + b"\x01open": 0}), step("b"))
    assert results == [Receipt, CorruptRecordError, Receipt]


def test_corrupt_stream_index_never_skips_operations(golden: Path, open_store: OpenStore) -> None:
    write_rows(golden, {max(key for key in read_rows(golden) if key.startswith(RANGES + b"\x08reset")): b"garbage"})
    store = open_store()
    page = store.read_operations("reset-é", 0, 10)
    assert (len(page.operations), page.is_last) == (1, False)
    with pytest.raises(CorruptRecordError):
        store.read_operations("reset-é", page.through, 10)
    with pytest.raises(CorruptRecordError):
        store.last_operation("reset-é", store.head())


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["missing", "wrong position", "checksum"])
def test_bad_index_row_is_found_and_rebuilt(golden: Path, open_store: OpenStore, fault: str) -> None:
    open_store().close()  # This raises the level in the header.
    original = read_rows(golden)
    del original[TAG_RESETS]  # `reindex` drops the table of tags.
    for key in index_rows(golden):
        value = {"missing": None, "wrong position": with_checksum(key, pack_u64(7)), "checksum": b"garbage"}[fault]
        write_rows(golden, {key: value})
        assert {"checksum": TABLES[key[:1]]}.get(fault, "indexes") in dict(findings(open_store))
        with contextlib.closing(open_store()) as store:
            with pytest.raises(CorruptRecordError):
                store.vacuum()
            store.reindex()
        assert read_rows(golden) == original


@pytest.mark.parametrize(
    "key, expected",
    [(OPEN + b"\x01open", ("indexes", None)), (STEPS + b"x", ("indexes", None)), (b"\x90", ("unknown", None))],
)
def test_stale_or_extra_row_is_found(golden: Path, open_store: OpenStore, key: bytes, expected: Any) -> None:
    write_rows(golden, {key: with_checksum(key, pack_u64(9))})
    assert expected in findings(open_store)


def test_verify_finds_a_lost_log_tail(golden: Path, open_store: OpenStore) -> None:
    last = max(read_rows(golden))
    write_rows(golden, {last: None})
    assert ("log", int.from_bytes(last[1:])) in findings(open_store)


@pytest.mark.parametrize("change", [None, (b"ann", b"bob"), (b":7}", b":8}"), (b"[", b"\xc1"), (b"false", b"true")])
def test_missing_or_altered_record_is_found_and_never_copied(golden: Path, open_store: OpenStore, change: Any) -> None:
    open_store().close()  # This raises the level in the header.
    key = log_key(6)
    write_rows(
        golden, {key: change and with_checksum(key, read_rows(golden)[key][:-4].replace(change[0], change[1], 1))}
    )
    before = read_rows(golden)
    assert findings(open_store) == [("log", 6)]
    store = open_store()
    for call in (store.vacuum, store.reindex, lambda: store.backup(str(golden.parent / "copy"))):
        with pytest.raises(CorruptRecordError) as caught:
            call()
        assert caught.value.position == 6
    store.close()
    assert read_rows(golden) == before
    assert list(golden.parent.iterdir()) == [golden]


def test_verify_does_not_depend_on_page_size(
    golden: Path, open_store: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(verify, "PAGE_ROWS", 1)
    assert findings(open_store) == []


def test_corrupt_restore_mark_counts_as_unconfirmed_even_after_reindex(golden: Path, open_store: OpenStore) -> None:
    write_rows(golden, {RESTORED_KEY: b"garbage"})
    for _ in range(2):
        with contextlib.closing(open_store()) as store:
            assert store.is_restored
            store.reindex()


@pytest.mark.slow
def test_concurrent_commits_cause_no_findings(store: LmdbStore) -> None:
    writing = BackgroundCall(lambda: [commit(store, step(str(number), 3_000)) for number in range(200)])
    while not writing.is_done:
        assert list(store.verify()) == []
    assert writing.result() == [[Receipt]] * 200


def test_misleading_branch_key_is_found_and_hides_no_row(path: Path, open_store: OpenStore) -> None:
    names = [f"name-{number:03}" for number in range(500)]
    store, file = open_store(), path / "data.mdb"
    commit(store, *map(step, names))
    store.close()
    content = bytearray(file.read_bytes())
    branch = next(offset for offset in range(0, len(content), 4_096) if content[offset + 10] == 1)
    content[content.index(b"name-", branch) + 7] = ord("z")
    file.write_bytes(content)
    assert pages.check_pages(str(file))
    store = open_store()
    assert all(store.get([STEPS + encode_key(name) for name in names]))


@pytest.mark.slow
def test_subprocess_verifies_large_and_corrupt_files(store: LmdbStore, path: Path) -> None:
    commit(store, step("large", store_module.INLINE_VERIFY_BYTES_MAX))
    assert list(store.verify()) == []
    with (path / "data.mdb").open("r+b", buffering=0) as file:
        files.write_at(file.fileno(), b"x", 2**20)
        assert [(finding.table, finding.position) for finding in store.verify()] == [("log", 1)]
        store.close()
        files.write_at(file.fileno(), b"\xff" * 2**20, 8_192)
    assert next(journal.verify(path)).table == "file"


@pytest.mark.parametrize("has_started", [True, False])
def test_death_of_the_subprocess_is_never_a_clean_result(
    golden: Path, monkeypatch: pytest.MonkeyPatch, has_started: bool
) -> None:
    monkeypatch.setattr(pages, "_MAIN", f"print({pages.STARTED * has_started!r})")
    if has_started:
        assert [finding.table for finding in journal.verify(golden)] == ["file"]
    else:
        with pytest.raises(ChildProcessError):
            list(journal.verify(golden))


def test_frozen_application_is_not_started_again_to_verify(golden: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.frozen", True, raising=False)

    with pytest.raises(ChildProcessError, match="journal store verify"):
        list(journal.verify(golden))


@pytest.mark.parametrize("index", [0, 1, 2])
@pytest.mark.parametrize("offset, mask", [(1, 0xFF), (2, 1), (-1, 1)])
def test_effects_raises_for_a_corrupt_index_row(tmp_path: Path, index: int, offset: int, mask: int) -> None:
    keys = ["a", "b", "c"]
    with journal.open(tmp_path, create=True) as j:
        for key in keys:
            accept(j, key)
    rows = [name + value for name, value in read_rows(tmp_path).items() if name.startswith(EFFECTS)]
    flip(tmp_path, rows[index], offset, mask)
    listed: list[object] = []

    with journal.open(tmp_path) as j, pytest.raises(CorruptRecordError):
        listed.extend(record.key for record in j.effects())

    assert keys[index] not in listed

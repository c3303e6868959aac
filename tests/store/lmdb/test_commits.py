"""Commits under disk errors, lack of space, interrupts and replaced files."""

import errno
import os
import shutil
import sys
import threading
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import journal
from journal._backends.lmdb import environment, headroom, locking, pages, paths, reader, store as store_module, writer
from journal._backends.lmdb.store import LmdbStore
from journal._base.codec.keys import encode_key
from journal._base.format.tables import CURSORS, STEPS
from journal._base.storage import Conflict, Decision, Pending, Receipt, SpaceClass, Write
from journal._base.support import files, locks
from journal.errors import CommitFailedError, JournalClosedError, JournalFullError
from tests.support.interrupts import InterruptAt, interrupt_each_line
from tests.support.journals import accept
from tests.support.lmdb_files import OpenStore, commit, read_rows, step
from tests.support.platforms import changes_open_files, needs_proc
from tests.support.stubs import Boom, raising
from tests.support.threads import BackgroundCall, wait_until

if sys.platform != "win32":
    import fcntl


def break_meta_writes(path: Path) -> None:
    """Make the descriptor through which LMDB writes its meta pages read-only."""
    file = path / "data.mdb"
    links = [link for link in Path("/proc/self/fd").iterdir() if link.exists() and link.samefile(file)]
    (meta,) = [int(link.name) for link in links if fcntl.fcntl(int(link.name), fcntl.F_GETFL) & os.O_DSYNC]
    with file.open("rb") as readonly:
        os.dup2(readonly.fileno(), meta)


def fill(store: LmdbStore) -> None:
    while (results := commit(store, step(f"filler-{store.head()}", 10_000))) == [Receipt]:
        pass
    assert results == [JournalFullError]


def test_durability_flags_are_set(store: LmdbStore) -> None:
    flags = store._environment.lmdb.flags()
    assert [flags[name] for name in ("sync", "metasync", "lock", "writemap", "map_async")] == [1, 1, 1, 0, 0]


@needs_proc
def test_failed_flush_fails_its_batch_and_all_later_commits(
    store: LmdbStore, path: Path, open_store: OpenStore
) -> None:
    break_meta_writes(path)
    assert commit(store, step("a"), step("b")) == [CommitFailedError] * 2
    with pytest.raises(JournalClosedError):
        commit(store, step("c"))
    store.close()
    assert open_store().head() == 0


@needs_proc
def test_failed_meta_write_on_a_full_disk_leaves_the_store_usable(
    store: LmdbStore, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files, "free_bytes", lambda _: 0)
    break_meta_writes(path)
    assert commit(store, step("a")) == [JournalFullError]
    assert store.head() == 0
    assert commit(store, step("a")) == [Receipt]


def test_rejection_based_on_an_uncommitted_write_is_discarded(open_store: OpenStore) -> None:
    def decide(snapshot: Any, _: Any) -> Write:
        if snapshot.get([STEPS + encode_key("a")])[0]:
            raise Boom
        return step("b")

    results = commit(open_store(max_size=2**20), step("a", 800_000), Decision(decide), step("a"))
    assert results == [JournalFullError, Receipt, Receipt]


def test_full_disk_rejects_new_work_but_not_outcomes_in_its_batch(
    store: LmdbStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit(store, step("old"))
    with monkeypatch.context() as patch:
        patch.setattr(files, "allocate", raising(OSError(errno.ENOSPC, "full")))
        fill(store)
        results = commit(store, step("a"), step("outcome", 60_000, SpaceClass.OUTCOME), step("old"), step("b"))
        assert results == [JournalFullError, Receipt, Conflict, JournalFullError]
    assert commit(store, step("a")) == [Receipt]
    assert list(store.verify()) == []


@pytest.mark.not_on("darwin", reason="the sizes assume pages of 4 KiB")
def test_freed_pages_count_as_space_only_after_older_readers_end(open_store: OpenStore) -> None:
    store = open_store(max_size=2**20)
    commit(store, Write(rows=[(CURSORS + b"large", bytes(400_000))]))
    fill(store)
    with store._environment.lmdb.begin():
        assert commit(store, Write(rows=[(CURSORS + b"large", None)], space_class=SpaceClass.CLEANUP)) == [Receipt]
        assert commit(store, step("a")) == [JournalFullError]
    assert commit(store, step("a")) == [Receipt]


@pytest.mark.not_on("darwin", reason="the sizes assume pages of 4 KiB")
def test_full_store_reuses_the_pages_that_its_last_commit_has_freed(open_store: OpenStore) -> None:
    store = open_store(max_size=2**21)
    assert commit(store, Write(rows=[(CURSORS + b"large", bytes(1_200_000))])) == [Receipt]
    fill(store)
    assert commit(store, Write(rows=[(CURSORS + b"large", None)], space_class=SpaceClass.CLEANUP)) == [Receipt]

    assert commit(store, step("larger than the headroom", 700_000)) == [Receipt]
    assert list(store.verify()) == []


@pytest.mark.not_on("darwin", reason="the sizes assume pages of 4 KiB")
def test_free_list_accounts_for_all_unused_pages(open_store: OpenStore, path: Path) -> None:
    store = open_store(map_size=2**26)
    with store._environment.lmdb.begin():  # The list grows a branch page and an overflow page.
        for size in (3_000_000, *range(200)):
            commit(store, Write(rows=[(CURSORS + b"row", bytes(size))]))
    free = {number for _, numbers in pages.free_pages(str(path / "data.mdb")) for number in numbers}
    _, used, live = store._environment.sizes()
    assert 0 < (used - live) // 4_096 - len(free) < 10  # the pages of the list itself


@pytest.mark.parametrize("condition", ["sparse copy", "no fallocate"])
@pytest.mark.not_on("darwin", "win32", reason="no posix_fallocate or O_TMPFILE")
def test_reserve_occupies_real_disk_space(
    store: LmdbStore, path: Path, monkeypatch: pytest.MonkeyPatch, condition: str
) -> None:
    if condition == "sparse copy":
        os.truncate(path / "data.mdb", 2**20)
    else:
        monkeypatch.setattr(os, "posix_fallocate", raising(OSError(errno.EOPNOTSUPP, "unsupported")))
    commit(store, step("a"))
    assert (path / "data.mdb").stat().st_blocks * 512 >= store.sizes()[
        1
    ] + headroom.OUTCOME_BYTES + headroom.CLEANUP_BYTES
    assert (path / "lock.mdb").stat().st_blocks * 512 >= (path / "lock.mdb").stat().st_size


@pytest.mark.slow
@pytest.mark.parametrize("error", [pytest.param(KeyboardInterrupt, marks=pytest.mark.slow), TimeoutError])
@pytest.mark.parametrize(
    "module",
    [
        store_module,
        environment,
        locking,
        *(pytest.param(each, marks=pytest.mark.slow) for each in (writer, reader, headroom, files)),
    ],
)
def test_results_are_accurate_after_an_interrupt_at_any_line(
    tmp_path: Path, open_store: OpenStore, module: ModuleType, error: type[BaseException]
) -> None:
    """The batch is the handle's first, and makes the map grow."""
    path = tmp_path / "journal"

    def run(interrupt: InterruptAt) -> None:
        store, batch = open_store(), [Pending(step("a", 600_000)), Pending(step("b"))]
        try:
            with interrupt:
                store.commit(batch.copy, 0)
        except error:
            pass
        else:
            assert not interrupt.fired
        assert [type(pending.result) for pending in batch] == [Receipt if store.head() else type(None)] * 2
        assert not store.in_transaction()
        with (path / paths.WRITER_LOCK_FILE).open("r+") as file:
            assert locks.FileLock(file.fileno()).try_acquire()
        assert BackgroundCall(lambda: commit(store, step("c"))).result() == [Receipt]
        store.close()
        shutil.rmtree(path)

    assert BackgroundCall(lambda: interrupt_each_line(module, run, error)).result()


@pytest.mark.slow
def test_busy_readers_do_not_starve_aborts_or_map_growth(store: LmdbStore) -> None:
    commit(store, step("a"))
    done = threading.Event()

    def read() -> None:
        while not done.is_set():
            assert store.peek(STEPS + encode_key("a"))

    readers = [BackgroundCall(read) for _ in range(4)]
    try:
        for number in range(10):
            assert commit(store, Write(rows=[(CURSORS * 600, b"")])) == [ValueError]
            assert commit(store, step("a"), step(str(number), 400_000)) == [Conflict, Receipt]
    finally:
        done.set()
    for call in readers:
        call.result()


@pytest.mark.parametrize("source", ["older state", "other journal"])
@changes_open_files
def test_data_file_overwritten_in_place_closes_the_store(
    store: LmdbStore, path: Path, open_store: OpenStore, source: str
) -> None:
    commit(store, step("a"))
    content = (path / "data.mdb").read_bytes()
    if source == "older state":
        commit(store, step("b"))
    else:
        commit(open_store(path.parent / "other"), step("a"))
        content = (path.parent / "other" / "data.mdb").read_bytes()
    (path / "data.mdb").write_bytes(content)
    with pytest.raises(JournalClosedError):
        commit(store, step("b"))


@pytest.mark.parametrize("name", [paths.DATA_FILE, paths.LMDB_LOCK_FILE, paths.WRITER_LOCK_FILE])
@changes_open_files
def test_file_deleted_from_a_quiet_directory_closes_the_store(store: LmdbStore, path: Path, name: str) -> None:
    wait_until(lambda: commit(store, step("a")) and store._environment._directory_stamp)
    (path / name).unlink()
    with pytest.raises(JournalClosedError, match=name):
        commit(store, step("b"))


@changes_open_files
def test_replaced_data_file_closes_a_readonly_store(golden: Path, open_store: OpenStore) -> None:
    store = open_store(readonly=True)
    shutil.copyfile(golden / "data.mdb", golden / "new").replace(golden / "data.mdb")
    with pytest.raises(JournalClosedError):
        store.head()


@pytest.mark.parametrize("now, error", [(1.5, TypeError), (-1, ValueError), (2**63, ValueError)])
def test_invalid_clock_value_is_never_written(golden: Path, now: Any, error: type[Exception]) -> None:
    journal.open(golden).close()  # This adds the secret for the logs.
    before = read_rows(golden)
    for directory in (golden, golden.parent / "new"):
        with pytest.raises(error), journal.open(directory, create=True, clock=lambda: now) as j:
            accept(j, "new")
    assert read_rows(golden) == before

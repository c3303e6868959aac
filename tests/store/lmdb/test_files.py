"""Creating, copying and replacing the data file."""

import contextlib
import errno
import gc
import os
import shutil
from pathlib import Path
from types import ModuleType

import pytest

import journal
from journal._backends.lmdb import backup, environment, paths, store as store_module, vacuum
from journal._backends.lmdb.format import OWNERS
from journal._backends.lmdb.store import LmdbStore
from journal._base.format.tables import CURSORS
from journal._base.storage import Receipt, Write
from journal._base.support import files, locks, system
from journal.errors import (
    JournalBusyError,
    JournalClosedError,
    JournalFullError,
    JournalUsageError,
    UnsupportedFormatError,
)
from tests.support.interrupts import InterruptAt, interrupt_each_line
from tests.support.lmdb_files import OpenStore, commit, step
from tests.support.platforms import needs_modes, needs_proc, needs_symlinks
from tests.support.stubs import raising
from tests.support.threads import BackgroundCall

JOURNAL_FILES = {"data.mdb", "lock.mdb", "owners.lock", "writer.lock"}


def names(directory: Path) -> set[str]:
    return {file.name for file in directory.iterdir()}


def test_interrupted_creation_in_a_volume_root_is_repeated(path: Path, open_store: OpenStore) -> None:
    (path / "lost+found").mkdir(parents=True)
    for name in (paths.NEW_DATA_FILE, paths.RENAME_MARK_FILE):
        (path / name).write_text("partial")
    assert open_store().head() == 0
    assert names(path) == JOURNAL_FILES | {"lost+found"}


@pytest.mark.parametrize("name", ["lost+found/#12", paths.COPY_DIRECTORY, paths.DATA_FILE])
def test_directory_that_may_hold_a_journal_is_not_initialized(path: Path, open_store: OpenStore, name: str) -> None:
    (path / name).mkdir(parents=True)
    with pytest.raises(UnsupportedFormatError):
        open_store()


@pytest.mark.parametrize("offset", [16, 20, 40, 145, 4_096 + 16])
def test_corrupt_meta_page_is_rejected(golden: Path, open_store: OpenStore, offset: int) -> None:
    with (golden / "data.mdb").open("r+b") as file:
        files.write_at(file.fileno(), b"\x55", offset)
    with pytest.raises(UnsupportedFormatError):
        open_store()


@pytest.mark.parametrize("kind", ["nfs4", "fuse.sshfs"])
@needs_proc
def test_network_file_system_is_rejected(
    golden: Path, open_store: OpenStore, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    remote = golden.parent / "a b"
    mounts = f"2 1 0:9 / {golden.parent}/a\\040b rw - {kind} host rw\n1 0 8:1 / / rw - ext4 disk rw\n"
    monkeypatch.setattr(system, "read_proc", lambda name: mounts if name == "self/mountinfo" else "")
    with pytest.raises(JournalUsageError):
        open_store(remote)
    with pytest.raises(JournalUsageError):
        journal.restore(golden, remote)
    assert open_store(golden.parent / "a bc").head() == 0


@needs_modes
def test_new_files_get_the_owner_and_mode_of_the_data_file(golden: Path, open_store: OpenStore) -> None:
    user = os.getuid() or 1_234
    os.chown(golden / "data.mdb", user, -1)
    (golden / "data.mdb").chmod(0o660)
    open_store().vacuum()
    assert {(file.stat().st_uid, file.stat().st_mode & 0o777) for file in golden.iterdir()} == {(user, 0o660)}


def test_dropped_store_closes_without_garbage_collection(path: Path, open_store: OpenStore) -> None:
    gc.disable()
    try:
        store = LmdbStore(
            str(path), readonly=False, create=True, map_size=2**20, max_size=2**21, wait_timeout=0, clock=int
        )
        assert commit(store, step("a", 2**20), step("b", 2**21)) == [Receipt, JournalFullError]
        del store
        assert open_store().head() == 1
    finally:
        gc.enable()


@pytest.mark.parametrize("code, error", [(errno.ENOSPC, JournalFullError), (errno.EIO, OSError), (0, JournalFullError)])
def test_disk_error_during_a_copy_leaves_nothing_behind(
    store: LmdbStore, path: Path, code: int, error: type[Exception]
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        if code:
            patch.setattr(files, "flush", raising(OSError(code, "failed")))
        else:
            patch.setattr(files, "free_bytes", lambda _: 0)
        for call in (store.vacuum, store.reindex, lambda: store.backup(str(path.parent / "copy"))):
            with pytest.raises(error):
                call()
    assert (names(path.parent), names(path)) == ({"journal"}, JOURNAL_FILES)
    assert commit(store, step("a")) == [Receipt]


def test_failed_rename_keeps_the_old_file_open(store: LmdbStore, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "rename", raising(OSError(errno.EBUSY, "busy")))
    with pytest.raises(OSError):
        store.vacuum()
    assert commit(store, step("a")) == [Receipt]
    assert names(path) == JOURNAL_FILES


def test_no_commit_builds_on_a_rename_that_is_not_durable(store: LmdbStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "flush", lambda name: name == store.location and raising(OSError(errno.EIO, ""))())
    with pytest.raises(OSError):
        store.vacuum()
    with pytest.raises(JournalClosedError):
        commit(store, step("a"))


@needs_symlinks
def test_symbolic_link_is_not_replaced(golden: Path, open_store: OpenStore) -> None:
    store = open_store()
    (golden / "data.mdb").symlink_to((golden / "data.mdb").rename(golden.parent / "real"))
    with pytest.raises(UnsupportedFormatError):
        store.vacuum()
    assert (golden / "data.mdb").is_symlink()


def test_staging_directory_is_taken_over_only_if_abandoned(store: LmdbStore, tmp_path: Path) -> None:
    staging, target = tmp_path / ".copy.journal-copy", str(tmp_path / "copy")
    staging.mkdir()
    (staging / "data.mdb").write_text("partial")
    lock = locks.DirectoryLock(str(staging))
    assert lock.try_acquire()
    with pytest.raises(JournalBusyError):
        store.backup(target)
    lock.close()
    (staging / "notes").touch()
    with pytest.raises(FileExistsError):
        store.backup(target)
    (staging / "notes").unlink()
    assert store.backup(target) == 0
    assert names(tmp_path) == {"journal", "copy"}


def test_restore_rejects_a_source_that_keeps_changing(
    store: LmdbStore, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_metas = paths.read_metas
    monkeypatch.setattr(paths, "read_metas", lambda file: commit(store, step(str(store.head()))) and read_metas(file))
    with pytest.raises(JournalBusyError):
        journal.restore(path, path.parent / "copy")


@pytest.mark.slow
@pytest.mark.parametrize("exists", [False, True])
def test_interrupted_backup_leaves_a_complete_copy_or_nothing(
    store: LmdbStore, tmp_path: Path, open_store: OpenStore, exists: bool
) -> None:
    commit(store, step("a"))
    target = tmp_path / "copy"

    def run(interrupt: InterruptAt) -> None:
        if exists:
            target.mkdir()
        with contextlib.suppress(KeyboardInterrupt), interrupt:
            store.backup(str(target))
        assert not list(tmp_path.rglob("*.journal-copy"))
        if (target / "data.mdb").exists():
            with contextlib.closing(open_store(target, readonly=True)) as copy:
                assert (copy.head(), copy.is_restored, copy.count(OWNERS)) == (1, True, 0)
        shutil.rmtree(target, ignore_errors=True)

    assert BackgroundCall(lambda: interrupt_each_line(backup, run)).result()


@pytest.mark.slow
@pytest.mark.parametrize("module", [store_module, vacuum, pytest.param(environment, marks=pytest.mark.slow)])
def test_interrupted_open_vacuum_or_close_leaves_no_lock(open_store: OpenStore, path: Path, module: ModuleType) -> None:
    open_store().close()

    def run(interrupt: InterruptAt) -> None:
        store = None
        with contextlib.suppress(KeyboardInterrupt), interrupt:
            store = open_store()
            store.vacuum()
            store.close()
        if store:
            store.close()
        with (path / paths.OWNERS_FILE).open("rb") as file:
            assert not locks.is_locked(file.fileno(), 1, 0)
        with contextlib.closing(open_store()) as store:
            assert commit(store, Write(rows=[(CURSORS + b"a", None)]), timeout=0) == [Receipt]
        assert names(path) == JOURNAL_FILES

    # Each line gets its own timeout, because all of them together can take a minute on a busy machine.
    assert interrupt_each_line(module, lambda interrupt: BackgroundCall(lambda: run(interrupt)).result())

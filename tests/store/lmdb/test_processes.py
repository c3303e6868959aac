"""Locks, reader slots, forks and owner liveness."""

import errno
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import lmdb
import pytest
from msgspec.structs import replace

import journal
from journal._backends.lmdb import environment, locking, owners, paths, vacuum
from journal._backends.lmdb.format import OWNERS
from journal._backends.lmdb.store import LmdbStore
from journal._base.storage import Receipt
from journal._base.support import files, locks, system
from journal.errors import JournalBusyError, JournalFullError
from tests.support.lmdb_files import OpenStore, commit, in_child, step
from tests.support.platforms import needs_fork, needs_proc
from tests.support.stubs import raising, unused
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

if sys.platform != "win32":
    import resource


@pytest.fixture
def rival(store: LmdbStore, path: Path) -> Iterator[int]:
    """Provide a descriptor of the writer lock, whose locks conflict with the store's like another process's."""
    with (path / paths.WRITER_LOCK_FILE).open("r+") as file:
        yield file.fileno()


def test_writer_lock_timeout_names_the_holder(store: LmdbStore, rival: int) -> None:
    assert locks.FileLock(rival).try_acquire()
    with pytest.raises(JournalBusyError) as caught:
        store.commit(unused(), 0)
    assert caught.value.pid == (os.getpid() if system.HAS_PROC else None)
    assert not locks.is_locked(rival, 0)


def test_writer_does_not_overtake_a_waiter(store: LmdbStore, rival: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locking, "FAIRNESS_SECONDS", 60)
    lock = locking.WriterLock("", rival)
    lock.acquire(0)
    waiter = BackgroundCall(lambda: commit(store, step("a")))
    wait_until(lambda: locks.is_locked(rival, 0))
    lock.release()
    lock.acquire(time.monotonic() + 60)
    assert store.head() == 1
    waiter.result()


def test_suspended_waiter_delays_other_writers_only_once(
    store: LmdbStore, rival: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(locking, "BYPASS_SECONDS", 600)
    locks.lock_byte(rival, 0, locks.EXCLUSIVE)
    commit(store, step("a"))
    monkeypatch.setattr(time, "sleep", unused())
    assert commit(store, step("b")) == [Receipt]


@pytest.mark.slow
@pytest.mark.parametrize("then", ["open", "read"])
@needs_fork
def test_reader_slots_of_a_dead_process_are_reclaimed(path: Path, then: str) -> None:
    def take_all_slots() -> list[Any]:
        env, readers = lmdb.open(str(path), lib_version=0), []
        with pytest.raises(lmdb.ReadersFullError):
            while True:
                readers.append(env.begin())
        return readers

    with journal.open(path, create=True) as j:
        in_child(take_all_slots)
        if then == "open":
            in_child(lambda: journal.open(path, wait_timeout=0.1).append("s", 1, op_id="1"))
        assert j.head() == (1 if then == "open" else 0)


@pytest.mark.slow
def test_reader_slots_of_a_live_process_are_kept(store: LmdbStore, path: Path) -> None:
    readers = [store._environment.lmdb.begin() for _ in range(environment.READERS_MAX)]
    code = f"import journal; journal.open({str(path)!r}, wait_timeout=0.01)"
    assert b"JournalBusyError" in subprocess.run([sys.executable, "-c", code], capture_output=True, check=False).stderr
    assert store._environment.lmdb.readers().count("\n") == len(readers) + 1


@pytest.mark.slow
@needs_fork
def test_map_too_large_to_adopt_leaves_the_store_usable(
    store: LmdbStore, open_store: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    in_child(lambda: commit(open_store(), step("a", 2**21)))
    with monkeypatch.context() as patch, pytest.raises(JournalFullError):
        patch.setattr("mmap.mmap", raising(OSError(errno.ENOMEM, "no memory")))
        store.head()
    assert store.head() == 1


@needs_fork
def test_initial_map_shrinks_to_the_address_space(open_store: OpenStore) -> None:
    def limited() -> None:
        resource.setrlimit(resource.RLIMIT_AS, (2**40, 2**40))
        assert commit(open_store(map_size=2**42), step("a")) == [Receipt]

    in_child(limited)


def test_fork_leaves_no_reader_slot_for_the_child_to_free(store: LmdbStore) -> None:
    def slots() -> int:
        return sum(line.split()[0] == str(os.getpid()) for line in store._environment.lmdb.readers().splitlines())

    store.head()
    assert slots() == 1
    store._environment.before_fork()
    during = slots()
    store._environment.after_fork(in_child=False)
    assert (during, store.head()) == (0, 0)


@needs_fork
@pytest.mark.slow
def test_child_opens_a_journal_that_was_being_created_at_the_fork(
    open_store: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    pause, append_rows = BlockingStub(), vacuum.append_rows
    monkeypatch.setattr(vacuum, "append_rows", lambda *arguments: pause() and append_rows(*arguments))
    creating = BackgroundCall(lambda: open_store(wait_timeout=30))
    pause.wait_until_entered()
    forking = BackgroundCall(lambda: in_child(lambda: commit(open_store(wait_timeout=30), step("a"))))
    forking.wait_until_blocked()
    pause.open()
    forking.result()
    assert creating.result().head() == 1


@needs_fork
def test_hard_linked_data_file_is_rejected_while_in_use(store: LmdbStore, path: Path, open_store: OpenStore) -> None:
    other = path.parent / "other"
    other.mkdir()
    (other / "data.mdb").hardlink_to(path / "data.mdb")

    def open_link() -> None:
        with pytest.raises(JournalBusyError):
            open_store(other)

    in_child(open_link)


def test_reader_that_cannot_create_the_lock_file_is_rejected(
    golden: Path, open_store: OpenStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(files, "create_zeroed_file", raising(OSError(errno.EACCES, "denied")))
    with pytest.raises(PermissionError):
        open_store(readonly=True)


def test_lingering_owner_is_alive_but_does_not_block_vacuum(
    store: LmdbStore, open_store: OpenStore, path: Path
) -> None:
    commit(store, step("a"))
    store.close(linger=True)
    other = open_store()
    other.vacuum()
    assert other.owner_status(store.owner) is not None
    store.close()
    assert other.owner_status(store.owner) is None
    commit(other, step("b"))
    assert other.count(OWNERS) == 1


def test_close_releases_a_handle_lock_that_a_child_still_shares(store: LmdbStore, open_store: OpenStore) -> None:
    with os.fdopen(os.dup(store._environment.descriptors[paths.OWNERS_FILE])):
        store.close()
        open_store().vacuum()


@pytest.mark.not_on("win32", reason="locks cannot be inherited or deleted")
def test_process_identity_decides_if_the_lock_is_inherited_or_deleted(tmp_path: Path) -> None:
    with (tmp_path / "a").open("w") as own, (tmp_path / "a").open() as same, (tmp_path / "b").open("w") as recreated:
        owner, process = owners.claim(own.fileno())
        ended = replace(process, started=process.started + 1)
        for file in (same, recreated):
            assert owners.is_alive(file.fileno(), owner, process)
            assert not owners.is_alive(file.fileno(), owner, ended)
        assert owners.is_alive(same.fileno(), owner, replace(ended, namespace=1))


@pytest.mark.parametrize(
    "state, threads, is_own_namespace, is_alive",
    [
        pytest.param("", 1, True, True, id="hidepid"),
        pytest.param("Z", 2, True, True, id="zombie-with-thread"),
        pytest.param("Z", 1, False, True, id="foreign-proc"),
        pytest.param("Z", 1, True, False, id="zombie"),
    ],
)
@needs_proc
def test_owner_is_dead_only_if_proc_proves_it(
    tmp_path: Path, *, state: str, threads: int, is_own_namespace: bool, is_alive: bool
) -> None:
    """An effect would run twice if `hidepid`, a zombie with threads or another PID namespace hid its owner."""
    with (tmp_path / "a").open("w") as own, (tmp_path / "a").open() as other, pytest.MonkeyPatch.context() as patch:
        owner, process = owners.claim(own.fileno())
        line, read = state and f"1 (odd ) name) {state} {'0 ' * 18}{process.started} 0", system.read_proc
        patch.setattr(system, "read_proc", lambda name: line if name.endswith("/stat") else read(name))
        patch.setattr(os, "listdir", lambda _: ["1"] * threads)
        patch.setattr(os, "readlink", lambda _: str(os.getpid() if is_own_namespace else 0))
        assert owners.is_alive(other.fileno(), owner, process) == is_alive

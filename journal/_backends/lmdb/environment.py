"""Open LMDB environments: flags, transactions and map growth.

Resizing, closing and forking need a moment without transactions. Each thread holds a lock of its own during a
transaction, and such an operation waits until all of them are free. Locks serve as flags because `with` sets and clears
them atomically, even if a signal handler raises.

A forked child closes all environments. Otherwise it would keep its parent's locks alive, and could not open the same
files itself.
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import Any, Final

import lmdb

from journal._backends.lmdb import locking, paths, platform_guards
from journal._backends.lmdb.reader import Snapshot
from journal._base.storage import CLOSED, StoredRow
from journal._base.support import files, locks, processes, system
from journal._base.support.generics import T
from journal._base.support.sizes import MAP_BYTES_MIN
from journal.errors import CorruptRecordError, JournalBusyError, JournalClosedError, JournalFullError, JournalUsageError

READERS_MAX: Final = 2_048
"""The limit on concurrent read transactions across all processes. Each takes 64 bytes of the lock file."""
_BEGIN_ATTEMPTS: Final = 100
"""How often to try to begin a transaction. This allows about two seconds for a reader slot to become free."""
_READERS_FULL: Final = f"all {READERS_MAX} reader slots are in use"
_PAGE_ERRORS: Final = (lmdb.CorruptedError, lmdb.PageNotFoundError, lmdb.CursorFullError, lmdb.BadTxnError)


fork_lock: Final = threading.RLock()
"""Held while files are opened or closed.

If another thread forked after we opened a file but before we listed it, the child would keep it and its locks alive.
"""
_environments: Final[weakref.WeakSet[Environment]] = weakref.WeakSet()


class _ThreadFlags(threading.local):
    def __init__(self, registry: set[weakref.ref[threading.Lock]]) -> None:
        self.in_transaction = threading.Lock()
        registry.add(weakref.ref(self.in_transaction, registry.discard))


class Environment:
    """A data file without a lock file, which no other process may be writing to.

    Attributes:
        lmdb: The binding's environment, or `None` if closed. Use it only inside `run` or `exclusively`.
        identity: The device and inode of the data file while it is open.
        descriptors: Other open files by name, which are closed together with the environment.
        closed_reason: If set, no further transaction begins.
    """

    def __init__(self, path: str, *, readonly: bool, map_bytes: int, max_bytes: int | None = None) -> None:
        self.path = path
        self.directory = os.path.dirname(path)
        self.readonly = readonly
        self.max_bytes = max_bytes
        self.lmdb: Any = None
        self.identity: tuple[int, int] | None = None
        self.descriptors: dict[str, int] = {}
        self.closed_reason: str | None = None
        self._map_bytes = min(map_bytes, max_bytes or map_bytes)
        self._threads: set[weakref.ref[threading.Lock]] = set()
        self.thread = _ThreadFlags(self._threads)
        self._exclusive = threading.Lock()
        self._aborting = threading.Lock()
        self._is_forking = False

    def open(self) -> None:
        """Open the files."""
        with fork_lock:
            _environments.add(self)
            try:
                self._open()
            except BaseException:
                self.discard()
                raise

    def _open(self) -> None:
        self._open_lmdb(self.path, lock=False)

    def _open_lmdb(self, path: str, *, lock: bool) -> None:
        while self.lmdb is None:
            try:
                self.lmdb = (platform_guards.open_shared if lock else lmdb.open)(
                    path,
                    map_size=-(-self._map_bytes // 4_096) * 4_096,
                    subdir=path != self.path,
                    readonly=self.readonly,
                    create=False,
                    mode=files.FILE_MODE,
                    sync=True,
                    metasync=True,
                    writemap=False,  # a writable map turns a full disk into SIGBUS
                    readahead=False,
                    max_readers=READERS_MAX,
                    max_spare_txns=1,  # taking a new slot needs a mutex that a suspended process may hold
                    lock=lock,
                    lib_version=0,  # an environment variable can change the default
                )
            except (lmdb.MemoryError, MemoryError):
                if self._map_bytes <= MAP_BYTES_MIN:
                    raise
                self._map_bytes //= 2  # the address space is limited, as by `ulimit -v`
            except lmdb.ReadersFullError as error:
                if not locking.free_reader_slot(os.path.join(path, paths.LMDB_LOCK_FILE)):
                    raise JournalBusyError(path, None, _READERS_FULL) from error

    def run(self, body: Callable[..., T], *arguments: Any, write: bool = False) -> T:
        """Call `body(snapshot, *arguments)` in a transaction, which is committed unless `body` raises."""
        attempts = 0
        while attempts < _BEGIN_ATTEMPTS:
            flag, txn = self.thread.in_transaction, None
            is_nested = flag.locked()
            try:
                with threading.Lock() if is_nested else flag:
                    if is_nested or not (self._exclusive.locked() or self._aborting.locked()):
                        if self.closed_reason is not None or self.lmdb is None:
                            raise JournalClosedError(self.directory, self.closed_reason or CLOSED)
                        with self.lmdb.begin(None, None, write) as txn:
                            try:
                                return body(Snapshot(txn, write), *arguments)
                            except BaseException:
                                if write:
                                    # Avoid starvation. The binding's abort waits until no thread is in a call. If other
                                    # threads kept starting reads, we would hold the writer lock indefinitely, so make
                                    # new transactions wait.
                                    with self._aborting:
                                        txn.abort()
                                raise
            except _PAGE_ERRORS as error:
                raise CorruptRecordError(None, f"a page of the data file is invalid ({error})") from error
            except (lmdb.MapResizedError, lmdb.ReadersFullError, lmdb.BadRslotError, lmdb.PanicError) as error:
                if txn is not None:
                    raise
                attempts += 1
                self._prepare_retry(error)
            if not is_nested:
                with self._exclusive, self._aborting:
                    pass
        raise JournalBusyError(self.directory, None, _READERS_FULL)

    def write(self, body: Callable[..., T], *arguments: Any) -> T:
        """Act like `run` with a write transaction, but grow the map and start again whenever it is full."""
        while True:
            with contextlib.suppress(lmdb.MapFullError):
                return self.run(body, *arguments, write=True)
            self.grow()

    def _prepare_retry(self, error: Exception) -> None:
        if isinstance(error, lmdb.MapResizedError):
            size = max(max(m.map_bytes, (m.last_page + 1) * m.page_bytes) for m in paths.read_metas(self.path))
            self.exclusively(lambda: self._resize(size))
        elif isinstance(error, lmdb.PanicError):
            self.reopen()  # LMDB requires this after a failed write of a meta page
        elif isinstance(error, lmdb.ReadersFullError):
            # Without this lock, another thread could close the environment between our test and the call.
            with fork_lock:
                freed = self.lmdb is None or self.lmdb.reader_check()
            if not freed:
                time.sleep(locking.POLL_SECONDS_MAX)

    def exclusively(self, body: Callable[[], T]) -> T:
        """Call a function while no other thread of this process is in a transaction."""
        flag = self.thread.in_transaction
        if flag.locked():
            raise RuntimeError("cannot resize or close the journal from a signal handler that interrupted its use")
        with self._exclusive, flag:
            self._wait_for_other_threads()
            return body()

    def _wait_for_other_threads(self) -> None:
        for reference in self._threads.copy():
            flag = reference()
            while flag is not None and flag is not self.thread.in_transaction and flag.locked():
                time.sleep(locking.POLL_SECONDS_MIN)

    def grow(self) -> None:
        """Double the map. Raise `JournalFullError` if it cannot grow."""
        size = self.sizes()[0]
        if self.max_bytes is not None and size >= self.max_bytes:
            raise JournalFullError(self.directory, f"its map has reached max_size={self.max_bytes} bytes")
        self.exclusively(lambda: self._resize(min(2 * size, self.max_bytes or 2 * size)))

    def _resize(self, size: int) -> None:
        more = 0 if self.lmdb is None else size - self.lmdb.info()["map_size"]
        if more <= 0:
            return
        # LMDB drops the old map before it tries the new one, so a failure would make the handle unusable.
        if not processes.has_address_space(more):
            raise JournalFullError(self.directory, f"this process lacks the address space for a map of {size} bytes")
        try:
            self.lmdb.set_mapsize(-(-size // 4_096) * 4_096)
        except lmdb.Error as error:
            self.closed_reason = f"its map could not grow to {size} bytes ({error})"
            raise JournalFullError(self.directory, self.closed_reason) from error
        self._map_bytes = size

    def sizes(self) -> tuple[int, int, int]:
        """Return the sizes in bytes of `(the memory map, all pages including free ones, the pages in use)`."""
        info, stat = self.run(lambda _: (self.lmdb.info(), self.lmdb.stat()))
        live_pages = 2 + stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
        return info["map_size"], (info["last_pgno"] + 1) * stat["psize"], live_pages * stat["psize"]

    def reopen(self, while_closed: Callable[[], None] = lambda: None) -> None:
        """Close the data file, call a function, and open the file again."""

        def close_and_open() -> None:
            if self.closed_reason is not None:
                raise JournalClosedError(self.directory, self.closed_reason)
            identity, old = self.identity, self.lmdb
            try:
                self.lmdb = None
                old.close()
                if paths.DATA_FILE in self.descriptors:
                    os.close(self.descriptors.pop(paths.DATA_FILE))  # Windows cannot replace an open file
                while_closed()
                self._open()
            except BaseException as error:
                is_usable = False
                try:
                    if paths.identity_of(self.path) == identity:
                        if self.lmdb is None:
                            old.close()
                        self._open()
                        is_usable = True
                finally:
                    # If a vacuum renamed its new file but failed to flush the directory, a power cut could bring the
                    # old file back and lose whatever we commit next. Disable the handle.
                    if not is_usable:
                        self.closed_reason = f"reopening its data file failed ({type(error).__name__})"
                raise

        with fork_lock:
            self.exclusively(close_and_open)

    def close(self, *, keep: tuple[str, ...] = ()) -> None:
        """Wait for transactions to end, then close all files except those named in `keep`."""
        self.closed_reason = self.closed_reason or CLOSED
        with fork_lock:
            self.exclusively(lambda: self.discard(keep))
            if not self.descriptors:
                _environments.discard(self)

    def discard(self, keep: tuple[str, ...] = ()) -> None:
        """Close the files of an environment that no thread is using."""
        try:
            if self.lmdb is not None:
                self.lmdb.close()
            self.lmdb = self.identity = None
        finally:
            for name in self.descriptors.keys() - keep:
                os.close(self.descriptors.pop(name))

    def before_fork(self) -> None:
        """Wait for transactions to end, and block new ones."""
        is_nested = self.thread.in_transaction.locked()  # a signal handler is forking
        self._is_forking = self._exclusive.acquire(blocking=not is_nested)
        if not is_nested:
            self._wait_for_other_threads()
            if self.lmdb is not None:
                # Only a resize ends the binding's spare transaction, whose reader slot the child would otherwise free.
                self.lmdb.set_mapsize(self.lmdb.info()["map_size"])

    def after_fork(self, *, in_child: bool) -> None:
        """Allow transactions again, or close the files in the child."""
        if self._is_forking:
            self._is_forking = False
            self._exclusive.release()
        if in_child:
            self.closed_reason = "it was inherited through a fork"
            self._threads.clear()
            self.discard()


@contextlib.contextmanager
def open_private(path: str, *, readonly: bool = False, extra_bytes: int = 0) -> Iterator[Environment]:
    """Open an existing file that no other process is writing to. An empty file becomes an empty database."""
    environment = Environment(path, readonly=readonly, map_bytes=os.path.getsize(path) + extra_bytes + MAP_BYTES_MIN)
    with contextlib.closing(environment):
        environment.open()
        yield environment
    if system.MAP_SETS_FILE_SIZE and not readonly:
        os.truncate(path, max((meta.last_page + 1) * meta.page_bytes for meta in paths.read_metas(path)))


class SharedEnvironment(Environment):
    """A journal's data file, with the locks that let several processes use it."""

    def _open(self) -> None:
        directory, descriptors = self.directory, self.descriptors
        self._lock_path = os.path.join(directory, paths.LMDB_LOCK_FILE)
        identity = paths.identity_of(self.path)
        if any(other.identity == identity and other is not self for other in _environments):
            raise JournalUsageError(directory, "is already open in this process. Share that handle or close it first")
        if not descriptors:
            self._open_lock_files()
        if paths.DATA_FILE in descriptors:
            os.close(descriptors.pop(paths.DATA_FILE))
        self.identity = paths.identity_of(self.path)
        self._open_data_file()
        descriptors[paths.DATA_FILE] = files.open_file(self.path, os.O_RDONLY if self.readonly else os.O_RDWR)
        locking.bind_to_lock_file(directory, descriptors[paths.DATA_FILE])
        self._directory_stamp: object = None
        self._identities = {self.path: self.identity}
        if not self.readonly:
            for path in (self._lock_path, os.path.join(directory, paths.WRITER_LOCK_FILE)):
                self._identities[path] = paths.identity_of(path)
        self.lmdb.reader_check()
        # Another process's commit writes its ID to the data file first, and then to the lock file. If we read in
        # between, our transaction is one behind. Allow for that, or we would reject matching files.
        earliest = self.lmdb.info()["last_txnid"] - 1
        if not earliest <= self.run(lambda snapshot: snapshot.txn.id()) <= self.lmdb.info()["last_txnid"]:
            raise self.mismatch_error()

    def _open_lock_files(self) -> None:
        directory, descriptors = self.directory, self.descriptors
        if self.readonly:
            paths.check_reader_access(directory)
            # On overlayfs the first writer gets a copy of the file, which earlier readers never see. Force that copy.
            with system.ignore_system_errors():
                os.close(files.open_file(self.path, os.O_RDWR))
            with system.ignore_system_errors():
                descriptors[paths.OWNERS_FILE] = files.open_file(
                    os.path.join(directory, paths.OWNERS_FILE), os.O_RDONLY
                )
        else:
            for name in (paths.OWNERS_FILE, paths.WRITER_LOCK_FILE):
                descriptors[name] = paths.open_lock_file(directory, name)
        if paths.OWNERS_FILE in descriptors:
            locking.share_handle_lock(directory, descriptors[paths.OWNERS_FILE])

    def _open_data_file(self) -> None:
        directory = self.directory
        if pid := locks.first_byte_holder(self._lock_path, locks.EXCLUSIVE):
            # LMDB would wait for this process without a timeout.
            raise JournalBusyError(directory, pid, f"{paths.LMDB_LOCK_FILE} is being initialized")
        # LMDB creates the file sparse, and writing to a mapped hole on a full disk raises SIGBUS.
        files.create_zeroed_file(self._lock_path, locking.READER_SLOT.size * (READERS_MAX + 2), like=self.path)
        try:
            self._open_lmdb(directory, lock=True)
        except (lmdb.InvalidError, lmdb.CorruptedError, lmdb.VersionMismatchError) as error:
            raise paths.unsupported(directory, f"a corrupt data file ({error})") from error
        except (lmdb.ReadonlyError, PermissionError) as error:
            message = f"cannot open the journal's files ({error})"
            raise PermissionError(errno.EACCES, message, directory) from error
        except lmdb.Error as error:
            if paths.error_code(error) != errno.EAGAIN:
                raise OSError(
                    paths.error_code(error), f"LMDB cannot open the data file ({error})", directory
                ) from error
            reason = "LMDB needs unique PIDs, and this one is in use in another PID namespace"
            advice = (
                "share one PID namespace (docker run --pid=container:NAME, or shareProcessNamespace within a pod). "
                "If Kubernetes is replacing a pod, use the Recreate strategy or a StatefulSet, "
                "which stop the old pod first"
            )
            raise JournalBusyError(directory, os.getpid(), reason, advice) from error

    def mismatch_error(self) -> JournalBusyError:
        """Return the error for a lock file and data file whose transaction IDs differ. Writing could lose commits."""
        return JournalBusyError(
            self.directory,
            locks.first_byte_holder(self._lock_path, locks.SHARED),
            f"{paths.LMDB_LOCK_FILE} is in use for another data file",
            "close both journals and reopen this one. Do not replace or hard-link the files of an open journal",
        )

    def check_files(self) -> None:
        """Raise `JournalClosedError` if the data file or a lock file was replaced or deleted.

        The files are checked only if their directory has changed, because a `stat` of the data file slows the next
        commit.
        """
        path = self.path
        try:
            status = os.stat(self.directory)
            stamp = (status.st_dev, status.st_ino, status.st_ctime_ns)
            if stamp == self._directory_stamp:
                return
            # If another process replaces a file after our check but within the same tick of the file system's clock,
            # the timestamp stays the same, and we would keep using the old file. Only cache a timestamp whose tick is
            # over.
            is_settled = time.time() - status.st_ctime > (0.02 if status.st_ctime_ns % 1_000_000 else 2)
            for path, identity in self._identities.items():
                if paths.identity_of(path) != identity:
                    break
            else:
                if is_settled and not os.path.islink(self.path):
                    self._directory_stamp = stamp
                return
        except (FileNotFoundError, NotADirectoryError):
            pass
        except PermissionError:
            if self.readonly:
                return  # the process has dropped its privileges
            raise
        self.closed_reason = self.closed_reason or f"its {os.path.basename(path)} was replaced or deleted while open"
        raise JournalClosedError(self.directory, self.closed_reason)

    def peek(self, key: bytes) -> StoredRow | None:
        """Call `Snapshot.peek`. Every effect starts here, so the common case bypasses `run`."""
        flag = self.thread.in_transaction
        if not (self.readonly or flag.locked()):
            try:
                with flag:
                    if not (self._exclusive.locked() or self._aborting.locked() or self.closed_reason):
                        with self.lmdb.begin() as txn:
                            return Snapshot(txn).peek(key)
            except lmdb.Error:
                pass
        with contextlib.suppress(CorruptRecordError):
            return self.run_readonly(Snapshot.peek, key) if self.readonly else self.run(Snapshot.peek, key)
        return None

    def run_readonly(self, body: Callable[..., T], *arguments: Any) -> T:
        """Act like `run` for a read-only handle, after checking that the data file was not replaced."""
        self.check_files()
        return self.run(body, *arguments)


def _before_fork() -> None:
    fork_lock.acquire()
    for environment in list(_environments):
        environment.before_fork()


def _after_fork(*, in_child: bool) -> None:
    try:
        for environment in list(_environments):
            environment.after_fork(in_child=in_child)
        if in_child:
            _environments.clear()
    finally:
        fork_lock.release()


processes.on_fork(
    before=_before_fork, in_parent=lambda: _after_fork(in_child=False), in_child=lambda: _after_fork(in_child=True)
)

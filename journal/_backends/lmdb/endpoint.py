"""A directory as the source or target of a copy. `transfer` documents the methods."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, BinaryIO

from msgspec.structs import replace

from journal._backends import transfer
from journal._backends.lmdb import backup, format as lmdb_format, levels, locking, pages, paths, ranges, vacuum, verify
from journal._backends.lmdb.environment import Environment, open_private
from journal._backends.lmdb.mirror.control import MirrorControl
from journal._backends.lmdb.reader import Snapshot
from journal._backends.lmdb.store import LmdbStore, create_journal, first_rows
from journal._backends.verify import LogItem
from journal._base import storage
from journal._base.format import packing, tables
from journal._base.format.records import LEVEL, Header, MoveRow, OperationRecord
from journal._base.support import system
from journal._base.support.sizes import MAP_BYTES_DEFAULT, WAIT_TIMEOUT_SECONDS
from journal.errors import JournalBusyError
from journal.values import Finding


@dataclass(eq=False)
class LmdbEndpoint:
    """Implements `Endpoint`."""

    location: str

    @cached_property
    def _store(self) -> _MovingStore:
        return _MovingStore(self.location)

    def read_header(self) -> Header | None:
        if not paths.has_journal(self.location):
            return None
        self._store.refuse_mirror("moved")
        return self._store.read_header()

    def read_mark(self) -> MoveRow | None:
        if not paths.has_journal(self.location):
            return None
        return storage.read_value(self._store, tables.MOVE_KEY, MoveRow)

    def read(self) -> contextlib.AbstractContextManager[transfer.CopySource]:
        return contextlib.nullcontext(self._store)

    def receive(self, header: Header, mark: MoveRow, *, earlier: MoveRow | None) -> transfer.CopyTarget:
        if not paths.has_journal(self.location):
            with paths.translate_errors(self.location, f"{self.location}/{paths.DATA_FILE}"):
                create_journal(self.location, first_rows(header, mark), WAIT_TIMEOUT_SECONDS)
        target = self._store.exclude_others()
        found = self.read_mark()
        self._store.refuse_mirror("moved")
        # An earlier attempt at this move may have left the target with another level than the source has.
        is_same_journal = replace(self._store.header, level=header.level) == header
        if not is_same_journal or found is None or found.state != "incoming":
            raise transfer.occupied(self.location)
        self._require_mark(earlier or mark)
        target.raise_level()
        target.put_mark(mark)
        return target

    def verify(self) -> Iterator[Finding]:
        return self._store.verify()

    def seal(self, mark: MoveRow) -> None:
        target = self._store.exclude_others()
        self._store.refuse_mirror("moved")
        transfer.check_usable(self.location, self.read_mark())
        target.put_mark(mark)

    def activate(self, mark: MoveRow) -> None:
        # Another move could revoke our token and unseal the source, and activating would then leave two writable
        # journals. There's no need to check for that here: we have kept other processes out since `receive`.
        self._store.exclude_others().put_mark(mark)

    def revoke(self, mark: MoveRow, revoked: MoveRow) -> None:
        target = self._store.exclude_others()
        self._require_mark(mark)
        target.put_mark(revoked)

    def unseal(self, seal: MoveRow) -> None:
        target = self._store.exclude_others()
        self._require_mark(seal)
        target.delete_mark()

    def _require_mark(self, mark: MoveRow) -> None:
        if self.read_mark() != mark:
            raise JournalBusyError(self.location, None, "another move has changed it", "retry when that has ended")

    def close(self) -> None:
        if "_store" in vars(self):
            self._store.close()


def write_backup(source: transfer.CopySource, header: Header, directory: str, at: int) -> int:
    """Write a verified backup of another store, and return its head."""

    def fill(file: BinaryIO) -> None:
        with open_private(file.name, extra_bytes=MAP_BYTES_DEFAULT) as environment:
            environment.run(vacuum.append_rows, first_rows(header), write=True)
            transfer.copy(source, _LmdbTarget(environment))

    return backup.make_copy("", directory, fill, partial(backup.mark_copy, at=at), size=0)


def mark_restored(directory: str, at: int) -> bool:
    """Record that a closed journal was restored by other means, such as a snapshot. Return whether it had a mirror."""
    with contextlib.closing(_OperatorStore(directory)) as store:
        had_mirror = store.has_mirror()
        store.mark_restored(at)
        return had_mirror


def raise_level(directory: str) -> None:
    """Keep earlier releases out of a journal, without making any other change."""
    with contextlib.closing(_OperatorStore(directory)) as store:
        store.raise_level()


@contextlib.contextmanager
def open_mirror_control(directory: str) -> Iterator[MirrorControl]:
    """Open a journal to start or stop its mirror."""
    with contextlib.closing(_OperatorStore(directory)) as store:
        yield store.mirror_control()


class _OperatorStore(LmdbStore):
    # The mirror may have failed. And if the directory is a backup, a restore must start at the backup's last record.
    prepares_commits = False

    def mark_restored(self, at: int) -> None:
        environment = self._environment
        # An open handle would not notice the mark, and would go on running effects.
        locking.claim_handle_lock(self.location, environment.descriptors[paths.OWNERS_FILE])
        # A closed handle may still run an effect. Only its lock shows that, because the owners' rows in a snapshot
        # describe the processes of the original.
        if self.has_other_writers():
            raise JournalBusyError(self.location, None, "an effect is being run", "stop it, then retry")
        # Writing to a file with invalid pages could overwrite intact records.
        backup.require_valid_pages(environment.path)
        _LmdbTarget(environment).mark_restored(at)


class _MovingStore(LmdbStore):
    allows_move = True
    prepares_commits = False

    def read_header(self) -> Header:
        return lmdb_format.decode_header(self.location, self._read(Snapshot.header))

    def log_pages(self) -> Iterator[list[LogItem]]:
        return verify.log_items(self._read)

    def verify(self) -> Iterator[Finding]:
        # A subprocess could not open a journal after `exclude_others`.
        return iter(
            self._read(
                lambda snapshot: pages.check_pages(self._environment.path) or list(verify.check_snapshot(snapshot))
            )
        )

    def exclude_others(self) -> _LmdbTarget:
        """Keep other processes from opening the journal until it is closed."""
        locking.claim_handle_lock(self.location, self._environment.descriptors[paths.OWNERS_FILE])
        for row in storage.scan_all(self, lmdb_format.OWNERS):
            if status := self.owner_status(int.from_bytes(row.key[1:])):  # A closed handle may still run an effect.
                raise JournalBusyError(self.location, status.pid, "an effect is being run", "stop it, then retry")
        return _LmdbTarget(self._environment)


@dataclass
class _LmdbTarget:
    environment: Environment

    def put_log(self, after: int, page: list[LogItem]) -> None:
        self._write(_put_log, after, page)

    def clear_rows(self) -> None:
        for table in transfer.TABLES:
            for rows in verify.row_pages(self.environment.run, table, storage.prefix_end(table)):
                self._write(
                    lambda snapshot, keys: [*map(snapshot.delete, keys)], dict(rows).keys() - transfer.LOCAL_KEYS
                )

    def put_rows(self, rows: list[storage.StoredRow]) -> None:
        items = [
            (row.key, lmdb_format.with_checksum(row.key, packing.pack_u64(row.position) + row.value)) for row in rows
        ]
        self._write(Snapshot.put_rows, items)

    def raise_level(self) -> None:
        self._write(partial(levels.save, level=LEVEL, has_mirror=False))

    def put_mark(self, mark: MoveRow) -> None:
        self.put_rows([storage.StoredRow(tables.MOVE_KEY, 0, value=packing.encode(mark))])
        self._flush()

    def delete_mark(self) -> None:
        self._write(Snapshot.delete, tables.MOVE_KEY)
        self._flush()

    def mark_restored(self, at: int) -> None:
        self._write(backup.mark_restored, at)
        self._flush()

    def _flush(self) -> None:
        if system.COMMIT_NEEDS_FLUSH:
            self.environment.run(lambda _: self.environment.lmdb.sync(True))

    def _write(self, body: Callable[..., object], *arguments: Any) -> None:
        with paths.translate_errors(self.environment.directory, self.environment.path):
            self.environment.write(body, *arguments)


def _put_log(snapshot: Snapshot, after: int, page: list[LogItem]) -> None:
    old: dict[bytes, bytes] = {}
    start, end = lmdb_format.log_key(after + 1), lmdb_format.log_key(page[-1][0] + 1) if page else lmdb_format.LOG_END
    for rows in verify.row_pages(lambda function, *arguments: function(snapshot, *arguments), start, end):
        old.update(rows)
    for position, record, body, link in page:
        key, is_operation = lmdb_format.log_key(position), isinstance(record, OperationRecord)
        if is_operation and key not in old:
            ranges.extend(snapshot, record.stream, position)
        value = lmdb_format.with_checksum(
            key, (lmdb_format.encode_body(position, record) if is_operation else body) + link
        )
        if not is_operation and key in old:
            _forget_operation(snapshot, key, old[key])
        if old.pop(key, None) != value:
            snapshot.put_value(key, value)
    for key, value in old.items():
        _forget_operation(snapshot, key, value)
        snapshot.delete(key)


def _forget_operation(snapshot: Snapshot, key: bytes, value: bytes) -> None:
    """Update `RANGES` if an earlier copy has left an event that the source has pruned since."""
    if value and value[0] == lmdb_format.OPERATION_MARK:
        ranges.remove(snapshot, lmdb_format.from_bytes(key) - lmdb_format.LOG_BASE, value)

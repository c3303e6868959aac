"""Migrates a schema to the current format.

1. Read the whole log, because a corrupt record would stop the migration when the old release can no longer be used.
2. Replace the routines in one transaction. From then on, the old release cannot open the journal or write to it.
3. Delete the index rows and derive new ones from the log, a page at a time. Another run repeats this step from its start.
4. Set the header's format. Until then, this release does not open the journal either.

The log is read with plain SQL, which works in every schema version.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from typing import Any, Final

from journal import _store
from journal._records import FORMAT_VERSION, OperationRecord, PrunedRecord, ResetRecord
from journal._storage import transfer
from journal._storage.postgres import owners, schema
from journal._storage.postgres.binary import to_jsonb
from journal._storage.postgres.client import MAINTENANCE_SECONDS, Client, StatementError
from journal._storage.postgres.format import from_hex, load_row, to_hex, to_literal
from journal._storage.postgres.url import parse_url
from journal._storage.verify import PAGE_ROWS
from journal.errors import CorruptRecordError, JournalBusyError

_LOG_PAGE: Final = """
    SELECT position, sequence, checksum, body FROM (
        SELECT *, sum(length(body)) OVER (ORDER BY position) - length(body) AS bytes_before
        FROM (SELECT * FROM :schema.log WHERE {condition} ORDER BY position LIMIT {count}) AS page
    ) AS sized WHERE bytes_before < {size} ORDER BY position
"""


def migrate(url: str, progress: transfer.Progress) -> int:
    """Create a schema, or migrate it unless it has the current format. Return the format that it had, or 0."""
    client = Client(parse_url(url))
    try:
        header = schema.read_header(client)
        if header is None:
            schema.create_schema(client)
            return 0
        found = schema.format_of(header)
        if found < FORMAT_VERSION:
            _Migration(client, progress).run(header["schema_version"])
        return found
    finally:
        client.disconnect()


class _Migration:
    def __init__(self, client: Client, progress: transfer.Progress) -> None:
        self._client = client
        self._location = client.address.location
        self._progress = progress
        self._token: str | None = None

    def run(self, schema_version: int) -> None:
        transfer.check_usable(self._location, schema.read_move(self._client))
        if schema_version < schema.SCHEMA_VERSION:
            stopped = self._stopped_owners()
            with self._progress("checking the log", self._head()) as on_progress:
                self._check_log(on_progress)
            schema.upgrade_schema(self._client, stopped)
        self._step("start")
        with self._progress("deleting the old indexes", None):
            self._clear_rows()
        with self._progress("rebuilding the indexes", self._head()) as on_progress:
            for page in self._log_pages():
                self._index(page)
                on_progress(page[-1].position)
        self._step("finish")

    def _stopped_owners(self) -> list[int]:
        """Return the owners that have not closed the journal, but have died. Raise if one is alive.

        A silent owner is allowed. It stays silent, and can no longer write.
        """
        known = owners.read_owners(self._client, "status <> 'ended'")
        for owner in known:
            if owner.status == "alive":
                reason = f"owner {owner.owner:016x} (process {owner.pid} on {owner.host}) has it open"
                advice = "stop that process, then retry; one that was killed counts as alive for 20 more seconds"
                raise JournalBusyError(self._location, None, reason, advice)
        return [owner.owner for owner in known if owner.status == "ended"]

    def _head(self) -> int:
        (row,) = self._client.select("SELECT coalesce(max(position), 0) AS head FROM :schema.log")
        return int(row["head"])

    def _check_log(self, on_progress: Callable[[int], None]) -> None:
        last = 0
        for page in self._log_pages():
            for row in page:
                first = row.record.first if isinstance(row.record, PrunedRecord) else row.position
                if first > last + 1:
                    raise CorruptRecordError(last + 1, _store.MISSING)
                last = row.position
            on_progress(last)

    def _log_pages(self, condition: str = "true") -> Iterator[list[_store.Row]]:
        """Yield the records that match a condition. Raise `CorruptRecordError` at a corrupt one."""
        after = 0
        while True:
            sql = _LOG_PAGE.format(
                condition=f"position > {after} AND {condition}", count=PAGE_ROWS, size=_store.PAGE_BYTES_MAX
            )
            page = [
                load_row((b"", row["position"], None, row["sequence"], row["checksum"], from_hex(row["body"])))
                for row in self._client.select(sql, is_long=True)
            ]
            if not page:
                return
            yield list(_store.checked(page))
            after = page[-1].position

    def _clear_rows(self) -> None:
        low = b""
        while True:
            sql = f"SELECT key FROM :schema.map WHERE key > {to_literal(low)} ORDER BY key LIMIT {PAGE_ROWS}"
            last = self._client.select(f"SELECT key FROM ({sql}) AS page ORDER BY key DESC LIMIT 1", is_long=True)
            if not last:
                return
            high = from_hex(last[0]["key"])
            kept_tables = list(map(to_hex, transfer.MIGRATED_TABLES))
            self._step("clear_rows", low=to_hex(low), high=to_hex(high), kept_tables=kept_tables)
            low = high

    def _index(self, page: list[_store.Row]) -> None:
        """Put the index rows of a page of the log, and delete those of the records that it supersedes."""
        keys = {row.position: _store.index_keys(row.record) for row in page}
        earlier = {_store.superseded(row.position, row.record) for row in page} - {0, *keys}
        if earlier:
            for rows in self._log_pages(f"position IN ({', '.join(map(str, earlier))})"):
                keys.update({row.position: _store.index_keys(row.record) for row in rows})
        changes: dict[bytes, dict[str, Any] | None] = {}
        for row in page:
            changes.update(dict.fromkeys(keys.get(_store.superseded(row.position, row.record), ())))
            changes.update({key: {"position": row.position} for key in keys[row.position]})
            if isinstance(row.record, OperationRecord | ResetRecord):
                value = to_hex(_store.pack_u64(getattr(row.record, "sequence", 0)))
                changes[_store.STREAMS + row.record.stream.encode()] = {"position": row.position, "value": value}
        deletes = [to_hex(key) for key, change in changes.items() if change is None]
        puts = [{"key": to_hex(key), **change} for key, change in changes.items() if change is not None]
        self._step("change_rows", deletes=deletes, puts=puts)

    def _step(self, name: str, **fields: Any) -> None:
        previous, self._token = self._token, secrets.token_hex(16)
        step = {"name": name, "previous_token": previous, "token": self._token, "format_version": FORMAT_VERSION}
        try:
            self._client.execute("CALL :schema.migrate_v2($1)", [to_jsonb(step | fields)], MAINTENANCE_SECONDS)
        except StatementError as error:
            raise schema.migration_error(self._client, error) from None

"""Migrates a schema from the previous format.

One transaction locks out all writers, replaces the routines, converts the log and derives the index rows. If it fails or
is killed, the schema is unchanged. The tables are accessed with plain SQL, which works in both formats.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final
from zlib import crc32

import msgspec

from journal import _store
from journal._format.records import OperationRecord
from journal._format.tables import index_changes
from journal._storage import conversion, transfer
from journal._storage.postgres import owners, schema
from journal._storage.postgres.binary import to_jsonb
from journal._storage.postgres.client import LOCAL_SETTINGS, Client, Connection, StatementError
from journal._storage.postgres.format import from_hex, load_row, to_hex, to_literal
from journal._storage.postgres.url import Address, parse_url
from journal._storage.verify import PAGE_ROWS, LogItem
from journal._support.sizes import OLDEST_FORMAT_VERSION
from journal.errors import CorruptRecordError, JournalBusyError

# The new routines must belong to the owner of the tables, even if a superuser runs the migration. Locking the header
# waits for transactions that have enqueued, and blocks new ones.
_LOCK: Final = """
SET LOCAL idle_in_transaction_session_timeout = 0;
SELECT set_config('role', pg_get_userbyid(relowner), true) FROM pg_class WHERE oid = ':schema.header'::regclass;
LOCK :schema.header;
LOCK :schema.writer_lock, :schema.heartbeats, :schema.log, :schema.map IN EXCLUSIVE MODE;
"""
_LOG_PAGE: Final = """
    SELECT position, sequence, checksum, digest, body FROM (
        SELECT *, sum(length(body)) OVER (ORDER BY position) - length(body) AS bytes_before
        FROM (SELECT * FROM :schema.log WHERE position > {after} ORDER BY position LIMIT {count}) AS page
    ) AS sized WHERE bytes_before < {size} ORDER BY position
"""
_UPDATE_LOG: Final = """
    UPDATE :schema.log SET (body, checksum, digest) = (new.body, new.checksum, new.digest)
    FROM jsonb_populate_recordset(CAST(NULL AS :schema.log), $1) AS new WHERE log.position = new.position
"""
_DELETE_ROWS: Final = """
    DELETE FROM :schema.map WHERE key = ANY (ARRAY(SELECT jsonb_array_elements_text($1)::bytea))
"""
_PUT_ROWS: Final = """
    INSERT INTO :schema.map SELECT * FROM jsonb_populate_recordset(CAST(NULL AS :schema.map), $1)
    ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value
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
        if found != OLDEST_FORMAT_VERSION:
            schema.check_format(client, header)
            return found
        transfer.check_usable(client.address.location, schema.read_move(client))
        stopped = _stopped_owners(client)
        with contextlib.closing(client.connect()) as connection:
            _Migration(client.address, connection).run(stopped, progress)
    except StatementError as error:
        raise schema.migration_error(client, error) from None
    finally:
        client.disconnect()
    return found


def _stopped_owners(client: Client) -> set[int]:
    """Return the owners that have not closed the journal, but have died. Raise if one is alive.

    A silent owner is allowed. It stays silent, and can no longer write.
    """
    known = owners.read_owners(client, "status <> 'ended'")
    for owner in known:
        if owner.status == "alive":
            reason = f"owner {owner.owner:016x} (process {owner.pid} on {owner.host}) has it open"
            advice = "stop that process, then retry; one that was killed counts as alive for 20 more seconds"
            raise JournalBusyError(client.address.location, None, reason, advice)
    return {owner.owner for owner in known if owner.status == "ended"}


@dataclass
class _Migration:
    address: Address
    connection: Connection

    def run(self, stopped_owners: set[int], progress: transfer.Progress) -> None:
        location = self.address.location
        self._run_script(schema.PREAMBLE + LOCAL_SETTINGS + _LOCK)
        (header,) = self._select("SELECT *, (SELECT max(position) FROM :schema.log) AS head FROM :schema.header")
        if header["format_version"] != OLDEST_FORMAT_VERSION:  # Another migration was first.
            return
        alive = self._select("SELECT owner FROM :schema.liveness WHERE status = 'alive'")
        if {row["owner"] for row in alive} - stopped_owners:
            raise JournalBusyError(location, None, "another process has opened it", "stop that process, then retry")
        with progress("checking the jobs", None):
            conversion.check_finished(location, self._checked_rows(), self._old_pages())
        self._run_script(schema.upgrade_sql())
        self._run_script(f"DELETE FROM :schema.map WHERE key >= {to_literal(min(_store.INDEX_TABLES))}")
        with progress("converting the log", header["head"]) as on_progress:
            for page in conversion.rechain(header["journal_id"], self._old_pages()):
                self._update_log(page)
                self._index(page)
                on_progress(page[-1][0])
        self._run_script("SELECT :schema.barrier(); COMMIT")

    def _checked_rows(self) -> list[_store.Row]:
        tables = ", ".join(map(to_literal, conversion.CHECKED_TABLES))
        rows = self._select(f"SELECT * FROM :schema.map WHERE substr(key, 1, 1) IN ({tables})")
        return [_store.Row(from_hex(row["key"]), row["position"], value=from_hex(row["value"] or "")) for row in rows]

    def _old_pages(self) -> Iterator[list[LogItem]]:
        after = 0
        while rows := self._select(_LOG_PAGE.format(after=after, count=PAGE_ROWS, size=_store.PAGE_BYTES_MAX)):
            yield list(map(_old_item, rows))
            after = rows[-1]["position"]

    def _update_log(self, page: list[LogItem]) -> None:
        rows = [
            {"position": position, "body": to_hex(body), "checksum": crc32(body), "digest": to_hex(link)}
            for position, _, body, link in page
        ]
        self._write(_UPDATE_LOG, rows)

    def _index(self, page: list[LogItem]) -> None:
        """Put the index rows of a page of the log, and delete those of the records that it supersedes."""
        log = {position: record for position, record, _, _ in page}
        earlier = {_store.superseded(*entry) for entry in log.items()} - {0, *log}
        known = dict(log)
        for row in self._select(f"SELECT * FROM :schema.log WHERE position = ANY (ARRAY{list(earlier)}::bigint[])"):
            converted = load_row((b"", row["position"], None, None, row["checksum"], from_hex(row["body"])))
            known[converted.position] = converted.record
        changes = index_changes(log.items(), known.get)
        self._write(_DELETE_ROWS, [to_hex(key) for key, change in changes.items() if change is None])
        self._write(_PUT_ROWS, [_map_row(key, *change) for key, change in changes.items() if change])

    def _run_script(self, script: str) -> bytes:
        return self.connection.execute(self.address.qualify(script), None)

    def _select(self, sql: str) -> list[Any]:
        return msgspec.json.decode(self._run_script(f"SELECT json_agg(q) FROM ({sql}) AS q") or b"[]", type=list)

    def _write(self, sql: str, values: list[Any]) -> None:
        self.connection.execute(self.address.qualify(sql), [to_jsonb(values)])


def _map_row(key: bytes, position: int, value: bytes) -> dict[str, Any]:
    return {"key": to_hex(key), "position": position, "value": to_hex(value) if value else None}


def _old_item(row: dict[str, Any]) -> LogItem:
    position = row["position"]
    body = from_hex(row["body"])
    if crc32(body) != row["checksum"]:
        raise CorruptRecordError(position, "its checksum is wrong")
    record = conversion.read_record(position, body)
    if isinstance(record, OperationRecord):
        record = msgspec.structs.replace(record, sequence=row["sequence"] or 0)
    return position, record, body, from_hex(row["digest"])

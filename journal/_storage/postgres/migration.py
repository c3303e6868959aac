"""Migrates a schema from format 7.

One transaction locks out all other sessions, replaces the routines, and applies the conversion with the new ones. If it
fails or is killed, the schema is unchanged.
"""

from __future__ import annotations

import contextlib
from typing import Any, Final

import msgspec

from journal._format.records import FORMAT_VERSION
from journal._storage import conversion, transfer
from journal._storage.postgres import owners, schema
from journal._storage.postgres.batch import Batch
from journal._storage.postgres.client import LOCAL_SETTINGS, Client, Connection, StatementError
from journal._storage.postgres.session import Witness, decode_reply
from journal._storage.postgres.snapshot import Snapshot
from journal._storage.postgres.url import parse_url
from journal._store import Receipt, Write
from journal._support.sizes import OLDEST_FORMAT_VERSION
from journal.errors import JournalBusyError

# The new routines must belong to the owner of the tables, even if a superuser runs the migration. Locking the header
# waits for transactions that have enqueued, and blocks new ones.
_LOCK: Final = """
SET LOCAL idle_in_transaction_session_timeout = 0;
SELECT set_config('role', pg_get_userbyid(relowner), true) FROM pg_class WHERE oid = ':schema.header'::regclass;
LOCK :schema.header, :schema.heartbeats;
LOCK :schema.writer_lock, :schema.log, :schema.map IN EXCLUSIVE MODE;
"""
_APPLY: Final = "SELECT reply FROM :schema.apply_batch($1, $2)"


def migrate(url: str) -> int:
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
            _upgrade(connection, client.address.location, stopped)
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


def _upgrade(connection: Connection, location: str, stopped_owners: set[int]) -> None:
    connection.execute(schema.PREAMBLE + LOCAL_SETTINGS + _LOCK, None)
    (header,) = _select(connection, "SELECT * FROM :schema.header")
    if schema.format_of(header) != OLDEST_FORMAT_VERSION:  # Another migration was first.
        return
    alive = _select(connection, "SELECT owner FROM :schema.liveness WHERE status = 'alive'")
    if {row["owner"] for row in alive} - stopped_owners:
        raise JournalBusyError(location, None, "another process has opened it", "stop that process, then retry")
    connection.execute(schema.upgrade_sql(), None)
    write = conversion.convert(Snapshot(connection, Witness(header["journal_id"], failover=None)), location)
    # This witness leaves the lineage unchecked, so the first writer still detects a restored database.
    _apply(connection, write, Witness(header["journal_id"], failover=None, restored_at=header["restored_at"]))
    connection.execute("SELECT :schema.barrier(); COMMIT", None)


def _apply(connection: Connection, write: Write, witness: Witness) -> None:
    batch = Batch()
    batch.add(write, {}, None)
    # No handle writes as owner 0, and each migration has a higher number than the last.
    request = batch.encode(owner=0, number=FORMAT_VERSION, reserve_for=None, is_first_request=False)
    reply = connection.execute(_APPLY, (witness.to_composite(), request))
    (result,) = batch.results(decode_reply(reply).result)
    if type(result) is not Receipt:
        raise RuntimeError("the server rejected the write of the migration")


def _select(connection: Connection, sql: str) -> list[Any]:
    return msgspec.json.decode(connection.execute(f"SELECT json_agg(q) FROM ({sql}) AS q", None) or b"[]", type=list)

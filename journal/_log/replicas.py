"""Replicas: names, such as the ID of a device, that only one actor may use in a stream."""

from __future__ import annotations

from journal._format.records import OperationRecord, ReplicaRecord
from journal._store import Reader, Row, replica_key
from journal.errors import OperationRefusedError


def bind(reader: Reader, replica: str | None, operation: OperationRecord) -> list[ReplicaRecord]:
    """Return the records to commit before an event: a binding if `replica` is new to the stream, or else none.

    Raises:
        OperationRefusedError: The replica belongs to another actor.
    """
    if replica is None:
        return []
    stream, actor = operation.stream, operation.actor
    row: Row[ReplicaRecord] | None
    (row,) = reader.get([replica_key(stream, replica)])
    if row is None:
        return [ReplicaRecord(stream, replica, actor, operation.at)]
    if row.record.actor != actor:
        # The message may reach the refused client, so it does not name the other actor.
        raise OperationRefusedError(stream, operation.op_id, actor, f"replica {replica!r} belongs to another actor")
    return []

"""Outbox entries as a role can write them without the library."""

import time
from typing import Any

import msgspec

from journal._base.format.packing import pack_u64
from journal._base.format.tables import OUTBOX

_DEFAULTS = {
    "stream": "work",
    "op_id": "1",
    "actor": "",
    "at": 0,
    "payload": b"1",
    "reason": None,
    "not_before": 0,
    "handler": "",
    "labels": (),
    "event": None,
    "event_id": None,
    "trace": "",
    "root": 0,
    "metadata": b"",
    "in_reaction": False,
    "family": "",
}


def stored_entry(*, extra: bytes = b"", **fields: Any) -> bytes:
    """Return an outbox row with unchecked fields. `extra` is the MessagePack of an unknown field."""
    values = list((_DEFAULTS | {"at": time.time_ns()} | fields).values())
    header = b"\xdc" + (len(values) + bool(extra)).to_bytes(2)
    return header + b"".join(map(msgspec.msgpack.encode, values)) + extra


def insert_stored(connection: Any, row: bytes) -> int:
    """Put a row into the outbox of a PostgreSQL journal without any check, and return its ID."""
    (number,) = connection.execute("SELECT nextval('outbox_ids')").fetchone()
    connection.execute("INSERT INTO map VALUES (0, %s, %s)", [OUTBOX + pack_u64(number), row])
    return int(number)


def call_function(connection: Any, function: str, journal_id: str, **arguments: Any) -> int:
    """Call a function of the outbox with any arguments, and return the entry's ID. The default is a valid event."""
    defaults: dict[str, Any] = {"stream": b"work", "op_id": b"1", "at": time.time_ns(), "payload": b"1"}
    defaults["metadata"] = b""
    if function == "send_v11":
        defaults["actor"] = b""
    arguments = {"expected_id": journal_id} | defaults | arguments
    placeholders = ", ".join(f"{name} => %({name})s" for name in arguments)
    return int(connection.execute(f"SELECT {function}({placeholders})", arguments).fetchone()[0])

"""Stands in for the outbox if the journal is not in the database of a transaction."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import Any

from journal._codec.payloads import decode_json
from journal._format.records import OutboxRow
from journal.app.handlers import handler_named
from journal.app.session import SessionOpener


def apply_on_commit(opener: SessionOpener, connection: Any, entries: list[OutboxRow]) -> None:
    """Submit or deliver the entries of one call after the current transaction of a Django connection commits."""
    if entries:
        connection.on_commit(partial(_apply, opener, entries))


def _apply(opener: SessionOpener, entries: list[OutboxRow]) -> None:
    first = entries[0]
    handler = handler_named(opener, first.handler)
    if first.message is not None:
        handler.job(first.op_id).deliver(first.message, decode_json(first.payload), id=first.message_id)
        return
    schema = handler._submitter(opener.get()).handler.schema  # noqa: SLF001 - private to users
    items = [(entry.op_id, schema.decode(entry.payload)) for entry in entries]
    if first.not_before:  # Only `submit` takes a delay.
        handler.submit(items[0][1], id=first.op_id, delay=datetime.fromtimestamp(first.not_before / 1e9, UTC))
    else:
        handler.submit_all(items)

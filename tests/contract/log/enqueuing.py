"""Enqueues events for the tests of the outbox."""

from typing import Any

import msgspec

import journal
from journal._base.format.packing import pack_u64
from journal._base.format.tables import OUTBOX
from journal._base.storage import Pending, Write
from tests.support.outbox import stored_entry
from tests.support.postgres import connect


def enqueue(path: Any, *events: Any) -> None:
    """Enqueue plain JSON. A local journal has entries only if it was restored from one on PostgreSQL."""
    with journal.open(path, create=True) as j:
        for number, event in enumerate(events, 1):
            if isinstance(path, str):
                with connect(path) as connection:
                    j.enqueue(connection, "order-1", event, op_id=str(number))
            else:
                entry = stored_entry(stream="order-1", op_id=str(number), payload=msgspec.json.encode(event))
                j._handle.group.commit([Pending(Write(rows=[(OUTBOX + pack_u64(number), entry)]))])

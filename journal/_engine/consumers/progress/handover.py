"""How a cursor passes to a process that can read its next event, as in a rolling deployment.

1. The owner fails at an event that it can't decode, and saves the event's position as `CursorRow.unreadable`.
2. A standby that can decode this event names itself as `CursorRow.successor`.
3. The owner notices the changed row, lets its running effects end, and makes the successor the owner.

No process takes a cursor from a live owner, so an effect that is running never looks abandoned. A process of the same
release can't decode the event either, and never asks.
"""

from __future__ import annotations

from functools import partial

from journal._base import storage
from journal._base.primitives.requests import Read, Steps
from journal._base.support.causes import exception_chain
from journal._engine.consumers.progress import failures
from journal._engine.log.reading import Scan
from journal._engine.log.schemas import Schema
from journal.errors import CorruptRecordError, InvalidOperationError
from recovery import Stop


def find_unreadable(schema: Schema, cause: Stop | Exception) -> Steps[int]:
    """Return the position of the event that has caused a failure because this process can't decode it, or 0.

    That may be a later event than the one that has failed, for example if `intents` or an effect loads its stream.
    """
    failure = failures.error_of(cause)
    for error in [] if failure is None else exception_chain(failure, with_context=False):
        if isinstance(error, InvalidOperationError) and error.position is not None:
            # The error could be about a reducer, a step or another journal. Every standby would then be able to decode
            # the event at that position, and they would pass the cursor around instead of backing off.
            is_readable = yield from Read(partial(can_decode, schema, error.position), is_long=True)
            return 0 if is_readable else error.position
    return 0


def can_decode(schema: Schema, position: int, reader: storage.Reader) -> bool:
    """Return whether a process could get past a position, because it can decode the event there or none is left."""
    scan = Scan(reader, None, position - 1, through=position, past_compacted=("",))  # That prefix covers all streams.
    try:
        if envelope := scan.first():
            schema.decode_operation(envelope)
    except (CorruptRecordError, InvalidOperationError):
        return False
    return True

"""`j.store.import_events`: appends events that have happened elsewhere, with their times and the mark `IMPORTED`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Annotated, Any, Final

import msgspec

from journal._base.codec.keys import check_name
from journal._base.primitives.requests import Context, Steps
from journal._base.primitives.validation import check_iterable, check_stream
from journal._base.storage import PAGE_BYTES_MAX, PAGE_RECORDS
from journal._base.support.marks import REFUSED_EVENT, TOO_MANY_TAG_VALUES, has_mark
from journal._base.support.sizes import ACTOR_BYTES_MAX, OP_ID_BYTES_MAX
from journal._base.support.times import to_nanoseconds
from journal._engine.log.append import commit_operations, encode_operation
from journal._engine.log.hooks import Hooks
from journal._engine.log.metadata import encode_imported
from journal._engine.log.new_operation import NewOperation
from journal.errors import IdentityConflictError, InvalidOperationError, OperationRefusedError, Refused

_TIMES: Final = range(365 * 86_400 * 10**9, 2**63)
"""Nanoseconds from 1971 on. A smaller number is probably in seconds, milliseconds or microseconds."""


class _ImportedEvent(msgspec.Struct, frozen=True):
    stream: Any
    op_id: Any
    at: int | Annotated[datetime, msgspec.Meta(tz=True)]
    data: Any
    actor: Any = ""
    metadata: Any = None


def import_events(ctx: Context, hooks: Hooks, events: Iterable[Mapping[str, Any]]) -> Steps[int]:
    """Commit events a page at a time, and return how many were new."""
    batch: dict[tuple[str, str], NewOperation] = {}
    new_count, batch_bytes, first_number = 0, 0, 1
    for number, fields in enumerate(check_iterable(events, "events"), 1):
        try:
            event = _encode(hooks, _convert(fields), ctx.now())
        except InvalidOperationError as error:
            _note_row(error, number)
            raise
        except (msgspec.ValidationError, TypeError, ValueError) as error:
            problem = str(error).removesuffix(".")
            raise ValueError(f"cannot import event {number}: {problem}. Correct it and repeat the import.") from error
        if (event.stream, event.op_id) in batch or len(batch) >= PAGE_RECORDS or batch_bytes >= PAGE_BYTES_MAX:
            new_count += yield from _commit(ctx, hooks, batch, first_number)
            batch, batch_bytes, first_number = {}, 0, number
        batch[event.stream, event.op_id] = event
        batch_bytes += len(event.draft[0]) + len(event.metadata)
    return new_count + (yield from _commit(ctx, hooks, batch, first_number))


def _convert(fields: object) -> _ImportedEvent:
    if isinstance(fields, Mapping) and "at_ns" in fields:  # A journal has exported the event with `vars`.
        fields = {"at": fields["at_ns"], **fields}
    if isinstance(fields, Mapping) and isinstance(at := fields.get("at"), str):
        fields = {**fields, "at": _parse_time(at)}
    if isinstance(fields, Mapping) and isinstance(at := fields.get("at"), datetime):
        # msgspec rejects a subclass, such as pendulum's, so copy the time into a plain `datetime`.
        fields = {**fields, "at": datetime.combine(at, datetime.timetz(at))}
    return msgspec.convert(fields, _ImportedEvent)


def _parse_time(text: str) -> datetime:
    with contextlib.suppress(ValueError):
        if (at := datetime.fromisoformat(text.strip().upper())).tzinfo is not None:
            return at
    raise ValueError(f"at must be an ISO 8601 time with a time zone, such as '2019-05-15T15:20:40Z', not {text!r}")


def _encode(hooks: Hooks, row: _ImportedEvent, now: int) -> NewOperation:
    stream = check_stream(row.stream)
    op_id = check_name(row.op_id, "op_id", OP_ID_BYTES_MAX)
    return NewOperation(
        stream=stream,
        op_id=op_id,
        actor=check_name(row.actor, "actor", ACTOR_BYTES_MAX, empty=True),
        draft=encode_operation(hooks.schema, stream, op_id, row.data),
        metadata=encode_imported(row.metadata, now),
        original_at=_nanoseconds(row.at),
    )


def _nanoseconds(at: int | datetime) -> int:
    result = int(at) if isinstance(at, int) else to_nanoseconds(at)
    if result not in _TIMES:
        raise ValueError(f"at must be a time between 1971 and 2262, and in nanoseconds if it is a number, not {at}")
    return result


def _commit(ctx: Context, hooks: Hooks, batch: dict[tuple[str, str], NewOperation], first_number: int) -> Steps[int]:
    """Commit the consecutive rows from `first_number` on, and return how many were new."""
    try:
        results = yield from commit_operations(ctx, hooks, list(batch.values()), {})
    except (IdentityConflictError, InvalidOperationError, OperationRefusedError, Refused) as error:
        if has_mark(error, TOO_MANY_TAG_VALUES) and len(batch) > 1:
            # The caller did not choose the size of this commit.
            return (yield from _commit_halves(ctx, hooks, batch, first_number))
        event = vars(error).get(REFUSED_EVENT) if isinstance(error, Refused) else (error.stream, error.op_id)
        if event in batch:  # The reducer can also fail on an event that was stored earlier.
            _note_row(error, first_number + list(batch).index(event))
        raise
    return sum(not each.repeated for each in results)


def _commit_halves(
    ctx: Context, hooks: Hooks, batch: dict[tuple[str, str], NewOperation], first_number: int
) -> Steps[int]:
    rows = list(batch.items())
    half = len(rows) // 2
    new_count = yield from _commit(ctx, hooks, dict(rows[:half]), first_number)
    return new_count + (yield from _commit(ctx, hooks, dict(rows[half:]), first_number + half))


def _note_row(error: Exception, number: int) -> None:
    note = f"This is event {number} of the import. Earlier ones may be stored, and a repeated import ignores them."
    vars(error).setdefault("__notes__", []).append(note)  # `add_note` fails if a subclass of `Refused` is frozen.

"""`Journal.schedule` and `Journal.cancel_timers`, which are commands that the library defines.

As commands, they do nothing when they are retried, and they are listed among the requests that a restore has lost.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final
from uuid import UUID

from journal._base.codec.keys import check_name, encode_key
from journal._base.format.records import COMMAND_KEY_PART
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.primitives.validation import check_stream
from journal._base.storage import Reader
from journal._engine.commands.execution import Transaction, new_call
from journal._engine.effects.steps import step_row_keys
from journal._engine.log.hooks import Hooks
from journal._engine.log.streams import read_epoch
from journal._engine.timers import setting
from journal.errors import CorruptRecordError, IdentityConflictError

_DERIVED_ID: Final = re.compile(
    r"[0-9a-f]{32}#timer(?:[0-9]+|/.+)|.*[^#]#timer@[0-9]{4}-[0-9]{2}-[0-9]{2}(?:T[0-9:]{8}\+00:00)?", re.DOTALL
)
"""Matches the IDs that `tx.schedule` and `cron` give their events. In a command's own events, each `#` is doubled."""


def schedule(
    tx: Transaction,
    stream: str,
    data: Any,
    op_id: str,
    name: str | None,
    when: tuple[datetime | None, timedelta | None],
) -> None:
    """Set a timer whose ID the caller has chosen."""
    at, after = when
    tx._attempt.schedule(stream, data, name=name, at=at, after=after, op_id=op_id)  # noqa: SLF001 - private to users


def cancel_timers(tx: Transaction, stream: str, name: str | None) -> None:
    """Cancel one timer of a stream, or all of them."""
    tx.cancel_timers(stream, name)


# A retry is recognized by the command's module, name and arguments, so these have to stay the same if this file moves.
schedule.__module__ = "journal"
cancel_timers.__module__ = "journal"


def execute_schedule(
    ctx: Context,
    hooks: Hooks,
    run: Callable[[Steps[Any]], Any],
    stream: str,
    data: Any,
    *,
    op_id: str | UUID,
    name: str | None,
    at: datetime | None,
    after: timedelta | None,
    actor: str,
    metadata: Mapping[str, str] | None,
) -> Steps[None]:
    """Set a timer once for each `op_id`. See `Journal.schedule`."""
    stream, name, op_id = _check_names(stream, name, op_id)
    # The command makes these checks too, but only after it has complained of arguments that aren't serializable.
    setting.due_time(ctx.now(), at, after)
    setting.encode_event(hooks, stream, op_id, data)
    key = yield from _key_for("schedule", stream, op_id)
    arguments = (stream, data, op_id, name, (at, after))
    call = new_call(ctx, hooks, run, schedule, arguments, key=key, actor=actor, metadata=metadata)
    yield from _naming_id(call.settle(), stream, op_id)


def execute_cancel(
    ctx: Context, hooks: Hooks, run: Callable[[Steps[Any]], Any], stream: str, name: str | None, *, op_id: str | UUID
) -> Steps[None]:
    """Cancel timers once for each `op_id`, even if they are due or held. See `Journal.cancel_timers`."""
    stream, name, op_id = _check_names(stream, name, op_id)
    key = yield from _key_for("cancel_timers", stream, op_id)
    call = new_call(ctx, hooks, run, cancel_timers, (stream, name), key=key, actor="", metadata=None)
    yield from _naming_id(call.settle(fires_timers=False), stream, op_id)


def _naming_id(command: Steps[object], stream: str, op_id: str) -> Steps[None]:
    """Run a command. Let a conflict name the caller's ID, instead of the key that we have derived from it."""
    try:
        yield from command
    except IdentityConflictError as error:
        raise IdentityConflictError(stream, op_id, error.position, is_for_timer=True) from None


def _check_names(stream: str, name: str | None, op_id: str | UUID) -> tuple[str, str | None, str]:
    if name is not None:
        name = setting.check_timer_name(name)
    return check_stream(stream), name, check_name(op_id, "op_id", setting.NAME_BYTES_MAX)


def _key_for(action: str, stream: str, op_id: str) -> Steps[str]:
    """Return a command's key. As with the ID of an event, the `op_id` belongs to one stream, until that is reset."""
    epoch = yield from Read(partial(read_epoch, stream=stream))
    return _key_in_epoch(action, stream, epoch.number, op_id)


def _key_in_epoch(action: str, stream: str, epoch: int, op_id: str) -> str:
    return f"journal.{action}/{len(stream)}:{stream}/{epoch}/{op_id}"


def find_timer_events(reader: Reader, events: Mapping[int, tuple[str, int, str]]) -> set[int]:
    """Return the positions of the events that timers have appended, given each one's stream, epoch and `op_id`.

    A stored event has no such mark, so this goes by its ID: either the journal has derived it for a timer, or a call of
    `Journal.schedule` has chosen it. An application can reuse such an ID, so only show the result, and never act on it.
    """
    found = {position for position, (_, _, op_id) in events.items() if _DERIVED_ID.fullmatch(op_id)}
    positions_by_key: dict[bytes, int] = {}
    for position in events.keys() - found:
        stream, epoch, op_id = events[position]
        if len(op_id.encode()) > setting.NAME_BYTES_MAX:  # `schedule` refuses such an ID, which may not fit in a key.
            continue
        step_key = encode_key((COMMAND_KEY_PART, _key_in_epoch("schedule", stream, epoch, op_id)))
        positions_by_key |= dict.fromkeys(step_row_keys(step_key), position)
    try:
        rows = reader.get(list(positions_by_key)) if positions_by_key else []
    except CorruptRecordError:  # A damaged step must not hide the events. `verify` reports it.
        return found
    return found | {position for position, row in zip(positions_by_key.values(), rows, strict=True) if row}

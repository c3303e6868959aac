"""Stores a command's event in the commit of the preceding effect's outcome, if that event is known in advance.

An outcome must never wait for the application's code, or be lost through it. So this calls neither the command nor a
reducer, which would decode the application's data. The caller vouches for their result, as long as the stream is
unchanged. If anything is in the way, the outcome is committed alone, and the command runs as usual.
"""

from __future__ import annotations

from contextlib import suppress

from journal._base.format.tables import STREAMS, TIMER_LISTS
from journal._base.primitives.requests import Steps
from journal._base.storage import NotEmptyError, Receipt, SpaceClass, Write, sequence_guard
from journal._engine.commands.execution import CommandCall
from journal._engine.effects.steps import command_event_id, step_row_keys
from journal._engine.log.append import guards_and_records
from journal._engine.log.new_operation import Appended
from journal._engine.log.streams import FIRST_EPOCH
from journal.errors import CorruptRecordError, JournalFullError
from journal.values import Committed
from recovery.chains import Foreseen


class ForeseenEvent:
    """The event that a command will append to the stream of `cause`. Create it before the preceding effect runs."""

    def __init__(self, call: CommandCall, cause: Committed, foreseen: Foreseen) -> None:
        self._call = call
        self._was_reset = cause.epoch != FIRST_EPOCH.number
        self._foreseen = foreseen
        self._operation = call.new_operation(cause.stream, command_event_id(call.key, 1), foreseen.data)

    def commit_after(self, outcome: Write) -> Steps[Receipt | None]:
        """Try to commit an outcome, followed by what the command would store. Return `None` if nothing was written."""
        call, operation, stream_read = self._call, self._operation, self._foreseen.stream_read
        ctx, stream = call.ctx, operation.stream
        needs_application = call.hooks.has_checks or call.hooks.tags
        must_read = ctx.store.is_restored or self._was_reset or (ctx.drains_outbox and ctx.assumed_empty is None)
        if needs_application or must_read or stream_read.sequence is None or not stream_read.allows_new_effects:
            return None
        steps = call.step_records([-1])
        guards, events = guards_and_records([operation], {stream: FIRST_EPOCH}, ctx.now())
        guards |= dict.fromkeys([*step_row_keys(steps[0].key), TIMER_LISTS + stream.encode()], 0)
        guards[STREAMS + stream.encode()] = sequence_guard(stream_read.sequence)
        write = Write(
            guards | call.guards | outcome.guards,
            [*outcome.records, *events, *steps],
            [*outcome.rows, *self._foreseen.rows],
            SpaceClass.NEW_WORK,  # The space that is reserved for outcomes isn't for events.
            answer=Appended([operation]),
            restored_at=ctx.store.restored_at,
            assumed_empty=ctx.assumed_empty if ctx.drains_outbox else None,
        )
        result = None
        with suppress(NotEmptyError, JournalFullError, CorruptRecordError):
            result = yield from write
        return result if isinstance(result, Receipt) else None

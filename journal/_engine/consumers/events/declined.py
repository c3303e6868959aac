"""Decides whether a walk may retry a decline. `journal._engine.effects.declines` has the delays.

The effect's record decides, because the event's stored failure may be missing: `Saga.run` stores none, and a consumer
can die before it has saved one.
"""

from __future__ import annotations

from journal._base.format import stop_causes
from journal._base.storage import Reader
from journal._engine.consumers.progress import deferred
from journal._engine.consumers.repairs import cursor_actions
from journal._engine.effects import declines, ledger
from journal._engine.effects.calls import EffectCall
from journal._engine.log.cursors import read_row


def may_retry(call: EffectCall, state: ledger.State, reader: Reader) -> bool:
    """Return whether a walk has a named cursor, and the delay after the decline has passed or was ended by hand."""
    name, position = call.origin.consumer, call.origin.position
    row = read_row(reader, name) if name else None
    if row is None:
        return False
    if call.ctx.now() >= declines.due_at(state.record):
        return True
    failed = deferred.read_failure(reader, name, row, position)
    for failure in (failed and failed.failure, row.failure):
        if failure and (failure.reason, failure.key) == (stop_causes.DECLINED, call.encoded_key):
            return not failure.not_before
    last = cursor_actions.read_last(reader, name, position, call.ctx.action_indexes)
    return last is not None and last.action == "retry"  # The event was parked, which has deleted its failure.

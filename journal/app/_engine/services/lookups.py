"""Finds the effects that a worker has to look up or resend, because no job will call them again."""

from __future__ import annotations

from collections.abc import Container
from functools import partial

from journal._core.effects.ledger import read_effect
from journal._core.effects.protocol import running_owner
from journal._core.log.restores import unconfirmed_restore
from journal._core.requests import Context, Read, Steps
from journal._core.rows import first_rows
from journal._format import job_index as keys
from journal._format.records import CallRecord
from journal._store import Row, prefix_end


def due_lookups(
    ctx: Context, names: Container[str], limit: int, executing: Container[int]
) -> Steps[list[Row[CallRecord]]]:
    """Return up to `limit` calls of the effects in `names` that a worker should now reconcile or resend.

    Skip effects in flight, and calls whose positions are in `executing`. None is due while a restore is unconfirmed.
    """
    if (yield from unconfirmed_restore(ctx)):
        return []
    found: list[Row[CallRecord]] = []
    start, now = b"", ctx.now()
    while len(found) < limit:
        rows = yield from Read(partial(first_rows, prefix=keys.LOOKUPS, limit=1, start=start))
        if not rows:
            break
        row = rows[0]
        call: CallRecord = row.record
        if call.name not in names or (call.due_at or 0) > now:
            start = prefix_end(keys.LOOKUPS + keys.name_key(call.name))
            continue
        start = row.key + b"\x00"
        if row.position not in executing:
            state = yield from Read(partial(read_effect, encoded_key=call.key))
            if state is None or (yield from running_owner(ctx, state)) is None:
                found.append(row)
    return found

"""Wakes the jobs that were held after a restore, once something that they wait for has happened.

There can be too many to wake in the commit that causes this. That commit only writes a row, called a *notice*.
"""

from __future__ import annotations

from functools import partial

from journal import _store as store
from journal._core.requests import Context, Steps
from journal._core.rows import combine, first_rows
from journal._core.stored_jobs.states import change
from journal._format.job_index import Topic, waiters_prefix
from journal._store import HOLD_NOTICES, Decision, Reader, Write
from journal.app._engine.changes.batches import BATCH_JOBS


def has_notices(reader: Reader) -> bool:
    """Return whether `wake_batch` has anything to do."""
    return bool(first_rows(reader, HOLD_NOTICES, 1))


def wake_batch(ctx: Context) -> Steps[None]:
    """Wake a batch of jobs, and delete the notices for which no job is waiting."""
    yield Decision(partial(_decide, ctx.now()))


def _decide(at: int, reader: Reader, _: object) -> Write:
    notices = [row.key for row in first_rows(reader, HOLD_NOTICES, BATCH_JOBS)]
    if not notices:
        return Write()
    prefixes = [waiters_prefix(Topic.HOLD + notice.removeprefix(HOLD_NOTICES)) for notice in notices]
    waiters = reader.locate([(prefix, store.prefix_end(prefix)) for prefix in prefixes], 1)
    wakes: list[Write] = []
    done: list[tuple[bytes, bytes | None]] = []
    for notice, prefix, found in zip(notices, prefixes, waiters, strict=True):
        room = BATCH_JOBS - len(wakes)
        if not room:
            break
        if found:
            wakes += [change(row, "wake", at) for row in first_rows(reader, prefix, room)]
        else:  # No job can join later, because the commit that parks a job checks its blockers.
            done.append((notice, None))
    return combine([*wakes, Write(rows=done)])

"""Delivering to, retrying and cancelling one job. `Job` and `Admin` both use these."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from journal._codec.keys import check_name
from journal._core.requests import Context, Steps
from journal._core.stored_jobs.reading import Find
from journal._core.stored_jobs.waking import delivery
from journal._core.validation import check_bool
from journal._format.records import MessageRecord
from journal._store import Decision, Reader, Write
from journal._support.sizes import REASON_BYTES_MAX
from journal.app._engine.changes import cancelling, messages, resuming
from journal.app._engine.changes.batches import Change

Decide = Callable[[Reader], Write]
"""Returns the write for an action, with the action's `answer`. If that is false, the write is empty."""
Commit = Callable[[Decide], Steps[bool]]
"""Carries out an action that takes a single commit, and returns its answer."""


def commit_unrecorded(decide: Decide) -> Steps[bool]:
    """Commit an action whose caller is not a handler, so that no replay needs the answer."""
    receipt = yield Decision(lambda reader, _: decide(reader))
    return bool(receipt.write.answer)


def deliver(message: MessageRecord, ctx: Context, find: Find, commit: Commit = commit_unrecorded) -> Steps[bool]:
    """Store a value for a job's waits, and return whether it is the one that counts. See `Job.deliver`."""

    def decide(reader: Reader) -> Write:
        row = find(reader)
        now = ctx.now()  # The commit may have waited for a lock.
        write = delivery(reader, row, replace(message, at=now), now)
        return replace(write, answer=messages.is_accepted(ctx, write, message))

    return commit(decide)


def retry(
    accept_changes: Any, ctx: Context, find: Find, commit: Commit = commit_unrecorded, **author: Any
) -> Steps[bool]:
    """Make a parked job due, and return whether that has happened. An operator is named by `actor` and `note`."""
    resuming.check_accept_changes(accept_changes)
    change = partial(resuming.retry_write, accept_changes=accept_changes, **author)
    return commit(partial(_decide, change, find, ctx.now()))


def cancel(
    reason: Any,
    ctx: Context,
    find: Find,
    commit: Commit = commit_unrecorded,
    *,
    children: Any,
    force: Any,
    actor: str | None = None,
) -> Steps[bool]:
    """Cancel a job, and return whether there was anything to cancel. See `Job.cancel`."""
    reason = check_name(reason, "reason", REASON_BYTES_MAX, empty=True)
    check_bool(children, "children")
    check_bool(force, "force")
    if children:
        return (yield from cancelling.cancel_with_children(ctx, find, reason, actor, force=force))
    change = partial(cancelling.cancel_write, reason=reason, actor=actor, force=force)
    return (yield from commit(partial(_decide, change, find, ctx.now())))


def _decide(change: Change, find: Find, at: int, reader: Reader) -> Write:
    write = change(reader, find(reader), at)
    return replace(write, answer=bool(write.records))

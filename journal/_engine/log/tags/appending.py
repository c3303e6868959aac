"""The part of an append that concerns tags: the rows of its events, and the guard which proves that none is omitted."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from journal._base.format.records import RequiredTag, RequiredTags
from journal._base.format.tables import TAG_COMPLETE, tag_value_key
from journal._base.primitives.requests import Context, Steps
from journal._base.storage import Conflict, Decision, Receipt, Write
from journal._base.support.marks import TOO_MANY_TAG_VALUES, add_mark
from journal._engine.log.hooks import Hooks, as_hook
from journal._engine.log.new_operation import NewOperation
from journal._engine.log.tag_declarations import SeenTags
from journal._engine.log.tags import marks
from journal.errors import InvalidOperationError, JournalBusyError

_EXTRA_VALUES_MAX: Final = 50_000
"""The values that one write may have beyond one for each event and tag. A far larger write would always time out."""


def prepare(
    ctx: Context, hooks: Hooks, events: Sequence[NewOperation], restored_at: int, *, are_new: bool
) -> Steps[Write]:
    """Return the `guards`, `tags` and `restored_at` for the write of some events.

    The tags that the handle lacks are marked as behind only once a conflict has shown that the events `are_new`, so
    that a repeated append causes no build.

    `restored_at` is the store's value from before the caller chose its own guards.

    Raises:
        InvalidOperationError: The function of a tag has failed for an event, or the events have too many values.
    """
    keys = as_hook(_value_keys, hooks, events) if hooks.tags else ()
    if are_new:
        yield from _mark_lacking(ctx, hooks, events)
    seen = hooks.seen_tags
    if seen is None or seen.restored_at != ctx.store.restored_at or _find_lacking(hooks, events, seen.required):
        # This guard holds only in a journal that has no tags.
        return Write({TAG_COMPLETE: 0}, tags=keys, restored_at=restored_at)
    # The position alone isn't enough. After a failover, another process can store a different list of tags at
    # the same position. Our guard would still hold, and we would append events that those tags never find.
    return Write({TAG_COMPLETE: seen.position}, tags=keys, restored_at=seen.restored_at)


def note_conflict(hooks: Hooks, conflict: Conflict, restored_at: int) -> None:
    """Keep the row `TAG_COMPLETE` from a conflict. `restored_at` is the store's value from before the write."""
    if TAG_COMPLETE in conflict.rows:
        row = conflict.rows[TAG_COMPLETE]
        hooks.seen_tags = None if row is None else SeenTags(row.position, marks.required_of(row), restored_at)


def check_deadline(ctx: Context, hooks: Hooks, events: Sequence[NewOperation], deadline: float | None) -> float | None:
    """Limit how long a write competes with readers that build a tag again before it can commit.

    Call this after each conflict, with the result of the previous call. The time starts at the first conflict that
    shows a tag which the handle lacks, so the write always gets one attempt after marking that tag as behind.

    Raises:
        JournalBusyError: Such a tag is required again, and `wait_timeout` has passed.
    """
    seen = hooks.seen_tags
    if seen is None:
        return deadline
    lacking = _find_lacking(hooks, events, seen.required)
    if not lacking:
        return deadline
    if deadline is None:
        # A `PollDelay` would restart the time of an enclosing one, such as a command's.
        return ctx.monotonic() + ctx.wait_timeout
    if ctx.monotonic() < deadline:
        return deadline
    name = seen.required[lacking[0]].name
    reason = f"other processes keep reading tag {name!r}, which this one lacks or declares differently"
    raise JournalBusyError(ctx.store.location, None, reason, "pass the same tags=, events= and upcast= as they do")


def _mark_lacking(ctx: Context, hooks: Hooks, events: Sequence[NewOperation]) -> Steps[None]:
    """Mark the tags as behind for which the handle would omit rows."""
    seen = hooks.seen_tags
    find_lacking = partial(_find_lacking, hooks, events)
    if seen is None or not find_lacking(seen.required):
        return
    restored_at = ctx.store.restored_at
    receipt: Receipt = yield Decision(partial(marks.mark_behind, find_lacking, ctx.now()))
    if receipt.write.records:
        hooks.seen_tags = SeenTags(receipt.position, receipt.write.answer, restored_at)


def _find_lacking(hooks: Hooks, events: Sequence[NewOperation], required: RequiredTags) -> list[bytes]:
    """Return the keys of the marks of the required tags that a handle lacks."""
    return [key for key, tag in required.items() if _lacks(hooks, events, key, tag)]


def _lacks(hooks: Hooks, events: Sequence[NewOperation], mark_key: bytes, tag: RequiredTag) -> bool:
    own = hooks.tags.get(tag.name)
    if own is None:
        return True
    if own.mark_key == mark_key:
        return False
    return any(own.may_omit(mark_key, tag.stored_names, hooks.schema, event.draft) for event in events)


def _value_keys(hooks: Hooks, events: Sequence[NewOperation]) -> list[list[bytes]]:
    """Return the keys of the values of each event, for all tags."""
    all_keys = []
    values_left = _EXTRA_VALUES_MAX + len(events) * len(hooks.tags)
    for event in events:
        keys = []
        for name, declared in hooks.tags.items():
            values = hooks.tag_values(declared, (event.stream, event.op_id, None), event.draft[1])
            values_left -= len(values)
            if values_left < 0:
                raise _too_many_values_error(event, name)
            keys += [tag_value_key(name, value) for value in values]
        all_keys.append(keys)
    return all_keys


def _too_many_values_error(event: NewOperation, tag_name: str) -> InvalidOperationError:
    reason = (
        f"with tag {tag_name!r}, the commit has over {_EXTRA_VALUES_MAX:,} values beyond one for each event and tag. "
        "Store fewer or smaller events in each call"
    )
    error = InvalidOperationError(event.stream, event.op_id, reason)
    add_mark(error, TOO_MANY_TAG_VALUES)
    return error

"""Decides whether a handle may fire a timer now.

Any writable handle can fire timers, including that of a script. Without the service's reducer, though, a script would
expire an order that has been paid. The journal therefore records which hooks its service has, and a handle that lacks
one of them leaves those timers to the service.
"""

from __future__ import annotations

import contextlib
from functools import partial

import msgspec

from journal._base import storage
from journal._base.format import packing
from journal._base.format.records import TimerHooksRow, TimerRow
from journal._base.format.tables import TIMER_HOOKS
from journal._base.primitives.requests import Context, Read, Steps
from journal._base.storage import Decision, Reader, SpaceClass, Write
from journal._engine.log import outbox
from journal._engine.log.hooks import Hooks
from journal._engine.timers import rows
from journal.errors import CorruptRecordError, JournalFullError


class Permission(msgspec.Struct, frozen=True):
    """What keeps one handle from firing timers at one moment.

    Attributes:
        missing_checks: Which of "validate" and "authorize" the handle would need.
        reducer_prefixes: The prefixes of the streams that need a reducer.
        holding_all: The earliest pending timer, if it is so late that it holds all the others.
    """

    hooks: Hooks
    now: int
    missing_checks: list[str]
    reducer_prefixes: tuple[str, ...]
    holding_all: TimerRow | None
    is_restore_unconfirmed: bool

    @property
    def allows_any(self) -> bool:
        """Whether there can be a timer that the handle may fire."""
        return not (self.is_restore_unconfirmed or self.holding_all or self.missing_checks)

    def allows(self, timer: TimerRow) -> bool:
        """Return whether the handle may fire a due timer."""
        return self.allows_any and not self.holds(timer) and not self.missing_hook(timer.stream)

    def holds(self, timer: TimerRow) -> bool:
        """Return whether a due timer waits for `journal release-timers`."""
        return self.holding_all is not None or rows.is_held(timer, self.now)

    def missing_hook(self, stream: str) -> str | None:
        """Return the name of a hook without which the handle must not fire a stream's timers, if it lacks one."""
        if self.missing_checks:
            return self.missing_checks[0]
        if self.hooks.lacks_reducer(stream, self.reducer_prefixes):
            return "reducer"
        return None


def read_permission(ctx: Context, hooks: Hooks, now: int, reader: Reader) -> Permission:
    """Read what keeps a handle from firing timers."""
    recorded, outbox_checks, holding_all, is_unconfirmed = storage.read_together(
        reader,
        outbox.recorded_hooks,
        outbox.required_checks,
        partial(find_timer_holding_all, now),
        is_restore_unconfirmed,
    )
    required = {"validate"} if recorded.has_validate else set()
    if ctx.drains_outbox:
        # A handle that can't drain the outbox would expire an order whose payment was enqueued in time.
        required |= outbox_checks
    return Permission(
        hooks=hooks,
        now=now,
        missing_checks=sorted(required - hooks.checks),
        reducer_prefixes=recorded.reducer_prefixes,
        holding_all=holding_all,
        is_restore_unconfirmed=is_unconfirmed,
    )


def find_timer_holding_all(now: int, reader: Reader) -> TimerRow | None:
    """Return the earliest pending timer if it is over a week late, which suggests that the clock is wrong."""
    a_week_ago = max(now - rows.LATE_NS_MAX, 0)
    earliest = rows.read_earliest(reader, rows.due_end(a_week_ago))
    if earliest is not None and rows.is_held(earliest, now):
        return earliest
    return None


def is_restore_unconfirmed(reader: Reader) -> bool:
    """Return whether lost requests are still being repeated. One of them might cancel a timer that is due."""
    restore = storage.read_restored(reader)
    return restore is not None and not restore.confirmed_at


def record_hooks(ctx: Context, hooks: Hooks) -> Steps[None]:
    """Add a handle's hooks to those that a handle needs in order to fire timers, unless it has already done so."""
    restored_at = ctx.store.restored_at
    is_recorded = hooks.recorded_for_timers == restored_at
    if is_recorded or not hooks.run_on_append or not ctx.store.owner:
        return

    def add_own(reader: Reader, _: object = None) -> Write:
        recorded = outbox.recorded_hooks(reader)
        combined = _with_hooks(recorded, hooks)
        return Write() if combined == recorded else _storing(combined)

    # A service must still start on such a journal, where no other handle can fire a timer either.
    with contextlib.suppress(JournalFullError, CorruptRecordError):
        addition = yield from Read(add_own)
        if addition.rows:
            yield Decision(add_own)
        hooks.recorded_for_timers = restored_at


def _with_hooks(recorded: TimerHooksRow, hooks: Hooks) -> TimerHooksRow:
    prefixes = {aggregate.reducer.prefix for aggregate in hooks.aggregates}
    prefixes.update(recorded.reducer_prefixes)
    has_validate = recorded.has_validate or "validate" in hooks.checks
    return TimerHooksRow(has_validate, tuple(sorted(prefixes)))


def _storing(row: TimerHooksRow) -> Write:
    return Write(rows=[(TIMER_HOOKS, packing.encode(row))], space_class=SpaceClass.CLEANUP)


def drain(ctx: Context, hooks: Hooks, *, replace_checks: bool) -> Steps[int]:
    """Drain the outbox, and with `replace_checks` also reset the hooks that timers need. See `Journal.drain`."""
    count = yield from outbox.drain_explicitly(ctx, hooks, replace_checks=replace_checks)
    if replace_checks:
        yield _storing(_with_hooks(TimerHooksRow(), hooks))
    return count

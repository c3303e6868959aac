"""`Journal.recover`: connects the walker to the journal's operations and effects."""

from __future__ import annotations

import contextlib
import inspect
import math
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from operator import methodcaller
from typing import Any, Final

from journal import _store, errors
from journal._codec.keys import decode_key
from journal._core import requests, tombstones
from journal._core.effects import ledger
from journal._core.effects.protocol import EffectCall, new_call, running_owner
from journal._core.log import outbox, reading
from journal._core.log.hooks import Hooks
from journal._core.log.restores import last_restore, may_have_lost
from journal._core.log.streams import check_cursor
from journal._core.validation import (
    check_choice,
    check_function,
    check_int,
    check_limit,
    check_optional_stream,
    is_coroutine_function,
)
from journal._format import records
from journal.values import Committed, Cursor
from recovery import Intent, Settled
from recovery.walker import ANSWERS, Operation, PlannedEffect, Status, Walker

_PROGRESS_SECONDS: Final = 0.1
"""The shortest time between two calls of `progress`."""

_STOP_REASONS: Final[dict[type, str]] = {
    errors.EffectFailedError: "failed",
    errors.EffectUnresolvedError: "unresolved",
    errors.EffectInFlightError: "in_flight",
    errors.EffectConflictError: "conflict",
    errors.CorruptRecordError: "corrupt",
}


def recover(
    ctx: requests.Context,
    hooks: Hooks,
    from_cursor: Any,
    *,
    intents: Any,
    stream: Any,
    on_unresolved: Any,
    on_uncertain: Any,
    on_orphaned: Any,
    concurrency: Any,
    limit: Any,
    progress: Any,
) -> requests.Steps[Settled]:
    """Run or reuse each operation's intents, and return the settled cursor. See `Journal.recover`."""
    cursor = check_int(from_cursor, "from_cursor")
    check_int(concurrency, "concurrency", 1)
    stream = check_optional_stream(stream)
    check_function(intents, "intents", ("committed",), ctx.is_async, may_yield=True)
    policies = {"on_unresolved": on_unresolved, "on_uncertain": on_uncertain}
    for name, policy in policies.items():
        if not isinstance(policy, str):
            check_function(policy, name, ("intent", "record"), ctx.is_async)
        elif policy not in ANSWERS[name]:
            raise ValueError(f"{name} must be one of {', '.join(ANSWERS[name])} or a function, not {policy!r}")
    check_choice(on_orphaned, "on_orphaned", "stop", "ignore")
    if progress is not None:
        check_function(progress, "progress", ("cursor", "head"), ctx.is_async)
    pages = partial(reading.operation_pages, ctx.store, hooks.schema, stream, limit=check_limit(limit))
    walker = _Recovery(ctx, pages, stream, on_orphaned == "stop", cursor, concurrency, intents, policies, progress)
    return walker.run(hooks, is_own_cursor=isinstance(from_cursor, Cursor | Settled))


class _Recovery(Walker):
    def __init__(
        self,
        ctx: requests.Context,
        pages_after: Callable[..., Iterator[list[Committed]]],
        stream: str | None,
        finds_orphans: bool,
        *arguments: Any,
    ) -> None:
        super().__init__(*arguments)
        self._ctx = ctx
        self._pages_after = pages_after
        self._pages: Iterator[list[Committed]] = iter(())
        self._stream = stream
        self._head = 0
        self._restore: records.RestoredRow | None = None
        self._reported_at = -math.inf
        self._finds_orphans = finds_orphans
        self._read_error: Exception | None = None
        self._unfinished: dict[Any, list[bytes]] | None = None
        self._passed: set[bytes] = set()

    def run(self, hooks: Hooks, *, is_own_cursor: bool) -> requests.Steps[Settled]:
        """Drain the outbox, walk the operations that the log then has, and log the result."""
        yield from outbox.drain(self._ctx, hooks)
        yield from self._find_range(is_own_cursor)
        settled = yield from self.walk()
        fields = {"cursor": int(settled), **vars(settled)}
        if stop := fields.pop("stopped"):
            fields |= {name: getattr(stop, name) for name in ("position", "stream", "op_id", "key", "reason")}
            yield requests.Log("warning", "recovery_stopped", fields)
        else:
            yield requests.Log("info", "recovery_settled", fields)
        return settled

    def _find_range(self, is_own_cursor: bool) -> requests.Steps[None]:
        """Choose the operations to walk. `is_own_cursor` is false for a plain integer, which may be from any copy."""
        self._head = yield requests.Read(reading.head)  # This comes first, because it may reveal a failover.
        mark = self._restore = yield from last_restore(self._ctx)
        # If a cursor is from before the restore, other operations have taken its positions after the end of the backup.
        if mark is None or self.window.cursor <= mark.head or (mark.confirmed_at and is_own_cursor):
            self._pages = self._pages_after(self.window.cursor)
        elif mark.confirmed_at:
            raise errors.InvalidCursorError(self.window.cursor, int(self._head), mark.head)
        else:
            self.window.cursor = mark.head
            self._pages = self._pages_after(mark.head, limit=None)  # With a limit, no call would get any further.
        yield requests.Read(partial(check_cursor, stream=self._stream, cursor=self.window.cursor, head=self._head))

    def read_page(self) -> requests.Steps[list[Committed]]:
        if self._read_error is not None:
            raise self._read_error
        try:
            page: list[Committed] = yield requests.Read(lambda _: next(self._pages, []), is_long=True)
        except Exception as error:
            self._read_error = error
            raise
        if page and page[-1].position >= self._head:  # Later operations are for the next recovery.
            self._pages = iter(())
            return [committed for committed in page if committed.position <= self._head]
        return page

    def prepare(self, intent: Intent, position: int) -> EffectCall:
        is_repeatable = intent.reconcile is None or intent.idempotency_window is not None
        call = new_call(self._ctx, intent, records.IDEMPOTENT if is_repeatable else records.AT_MOST_ONCE, position)
        mark = self._restore
        if mark and intent.reconcile is not None and may_have_lost(mark, position):
            call.restore = mark
        return call

    def prefetch(self, operations: list[Operation]) -> requests.Steps[None]:
        if self._unfinished is None:
            self._unfinished = yield requests.Read(self._read_unfinished, is_long=True)
        for operation in operations:
            committed = operation.committed
            identity = (committed.stream, committed.epoch, committed.op_id)
            operation.unfinished = self._unfinished.get(committed.position, []) + self._unfinished.get(identity, [])

        effects = [effect for operation in operations for effect in operation.effects]
        if not effects:
            return
        with contextlib.suppress(errors.CorruptRecordError):  # The affected effect raises it again in its turn.
            rows = yield requests.Read(methodcaller("get", [effect.call.row_key for effect in effects]), is_long=True)
            for effect, row in zip(effects, rows, strict=True):
                if row and row.record.phase is records.ACCEPTED and not effect.call.mismatch(row.record):
                    effect.is_accepted = True
                else:
                    effect.call.hint = row

    def _read_unfinished(self, reader: _store.Reader) -> dict[Any, list[bytes]]:
        """Return the encoded keys of the effects that `on_unresolved` passed or that may be orphaned, by operation.

        An operation appears under its position, under `(stream, epoch, op_id)`, or under both.
        """
        keys: dict[Any, list[bytes]] = defaultdict(list)
        for row in _store.scan_all(reader, _store.PASSED):
            if row.problem is None:
                keys[int.from_bytes(row.key[1:9])].append(row.value)
                self._passed.add(row.key)
        for row in ledger.scan_phases(reader, records.INTENT, records.FAILED) if self._finds_orphans else ():
            if row.problem is None and ledger.may_have_happened(row.record):
                for link in (row.record.operation, decode_key(row.record.key)[:3]):
                    keys[link].append(row.record.key)
        return keys

    def look_up(self, effect: PlannedEffect) -> requests.Steps[Status]:
        call: EffectCall = effect.call
        try:
            state = call.hint = yield call.read_state()
            record = ledger.record_of(state)
        except errors.EffectPrunedError:
            return Status("reused" if (yield from _matches_tombstone(call)) else "unfinished")
        except errors.CorruptRecordError:
            return Status("unfinished")
        if record is None:
            return Status("new")
        if state.record.phase not in ledger.SETTLED or call.mismatch(state.record):
            return Status("unfinished", record)
        return Status("reused") if state.record.phase is records.ACCEPTED else _uncertain(call, state)

    def settle(self, effect: PlannedEffect, following: PlannedEffect | None) -> requests.Steps[Status]:
        call: EffectCall = effect.call
        call.following, call.check_halted = following.call if following else None, self.check_halted
        try:
            state = yield from call.settle()
            call.following = None
            return _uncertain(call, state) if state.record.phase is records.UNCERTAIN else Status(call.how)
        except requests.CallbackError as wrapper:
            return Status("failed", error=wrapper.error)
        except errors.EffectPrunedError as error:
            return Status("reused") if (yield from _matches_tombstone(call)) else Status("conflict", error=error)
        except errors.JournalError as error:
            if type(error) not in _STOP_REASONS:
                raise
            if isinstance(error.__cause__, errors.JournalUnavailableError):
                raise error.__cause__ from None
            return Status(_STOP_REASONS[type(error)], error=error)

    def withdraw(self, effects: list[PlannedEffect]) -> requests.Steps[None]:
        for effect in effects:
            yield from effect.call.withdraw()

    def find_orphan(self, operation: Operation) -> requests.Steps[errors.Key | None]:
        if not self._finds_orphans or not operation.unfinished:
            return None
        for key in sorted({*operation.unfinished} - {effect.call.encoded_key for effect in operation.effects}):
            with contextlib.suppress(errors.EffectPrunedError, errors.CorruptRecordError):
                state = yield requests.Read(partial(ledger.read_state, encoded_key=key))
                is_open = ledger.phase_of(state) in ("intent", "failed") and ledger.may_have_happened(state.record)
                if is_open and (yield from running_owner(self._ctx, state)) is None:
                    return decode_key(key)
        return None

    def mark_passed(self, effect: PlannedEffect) -> requests.Steps[None]:
        call: EffectCall = effect.call
        mark = _passed_key(call.operation, call.encoded_key)
        now = self._ctx.now()

        def decide(reader: _store.Reader, _: Any) -> _store.Write:
            write = _store.Write()
            with contextlib.suppress(errors.EffectPrunedError, errors.CorruptRecordError):
                state = ledger.read_state(reader, call.encoded_key)
                if ledger.phase_of(state) == "none":
                    write = ledger.advance(state, [call.passed_event(state, now)])
            if mark not in self._passed:
                write.rows = [*write.rows, (mark, call.encoded_key)]
            return write

        yield _store.Decision(decide)

    def unmark_passed(self, operation: Operation) -> requests.Steps[None]:
        # If consumers share the stream, the other keys were passed by another consumer.
        keys = operation.unfinished if self._finds_orphans else [one.call.encoded_key for one in operation.effects]
        if marks := self._passed.intersection(_passed_key(operation.committed.position, key) for key in keys):
            yield _store.Write(rows=[(mark, None) for mark in marks], space_class=_store.SpaceClass.CLEANUP)

    def call(self, function: Callable[..., Any], *arguments: Any) -> requests.Steps[Any]:
        return (yield requests.Callback(function, arguments))

    def call_each(self, function: Callable[[Any], Any], items: list[Any], results: list[Any]) -> requests.Steps[None]:
        is_coroutine = is_coroutine_function(function)
        while len(results) < len(items):
            if is_coroutine:
                result = yield requests.Callback(function, (items[len(results)],))
            else:
                result = yield requests.Callback(_call_until_awaitable, (function, items, results, self._ctx.is_async))
            results.append(result)

    def report(self, progress: Callable[..., Any], *, is_last: bool) -> requests.Steps[None]:
        now = self._ctx.monotonic()
        if is_last or now - self._reported_at >= _PROGRESS_SECONDS:
            self._reported_at = now
            head = yield requests.Read(reading.head)
            yield requests.Callback(progress, (Cursor(self.window.cursor), head))

    def spawn(self, steps: requests.Steps[None], operation: Operation) -> requests.Steps[None]:
        yield requests.Spawn(steps, operation)

    def join(self) -> requests.Steps[Any]:
        return (yield requests.Join())


def _call_until_awaitable(function: Callable[[Any], Any], items: list[Any], results: list[Any], is_async: bool) -> Any:
    """Append `function(item)` to `results` for the remaining items, so that they share one switch to a thread.

    The last result, or the first awaitable one, is returned instead, for the driver to await.
    """
    for item in items[len(results) : -1]:
        result = function(item)
        if is_async and inspect.isawaitable(result):
            return result
        results.append(result)
    return function(items[-1])


def _passed_key(position: int, encoded_key: bytes) -> bytes:
    return _store.PASSED + _store.pack_u64(position) + _store.shorten(encoded_key)


def _matches_tombstone(call: EffectCall) -> requests.Steps[bool]:
    """Return whether the call's key belongs to a pruned effect that had the same guarantee as the call."""
    _, tombstone, _ = yield requests.Read(methodcaller("get", ledger.row_keys(call.encoded_key)))
    return tombstone is not None and tombstones.find(tombstone).guarantee is call.guarantee


def _uncertain(call: EffectCall, state: _store.Row) -> Status:
    record = ledger.record_of(state)
    error = (
        errors.EffectUnresolvedError(call.key, "uncertain", record) if call.guarantee is records.IDEMPOTENT else None
    )
    return Status("uncertain", record, error)

"""Lets only one call at a time run an effect or step with a given key in this process. Other calls wait for it.

No mutex is needed: a waiter registers before it checks whether the call has ended, and a call marks itself as ended
before it wakes the waiters. In any other order, the call could end without the waiter either noticing or being woken.

A context variable lists the calls that enclose a callback, to detect deadlocks.
"""

from __future__ import annotations

import contextlib
import copy
import os
import threading
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any, Final

import msgspec

from journal._base.format.records import StoredEffectEvent
from journal._base.primitives.requests import Acquire, CallbackError
from journal._base.support.marks import AFTER_ACTION, AFTER_COMMIT, add_mark, unmark_if_older
from journal._engine.effects.ledger import are_different_requests
from journal.errors import EffectConflictError, EffectInFlightError, JournalClosedError


class InFlightCall(msgspec.Struct, eq=False):
    """A running call, which other calls with the same key in this process wait for.

    Attributes:
        is_lost: Returns whether the call can never continue, because its event loop was closed.
        waits_for: The calls that code inside this one is waiting for.
    """

    calls: dict[bytes, InFlightCall]
    request: Acquire
    thread: int
    is_lost: Callable[[], bool] | None
    waiters: list[Callable[[], None]] = []
    waits_for: list[InFlightCall] = []
    error: BaseException | None = None
    is_released: bool = False

    def release(self, error: BaseException | None = None) -> None:
        """Unlock the key and wake the waiting calls, which raise `error` if given. A repeat only wakes them again."""
        if not self.is_released:
            self.error = error if self.waiters else None
            if self.calls.get(self.request.row_key) is self:
                self.calls.pop(self.request.row_key, None)
            self.is_released = True
            self.is_lost = None
        for wake in self.waiters:
            wake()

    def has_ended(self) -> bool:
        """Return whether this call has unlocked its key. If its event loop was closed, unlock the key first."""
        is_lost = self.is_lost
        if is_lost is not None and is_lost():
            self.release()
        return self.is_released

    def blocks(self, waiter: Acquire) -> bool:
        """Return whether a call has to keep waiting for this one. Raise `EffectInFlightError` if it must stop."""
        if self.has_ended():
            return False
        if waiter.must_stop():
            raise EffectInFlightError(waiter.key, os.getpid())
        return True

    @contextlib.contextmanager
    def joined(self, wake: Callable[[], None]) -> Iterator[None]:
        """Register `wake` for the end of this call. The caller waits in the block, and then gets this call's error.

        Raises:
            EffectInFlightError: Waiting would deadlock, because this call cannot end before the caller does.
        """
        enclosing = enclosing_calls()
        for call in enclosing:
            call.waits_for.append(self)
        try:
            reachable = [self]
            for call in reachable:
                if call in enclosing:
                    raise EffectInFlightError(self.request.key, os.getpid())
                reachable += [other for other in call.waits_for[:] if other not in reachable]
            self.waiters.append(wake)
            yield
        finally:
            for call in enclosing:
                call.waits_for.remove(self)
        if self.error is not None:
            raise _copy_error(self.error)


class RunningAttempt(msgspec.Struct, eq=False):
    """One call of an effect's `run` or `reconcile`.

    Attributes:
        deadline: The end of `run_timeout`, in `time.monotonic()` seconds.
        signal: The `Signal` if this is a call of `reconcile`, and otherwise `None`.
        helpers: The names of the helpers from `journal.contrib` that were called.
        has_acted: Set by a helper before its request can take effect, and cleared only if the request is rejected.
        is_committing: Set by `sql.once` before its commit. It stays set if that raises and may have succeeded.
    """

    entry: StoredEffectEvent
    journal_id: str
    deadline: float | None
    signal: Any = None
    helpers: list[str] = []
    has_acted: bool = False
    is_committing: bool = False


class CallScope(msgspec.Struct):
    """What a callback runs inside.

    Attributes:
        calls: The calls of effects and steps that enclose it.
        attempt: The attempt, if the callback is `run` or `reconcile`.
        replayed_by: The ID of the journal that calls it again in each replay of an event, if it is `intents`, a handler
            or a condition. It is cleared when the callback returns, because any task that the callback has started
            keeps this scope.
    """

    calls: tuple[InFlightCall, ...]
    attempt: RunningAttempt | None
    replayed_by: str | None = None

    def note_failure(self, error: Exception, started: float) -> None:
        """Prepare an exception of the callback, which began at `started` by `time.perf_counter`, for the protocol."""
        unmark_if_older(error, started)
        if self.attempt and self.attempt.has_acted:  # It must not count as one of the `not_performed` types.
            add_mark(error, AFTER_ACTION)
        if self.attempt and self.attempt.is_committing:
            add_mark(error, AFTER_COMMIT)


current_scope: Final[ContextVar[CallScope | None]] = ContextVar("journal_scope", default=None)


def enclosing_calls() -> list[InFlightCall]:
    """Return the unfinished calls that the current code runs inside."""
    scope = current_scope.get()
    return [] if scope is None else [call for call in scope.calls if not call.is_released]


class SingleFlight(msgspec.Struct, eq=False):
    """The calls in flight on one handle. Once `is_closing` is set, only these may make new calls."""

    location: str
    calls: dict[bytes, InFlightCall] = {}
    is_closing: bool = False

    def acquire(self, own: InFlightCall) -> InFlightCall:
        """Try to lock the key of the call `own`. Return `own` on success, and otherwise the call that has the lock."""
        request = own.request
        while (holder := self.calls.setdefault(request.row_key, own)) is not own:
            if not holder.has_ended():
                own.release()
                if holder not in enclosing_calls():
                    _check_compatible(holder.request, request)
                return holder
        if self.is_closing and not self.is_nested():
            own.release()
            raise JournalClosedError(self.location)
        return own

    def check_close(self, *, is_blocking: bool) -> None:
        """Raise `RuntimeError` if closing would deadlock."""
        if self.is_nested():
            raise RuntimeError("close() cannot be called from run, reconcile or body, because it waits for them")
        if is_blocking and any(call.thread == threading.get_ident() for call in self.unfinished()):
            raise RuntimeError(
                "close() would wait for an effect of its own thread. In a signal handler, raise SystemExit instead."
            )

    def unfinished(self) -> list[InFlightCall]:
        """Return the calls that have not ended."""
        return [call for call in self.calls.copy().values() if not call.has_ended()]

    def is_nested(self) -> bool:
        """Return whether the current code runs inside one of these calls."""
        return any(call.calls is self.calls for call in enclosing_calls())


def _check_compatible(first: Acquire, second: Acquire) -> None:
    if first.guarantee and second.guarantee and first.guarantee is not second.guarantee:
        reason = f"it is in flight as {first.guarantee.label} and this call is {second.guarantee.label}"
        raise EffectConflictError(second.key, reason)
    if are_different_requests(first.request, second.request):
        raise EffectConflictError(second.key, "it is in flight with a different request")


def _copy_error(error: BaseException) -> BaseException:
    """Copy an exception, because raising one object in several threads would mix their tracebacks."""
    if isinstance(error, CallbackError):
        return CallbackError(_copy_error(error.error))
    with contextlib.suppress(Exception):
        duplicate = copy.copy(error)
        if type(duplicate) is type(error):
            duplicate.__cause__, duplicate.__context__ = error.__cause__, error.__context__
            return duplicate
    return error

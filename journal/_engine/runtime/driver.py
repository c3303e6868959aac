"""The request handling that the sync and async drivers share."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent import futures
from typing import Final

import msgspec

from journal._base.primitives.requests import Acquire, Callback, DeadlineError, Log, PollDelay, Reconcile, Run
from journal._base.storage import Pending, Receipt
from journal._base.support.contexts import context_manager
from journal._base.support.tracing import TRACEPARENT, Tracing
from journal._engine.log.metadata import inherited_ids
from journal._engine.logging.log_writer import milliseconds
from journal._engine.runtime.attempts import Signal
from journal._engine.runtime.handle import Handle
from journal._engine.runtime.singleflight import CallScope, InFlightCall, RunningAttempt, current_scope
from journal.errors import Key
from journal.values import Committed

_FIRST_PAUSE_SECONDS: Final = 0.0002
"""About the duration of a commit on a fast disk."""


class Driver(msgspec.Struct, eq=False):
    """The state of one running generator. It is a struct because one is created for every call.

    Attributes:
        leases: The key locks that the generator requested. All are released when it ends, even after an interrupt.
        elapsed: The duration in seconds of the last callback, until it is logged.
        is_consumer: Whether the generator is that of a consumer, or was spawned by one. If one of the application's
            functions then raises a `CancelledError` of its own, that is an ordinary failure.
    """

    handle: Handle
    leases: tuple[InFlightCall, ...] = ()
    elapsed: float | None = None
    pause: tuple[PollDelay, float] | None = None
    is_consumer: bool = False

    def acquire(self, request: Acquire, is_lost: Callable[[], bool] | None) -> InFlightCall:
        """Try to lock a key, and return the lock's holder. On success, the holder is `self.leases[-1]`."""
        self.handle.check_writable()
        own = InFlightCall(self.handle.in_flight.calls, request, threading.get_ident(), is_lost)
        held = [lease for lease in self.leases if not lease.is_released]
        self.leases = (*held, own)
        return self.handle.in_flight.acquire(own)

    def scope(self, request: Run | Reconcile | Callback, signal: Signal | None) -> CallScope:
        """Return the `current_scope` for the function of a request. Only a lookup has a `signal`."""
        attempt, replayed_by, store = None, None, self.handle.store
        if type(request) is Run and request.intent is not None:
            attempt = RunningAttempt(request.intent, store.journal_id, request.deadline)
        elif type(request) is Reconcile:
            attempt = RunningAttempt(request.entry, store.journal_id, deadline=None, signal=signal)
        elif type(request) is Callback and request.event is not None:
            replayed_by = store.journal_id
        outer = current_scope.get()
        if outer is None:
            return CallScope(self.leases, attempt, replayed_by)
        calls = (*[call for call in outer.calls if not call.is_released], *self.leases)
        if attempt is None and len(calls) > len(self.leases):
            attempt = outer.attempt
        return CallScope(calls, attempt, replayed_by)

    def fail_if_own_cancellation(self, error: asyncio.CancelledError) -> None:
        """Raise an ordinary failure if a consumer's function was cancelled, although the consumer isn't stopping."""
        if self.is_consumer and not self.is_stopping():
            # Unlike the class of asyncio, this one is an `Exception`.
            raise futures.CancelledError("the function awaited something that was cancelled") from error

    def is_stopping(self) -> bool:
        """Return whether a consumer has been told to stop by a cancellation."""
        return False

    def trace_ids(self, key: Key | bytes | None) -> Mapping[str, str]:
        """Return the IDs of the event that caused an effect, or else the inherited ones. `key` may be encoded."""
        for lease in self.leases:
            if lease.request.trace_ids and key in (lease.request.key, lease.request.encoded_key):
                return lease.request.trace_ids
        return inherited_ids.get()

    def join_trace(
        self, tracing: Tracing, request: Run | Reconcile | Callback, ids: Mapping[str, str]
    ) -> Callable[[], None] | None:
        """Join the trace of a request's event, if it has one, and return the function that leaves it again.

        `ids` are the request's `trace_ids`. Call this before they become the `inherited_ids`, or every call would look
        like a nested one.
        """
        if type(request) is Callback and isinstance(request.event, Committed):
            ids = request.event.metadata
        return tracing.join(ids[TRACEPARENT]) if TRACEPARENT in ids else None

    def log_result(self, write: Pending) -> None:
        """Log the records of a write that has ended, or its storage failure."""
        if isinstance(write.result, Receipt):
            elapsed, self.elapsed = self.elapsed, None
            self.handle.log.committed(write.result, elapsed, self.trace_ids)
        elif isinstance(write.result, BaseException):
            self.handle.log.failed(write.result)

    def log(self, request: Log) -> None:
        """Log an event."""
        elapsed, self.elapsed = self.elapsed, None
        key = request.fields.get("key")
        ids = {} if key is None else self.trace_ids(key)
        self.handle.log.emit(request.level, request.event, **request.fields, **ids, elapsed_ms=milliseconds(elapsed))

    def pause_seconds(self, request: PollDelay) -> float:
        """Return the seconds to sleep, which grow with the time waited. Raise `DeadlineError` once the time is up."""
        now = time.monotonic()
        if self.pause is None or self.pause[0] is not request:
            self.pause = (request, now)
        waited = now - self.pause[1]
        seconds = self.handle.wait_timeout if request.seconds is None else request.seconds
        if waited >= seconds:
            raise DeadlineError
        return min(max(waited, _FIRST_PAUSE_SECONDS), request.interval_seconds, seconds - waited)


def reconcile_timed_out(seconds: float) -> DeadlineError:
    """Return the error for a `reconcile` that missed its deadline."""
    return DeadlineError(f"reconcile did not return within {seconds} seconds")


@context_manager
def rejecting_late_answer(signal: Signal, seconds: float) -> Iterator[None]:
    """Raise `DeadlineError` if `reconcile` ends after its deadline. It may have given up without finding the effect."""
    try:
        yield
    except Exception:
        if not signal.cancelled:
            raise
    if signal.cancelled:
        raise reconcile_timed_out(seconds)

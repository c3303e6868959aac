"""What `run` and `reconcile` can learn about the attempt that they belong to."""

from __future__ import annotations

import asyncio
import math
import threading
import time
from datetime import timedelta
from typing import Any

import msgspec

from journal._codec.keys import decode_key
from journal._core.effects import ledger
from journal._records import EffectEntry
from journal._runtime.singleflight import RunningAttempt, current_scope, enclosing_calls
from journal._runtime.threads import LoopWakeup
from journal.errors import StoredKey, mark_misuse
from recovery.retry import Duration, to_seconds


class Signal:
    """The argument of `reconcile`.

    Attributes:
        key: The effect's key.
        attempt: The number of the latest attempt, from 1.
        first_at: The time of the first intent, in nanoseconds since the epoch.
        last_at: The time of the latest intent.
        deadline: When the answer will no longer be used, in `time.monotonic()` seconds.
    """

    def __init__(self, entry: EffectEntry, seconds: float) -> None:
        self.key = decode_key(entry.key)
        self.attempt = entry.attempts
        self.first_at = entry.first_at
        self.last_at = entry.started_at or entry.at
        self.deadline = time.monotonic() + seconds
        self._cancelled = threading.Event()

    @property
    def cancelled(self) -> bool:
        """Whether the answer is no longer needed."""
        return self._cancelled.is_set() or time.monotonic() >= self.deadline

    def wait(self, seconds: Duration) -> bool:
        """Sleep for `seconds`, or until cancelled. Return `True` if cancelled."""
        seconds = _sleep_seconds(seconds)
        limited = self._limit(seconds)
        return self._cancelled.wait(limited) or self._after_timeout(limited < seconds)

    def cancel(self) -> None:
        """Mark the answer as no longer needed."""
        self._cancelled.set()

    def _limit(self, seconds: float) -> float:
        return min(seconds, self.deadline - time.monotonic(), threading.TIMEOUT_MAX)

    def _after_timeout(self, was_deadline: bool) -> bool:
        if was_deadline:  # A timer may fire slightly early.
            self.cancel()
        return self.cancelled


class AsyncSignal(Signal):
    """The `Signal` of an `AsyncJournal`. Await `wait` in a coroutine; in a plain function it blocks."""

    def __init__(self, entry: EffectEntry, seconds: float) -> None:
        super().__init__(entry, seconds)
        self._wakeups: list[LoopWakeup] = []

    def wait(self, seconds: Duration) -> Any:
        """Sleep for `seconds`, or until cancelled. Return `True` if cancelled."""
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return super().wait(seconds)
        seconds = _sleep_seconds(seconds)
        return self._wait(seconds, self._limit(seconds))

    def cancel(self) -> None:
        """Mark the answer as no longer needed."""
        super().cancel()
        for wakeup in self._wakeups[:]:
            wakeup.set()

    async def _wait(self, seconds: float, limited: float) -> bool:
        self._wakeups.append(wakeup := LoopWakeup())
        try:
            return self.cancelled or await wakeup.wait(limited) or self._after_timeout(limited < seconds)
        finally:
            self._wakeups.remove(wakeup)


def _sleep_seconds(duration: object) -> float:
    """Check the argument of `Signal.wait`. It is often computed from a deadline, and so may be negative or infinite."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, int | float) and (duration < 0 or duration == math.inf):
        return duration
    return to_seconds(duration, "seconds")


class Attempt(msgspec.Struct, frozen=True):
    """The result of `current_attempt`.

    Attributes:
        key: The effect's key.
        attempt: The number of the attempt, from 1.
        not_after: The intent's time plus `run_timeout`, in nanoseconds since the epoch, or `None`.
        idempotency_key: 32 hexadecimal digits for the provider. They depend only on the journal ID and the key.
        deadline: The end of `run_timeout` in `time.monotonic()` seconds. `None` without that option, and in a lookup.
    """

    key: StoredKey
    attempt: int
    not_after: int | None
    idempotency_key: str
    deadline: float | None = None

    @property
    def remaining(self) -> float | None:
        """The seconds from now until `deadline`, or `None` without one. At 0, `run` must not send anything.

        Unlike a comparison with `not_after`, this is not affected if the system clock is changed.
        """
        return None if self.deadline is None else max(0.0, self.deadline - time.monotonic())


def current_attempt() -> Attempt:
    """Return the attempt that is being run or reconciled.

    Raises:
        RuntimeError: The caller is not inside an effect's `run` or `reconcile`.
    """
    attempt = _running_attempt()
    if attempt is None:
        raise RuntimeError("current_attempt() works only inside an effect's run or reconcile")
    entry = attempt.entry
    idempotency_key = ledger.idempotency_key(attempt.journal_id, entry.key)
    return Attempt(decode_key(entry.key), entry.attempts, entry.not_after or None, idempotency_key, attempt.deadline)


def use_helper(name: str) -> RunningAttempt:
    """Reserve the current attempt for a helper from `journal.contrib`, whose `NotPerformed` applies to all of it.

    Raises:
        RuntimeError: The caller is not in an effect, is in a lookup, or has already used a helper in this attempt.
    """
    attempt = _running_attempt()
    if attempt is None:
        raise mark_misuse(RuntimeError(f"{name}() was called outside an effect; call it from an effect's function"))
    if attempt.is_lookup:
        problem = f"{name}() was called in a lookup, where a failed request proves nothing about the effect"
        raise mark_misuse(RuntimeError(f"{problem}; use the client directly"))
    attempt.helpers.append(name)  # Before the check, so that two threads cannot both pass it.
    if len(attempt.helpers) > 1:
        problem = f"{name}() was called in an attempt that has already called {attempt.helpers[0]}()"
        raise mark_misuse(RuntimeError(f"{problem}; declare a separate effect for each call"))
    return attempt


def _running_attempt() -> RunningAttempt | None:
    scope = current_scope.get()
    # A scope outlives its call in a copied context, or if an interrupt prevented its reset.
    if scope is None or not enclosing_calls():
        return None
    return scope.attempt

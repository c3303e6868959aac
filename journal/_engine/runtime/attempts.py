"""What `run` and `reconcile` can learn about the attempt that they belong to."""

import asyncio
import math
import threading
import time
from datetime import timedelta
from typing import Any

import msgspec

from journal._base.codec.keys import decode_key
from journal._base.format.records import StoredEffectEvent
from journal._base.support.marks import mark_misuse
from journal._base.support.times import to_datetime
from journal._engine.effects import ledger
from journal._engine.runtime.singleflight import RunningAttempt, current_scope, enclosing_calls
from journal._engine.runtime.threads import LoopWakeup
from journal.errors import NotPerformed, StoredKey
from recovery.retry import Duration, to_seconds


class Signal:
    """Tells a `reconcile` lookup when the effect was attempted, and when to give up.

    A lookup gets it from `current_attempt().signal`. A slow lookup can check `cancelled` to stop early.

    Attributes:
        first_at: When the first attempt started, as a `datetime` in UTC.
        last_at: When the latest attempt started.
        deadline: When the lookup's `reconcile_timeout` ends, as a `time.monotonic()` value. A later answer is ignored.
    """

    def __init__(self, entry: StoredEffectEvent, seconds: float) -> None:
        self.first_at = to_datetime(entry.first_at)
        self.last_at = to_datetime(ledger.started_at(entry))
        self.deadline = time.monotonic() + seconds
        self._cancelled = threading.Event()
        self._wakeups: list[LoopWakeup] = []  # of the tasks in `AsyncSignal.wait`

    @property
    def cancelled(self) -> bool:
        """Whether the `reconcile` lookup should give up, because its time is over or `cancel` was called."""
        return self._cancelled.is_set() or time.monotonic() >= self.deadline

    def wait(self, seconds: Duration) -> Any:
        """Sleep inside a `reconcile` lookup, for example between two requests, but wake early if its time is over.

        Return `True` if the lookup should give up, because its deadline has passed or `cancel` was called. Return
        `False` after a full sleep. An `async def` lookup has an `AsyncSignal`, and must await the result.
        """
        seconds = _sleep_seconds(seconds)
        limited = self._limit(seconds)
        return self._cancelled.wait(limited) or self._after_timeout(limited < seconds)

    def cancel(self) -> None:
        """Tell the running `reconcile` lookup to give up: `cancelled` becomes true, and `wait` returns at once.

        The journal calls this when it stops waiting for the lookup's answer. You rarely need to.
        """
        self._cancelled.set()
        for wakeup in self._wakeups[:]:
            wakeup.set()

    def _limit(self, seconds: float) -> float:
        return min(seconds, self.deadline - time.monotonic(), threading.TIMEOUT_MAX)

    def _after_timeout(self, was_deadline: bool) -> bool:
        # A timer may fire just before the deadline. Without this call, `wait` would report a full sleep,
        # and the lookup would carry on with no time left.
        if was_deadline:
            self.cancel()
        return self.cancelled


class AsyncSignal(Signal):
    """The `Signal` of a `reconcile` lookup in async code, such as that of an `AsyncJournal`.

    The lookup gets it from `current_attempt().signal`. It has the members of `Signal`, such as `cancelled` and
    `cancel`. The difference is that an `async def` lookup must await its `wait` method.
    """

    def wait(self, seconds: Duration) -> Any:
        """Sleep inside a `reconcile` lookup, for example between two requests, but wake early if its time is over.

        In an `async def` lookup, write `await signal.wait(1)`. In a plain function, the call blocks.

        The result is `True` if the lookup should give up, because its deadline has passed or `cancel` was called. It is
        `False` after a full sleep.
        """
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return super().wait(seconds)
        seconds = _sleep_seconds(seconds)
        return self._wait(seconds, self._limit(seconds))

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


class Attempt(msgspec.Struct, frozen=True, repr_omit_defaults=True):
    """Describes the current attempt to run an effect, as `current_attempt()` returns it.

    Attributes:
        key: The effect's key.
        attempt: The number of the attempt, counting from 1. In a lookup, it is that of the latest attempt.
        idempotency_key: Send this to the provider, so that it can recognize a repeated request. It has 32 hexadecimal
            digits, and is the same in every attempt of the effect.
        deadline: When the effect's `run_timeout` ends, as a `time.monotonic()` value. After that, the effect must not
            send its request. It is `None` without `run_timeout`, and in a `reconcile` lookup, whose own time ends at
            `signal.deadline`.
    """

    # If an application's event class is also called `Attempt`, the stored name of this one includes its module. That
    # name has to stay the same if this file moves. Python can't find a moved module, so this class has its own
    # `__reduce__`, and its annotations must not be strings.
    __module__ = "journal._runtime.attempts"

    key: StoredKey
    attempt: int
    idempotency_key: str
    deadline: float | None = None
    _signal: Signal | None = None

    @property
    def signal(self) -> Signal:
        """The `Signal` of the running `reconcile` lookup, with which a slow lookup can stop at its deadline.

        Raises:
            RuntimeError: This is the effect's own function, which the journal never cancels.
        """
        if self._signal is None:
            problem = "current_attempt().signal works only in a lookup, or in fake_attempt(reconcile_timeout=...)"
            raise mark_misuse(RuntimeError(f"{problem}; in an effect's function, use current_attempt().remaining"))
        return self._signal

    @property
    def remaining(self) -> float | None:
        """The seconds that are left of the effect's `run_timeout`, or `None` if it has none or this is a lookup.

        If it is 0, raise `NotPerformed` instead of sending your request. `http.send` and `smtp.send` do that for you.
        Don't use it to limit the wait for the response, which would turn a slow success into an unknown outcome. A
        change of the system clock does not affect it.
        """
        return None if self.deadline is None else max(0.0, self.deadline - time.monotonic())

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickle_attempt, msgspec.structs.astuple(self)


def _unpickle_attempt(*fields: Any) -> Attempt:
    return Attempt(*fields)


def current_attempt() -> Attempt:
    """Return details of the effect that is running now, such as the idempotency key to send to the provider.

    Call it inside an effect's function or its `reconcile` lookup, as in `current_attempt().idempotency_key`. The result
    also has the effect's key, the number of the attempt and, in a lookup, its `signal`.

    Raises:
        RuntimeError: It was called outside an effect or lookup.
    """
    attempt = _running_attempt()
    if attempt is None:
        raise RuntimeError("current_attempt() works only inside an effect's run or reconcile")
    entry = attempt.entry
    return Attempt(
        key=decode_key(entry.key),
        attempt=entry.attempts,
        idempotency_key=ledger.idempotency_key(attempt.journal_id, entry.key),
        deadline=attempt.deadline,
        _signal=attempt.signal,
    )


def use_helper(name: str) -> RunningAttempt:
    """Give the current attempt to a helper from `journal.contrib`, whose `NotPerformed` applies to all of it.

    Raises:
        RuntimeError: The caller is not in an effect, is in a lookup, or has already used a helper in this attempt.
    """
    attempt = _running_attempt()
    if attempt is None:
        problem = f"{name}() was called outside an effect; call it from an effect's function"
        raise mark_misuse(RuntimeError(f"{problem}. A j.step isn't an effect, so use an Intent in its place"))
    if attempt.signal is not None:
        problem = f"{name}() was called in a lookup, where a failed request proves nothing about the effect"
        raise mark_misuse(RuntimeError(f"{problem}; use the client directly"))
    # Append before checking. Otherwise two threads of one attempt could both pass the check and send, and
    # one's `NotPerformed` would cause a retry that repeats the other's request.
    attempt.helpers.append(name)
    if len(attempt.helpers) > 1:
        problem = f"{name}() was called in an attempt that has already called {attempt.helpers[0]}()"
        raise mark_misuse(RuntimeError(f"{problem}; declare a separate effect for each call"))
    return attempt


def check_deadline(attempt: RunningAttempt) -> None:
    """Raise `NotPerformed` if a helper may no longer send, because another process may have taken the effect over."""
    if attempt.deadline is not None and time.monotonic() >= attempt.deadline:
        raise NotPerformed("run_timeout expired before the request was sent")


def _running_attempt() -> RunningAttempt | None:
    scope = current_scope.get()
    if scope is None or scope.attempt is None:
        return None
    if scope.attempt.signal is not None:  # A lookup that has outlasted its deadline must still find its signal.
        return scope.attempt
    # A scope outlives its call in a copied context, or if an interrupt prevented its reset.
    return scope.attempt if enclosing_calls() else None

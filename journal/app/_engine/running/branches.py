"""Keeps an execution on the path that earlier executions of its job have recorded.

A *branch* is a task of the handler, or a thread with its context. Two rules apply to the calls of all branches:

- **One path.** A new effect starts only after the execution has *reached*, that is called again, every effect that may
  have happened. So does the job's completion. If another branch may still reach the missing effect, the new one waits.
- **One order.** Recorded calls that are in progress together return one at a time, in the order of their outcomes in
  the log, so that a race keeps its winner. A failure follows the outcomes that the handler saw before it. A call never
  waits for a recorded call that has not been reached and may depend on it. In an async handler, new outcomes and
  expiring timeouts take turns too, so that the tasks react to each in the same way as they will in a replay.

docs/internals/replay.md follows a call through a replay, and defines the terms.
"""

from __future__ import annotations

import bisect
import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import msgspec

from journal._core.requests import Block, LetTasksRun, Sleeper, Steps
from journal._format.records import CallKind, CallRecord, StoredHold, WaitReason
from journal._store import Row
from journal.app._engine.model.declarations import AppContext

CallId = tuple[CallKind, bytes]
"""The kind and the key of a call."""
Rank = tuple[float, ...]
"""Orders the calls that are waiting to return."""

UNRECORDED: Final[Rank] = (math.inf, math.inf)
"""The rank of a call that has no outcome yet. It starts after the recorded calls in progress have returned."""
NEW_OUTCOME: Final[Rank] = (math.inf, 1)
"""The rank of a call that has just got its outcome. Equal ranks keep their order, which is that of their commits."""
QUIET_SECONDS: Final = 1.0
"""How long a branch may take between two calls before the execution counts as idle."""
TIMER_SECONDS: Final = 5.0
"""How long branches that are in `asyncio.sleep` can keep a job from being suspended or completed."""
_CHECK_SECONDS: Final = 0.1
"""How often a call that waits for other branches checks whether to give up."""


class Wait(msgspec.Struct, frozen=True, kw_only=True):
    """What a blocked call waits for: any of `topics`, or the time `due_at`. `JobRecord` describes the fields.

    A wait with a `hold` parks the job with `error`, instead of suspending it.
    """

    reason: WaitReason
    name: str | None = None
    due_at: int | None = None
    topics: tuple[bytes, ...] = ()
    gather: bytes | None = None
    awaited_limits: tuple[bytes, ...] = ()
    limited_since: int = 0
    hold: StoredHold | None = None
    error: str = ""

    @property
    def is_delay(self) -> bool:
        """Whether a limit or a pause delays the call, which can detect the end of that only by trying again."""
        return self.reason in ("limit", "paused")


class Timeout(Protocol):
    """An asyncio timeout of the handler."""

    has_expired: bool

    def expire(self) -> None:
        """Let the timeout expire now, unless it is over."""


class Turn(msgspec.Struct, frozen=True):
    """One use of a `call` that tasks can repeat. The uses share its outcome, but each returns at its own time.

    `record` is stored for each use but the first, and for that too if another begins before it has its outcome.
    """

    call: CallRecord
    record: CallRecord
    is_first: bool


class OpenCall(Sleeper, kw_only=True):
    """One call in progress, from the moment when the handler makes it until it returns there.

    Two flags decide what the caller gets. Only `protect`, `unprotect` and `cancel` change them.

        state        is_protected  is_cancelled  the caller gets
        cancellable  no            no            the outcome, unless it cancels the call
        protected    yes           no            the outcome, even if it cancels the call
        deferred     yes           yes           the outcome, and then its cancellation
        dropped      no            yes           only its cancellation

    A call in any state can also be hidden. Neither `cancel` nor `mark_hidden` is ever undone. Only an async call can be
    cancelled, or have a `turn` or a place. `is_main`, `is_async`, `can_block` and `follows_cancelled` never change.

    Attributes:
        is_main: Whether the handler's own thread or task made the call.
        can_block: False for a plain call on an event loop, which would stop the other branches while it waits.
        started_at: In monotonic seconds.
        call: The record that a cancellation of the call would be stored in.
        turn: Set for an async call that has `CallRecord.has_turns`.
        cleanup: The record to store if the call raises `Cancelled`, or `None` if it may not raise that.
        may_continue: Whether the thing that a blocked call waits for may have changed.
        is_protected: Whether the call may have acted, so that a cancellation has to wait for its outcome.
        has_place: Whether `CallReplay.keep_place` has put the call in line, and it has not given way since.
        is_cancelled: Whether the handler has cancelled the call.
        follows_cancelled: Whether `Cancelled` may have reached the calling task or thread before the call.
        timeouts: The timeouts around the call, from the outermost one.
        notes: The `JobRecorder.notes` at the moment of the call.
        is_hidden: Whether a cancelled `gather` or `to_thread` keeps the call's outcome from the handler.
        use: For an effect or command, how many calls with its key the execution has made, up to this one.
        changed_arguments: The names of the arguments that changed while the call's function ran.
        nested_error: The message with which an effect or step was refused inside this call, if any.
    """

    is_main: bool
    is_async: bool
    can_block: bool
    started_at: float
    call: CallRecord | None = None
    turn: Turn | None = None
    cleanup: CallRecord | None = None
    may_continue: bool = False
    is_protected: bool = False
    has_place: bool = False
    is_cancelled: bool = False
    follows_cancelled: bool = False
    timeouts: Sequence[Timeout] = ()
    notes: Sequence[object] = ()
    is_hidden: bool = False
    use: int = 0
    changed_arguments: tuple[str, ...] = ()
    nested_error: str = ""

    @property
    def is_dropped(self) -> bool:
        """Whether the caller gets its cancellation instead of an outcome."""
        return self.is_cancelled and not self.is_protected

    def protect(self) -> None:
        """Make a cancellation wait for the outcome, because the call may have acted or is about to."""
        self.is_protected = True

    def unprotect(self) -> None:
        """Let a cancellation end the call, because it has not acted. This drops a call that is already cancelled."""
        self.is_protected = False

    def cancel(self) -> None:
        """Note that the calling task is cancelled."""
        self.is_cancelled = True

    def mark_hidden(self) -> None:
        """Note that the result of the calling branch is discarded. `CancelledCalls.hide` notes that for replays."""
        self.is_hidden = True


class Missing(msgspec.Struct, frozen=True):
    """A call that an execution has failed to reach. `is_certain` is false if a slow branch may be the cause."""

    call: CallRecord
    is_certain: bool


def call_id(call: CallRecord) -> CallId:
    """Return the identity of a call within its job."""
    return call.kind, call.key


def first_position(row: Row[CallRecord]) -> int:
    """Return the position of a call's first record."""
    return row.record.first or row.position


def answer_position(row: Row[CallRecord]) -> int:
    """Return the position at which a call got its answer. A later record, as of a cancellation, does not change it."""
    return row.record.answer_position or row.position


class CallReplay:
    """The recorded calls that an execution has yet to reach, and its calls in progress. Threads may share it.

    `check` raises `Suspended` if the execution is ending. Each dictionary is in the order in which its calls started.

    Attributes:
        passed_wait: The last wait that the handler's own thread or task has both recorded and reached again.
        unreached: The recorded calls that the execution has not made again.
        required: Those of them that are effects which may have happened, or that are in `patched_waits`.
        expected: By function, those of them that have a result. A new call may be one of them with other arguments.
        patched_waits: The waits that newer code may have started, each with the patch that suggests so: one that the
            execution has not reached, or that has chosen the old code. The execution must not go around these waits.
        skippable: Those of them that are effects which certainly did not happen, or patches.
        outcomes: For each call that had an outcome when the execution began, its rank, which begins with a position.
        blocked: The calls in progress that are waits, are delayed by a limit, or are held after a restore.
        progress_at: When a call was last reached, blocked or ended, in monotonic seconds.
        may_call: Returns whether a branch may make another call although none of the calls in progress returns.
        is_sleeping: Returns whether a branch is in an `asyncio.sleep` of at most `TIMER_SECONDS`.
        awaits_thread: Given the number of threads that are in a call, returns whether a task awaits another thread.
    """

    def __init__(self, app: AppContext, check: Callable[[], None]) -> None:
        self.started_at = app.ctx.monotonic()
        self.progress_at = self.started_at
        self.passed_wait: CallId | None = None
        self.unreached: dict[CallId, CallRecord] = {}
        self.required: dict[CallId, CallRecord] = {}
        self.expected: dict[str, dict[CallId, CallRecord]] = defaultdict(dict)
        self.patched_waits: dict[CallId, CallId] = {}
        self.skippable: dict[CallId, Row[CallRecord]] = {}
        self.outcomes: dict[CallId, Rank] = {}
        self.open_calls: set[OpenCall] = set()
        self.blocked: dict[OpenCall, Wait] = {}
        self.may_call: Callable[[], bool] = lambda: True
        self.is_sleeping: Callable[[], bool] = lambda: False
        self.awaits_thread: Callable[[int], bool] = lambda _: False
        self._was_working = False
        self._timers_end_at: float | None = None
        self._now = app.ctx.monotonic
        self._lock = app.new_lock()
        self._check = check
        self._line: list[tuple[Rank, int, OpenCall]] = []
        self._arrivals = itertools.count()
        self._returning: OpenCall | None = None
        self._held_back: set[OpenCall] = set()

    def restart_clock(self) -> None:
        """Measure the ages of calls from now, because the handler is about to start."""
        self.started_at = self._now()
        self.progress_at = self.started_at

    def start(self, open_call: OpenCall) -> None:
        """Note that the handler has made a call."""
        self.open_calls.add(open_call)

    def end(self, open_call: OpenCall) -> None:
        """Note that a call has returned to the handler, or has raised there."""
        with self._lock:
            self.open_calls.discard(open_call)
            self.blocked.pop(open_call, None)
            self.progress_at = self._now()
            self.give_way(open_call)
            self._wake_poller()

    def reach(self, call: CallId) -> CallRecord | None:
        """Note which call the handler has made. Return its record if it was recorded and this is its first use."""
        with self._lock:
            record = self.unreached.pop(call, None)
            if record is None:
                return None
            self.progress_at = self._now()
            self.skippable.pop(call, None)
            self._remove(self.required, call)
            self._remove(self.expected[record.name], call)
            if record.kind == "patch":
                for wait in [wait for wait, patch in self.patched_waits.items() if patch == call]:
                    del self.patched_waits[wait]
                    self._remove(self.required, wait)
            return record

    def skip(self, call: CallId, note: Callable[[], None]) -> bool:
        """Return whether a call is still `skippable`. If so, call `note` before any branch can reach it."""
        with self._lock:
            if is_skippable := call in self.skippable:
                note()
            return is_skippable

    def require_wait(self, wait: CallRecord, patch: CallId) -> None:
        """Add a recorded wait to `patched_waits`, unless it was reached or the handler has cancelled it."""
        with self._lock:
            if call_id(wait) in self.unreached and not wait.cancelled_after:
                self.patched_waits[call_id(wait)] = patch
                self.required[call_id(wait)] = wait

    def _remove(self, calls: dict[CallId, CallRecord], call: CallId) -> None:
        if calls.pop(call, None) and not calls:
            for open_call in self._held_back:
                open_call.wake()

    def bypassed_wait(self) -> CallRecord | None:
        """Return one of the `patched_waits` that the handler's own thread or task made, and has not made again."""
        with self._lock:
            waits = [self.required[wait] for wait in self.patched_waits if wait in self.required]
        return next((wait for wait in waits if wait.is_main), None)

    def wake_all(self) -> None:
        """Make every call in progress check whether the execution is ending."""
        for open_call in self.open_calls.copy():
            open_call.wake()

    def is_alone(self, open_call: OpenCall) -> bool:
        """Return whether the handler's own thread or task has made the only call in progress."""
        return open_call.is_main and len(self.open_calls) == 1

    def place_of(self, open_call: OpenCall, call: CallRecord) -> CallId:
        """Return the key in `outcomes` of this use of a call."""
        turn = open_call.turn
        if turn and (not turn.is_first or call_id(turn.record) in self.outcomes):
            return call_id(turn.record)
        return call_id(call)

    def keep_place(self, open_call: OpenCall) -> None:
        """Put a call with a new outcome in line ahead of its `take_turn`, so that later outcomes wait for it."""
        with self._lock:
            if open_call in self.open_calls:  # Otherwise `end` would not remove it.
                open_call.has_place = True
                bisect.insort(self._line, (NEW_OUTCOME, next(self._arrivals), open_call))

    def take_turn(
        self, open_call: OpenCall, rank: Rank, follows: Callable[[CallRecord], bool] | None = None
    ) -> Steps[None]:
        """Wait for the calls in progress that have a lower rank, and for the required calls that this one `follows`.

        Unless the rank is `UNRECORDED`, all other calls then wait until this one has returned or calls `give_way`.
        """
        if not open_call.can_block or (self.is_alone(open_call) and not self._line):
            return
        with self._lock:
            if rank is UNRECORDED and not (self._line or self._returning or self.unreached):
                return
            if not open_call.has_place:
                bisect.insort(self._line, (rank, next(self._arrivals), open_call))
        try:
            while follows and self._awaits_branch(open_call, follows):
                self._check()
                yield Block(open_call, _CHECK_SECONDS)
            while not (yield from self._leave_line(open_call)):
                self._check()
                yield Block(open_call)
        except BaseException:  # A call that was cancelled during a commit gets in line after `end`.
            self.give_way(open_call)
            raise

    def _awaits_branch(self, open_call: OpenCall, follows: Callable[[CallRecord], bool]) -> bool:
        call = self._first(self.required)
        return call is not None and follows(call) and not self._has_stalled(open_call, QUIET_SECONDS + call.age / 1e9)

    def _leave_line(self, open_call: OpenCall) -> Steps[bool]:
        if open_call.is_async and self._is_next(open_call):
            yield LetTasksRun()  # They may react to the last outcome, by cancelling this call or making an earlier one.
        with self._lock:
            if not self._is_next(open_call):
                return False
            rank = self._line.pop(0)[0]
            if rank is not UNRECORDED and open_call in self.open_calls:
                self._returning = open_call
            self._wake_next()
            return True

    def _is_next(self, open_call: OpenCall) -> bool:
        with self._lock:
            return self._returning is None and bool(self._line) and self._line[0][2] is open_call

    def give_way(self, open_call: OpenCall) -> None:
        """Let the next call go on, because this one has returned or is not about to."""
        with self._lock:
            open_call.has_place = False
            if self._returning is open_call:
                self._returning = None
            elif self._line:
                self._line = [entry for entry in self._line if entry[2] is not open_call]
            self._wake_next()

    def _wake_next(self) -> None:
        if self._line and self._returning is None:
            self._line[0][2].wake()

    def find_missing(
        self, open_call: OpenCall, calls: dict[CallId, CallRecord], patience: float, until: CallId | None = None
    ) -> Steps[Missing | None]:
        """Wait until all `calls` are reached, such as the `required` ones. Otherwise return one that is missing.

        The call gives up if no call has progressed for `patience` seconds, plus the time that an execution first took
        to reach the missing one. `QUIET_SECONDS` replaces `patience` if no branch is left that could reach it.
        The call `until` and those after it do not count.
        """
        while (call := self._first(calls)) is not None and call_id(call) != until:
            self._check()
            if not open_call.can_block or (open_call.is_main and call.is_main):
                return Missing(call, is_certain=True)
            if (
                not call.is_main
                and self._has_stalled(open_call, QUIET_SECONDS + call.age / 1e9)
                and self._is_stuck(open_call)
            ):
                return Missing(call, is_certain=True)
            if self._has_stalled(open_call, patience + call.age / 1e9):
                return Missing(call, is_certain=False)
            yield from self._hold_back(open_call)
        return None

    def catch_up(self, open_call: OpenCall, until: CallId | None = None) -> Steps[None]:
        """Wait for the branches that may still reach a recorded call, or one that precedes the call `until`."""
        if open_call.can_block:
            yield from self.find_missing(open_call, self.unreached, QUIET_SECONDS, until)

    def wait_for_calls(self, open_call: OpenCall, goes_first: Callable[[OpenCall], bool]) -> Steps[None]:
        """Wait until the other calls in progress for which `goes_first` is true have ended or are blocked."""
        while open_call.can_block and any(map(goes_first, self.open_calls.copy() - {open_call, *self.blocked.copy()})):
            self._check()
            yield from self._hold_back(open_call)

    def wait_until_last(self, open_call: OpenCall) -> Steps[None]:
        """Block a call with a `cleanup` until it is cancelled, or the branches are idle and only such calls remain."""
        self.block(open_call, Wait(reason="sleep"))
        while open_call.can_block and not open_call.is_cancelled:
            self._check()
            if self.is_poller(open_call) and self.is_idle(open_call):
                break
            yield Block(open_call, _CHECK_SECONDS)
        self.unblock(open_call)

    def _hold_back(self, open_call: OpenCall) -> Steps[None]:
        with self._lock:
            self._held_back.add(open_call)
        try:
            yield Block(open_call, _CHECK_SECONDS)
        finally:
            with self._lock:
                self._held_back.discard(open_call)

    def _is_stuck(self, open_call: OpenCall) -> bool:
        """Return whether every branch is held back like `open_call`, or is waiting for one that is."""
        with self._lock:
            is_all_held_back = len(self.open_calls) == len(self._held_back) + (open_call in self.open_calls)
        return is_all_held_back and not self.may_call()

    def _has_stalled(self, open_call: OpenCall, seconds: float) -> bool:
        return self._now() >= max(open_call.started_at, self.progress_at) + seconds

    def _first(self, calls: dict[CallId, CallRecord]) -> CallRecord | None:
        with self._lock:
            return next(iter(calls.values()), None)

    def block(self, open_call: OpenCall, wait: Wait) -> None:
        """Note that a call has to wait."""
        with self._lock:
            if open_call not in self.open_calls:  # Its caller was cancelled.
                return
            if open_call not in self.blocked:
                self.progress_at = self._now()
            self.blocked[open_call] = wait
            self.give_way(open_call)

    def unblock(self, open_call: OpenCall) -> None:
        """Note that a call no longer waits."""
        with self._lock:
            if self.blocked.pop(open_call, None):
                self._timers_end_at = None
                self._wake_poller()

    def is_poller(self, open_call: OpenCall) -> bool:
        """Return whether a blocked call is the one that looks for changes on behalf of all."""
        with self._lock:
            return self._poller() is open_call

    def _poller(self) -> OpenCall | None:
        waits = (open_call for open_call in self.blocked if open_call.cleanup is None)
        return next(itertools.chain(waits, self.blocked), None)

    def _wake_poller(self) -> None:
        if poller := self._poller():
            poller.wake()

    def is_busy(self) -> bool:
        """Return whether a call is in progress that is not blocked."""
        return len(self.open_calls) > len(self.blocked)

    def waits_for_timer(self) -> bool:
        """Return whether the execution should go on because a branch is sleeping, and may then make a call."""
        if not self.is_sleeping():
            return False
        now = self._now()
        self._timers_end_at = self._timers_end_at or now + TIMER_SECONDS
        return now < self._timers_end_at + QUIET_SECONDS

    def _is_working(self) -> bool:
        """Return whether a branch is in a short sleep or awaits a thread, and may then make a call."""
        threads_in_calls = sum(not open_call.is_async for open_call in self.open_calls.copy())
        return self.waits_for_timer() or self.awaits_thread(threads_in_calls)

    def is_only_waiting(self) -> bool:
        """Return whether the branches do nothing but wait, so that the job is about to be suspended."""
        return bool(self.blocked) and not self.is_busy() and not self._is_working()

    def is_at_rest(self) -> bool:
        """Return whether no branch works, now or at the last poll. The end of its work takes a moment to spread."""
        was_working, self._was_working = self._was_working, self._is_working()
        return not was_working and not self._was_working

    def is_idle(self, open_call: OpenCall) -> bool:
        """Return whether the job should be suspended now, given that `open_call` is blocked."""
        if self.is_busy() or not self.is_at_rest():
            return False
        with self._lock:
            ages = [call.age / 1e9 for call in self.unreached.values() if not call.is_main]
        if self.is_alone(open_call) and not ages:
            return True
        return self._now() >= self.progress_at + QUIET_SECONDS + min(ages, default=0)

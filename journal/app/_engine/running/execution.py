"""One execution of a job: from its claim until it completes, waits or is parked.

`Execution` holds the state, wraps each call, and collects the requests to end. `lifecycle` begins and finishes it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from journal import errors
from journal._core.log import restores
from journal._core.requests import Read, Steps, Suspended
from journal._core.stored_jobs import reading
from journal._core.validation import nanoseconds
from journal._format.job_index import JOBS, key_of
from journal._format.records import CallKind, CallRecord, JobRecord, ParkReason, RestoredRow, WaitReason
from journal._store import Row
from journal._support import marks, redaction
from journal._support.contexts import context_manager
from journal._support.generics import T
from journal.app._engine.changes import endings
from journal.app._engine.changes.endings import Ending
from journal.app._engine.limits.permits import Permit
from journal.app._engine.model import families
from journal.app._engine.model.declarations import POLL_SECONDS, AppContext, HandlerSpec
from journal.app._engine.running.branches import CallId, CallReplay, OpenCall, call_id
from journal.app._engine.running.history import CallHistory
from journal.app._engine.running.matching import Matcher
from journal.app._engine.running.ordering import OutcomeOrder
from journal.app._engine.running.recording import JobRecorder
from journal.app._engine.running.uses import Uses
from journal.app._engine.running.withholding import CancelledCalls, Withholder

STORAGE_ERRORS: Final = (
    errors.CommitFailedError,
    errors.CorruptRecordError,
    errors.JournalBusyError,
    errors.JournalClosedError,
    errors.JournalFullError,
    errors.JournalUnavailableError,
)
_STORAGE_DELAY_SECONDS: Final = 5
"""How long a job waits after a storage error, so that a lasting error does not fill the log with retries."""
_MISTAKES: Final = (
    TypeError,
    ValueError,
    RuntimeError,
    errors.InvalidOperationError,
    errors.IdentityConflictError,
    errors.JobConflictError,
)
"""If a call raises one of these to the handler, the handler has misused it, and would do so again."""


class ShortWaits(msgspec.Struct):
    """The state that the module `short_waits` and the worker share for one execution.

    Attributes:
        may_wait: Whether the worker lets an effect wait for a limit in its process.
        has_waited: Whether an effect has done so.
        is_waiting: Whether an effect is doing so now.
        should_give_way: Whether such a wait releases the job, because the worker needs its slot. It stays set for
            the next wait, since a job whose waits all end at their first wake-up would otherwise never give way.
    """

    may_wait: bool = False
    has_waited: bool = False
    is_waiting: bool = False
    should_give_way: bool = False


class Execution:
    """The state that the calls of one execution share.

    Attributes:
        endings: One for each request to suspend. Concurrent branches can add several, of which `ending` picks one.
        settled: The encoded keys of the effects that are known to have a final outcome.
        running: A token for each call that has not ended, even if the handler has cancelled it.
        deadlines: When each running function becomes overdue, in monotonic seconds.
        confirmed_at: When a commit or a read last showed that the claim is valid, in monotonic seconds.
        limited_since: The place in line of the limited call for which the job was woken, until that call starts.
        waits: The latest call that used each name of a wait.
        new_waits: The waits that have no record yet, or whose recorded sources would wake the job too late.
        new_sleep: The latest sleep without a record that the handler's own thread or task has reached.
        unsaved_wait: A new wait that the job's suspension will store. If that does not follow at once, `block` does.
        job_topics: The topic of each job that a wait has looked up in this execution.
        patches: The answers that `App.patched` has chosen in this execution.
        is_live: Whether the execution has written or run anything.
        has_returned: Whether the handler's own function has returned.
        has_raised_cancelled: Whether a call has raised `Cancelled`.
        in_reaction: Whether the job belongs to a reaction, or descends from one that does.
        family: The digest of the job's family. It is final once `lifecycle.begin` has returned.
        is_dry: Whether this is a trial, which ends at the first call that would write or run anything.
        on_suspend: Called when the execution starts to end. A branch may call it.
    """

    def __init__(
        self,
        app: AppContext,
        handler: HandlerSpec,
        claim: Row[JobRecord],
        is_stopping: Callable[[], bool],
        *,
        is_dry: bool = False,
    ) -> None:
        self.app = app
        self.ctx = app.ctx
        self.handler = handler
        self.claim = claim
        self.job = claim.record
        self.key = key_of(self.job)
        self.in_reaction = bool(handler.on) or self.job.in_reaction
        self.family = families.family_of(self.job)

        self.history = CallHistory(self.job)
        self.recorder = JobRecorder(
            app, claim, self.history, check_claim=self.check_claim, before_write=self.stop_if_dry
        )
        self.replay = CallReplay(app, self.check)
        self.matcher = Matcher(app, self.job, self.history, in_reaction=self.in_reaction)
        self.uses = Uses(app.new_lock())
        self.order = OutcomeOrder(app, self.history, self.recorder, self.replay, self.uses)
        self.cancelled_calls = CancelledCalls(
            self.history, self.recorder, self.replay, self.matcher, self.uses, self.order, self.ctx.monotonic
        )
        self._withholder = Withholder(self.history, self.recorder, self.replay, self.ctx.monotonic, self.check)

        self.endings: list[Ending] = []
        self.settled: set[bytes] = set()
        self.running: set[object] = set()
        self.deadlines: dict[object, float] = {}
        self.confirmed_at = self.replay.started_at
        self.limited_since = self.job.limited_since
        self.waits: dict[str, OpenCall] = {}
        self.new_waits: set[CallId] = set()
        self.new_sleep: CallRecord | None = None
        self.unsaved_wait: CallRecord | None = None
        self.job_topics: dict[str | reading.JobName, bytes] = {}
        self.patches: dict[str, bool] = {}
        self.is_live = False
        self.has_returned = False
        self.has_raised_cancelled = False
        self.is_dry = is_dry
        self.short_waits = ShortWaits()
        self.is_stopping = is_stopping
        self.on_suspend: Callable[[], None] = lambda: None
        self._has_ended = False
        self._may_be_unconfirmed = not is_dry

    # Calls

    def enter(self, open_call: OpenCall, steps: Steps[T]) -> Steps[T | Suspended | errors.Cancelled]:
        """Wrap a call at the moment when the handler makes it.

        The generator returns `Suspended` instead of raising it, because a cancelled caller may no longer be waiting.
        """
        open_call.notes = list(self.recorder.notes.copy().values())
        self.replay.start(open_call)
        return self._run(open_call, steps)

    def _run(self, open_call: OpenCall, steps: Steps[T]) -> Steps[T | Suspended | errors.Cancelled]:
        self.running.add(steps)
        try:
            self.check()
            try:
                result = yield from steps
            except (Exception, Suspended):
                yield from self._queue_outcome(open_call)
                raise
            if open_call.nested_error:
                return self.reject_nested_call(open_call.nested_error)
            yield from self._queue_outcome(open_call)
            return result
        except STORAGE_ERRORS as error:
            return self.postpone(error)
        except (Suspended, errors.Cancelled) as signal:
            return signal
        except _MISTAKES as error:
            marks.mark_misuse(error)
            raise
        finally:
            self.running.discard(steps)

    def _queue_outcome(self, open_call: OpenCall) -> Steps[None]:
        if open_call.is_async and not self.endings:
            may_record = not (self._has_ended or self.is_dry)
            yield from self.order.queue_outcome(open_call, may_record=may_record)

    def new_call(self, open_call: OpenCall, kind: CallKind, key: bytes, name: str, **fields: Any) -> CallRecord:
        """Return the record that a call gets if it has none yet."""
        age = int((open_call.started_at - self.replay.started_at) * 1e9)
        has_turns = kind in ("wait", "submit", "patch") or fields.get("is_keyed", False)
        return CallRecord(self.key, kind, key, name, age=age, is_main=open_call.is_main, has_turns=has_turns, **fields)

    def reach(self, open_call: OpenCall, call: CallRecord) -> Steps[None]:
        """Note that the handler has made a call. Withhold it if an earlier execution cancelled or hid this use."""
        name = call_id(call)
        if open_call.is_cancelled and name in self.replay.required:
            # Its task was cancelled before it began, so the handler must not go on as if it had seen it.
            raise Suspended
        open_call.call = call
        self.order.assign_turn(open_call, [call])
        first_use = self.replay.reach(name)
        is_main_wait = call.kind == "wait" and open_call.is_main
        if is_main_wait and first_use and first_use.is_main:
            self.replay.passed_wait = name

        recorded = self._withholder.record_of_use(open_call, call, first_use)
        if recorded and recorded.cancelled_after and open_call.can_block:
            yield from self._withholder.withhold(open_call, recorded)

        if self.recorder.notes:
            is_replayed = recorded is not None and call_id(recorded) in self.replay.outcomes
            if not is_replayed:  # A call that is replayed would lose its turn during a commit.
                yield from self.recorder.save_notes_before(open_call)
        if open_call.is_hidden:
            self.cancelled_calls.hide(open_call)

    def note_started(self, open_call: OpenCall, permit: Permit) -> None:
        """Note that an effect or step no longer waits for a limit or a pause, and has used the job's place in line."""
        self.replay.unblock(open_call)
        may_have_waited = permit.spec.limits or permit.was_delayed
        if may_have_waited and set(self.job.awaited_limits) <= set(permit.counts()):
            self.limited_since = 0

    def defers_cancellation(self, open_call: OpenCall) -> bool:
        """Note that a call is cancelled, and return whether it first has to pass its outcome to the handler."""
        open_call.cancel()
        if not open_call.is_protected:
            return False
        try:
            self.check()
        except Suspended:  # The next execution gets the outcome.
            return False
        self.cancelled_calls.note(open_call)  # The task that has cancelled it may go on before it ends.
        open_call.wake()
        return True

    @context_manager
    def overdue_after(self, seconds: float) -> Iterator[None]:
        """Let the job count as overdue if the `with` block takes longer than `seconds`."""
        token = object()
        self.deadlines[token] = self.ctx.monotonic() + seconds
        try:
            yield
        finally:
            del self.deadlines[token]

    # Whether the execution may go on

    def check_claim(self, current: Row[JobRecord] | None) -> None:
        """Raise `Suspended` if the job's current row shows that it was cancelled or taken over, or after a failover."""
        if current is None or current.position != self.claim.position or self._has_lost_commits():
            raise self.suspend(Ending(event="release"))
        self.confirmed_at = self.ctx.monotonic()

    def _has_lost_commits(self) -> bool:
        return self.ctx.store.restored_at != self.recorder.restored_at

    def confirm_claim(self) -> Steps[None]:
        """Check the claim before a step runs. A remote store is not asked again within one poll interval."""
        if self.ctx.store.is_remote and self.ctx.monotonic() < self.confirmed_at + POLL_SECONDS:
            return
        (current,) = yield from Read(lambda reader: reader.get([JOBS + self.key]), basis=set())
        self.check_claim(current)

    def unconfirmed_restore(self) -> Steps[RestoredRow | None]:
        """Return the restore whose confirmation has to come before time moves the job on, if there is one.

        Until then, the state may lack requests that came before the job's deadline, such as a cancellation.
        """
        if not self._may_be_unconfirmed:
            return None
        restore = yield from restores.unconfirmed_restore(self.ctx)
        if restore is not None:
            return restore
        self._may_be_unconfirmed = False  # A later failover ends the execution.
        return None

    def is_suspended(self) -> bool:
        """Return whether something has asked to end the execution without a result."""
        return bool(self.endings)

    def is_replaying(self) -> bool:
        """Return whether the execution has yet to catch up with the earlier ones. New code may never reach them all."""
        return bool(self.replay.unreached) and not (self.is_live or self.endings or self.has_returned)

    def check(self) -> None:
        """Raise `Suspended` if the execution is ending, the worker is shutting down, or a failover has lost commits."""
        if self.is_suspended() or self._has_ended:
            raise Suspended
        if self.is_stopping() or self._has_lost_commits():
            raise self.suspend(Ending(event="release"))

    def stop_if_dry(self) -> None:
        """Note that the next thing writes or runs. That ends a trial."""
        self.is_live = True
        if self.is_dry:
            raise self.suspend(Ending(event="release"))

    # Ways to end. Each returns the exception to raise.

    def suspend(self, ending: Ending) -> Suspended:
        """End the execution. Every call in progress that is waiting, and every later call, raises `Suspended`."""
        self.endings.append(ending)
        self.replay.wake_all()
        self.on_suspend()
        return Suspended()

    def wait(self, reason: WaitReason, error: BaseException | None = None, **fields: Any) -> Suspended:
        """Make the job wait."""
        return self.suspend(Ending(event="wait", reason=reason, error=self._text(error), **fields))

    def park(self, reason: ParkReason, error: BaseException, advice: str = "", **fields: Any) -> Suspended:
        """Park the job. `advice` is appended to the error's text."""
        return self.suspend(Ending(event="park", reason=reason, error=f"{self._text(error)}{advice}", **fields))

    def reject_nested_call(self, message: str) -> Suspended:
        """Park the job because a function has caught the refusal of a nested call."""
        advice = "; the caller caught this error and returned, so a retry goes on without the inner call"
        return self.park("error", RuntimeError(message), advice)

    def fail(self, error: BaseException, traceback: str) -> Suspended:
        """End the job as failed."""
        failures = self.job.failures + 1
        return self.suspend(Ending(event="fail", error=self._text(error), traceback=traceback, failures=failures))

    def postpone(self, error: BaseException) -> Suspended:
        """Make the job wait briefly after a storage error, without using up any of its retries."""
        return self.wait("storage-error", error, due_at=self.ctx.now() + nanoseconds(_STORAGE_DELAY_SECONDS))

    def interrupt(self, error: BaseException) -> None:
        """Treat an exception such as `SystemExit` like the death of the process."""
        self.suspend(endings.death(self.job, self.handler.retry, redaction.error_text(error, self.ctx.redact)))

    def _text(self, error: BaseException | None) -> str | None:
        return None if error is None else redaction.error_text(error, self.ctx.redact)

    # The end

    def has_unfinished_work(self) -> bool:
        """Return whether a call or timer is in progress that the handler's end does not drop, as it does a wait."""
        if self.replay.waits_for_timer():
            return True
        waits = self.replay.blocked.copy()
        if self.has_raised_cancelled and any(call.cleanup or call.follows_cancelled for call in waits):
            return True  # A branch has to clean up.
        return self.replay.is_busy() or any(wait.hold or wait.is_delay for wait in waits.values())

    def close(self) -> None:
        """Make the calls that are still waiting, and all later ones, raise `Suspended`, without adding an ending."""
        self._has_ended = True
        self.replay.wake_all()

    def ending(self, result: bytes | None = None) -> Ending:
        """Return the most important of the `endings`. If there is none, the job completes with `result`."""
        ending = max(self.endings, key=_precedence, default=Ending(event="complete", result=result))
        if ending.event == "complete" and self.has_raised_cancelled:
            ending = Ending(event="cancel")
        wait = self.unsaved_wait
        return replace(
            ending,
            is_settled=all(key in self.settled for kind, key in self.history.calls if kind == "effect"),
            used_values=self.history.inbox.used(),
            has_used_reservations=ending.has_used_reservations or not self.limited_since,
            restored_at=self.recorder.restored_at,
            new_wait=wait if wait and not self.history.record_of(wait) else None,
        )


def _precedence(ending: Ending) -> tuple[bool, bool, int]:
    """Return a sort key for `endings`. Parking ranks highest, then the retry due last, so that no retry is early."""
    return ending.event == "park", ending.reason == "retry", ending.due_at or 0

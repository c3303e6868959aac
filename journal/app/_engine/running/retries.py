"""Counts attempts and schedules the next one. `AppCall` tells how an attempt of an effect has failed."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from journal import errors
from journal._codec.keys import encode_key
from journal._core.effects import protocol
from journal._core.effects.calls import EffectCall, Progress
from journal._core.effects.evidence import Refusal, RunTimeoutError, is_negative_answer
from journal._core.effects.ledger import record_of
from journal._core.requests import Reconcile, Steps, Suspended
from journal._core.validation import nanoseconds
from journal._format.records import IDEMPOTENT, CallRecord, ParkReason, StoredEffectEvent
from journal._store import Conflict, Receipt, Row, Write
from journal._support.marks import is_misuse
from journal.app._engine.limits.permits import Delayed
from journal.app._engine.model.declarations import CallSpec
from journal.app._engine.running.base_call import BaseCall
from journal.app._engine.running.branches import call_id, first_position
from journal.app._engine.running.execution import STORAGE_ERRORS, Execution
from recovery.retry import Retry

THROTTLED_NS_MAX: Final = 86_400 * 1_000_000_000
"""`RetryAfter` uses no attempts, so a call is exhausted once its delays add up to this. Other waits do not count."""
_PARKING_ERRORS: Final[dict[type[BaseException], ParkReason]] = {
    errors.EffectFailedError: "error",
    errors.EffectPrunedError: "error",
    errors.WaitTimeoutError: "error",
    errors.JobFailedError: "error",
    errors.JobCancelledError: "error",
    errors.EffectUncertainError: "uncertain",
    errors.EffectConflictError: "conflict",
}
_CATCH: Final = ", so catch {} in the handler or list it as permanent="
_ADVICE: Final[dict[type[BaseException], str]] = {
    errors.EffectFailedError: _CATCH + ", or if it is an effect, resolve it as NotPerformed to run it again",
    errors.EffectConflictError: "; the job's earlier calls have to keep their keys",
    errors.JobFailedError: _CATCH,
    errors.JobCancelledError: _CATCH,
}
"""What a job needs to know beyond the text of an error."""
_NEVER_PERMANENT: Final = (
    errors.EffectConflictError,
    errors.EffectInFlightError,
    errors.EffectUncertainError,
    errors.EffectUnresolvedError,
    *STORAGE_ERRORS,
)
"""These leave open what has happened, so a handler's `permanent` does not cover them."""


class AttemptRefused(Suspended):
    """Raised instead of starting an attempt that neither the effect's `retry` nor an operator allows."""


class Failure(msgspec.Struct, frozen=True):
    """The exception of an attempt or of a lookup."""

    error: Exception
    is_lookup: bool = False
    is_permanent: bool = False

    def report(self, call: BaseCall[Any]) -> Steps[dict[str, str]]:
        """Pass this failure of a call to `Recorder.report`."""
        return call.recorder.report(call.record, self.error, is_lookup=self.is_lookup, is_permanent=self.is_permanent)


def is_permanent(spec: CallSpec, error: BaseException) -> bool:
    """Return whether an exception is one of a step's final refusals."""
    is_listed = isinstance(error, spec.permanent)
    return is_listed and not isinstance(error, RunTimeoutError | errors.RetryAfter) and not is_misuse(error)


class AppCall(BaseCall[EffectCall], ABC):
    """The base of an app's effect calls. Subclasses complete it to a `Supervisor`, which documents the methods.

    Attributes:
        failure: The exception of the last attempt or lookup, until it is reported.
    """

    wait_seconds: float | None = 0
    may_repeat = True
    failure: Failure | None = None

    def note_failure(self, error: Exception, refusal: Refusal | None) -> None:
        """Keep an exception from the function until it is reported."""
        self.failure = Failure(error, is_permanent=refusal == "permanent")

    def commit_intent(self, write: Write) -> Steps[Receipt | Conflict]:
        """Commit an intent. If it may not start, keep the lookup's finding that the last attempt was not performed."""
        try:
            return (yield from self.start_attempt(write))
        except (Delayed, AttemptRefused):
            if finding := write.records[:-1]:
                yield replace(write, records=finding)
            raise

    @abstractmethod
    def start_attempt(self, write: Write) -> Steps[Receipt | Conflict]:
        """Commit an intent, or raise `Delayed` or `AttemptRefused`."""

    def confirm_start(self) -> Steps[None]:
        """Raise `Delayed` if the commit of the intent was so slow that a rate no longer allows the run."""
        return self.permit.confirm()

    def commit_success(self, write: Write) -> Steps[Any]:
        """Commit the outcome of a successful run. The release of its slots shares the commit, and fails alone."""
        write.companion = self.permit.guess.release
        return (yield from write)

    def look_up(self, request: Reconcile) -> Steps[Any]:
        """Call the lookup under the effect's limits."""
        yield from self.take_permit()
        return (yield from self.ask(request))

    def take_permit(self) -> Steps[None]:
        """Take the effect's limits for a lookup. Raise `Delayed` if that is not possible now."""
        yield from self.permit.release()
        yield from self.permit.take()

    def ask(self, request: Reconcile) -> Steps[Any]:
        """Call the lookup, and keep its exception unless that is its answer."""
        try:
            return (yield request)
        except Exception as error:
            if not is_negative_answer(error):
                self.failure = Failure(error, is_lookup=True)
            raise

    def rule_out(self, version: int, *, after_window: bool) -> Steps[None]:
        """Do nothing, because only a job has a record to write."""
        yield from ()

    def settle(self, last_seen: Row[StoredEffectEvent] | None) -> Steps[Row[StoredEffectEvent]]:
        """Run the effect protocol once."""
        return protocol.settle(Progress(self.call, last_seen, self))

    def value(self, state: Row[StoredEffectEvent]) -> Any:
        """Return the function's result from an accepted state."""
        result = self.call.result(state)
        return result if self.call.guarantee is IDEMPOTENT else result.proof

    def uncertain(self, state: Row[StoredEffectEvent] | None) -> Any:
        """Return `None` or raise for an uncertain outcome, as `on_uncertain` requires."""
        if self.call.options.on_uncertain != "continue":
            raise errors.EffectUncertainError(self.call.key, record_of(state))


class RetryBudget(msgspec.Struct, frozen=True):
    """The retry counters of one call in a job. Methods that count something return the `CallRecord` fields to store."""

    execution: Execution
    call: CallRecord
    retry: Retry

    def current(self) -> CallRecord:
        """Return a record with the call's counters. They start again after `Job.retry`."""
        known = self.execution.history.record_of(self.call)
        return known if known and known.generation == self.execution.job.generation else self.call

    def allows_run(self) -> bool:
        """Return whether another attempt may start."""
        return self.retry.allows(self.current().runs)

    def allows_lookup(self) -> bool:
        """Return whether another lookup may follow a failed one."""
        return self.retry.allows(self.current().failed_lookups)

    def counted(self, *, runs: int = 0, failed_lookups: int = 0) -> dict[str, Any]:
        """Add to the counters."""
        last = self.current()
        return {
            "generation": self.execution.job.generation,
            "runs": last.runs + runs,
            "failed_lookups": last.failed_lookups + failed_lookups,
            "throttled_for": last.throttled_for,
            "has_given_up": last.has_given_up,
        }

    def after_failure(self, *, runs: int = 0, failed_lookups: int = 0) -> dict[str, Any]:
        """Add to the counters after an exception other than `RetryAfter`."""
        return self.counted(runs=runs, failed_lookups=failed_lookups) | {"throttled_for": 0}

    def after_retry_after(self, error: errors.RetryAfter, *, runs: int = 0, is_lookup: bool = False) -> dict[str, Any]:
        """Note a `RetryAfter`. If those before it add up to a day, use up the attempts or the lookups."""
        fields = self.counted(runs=runs)
        if fields["throttled_for"] >= THROTTLED_NS_MAX:
            fields["failed_lookups" if is_lookup else "runs"] = self.retry.attempts
        fields["throttled_for"] += nanoseconds(error.delay)
        return fields


def back_off(execution: Execution, retry: Retry, used: int, error: BaseException, **fields: Any) -> Suspended:
    """Make the job wait until its next attempt is due."""
    due_at = execution.ctx.now() + nanoseconds(retry.delay(used, execution.app.random()))
    return execution.wait("retry", error, due_at=due_at, **fields)


def retry_call(
    execution: Execution, call: CallRecord, retry: Retry, runs: int, error: BaseException, **fields: Any
) -> Suspended:
    """Act like `back_off` for a failed call. Its failures under keys that the job no longer uses count too."""
    abandoned = _abandoned_failures(execution, call)
    if not abandoned or retry.allows(runs + abandoned):
        return back_off(execution, retry, runs + abandoned, error, **fields)
    advice = (
        f"; {call.kind} {call.name!r} has failed {runs + abandoned} times with other arguments in each execution, "
        "so make random values and times in a step of their own"
    )
    return execution.park("retries-exhausted", error, advice, **fields)


def _abandoned_failures(execution: Execution, call: CallRecord) -> int:
    """Count the failed calls of a function that were recorded after the last one that this execution has reached."""
    earlier = {
        name: row
        for name, row in execution.history.calls.copy().items()
        if first_position(row) < execution.claim.position
    }
    if call_id(call) in earlier:  # Its key is stable. Other branches may just not have reached their calls yet.
        return 0
    count = 0
    for name, row in reversed(earlier.items()):
        other = row.record
        if (other.kind, other.name) != (call.kind, call.name):
            continue
        if name not in execution.replay.unreached:
            break
        count += other.error is not None and not other.seen_outcome and other.generation == execution.job.generation
    return count


def fail(execution: Execution, error: BaseException, traceback: str | None = None) -> Suspended:
    """End the execution because of an exception that the handler did not catch."""
    for leaf in leaves(error):
        if ends_job(execution, leaf):
            continue
        if reason := _PARKING_ERRORS.get(type(leaf)):
            key = getattr(leaf, "key", None)
            advice = _ADVICE.get(type(leaf), "").format(type(leaf).__name__)
            return execution.park(reason, leaf, advice, effect=key and encode_key(key), traceback=traceback)
        if is_misuse(leaf):
            return execution.park("error", leaf, traceback=traceback)
        if isinstance(leaf, STORAGE_ERRORS):
            return execution.postpone(leaf)
    failures = execution.job.failures + 1
    if execution.handler.retry.allows(failures):
        return back_off(execution, execution.handler.retry, failures, error, failures=failures, traceback=traceback)
    return execution.park("retries-exhausted", error, failures=failures, traceback=traceback)


def ends_job(execution: Execution, error: BaseException) -> bool:
    """Return whether an exception is the job's `Cancelled` or is `permanent`. In a group, each member has to be."""
    if isinstance(error, BaseExceptionGroup):
        return all(ends_job(execution, member) for member in error.exceptions)
    if isinstance(error, errors.Cancelled):
        return execution.has_raised_cancelled
    is_listed = isinstance(error, execution.handler.permanent)
    return is_listed and not isinstance(error, _NEVER_PERMANENT) and not is_misuse(error)


def leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, or the members of a group and of its subgroups."""
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from leaves(member)
    else:
        yield error

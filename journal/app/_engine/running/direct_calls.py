"""Calls of an `App`'s effects and steps outside a job: by the application, or by a worker from stored arguments."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from journal import errors
from journal._core.effects.calls import EffectCall
from journal._core.effects.endings import TEMPORARY_ERRORS
from journal._core.effects.ledger import is_open, needs_operator, read_effect, record_of
from journal._core.effects.steps import StepCall
from journal._core.requests import CallbackError, DeadlineError, PollDelay, Read, Steps, Suspended
from journal._core.stored_jobs.states import supersede, sweep
from journal._core.stored_jobs.waking import is_resend_due
from journal._core.validation import nanoseconds
from journal._format.records import UNCERTAIN, VIA_RESOLVE, CallRecord, StoredEffectEvent
from journal._store import Conflict, Receipt, Row, Write
from journal._support import redaction
from journal._support.generics import T
from journal.app._engine.limits import permits
from journal.app._engine.limits.limits import review_counts
from journal.app._engine.limits.permits import Delayed, Permit
from journal.app._engine.model.declarations import POLL_SECONDS, AppContext, CallSpec
from journal.app._engine.running.base_call import BaseCall, C
from journal.app._engine.running.recording import Recorder, Update
from journal.app._engine.running.retries import AppCall, AttemptRefused, Failure, is_permanent
from journal.app._engine.running.reuse import despite_retention

_DELAYED_LOOKUP_NS: Final = 1_000_000_000
"""How soon a worker tries again if a stored call was paused, or had to wait for a slot."""


def _when_permitted(app: AppContext, permit: Permit, attempt: Callable[[], Steps[T]]) -> Steps[T]:
    """Run `attempt()` again while it is delayed. Raise `LimitExceededError` after `wait_timeout`."""
    pause = PollDelay(interval_seconds=POLL_SECONDS)
    while True:
        try:
            return (yield from permit.releasing(attempt()))
        except Delayed as refusal:
            permit.was_delayed = True
            delayed = refusal
        if delayed.count:
            yield from permit.keep_place(delayed.count)
            # There may be no worker to notice a dead holder, or to run the jobs in line.
            changed = yield from sweep(permits.free_slots_of_dead_owners(app))
            changed += yield from sweep(review_counts(app, [delayed.count]))
            if changed:
                app.on_change()
                continue
        try:
            yield pause
        except DeadlineError:
            yield from permit.give_up_place()
            raise errors.LimitExceededError(delayed.name() or permit.spec.name, delayed.retry_at) from None


class _CallOutsideJob(BaseCall[C]):
    """A call by the application. `arguments` is the JSON of the stored `values`."""

    def __init__(self, app: AppContext, call: C, spec: CallSpec, values: Any, arguments: bytes | None = None) -> None:
        record = CallRecord(
            b"",
            spec.kind,
            call.encoded_key,
            spec.name,
            is_keyed=True,
            arguments=arguments,
            has_excluded=spec.has_excluded,
        )
        super().__init__(Recorder(app), call, spec, record, lambda: values)

    def _store_failure(self, failure: Failure) -> Steps[None]:
        """Report a failed attempt. A storage error is ignored, because the caller should see the original exception."""
        fields: dict[str, Any] = yield from failure.report(self)
        with contextlib.suppress(errors.JournalError):
            if isinstance(failure.error, errors.RetryAfter):
                yield from self.permit.hold(failure.error)
            yield from self.recorder.record(self.record, **fields)


class DirectCall(_CallOutsideJob[EffectCall], AppCall):
    """A call of an effect outside a job. It makes one attempt. A worker later reconciles an unknown outcome."""

    wait_seconds = None

    def run(self) -> Steps[Any]:
        """Return the effect's result."""
        self.permit.counts()
        try:
            attempt = partial(_when_permitted, self.app, self.permit, self._attempt)
            state = yield from despite_retention(self.call.ctx, self.record, attempt)
        except Exception:
            if self.failure is not None:
                yield from self._store_failure(self.failure)
            raise
        if needs_operator(state.record):
            raise errors.EffectUncertainError(self.call.key, record_of(state))
        if state.record.phase is UNCERTAIN:
            return self.uncertain(state)
        try:
            return self.value(state)
        except TypeError:
            if state.record.via is VIA_RESOLVE:  # This record allows the operator to correct the result.
                with contextlib.suppress(errors.JournalError):
                    # `CallRecord.rejected_position` reads `outcome`.
                    yield from self.recorder.record(self.record, outcome=state.position, due_at=None)
            raise

    def _attempt(self) -> Steps[Row[StoredEffectEvent]]:
        self.failure = None
        state = yield from self.call.read_state()
        return (yield from self.settle(state))

    def start_attempt(self, write: Write) -> Steps[Receipt | Conflict]:
        """Store the arguments with the intent."""
        fields = {"arguments": self.record.arguments, "due_at": 0, "failed_lookups": 0, "error": None}
        return self.recorder.commit_intent(Update(self.record, fields), write, self.permit)

    def commit_success(self, write: Write) -> Steps[Receipt | Conflict]:
        """Commit the outcome, and cancel the workers' later check of this call.

        The new `CallRecord` omits the arguments, which might not fit into the store's headroom for outcomes.
        """
        return self.recorder.record(self.record, write, arguments=None, due_at=None)


class DirectStep(_CallOutsideJob[StepCall]):
    """A call of a step outside a job, and its `StepSupervisor`. It makes one attempt."""

    def run(self) -> Steps[Any]:
        """Return the step's result."""
        return (yield from despite_retention(self.call.ctx, self.record, self._result))

    def _result(self) -> Steps[Any]:
        result = yield from self.call.read()
        if result is None:
            self.permit.counts()
            attempt = partial(self.call.settle, self)
            try:
                result = yield from _when_permitted(self.app, self.permit, attempt)
            except CallbackError as wrapper:
                error: Any = wrapper.error
                failure = Failure(error, is_permanent=is_permanent(self.spec, error))
                yield from self._store_failure(failure)
                if failure.is_permanent:
                    text = redaction.error_text(error, self.call.ctx.redact)
                    raise errors.EffectFailedError(self.call.key, text, is_final=True) from error
                raise
        self.call.check_request(result)
        return self.call.value(result)

    def before_run(self) -> Steps[None]:
        """Take the step's limits."""
        return self.permit.take()

    def commit_result(self, write: Write) -> Steps[Receipt | Conflict]:
        """Commit the result together with the call."""
        return self.recorder.record(self.record, write, error=None)

    def may_cancel(self) -> bool:
        """Return false: like `Journal.step`, the call finishes even if its caller is cancelled."""
        return False


class BackgroundLookup(AppCall):
    """A worker's check of an effect that was called directly, or by a job that has finished."""

    def __init__(self, app: AppContext, call: EffectCall, spec: CallSpec, row: Row[CallRecord], values: Any) -> None:
        super().__init__(Recorder(app), call, spec, row.record, values)
        self._row = row
        self._resend_after: int | None = None

    def start_attempt(self, write: Write) -> Steps[Receipt | Conflict]:
        """Allow only the one attempt that an operator requested, and only while that request is the last record."""
        if getattr(write.records[-1], "previous", 0) != self._resend_after:
            raise AttemptRefused
        yield from self.permit.release()
        taker = self.permit.taker(write.records[-1].at)
        return (yield from self.recorder.record_all([], write, taker))

    def confirm_start(self) -> Steps[None]:
        """Wait in place, because the intent has used up the operator's request."""
        pause = PollDelay(math.inf, POLL_SECONDS)
        while True:
            with contextlib.suppress(Delayed):
                return (yield from self.permit.confirm())
            yield pause

    def run(self) -> Steps[None]:
        """Reconcile the effect if it is open, or resend it on request. Then record when to check it again."""
        fields: dict[str, Any] = {"due_at": None, "traceback": None}
        state = yield from Read(partial(read_effect, encoded_key=self.record.key))
        if state is not None:
            if is_resend_due(self.record, state):
                self._resend_after = state.position
            if self._resend_after or is_open(state):
                fields |= yield from self._check(state)
        if self.failure is not None:
            fields |= yield from self.failure.report(self)
        yield supersede(self._row, self.call.ctx.now(), **fields)

    def _check(self, state: Row[StoredEffectEvent]) -> Steps[dict[str, Any]]:
        started_at = self.call.ctx.now()
        self.call.guarantee = state.record.guarantee
        try:
            yield from self.permit.releasing(self.settle(state))
        except Delayed as delayed:
            return {"due_at": delayed.retry_at or started_at + _DELAYED_LOOKUP_NS}
        except Suspended:  # It may run again. If that is because it is idempotent, check it when the window closes.
            window = self.call.options.window
            if window and (closes_at := state.record.first_at + window) > started_at:
                return {"due_at": closes_at}
        except (
            errors.EffectUnresolvedError,
            errors.EffectInFlightError,
            errors.EffectFailedError,
            errors.EffectConflictError,
            CallbackError,
        ) as error:
            return (yield from self._after_error(error))
        return {}

    def _after_error(self, error: Exception) -> Steps[dict[str, Any]]:
        retry, now = self.spec.retry, self.call.ctx.now()
        if retry_at := getattr(error, "retry_at", None):
            return {"due_at": retry_at}
        if getattr(error, "reason", None) == "restored":  # A failover has come since `due_lookups` chose this call.
            return {"due_at": now}
        is_unrecorded = getattr(error, "reason", None) == "outcome-unrecorded"
        if is_unrecorded and isinstance(error.__cause__, TEMPORARY_ERRORS):
            raise error.__cause__  # The lookup has not failed, so it stays due and is not counted.
        failed = self.record.failed_lookups + 1
        delay = retry.delay(failed, self.app.random())
        if self.failure is not None and isinstance(self.failure.error, errors.RetryAfter):
            yield from self.permit.hold(self.failure.error)
        return {"failed_lookups": failed, "due_at": now + nanoseconds(delay) if retry.allows(failed) else None}


def skip_lookup(row: Row[CallRecord], at: int) -> Steps[None]:
    """Cancel the background lookup of an effect whose `reconcile` needs an argument that was not stored.

    The lookup happens when the application next calls the effect.
    """
    yield supersede(row, at, due_at=None, traceback=None)

"""Calls of an `App`'s effects in a job.

The effect protocol decides whether an effect runs; this adds retries and replay.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from journal import errors
from journal._core.effects import ledger
from journal._core.effects.calls import CallingJob, EffectCall
from journal._core.effects.evidence import is_negative_answer
from journal._core.effects.ledger import State
from journal._core.effects.protocol import running_owner
from journal._core.effects.reading import was_refused
from journal._core.effects.restore import logged_effects, lost_attempts
from journal._core.requests import CallbackError, Read, Reconcile, Steps, Suspended
from journal._format.records import ACCEPTED, FAILED, UNCERTAIN, VIA_RUN, CallRecord
from journal._store import Conflict, Receipt, Write
from journal._support import marks
from journal.app._engine.changes import late_outcomes
from journal.app._engine.limits.permits import Delayed
from journal.app._engine.running.blocking import block_delayed
from journal.app._engine.running.branches import call_id, first_position
from journal.app._engine.running.execution import STORAGE_ERRORS
from journal.app._engine.running.history import may_have_acted
from journal.app._engine.running.hold_checks import AttemptHeld, check_attempt, has_other_arguments, wait_while_held
from journal.app._engine.running.job_calls import CallInJob
from journal.app._engine.running.path import check_path, describe_call
from journal.app._engine.running.recording import Recorder, Update
from journal.app._engine.running.retries import AppCall, AttemptRefused, back_off, fail, retry_call
from journal.app._engine.running.short_waits import wait_for_slot

_LOOKUP_OVERDUE_SECONDS: Final = 30
"""A lookup has no `run_timeout`. Its answer is ignored after this time, so it need not keep a slot either."""
_REFUSED_ADVICE: Final = "; an earlier attempt may have happened, so retry the job or resolve the effect"


class EffectInJob(CallInJob[EffectCall], AppCall):
    """A call inside a job. The handler sees only final outcomes; anything else suspends the job."""

    _has_run = False
    _must_stay_open = False
    """Whether the attempts have ended after a `ledger.REFUSED` one.

    `Job.retry` could not repeat an uncertain effect.
    """

    def run(self) -> Steps[Any]:
        """Return the effect's result."""
        execution, record = self.execution, self.record
        earlier_uses = execution.uses.add(call_id(record))
        has_outcome = call_id(record) in execution.replay.outcomes
        self.open_call.use = earlier_uses + 1
        if has_outcome or earlier_uses > 0 or execution.history.may_have_happened(record):
            self.open_call.protect()
        return self.in_turn(partial(self._result, earlier_uses))

    def _result(self, earlier_uses: int) -> Steps[Any]:
        execution, call, is_first = self.execution, self.call, earlier_uses == 0
        known = execution.history.record_of(self.record)
        state = yield from self._read_state(known, is_first)
        if not is_first and state and (reason := call.mismatch(state.record)):
            raise errors.EffectConflictError(call.key, reason, ledger.record_of(state))
        if known and earlier_uses < known.uncertain_uses:
            return self.uncertain(state)
        if known and known.seen_outcome == "failed":
            raise errors.EffectFailedError(call.key, known.error or "", is_final=True)
        was_called = known is not None and not known.is_skipped
        if was_called and state and ledger.is_final(state.record):
            return self._present(state)
        if known and known.seen_outcome:  # The handler tries again, which an operator may have allowed.
            execution.replay.give_way(self.open_call)
            yield from check_path(execution, self.open_call, f"repeat {describe_call(self.record)}", self.record)
        state = yield from self.permit.releasing(self._reach_outcome(state))
        return self._present(state)

    def uncertain(self, state: State | None) -> Any:
        """Also keep a handler that catches the error from repeating the effect with its next call."""
        if self.call.options.on_uncertain != "continue":
            self.execution.matcher.repeat(self.record)
        return super().uncertain(state)

    def _read_state(self, known: CallRecord | None, is_first: bool) -> Steps[State | None]:
        loaded = self.execution.history.results.get(call_id(self.record))
        if loaded is not None and loaded.record.phase is ACCEPTED:
            return loaded
        if known is None and is_first and not self.spec.is_keyed:
            return None
        return (yield from self.call.read_state())

    def _present(self, state: State) -> Any:
        """Return or raise an outcome: a final one, or the last failure of an effect that has run out of attempts."""
        execution, call, entry = self.execution, self.call, state.record
        row = execution.history.calls.get(call_id(self.record))
        position = execution.order.note_seen(max(state.position, first_position(row) if row else 0))
        execution.settled.add(call.encoded_key)
        if entry.phase is FAILED:
            self.recorder.pin(self.record, "failed", entry.error, position)
            raise errors.EffectFailedError(call.key, entry.error or "", is_final=True)
        if entry.phase is UNCERTAIN:
            if self.call.options.on_uncertain == "park" or ledger.needs_operator(entry):
                error = errors.EffectUncertainError(call.key, ledger.record_of(state))
                raise fail(execution, error)
            uses = execution.uses[call_id(self.record)]
            self.recorder.pin(self.record, "uncertain", None, position, uncertain_uses=uses)
            return self.uncertain(state)
        try:
            return self.value(state)
        except TypeError as error:  # The effect happened, so the handler must not treat this as its failure.
            raise execution.park("code-changed", error, effect=call.encoded_key) from None

    def _reach_outcome(self, state: State | None) -> Steps[State]:
        """Run or reconcile the effect, and return the state to present. Otherwise raise `Suspended`."""
        execution, key = self.execution, self.call.encoded_key
        if state and (reason := self.call.mismatch(state.record)):
            raise errors.EffectConflictError(self.call.key, reason, ledger.record_of(state))
        execution.stop_if_dry()
        execution.replay.give_way(self.open_call)
        self._update_protection(state)
        # Equal calls in one execution share the effect, whichever of them has started it.
        is_in_flight = state is not None and (yield from running_owner(self.call.ctx, state)) is not None
        if is_in_flight and execution.uses[call_id(self.record)] == 1:
            raise execution.wait("in-flight", effect=key)
        self.permit.counts()
        state = yield from self._account_for_lost_history(state)

        while True:
            outcome = yield from self._attempt(state)
            if outcome and (yield from self.recorder.link(self.record, outcome, is_skipped=False)):
                if self.spec.limits and outcome.record.phase is ACCEPTED:  # Their release may take another commit.
                    execution.order.note_seen(outcome.position)
                    execution.order.keep_place(self.open_call, self.record)
                if not self._has_run:
                    yield from logged_effects.forget_reused(self.call.ctx, self.call.key, outcome)
                return outcome
            state = yield from self.call.read_state()

    def _update_protection(self, state: State | None) -> None:
        """Make a cancellation wait only if the effect may have happened. Otherwise end a call that is cancelled."""
        open_call = self.open_call
        if may_have_acted(state):
            open_call.protect()
        else:
            open_call.unprotect()
        if open_call.is_dropped:
            raise Suspended  # The caller gets its cancellation instead.

    def _account_for_lost_history(self, state: State | None) -> Steps[State | None]:
        """Apply a success that arrived late, and give the call the facts that matter after a restore."""
        ctx, job = self.call.ctx, self.execution.job
        was_declared_failed = state and state.record.phase is FAILED and state.record.via is not VIA_RUN
        if was_declared_failed and ctx.store.is_remote:
            yield from late_outcomes.apply(ctx, self.call.encoded_key)
            state = yield from self.call.read_state()
        known = self.execution.history.record_of(self.record)
        self.call.origin = job.root or job.event_position
        self.call.job = CallingJob(
            id=(job.handler, job.epoch, job.op_id),
            family=self.execution.family,
            shares_key=self.spec.is_keyed,
            has_other_arguments=has_other_arguments(job, self.call.encoded_key),
        )
        self.call.ruled_out = (known.checked_restore, known.checked_after_window) if known else None
        return state

    def _attempt(self, state: State | None) -> Steps[State | None]:
        """Let the effect protocol act once. Return the state to present, or `None` to go on at once."""
        execution, key = self.execution, self.call.encoded_key
        yield from wait_while_held(execution, self.open_call, self.call, self.record, is_lookup=True)
        # A probe does not wait in a limit's line. The protocol reviews the call again, because the wait takes time.
        may_wait = bool(self.spec.limits) and (yield from lost_attempts.review(self.call, state)).is_unaffected
        self.permit.is_from_line = may_wait and (yield from wait_for_slot(execution, self.open_call, self.permit))
        self._has_run, started_at = False, execution.ctx.now()
        try:
            return (yield from self.settle(state))
        except Delayed as delayed:
            yield from self.permit.release()
            if self.open_call.is_protected:
                self._update_protection((yield from self.call.read_state()))
            if not (self.permit.is_from_line and delayed.count):  # Otherwise another process was faster.
                yield from block_delayed(execution, self.open_call, self.permit, delayed)
        except AttemptHeld:
            yield from self.permit.release()
            yield from wait_while_held(execution, self.open_call, self.call, self.record, is_lookup=False)
        except AttemptRefused:
            yield from self._report_failure()
            state = yield from self.call.read_state()
            return (yield from self._after_last_attempt(state, None))
        except errors.EffectInFlightError:
            raise execution.wait("in-flight", effect=key) from None
        except (CallbackError, errors.EffectFailedError) as error:
            return (yield from self._after_failure(error))
        except errors.EffectUnresolvedError as error:
            yield from self._after_unresolved(error, started_at)
        return None

    def _report_failure(self, **fields: Any) -> Steps[None]:
        """Store and log the exception of the last attempt or lookup, if it raised one, and store `fields`."""
        failure, self.failure = self.failure, None
        yield from self.permit.release()
        if failure is not None:
            fields |= yield from failure.report(self)
        if fields:
            yield from self.recorder.record(self.record, **fields)

    def _after_failure(self, error: CallbackError | errors.EffectFailedError) -> Steps[State | None]:
        execution = self.execution
        cause = error.error if isinstance(error, CallbackError) else error
        if isinstance(cause, errors.RetryAfter):
            yield from self.permit.hold(cause)
            yield from self._report_failure(**self.budget.after_retry_after(cause, runs=-1 if self._has_run else 0))
            if self.budget.allows_run():
                return None
        else:
            yield from self._report_failure(**self.budget.after_failure() if self.failure else {})
        state = yield from self.call.read_state()
        if state and ledger.is_final(state.record):
            return state
        if getattr(error, "has_happened", False):  # It was resolved as not performed while it ran.
            raise execution.park("uncertain", error)
        if marks.is_misuse(cause):
            raise execution.park("error", cause)
        if self.budget.allows_run():
            self._update_protection(state)
            runs = self.budget.current().runs
            raise retry_call(execution, self.record, self.spec.retry, runs, cause, effect=self.call.encoded_key)
        return (yield from self._after_last_attempt(state, cause))

    def _after_last_attempt(self, state: State | None, cause: BaseException | None) -> Steps[State | None]:
        """Handle an effect without attempts left. Return the failure to present, or `None` to look the effect up."""
        raises = self.spec.on_exhausted == "raise"
        if state is not None and ledger.is_open(state):
            self._must_stay_open = yield from Read(partial(was_refused, state=state))
            may_become_uncertain = raises and not self._must_stay_open
            if self.may_repeat and (may_become_uncertain or self.call.intent.reconcile is not None):
                self.may_repeat = False
                return None
        elif state is not None and (raises or ledger.is_final(state.record)):
            return state
        if cause is None:
            last = state.record.error if state else None
            cause = errors.EffectFailedError(self.call.key, last or "", is_final=True)
        advice = _REFUSED_ADVICE if self._must_stay_open else ""
        raise self.execution.park("retries-exhausted", cause, advice, effect=self.call.encoded_key)

    def _after_unresolved(self, error: errors.EffectUnresolvedError, started_at: int) -> Steps[None]:
        """Make the job wait or park, depending on `error.reason`. Return only to go on at once."""
        execution, key = self.execution, self.call.encoded_key
        has_lookup = self.call.intent.reconcile is not None
        has_store_failed = isinstance(error.__cause__, STORAGE_ERRORS) and not self.failure
        if error.reason == "outcome-unrecorded" or has_store_failed:
            raise execution.postpone(error)
        match error.reason:
            case "restored":
                raise execution.wait("restored")
            case "too-early":
                raise execution.wait("grace", due_at=error.retry_at, effect=key)
            case "refusal-unconfirmed":  # Only a lookup follows, so there is no reason to back off.
                yield from self._report_failure(**self.budget.after_failure())
            case "run-failed":
                yield from self._report_failure(**self.budget.after_failure())
                cause = error.__cause__ or error
                if marks.is_misuse(cause) and (has_lookup or self.call.options.on_uncertain != "park"):
                    # The job could otherwise complete, although the rest of the function can never run.
                    raise execution.park("error", cause)
                if has_lookup:
                    raise back_off(execution, self.spec.retry, self.budget.current().runs, cause, effect=key)
            case "proof-rejected":
                if has_lookup and self._has_run:
                    return
                state = yield from self.call.read_state()
                if has_lookup and state and started_at < (due_at := state.record.at + state.record.grace):
                    raise execution.wait("grace", error, due_at=due_at, effect=key)
                raise execution.park("uncertain", error, effect=key)
            case _:
                yield from self._after_failed_lookup(error)

    def _after_failed_lookup(self, error: errors.EffectUnresolvedError) -> Steps[None]:
        execution, key = self.execution, self.call.encoded_key
        cause = error.__cause__
        if error.reason in ("reconcile-failed", "reconcile-timeout"):
            error.advice = "its lookup failed"  # The standard advice is for a direct call.
        if isinstance(cause, errors.RetryAfter):
            yield from self.permit.hold(cause)
            yield from self._report_failure(**self.budget.after_retry_after(cause, is_lookup=True))
            if self.budget.allows_lookup():
                return
        else:
            yield from self._report_failure(**self.budget.after_failure(failed_lookups=1))
        if self.budget.allows_lookup() and not self._is_last_lookup():
            raise back_off(execution, self.spec.retry, self.budget.current().failed_lookups, error, effect=key)
        is_probe = execution.ctx.store.is_restored and not ledger.is_open((yield from self.call.read_state()))
        if self.spec.on_exhausted == "park" or is_probe or self._must_stay_open:
            raise execution.park("retries-exhausted", error, effect=key)
        self.call = replace(self.call, intent=replace(self.call.intent, reconcile=None))  # It becomes uncertain.

    def _is_last_lookup(self) -> bool:
        """Return whether the effect has no attempts left, so that its job is parked unless the lookup finds it."""
        return not self.may_repeat and self.spec.on_exhausted == "park"

    # The methods of `Supervisor`

    def start_attempt(self, write: Write) -> Steps[Receipt | Conflict]:
        """Count the run and store the arguments with the intent, if the job may run the effect now."""
        execution = self.execution
        execution.check()
        fields = {"arguments": self.record.arguments, "is_skipped": False, **self.budget.counted(runs=1)}
        if not self.budget.allows_run():
            # An intent that was committed despite a storage error has been counted, although it never ran.
            state = yield from self.call.read_state()
            if state is None or state.record.reason != ledger.NOT_STARTED:
                raise AttemptRefused
        yield from check_attempt(execution, self.call, self.record)
        self.open_call.protect()
        result = yield from self.recorder.commit_intent(Update(self.record, fields), write, self.permit)
        self._has_run = isinstance(result, Receipt)
        execution.note_started(self.open_call, self.permit)
        return result

    def confirm_start(self) -> Steps[None]:
        """Do not count a run that does not start. After a failover it stays counted, because the claim is lost."""
        self.execution.check_claim(self.execution.claim)  # A failover may have followed the commit of the intent.
        try:
            yield from super().confirm_start()
        except (Delayed, *STORAGE_ERRORS):
            self.execution.limited_since = self.permit.since
            yield from self.recorder.record(self.record, **self.budget.counted(runs=-1))
            raise

    def commit_success(self, write: Write) -> Steps[Any]:
        """Commit the outcome, even if the claim is lost. A crash must not separate it from a reason to park the job."""
        changed, nested_error = self.open_call.changed_arguments, self.open_call.nested_error
        if changed or nested_error:
            return Recorder(self.app).record(self.record, write, changed_arguments=changed, nested_error=nested_error)
        return super().commit_success(write)

    def look_up(self, request: Reconcile) -> Steps[Any]:
        """Call the lookup.

        The last one's negative answer is not recorded, so that `Job.retry` can repeat the effect.
        """
        self.execution.check()
        yield from self.take_permit()
        self.execution.note_started(self.open_call, self.permit)
        try:
            with self.execution.overdue_after(_LOOKUP_OVERDUE_SECONDS):
                answer = yield from self.ask(request)
        except Exception as error:
            if is_negative_answer(error) and self._is_last_lookup():
                raise AttemptRefused from None
            raise
        if answer is None and (self._is_last_lookup() or self._must_stay_open):
            raise AttemptRefused
        return answer

    def rule_out(self, version: int, *, after_window: bool) -> Steps[None]:
        """Record that for later executions. The call still counts as new."""
        yield from self.recorder.record(
            replace(self.record, is_skipped=True), checked_restore=version, checked_after_window=after_window
        )

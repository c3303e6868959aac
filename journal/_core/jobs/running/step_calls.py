"""Calls of an `App`'s steps in a job."""

from __future__ import annotations

from functools import partial
from typing import Any

from journal import errors
from journal._core.effects.steps import StepCall
from journal._core.jobs.limits.permits import Delayed, Permit
from journal._core.jobs.model.declarations import CallSpec
from journal._core.jobs.running.blocking import block_delayed
from journal._core.jobs.running.branches import OpenCall, call_id
from journal._core.jobs.running.cancellation import check_cancelled
from journal._core.jobs.running.execution import Execution
from journal._core.jobs.running.matching import Identity, digests_of
from journal._core.jobs.running.path import check_call
from journal._core.jobs.running.retries import Budget, is_permanent, retry_call
from journal._core.requests import CallbackError, Steps, Suspended
from journal._format.records import StepRecord
from journal._store import Conflict, Receipt, Row, Write
from journal._support import marks


class StepInJob:
    """A call of a step inside a job, and its `StepSupervisor`."""

    def __init__(
        self,
        call: StepCall,
        spec: CallSpec,
        arguments: bytes | None,
        values: dict[str, Any],
        execution: Execution,
        open_call: OpenCall,
        *,
        identity: Identity | None,
    ) -> None:
        self._call = call
        self._spec = spec
        self._execution = execution
        self._open_call = open_call
        self._identity = identity
        self._record = execution.new_call(
            open_call,
            "step",
            call.encoded_key,
            spec.name,
            is_keyed=spec.is_keyed,
            arguments=arguments,
            digests=digests_of(identity),
        )
        self._budget = Budget(execution, self._record, spec.retry)
        self._permit = Permit(
            execution.app,
            spec,
            call.encoded_key,
            lambda: values,
            claim=execution.claim,
            since=execution.limited_since,
            overdue_after=execution.overdue_after,
        )

    def run(self) -> Steps[Any]:
        """Return the step's result."""
        execution = self._execution
        is_first = execution.count_use(call_id(self._record)) == 0
        yield from execution.reach(self._open_call, self._record)
        yield from check_cancelled(execution, self._open_call, self._record)
        yield from check_call(execution, self._open_call, self._spec, self._record, self._identity)
        yield from execution.take_turn(self._open_call, self._record)
        return (yield from execution.recorder.pinning_pruned(self._record, partial(self._result, is_first)))

    def _result(self, is_first: bool) -> Steps[Any]:
        execution = self._execution
        known = execution.history.record_of(self._record)
        if known and (known.seen_outcome or self._budget.current().has_given_up):
            raise self._failure()
        result = execution.history.results.get(call_id(self._record))
        is_replay = result is not None and known is not None and not known.runs  # Success resets the count.
        if result is None or not is_replay:
            result = yield from self._reach_result(is_new=known is None and is_first and not self._spec.is_keyed)
        if not (is_replay and is_first):  # With `once_per`, the key alone identifies a replayed call.
            self._call.check_request(result)
        execution.note_seen(result.position)
        try:
            return self._call.value(result)
        except TypeError as error:
            raise execution.park("code-changed", error) from None

    def _reach_result(self, *, is_new: bool) -> Steps[Row[StepRecord]]:
        execution = self._execution
        execution.stop_if_dry()
        execution.replay.give_way(self._open_call)
        self._permit.counts()
        while True:
            result = yield from self._attempt(is_new)
            if result and (yield from execution.recorder.link(self._record, result, runs=0)):
                return result
            is_new = False

    def _attempt(self, is_new: bool) -> Steps[Row[StepRecord] | None]:
        """Run the step unless it has a result. Return `None` to try again at once."""
        execution = self._execution
        try:
            return (yield from self._permit.releasing(self._call.settle(self, is_new=is_new)))
        except Delayed as delayed:
            yield from block_delayed(execution, self._open_call, self._spec, self._permit, delayed)
        except CallbackError as wrapper:
            yield from self._after_failure(wrapper.error)
        except TypeError as error:  # The result cannot be stored.
            raise execution.park("error", error) from None  # Running it again would cost as much, and end the same.
        return None

    def _after_failure(self, error: BaseException) -> Steps[None]:
        """Record a failed attempt. Return only after a `RetryAfter`, whose delay the next attempt then meets."""
        execution, retry = self._execution, self._spec.retry
        if isinstance(error, errors.RetryAfter):
            yield from self._permit.hold(error)
            fields = self._budget.after_retry_after(error)
        else:
            fields = self._budget.after_failure(runs=1)
        is_exhausted = not retry.allows(fields["runs"])
        raises = is_exhausted and self._spec.on_exhausted == "raise" and not marks.is_misuse(error)
        fields["has_given_up"] = raises or is_permanent(self._spec, error)
        fields |= yield from execution.recorder.report(self._record, error)
        yield from execution.recorder.record(self._record, **fields)

        if fields["has_given_up"]:
            raise self._failure()
        if marks.is_misuse(error):
            raise execution.park("error", error)
        if is_exhausted:
            raise execution.park("retries-exhausted", error)
        if not isinstance(error, errors.RetryAfter):
            raise retry_call(execution, self._record, retry, fields["runs"], error)

    def _failure(self) -> errors.EffectFailedError:
        """Return the error of a step that has given up. `Job.retry` runs it again, unless the handler went on."""
        row = self._execution.history.calls[call_id(self._record)]
        if not row.record.seen_outcome:
            position = self._execution.note_seen(row.position)
            self._execution.recorder.pin(self._record, "failed", row.record.error, position)
        return errors.EffectFailedError(self._call.key, row.record.error or "", is_final=True)

    # The methods of `StepSupervisor`

    def before_run(self) -> Steps[None]:
        """Check that the job may still run the step, and take its limits."""
        execution = self._execution
        execution.check()
        yield from execution.confirm_claim()
        if self._spec.limits or self._budget.current().throttled_for or self._permit.pauses():
            yield from self._permit.take(self._permit.pauses())
        execution.note_started(self._open_call, self._spec, self._permit)

    def commit_result(self, write: Write) -> Steps[Receipt | Conflict]:
        """Commit the result together with the call. A step that has changed an argument has to run again."""
        if self._open_call.changed_arguments:
            raise Suspended
        return self._execution.recorder.record(self._record, write, runs=0, error=None)

    def may_cancel(self) -> bool:
        """Return whether the cancellation of the call stops its coroutine. It does not if the job is being suspended."""
        return not self._execution.endings and not self._execution.is_stopping()

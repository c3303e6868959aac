"""Calls of an `App`'s steps in a job."""

from __future__ import annotations

from functools import partial
from typing import Any

from journal import errors
from journal._core.effects.steps import StepCall
from journal._core.requests import CallbackError, Steps, Suspended
from journal._format.records import StepRecord
from journal._store import Conflict, Receipt, Row, Write
from journal._support import marks
from journal.app._engine.limits.permits import Delayed
from journal.app._engine.running.blocking import block_delayed
from journal.app._engine.running.branches import call_id
from journal.app._engine.running.job_calls import CallInJob
from journal.app._engine.running.retries import is_permanent, retry_call


class StepInJob(CallInJob[StepCall]):
    """A call of a step inside a job, and its `StepSupervisor`."""

    def run(self) -> Steps[Any]:
        """Return the step's result."""
        is_first = self.execution.uses.add(call_id(self.record)) == 0
        return self.in_turn(partial(self._result, is_first))

    def _result(self, is_first: bool) -> Steps[Any]:
        execution = self.execution
        known = execution.history.record_of(self.record)
        has_failed = known and (known.seen_outcome or self.budget.current().has_given_up)
        if has_failed:
            raise self._failure()
        result = execution.history.results.get(call_id(self.record))
        is_replay = result is not None and known is not None and not known.runs  # Success resets the count.
        if result is None or not is_replay:
            result = yield from self._reach_result(is_new=known is None and is_first and not self.spec.is_keyed)
        if not (is_replay and is_first):  # With `once_per`, the key alone identifies a replayed call.
            self.call.check_request(result)
        execution.order.note_seen(result.position)
        try:
            return self.call.value(result)
        except TypeError as error:
            raise execution.park("code-changed", error) from None

    def _reach_result(self, *, is_new: bool) -> Steps[Row[StepRecord]]:
        self.execution.stop_if_dry()
        self.execution.replay.give_way(self.open_call)
        self.permit.counts()
        while True:
            result = yield from self._attempt(is_new)
            if result and (yield from self.recorder.link(self.record, result, runs=0)):
                return result
            is_new = False

    def _attempt(self, is_new: bool) -> Steps[Row[StepRecord] | None]:
        """Run the step unless it has a result. Return `None` to try again at once."""
        try:
            return (yield from self.permit.releasing(self.call.settle(self, is_new=is_new)))
        except Delayed as delayed:
            yield from block_delayed(self.execution, self.open_call, self.permit, delayed)
        except CallbackError as wrapper:
            yield from self._after_failure(wrapper.error)
        except TypeError as error:  # The result cannot be stored.
            raise self.execution.park("error", error) from None  # Another run would cost as much, and end the same.
        return None

    def _after_failure(self, error: BaseException) -> Steps[None]:
        """Record a failed attempt. Return only after a `RetryAfter`, whose delay the next attempt then meets."""
        execution, retry = self.execution, self.spec.retry
        if isinstance(error, errors.RetryAfter):
            yield from self.permit.hold(error)
            fields = self.budget.after_retry_after(error)
        else:
            fields = self.budget.after_failure(runs=1)
        is_exhausted = not retry.allows(fields["runs"])
        raises = is_exhausted and self.spec.on_exhausted == "raise" and not marks.is_misuse(error)
        is_final = is_permanent(self.spec, error)
        fields["has_given_up"] = raises or is_final
        fields |= yield from self.recorder.report(self.record, error, is_permanent=is_final)
        yield from self.recorder.record(self.record, **fields)

        if fields["has_given_up"]:
            raise self._failure()
        if marks.is_misuse(error):
            raise execution.park("error", error)
        if is_exhausted:
            raise execution.park("retries-exhausted", error)
        if not isinstance(error, errors.RetryAfter):
            raise retry_call(execution, self.record, retry, fields["runs"], error)

    def _failure(self) -> errors.EffectFailedError:
        """Return the error of a step that has given up. `Job.retry` runs it again, unless the handler went on."""
        row = self.execution.history.calls[call_id(self.record)]
        if not row.record.seen_outcome:
            position = self.execution.order.note_seen(row.position)
            self.recorder.pin(self.record, "failed", row.record.error, position)
        return errors.EffectFailedError(self.call.key, row.record.error or "", is_final=True)

    # The methods of `StepSupervisor`

    def before_run(self) -> Steps[None]:
        """Check that the job may still run the step, and take its limits."""
        execution = self.execution
        execution.check()
        yield from execution.confirm_claim()
        if self.spec.limits or self.budget.current().throttled_for:
            yield from self.permit.take()
        execution.note_started(self.open_call, self.permit)

    def commit_result(self, write: Write) -> Steps[Receipt | Conflict]:
        """Commit the result together with the call. A step that has changed an argument has to run again."""
        if self.open_call.changed_arguments:
            raise Suspended
        fields: dict[str, Any] = {"runs": 0, "error": None, "nested_error": self.open_call.nested_error}
        result = yield from self.recorder.record(self.record, write, **(self.budget.counted() | fields))
        if self.spec.limits and isinstance(result, Receipt):  # Their release may take another commit.
            self.execution.order.keep_place(self.open_call, self.record)
        return result

    def may_cancel(self) -> bool:
        """Return whether the cancellation of the call stops its coroutine.

        It does not if the job is being suspended.
        """
        return not self.execution.endings and not self.execution.is_stopping()

"""Calls of an `App`'s effects and steps: directly, in a job, or by a worker from stored arguments.

The effect protocol decides whether an effect runs. This module adds stored arguments, retry budgets and replay.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import methodcaller
from typing import Any

from msgspec.structs import replace

from journal._codec.keys import decode_key, encode_key
from journal._core.effects import steps
from journal._core.effects.ledger import (
    SETTLED,
    is_open,
    is_permanent,
    may_have_happened,
    phase_of,
    read_effect,
    record_of,
)
from journal._core.effects.protocol import EffectCall, running_owner
from journal._core.jobs import changes
from journal._core.jobs.execution import Caller, Execution
from journal._core.jobs.options import Policy
from journal._core.requests import CallbackError, Read, Steps, Suspended
from journal._core.validation import nanoseconds
from journal._records import IDEMPOTENT, UNCERTAIN, CallRecord
from journal._store import JOBS, Row, Write
from journal.errors import (
    EffectConflictError,
    EffectFailedError,
    EffectInFlightError,
    EffectUncertainError,
    EffectUnresolvedError,
    Key,
    NotPerformed,
)


class _Call:
    """The base of an app's effect calls, and their `Supervisor`. By default it allows a lookup, but not a run."""

    wait_seconds: float | None = 0

    def __init__(self, call: EffectCall, policy: Policy) -> None:
        self.call = call
        self.policy = policy

    def classify(self, error: Exception) -> str | None:
        if isinstance(error, self.policy.permanent):
            return "permanent"
        return "not-performed" if isinstance(error, (NotPerformed, *self.policy.not_performed)) else None

    def commit_intent(self, write: Write) -> Steps[Any]:
        if write.records[:-1]:  # Keep the lookup's finding that the last attempt was not performed.
            yield replace(write, records=write.records[:-1])
        raise Suspended

    def commit_success(self, write: Write) -> Steps[Any]:
        return (yield write)

    def _settle(self, hint: Row | None) -> Steps[Row]:
        return replace(self.call, supervisor=self, hint=hint).settle()

    def _value(self, state: Row) -> Any:
        result = self.call.result(state)
        return result if self.call.guarantee is IDEMPOTENT else result.proof

    def _uncertain(self, state: Row | None) -> Any:
        if self.policy.on_uncertain != "continue":
            raise EffectUncertainError(self.call.key, record_of(state))


class DirectCall(_Call):
    """A call outside a job. It makes one attempt. If the outcome stays unknown, a worker reconciles it later."""

    wait_seconds = None

    def __init__(self, call: EffectCall, policy: Policy, arguments: bytes) -> None:
        super().__init__(call, policy)
        self._caller = Caller(call.ctx)
        self._record = CallRecord(
            b"", "effect", call.encoded_key, policy.name, policy.is_keyed, arguments, has_excluded=policy.has_excluded
        )

    def run(self) -> Steps[Any]:
        """Return the effect's result."""
        state = yield from self._settle((yield self.call.read_state()))
        return self._uncertain(state) if state.record.phase is UNCERTAIN else self._value(state)

    def commit_intent(self, write: Write) -> Steps[Any]:
        """Store the arguments with the intent."""
        return self._caller.record(self._record, write, arguments=self._record.arguments, due_at=0, failed_lookups=0)

    def commit_success(self, write: Write) -> Steps[Any]:
        """Commit the outcome, and cancel the workers' later check of this call.

        The new `CallRecord` omits the arguments, which might not fit into the disk space reserved for outcomes.
        """
        return self._caller.record(self._record, write, arguments=None, due_at=None)


class StoredCall(_Call):
    """A worker's check of an effect that was called directly, or by a job that has finished."""

    _resend_after: int | None = None
    """The position of the operator's request to resend. The effect may run only while that is its last event."""

    def commit_intent(self, write: Write) -> Steps[Any]:
        """Allow the one attempt that an operator requested."""
        if getattr(write.records[-1], "previous", 0) == self._resend_after:
            return (yield write)
        return (yield from super().commit_intent(write))

    def run(self, row: Row, random: float) -> Steps[None]:
        """Reconcile the effect if it is open, or resend it on request. Then record when to check it again."""
        ctx, retry = self.call.ctx, self.policy.retry
        due_at, failed, started_at = None, row.record.failed_lookups, ctx.now()
        state = yield Read(partial(read_effect, encoded_key=self.call.encoded_key))
        if changes.is_resend_due(row.record, state):
            self._resend_after = state.position
        try:
            if self._resend_after or is_open(state):
                self.call.guarantee = state.record.guarantee
                yield from self._settle(state)
        except Suspended:  # It may run again. If that is because it is idempotent, check it when the window closes.
            window = self.call.intent.idempotency_window
            if window and (closes_at := state.record.first_at + nanoseconds(window)) > started_at:
                due_at = closes_at
        except (
            EffectUnresolvedError,
            EffectInFlightError,
            EffectFailedError,
            EffectConflictError,
            CallbackError,
        ) as error:
            due_at = getattr(error, "retry_at", None)
            if due_at is None and retry.allows(failed := failed + 1):
                due_at = ctx.now() + nanoseconds(retry.delay(failed, random))
        yield changes.supersede(row, ctx.now(), due_at=due_at, failed_lookups=failed)


def skip_lookup(row: Row, at: int) -> Steps[None]:
    """Cancel the background lookup of an effect whose `reconcile` needs an argument that was not stored.

    The lookup happens when the application next calls the effect.
    """
    yield changes.supersede(row, at, due_at=None)


class JobCall(_Call):
    """A call inside a job. The handler sees only final outcomes; anything else suspends the job."""

    def __init__(self, call: EffectCall, policy: Policy, arguments: bytes, execution: Execution) -> None:
        super().__init__(call, policy)
        self._execution = execution
        self._record = CallRecord(
            execution.key,
            "effect",
            call.encoded_key,
            policy.name,
            policy.is_keyed,
            arguments,
            has_excluded=policy.has_excluded,
        )
        self._has_run = False

    def run(self) -> Steps[Any]:
        """Return the effect's result."""
        execution, call = self._execution, self.call
        is_first = execution.use(self._record)
        known = execution.calls.get(("effect", call.encoded_key))
        if not known and not self.policy.key_uses_excluded:
            yield from self._check_key_is_stable()
        state = (yield call.read_state()) if known or self.policy.is_keyed else None
        pinned = known.record if known and known.record.pinned else None
        if not is_first and state and (reason := call.mismatch(state.record)):
            raise EffectConflictError(call.key, reason, record_of(state))
        if pinned and pinned.pinned == "failed":
            raise EffectFailedError(call.key, pinned.error, record_of(state))
        if pinned:
            return self._uncertain(state)

        is_running = state and (yield from running_owner(call.ctx, state)) is not None
        # Equal calls in one execution share the effect, whichever of them has started it.
        if is_running and ("effect", call.encoded_key) not in execution.repeated:
            raise execution.suspend("wait", "in-flight", effect=call.encoded_key)
        cause = None
        if not (known and state and _is_final(state)):  # Otherwise this is a replay, which ignores the arguments.
            state, cause = yield from self._reach_outcome(state)
            yield from _link(execution, self._record)
        execution.settled.add(call.encoded_key)
        if is_permanent(state.record):
            execution.unpinned[call.encoded_key] = self._record, {"pinned": "failed", "error": state.record.error}
            raise EffectFailedError(call.key, state.record.error, record_of(state)) from cause
        if state.record.phase is UNCERTAIN:
            if self.policy.on_uncertain == "park":
                raise execution.fail(EffectUncertainError(call.key, record_of(state)))
            execution.unpinned[call.encoded_key] = self._record, {"pinned": "uncertain"}
            return self._uncertain(state)
        try:
            return self._value(state)
        except TypeError as error:  # The effect happened, so the handler must not treat this as its failure.
            raise execution.fail(error) from None

    def _check_key_is_stable(self) -> Steps[None]:
        """Park the job if it may already have performed this call under another key."""
        for key in self._execution.unreplayed_keys(self._record):
            state = yield Read(partial(read_effect, encoded_key=key))
            if phase_of(state) != "none" and may_have_happened(state.record):
                reason = (
                    f"the same call now has the key {self.call.key!r}, which would repeat it; "
                    "make key= return the original key, using only its arguments"
                )
                raise self._execution.fail(EffectConflictError(decode_key(key), reason))

    def _reach_outcome(self, state: Row | None) -> Steps[tuple[Row, BaseException | None]]:
        """Run or reconcile the effect. Return `(final state, cause of a failure or None)`, or raise `Suspended`."""
        execution, key = self._execution, self.call.encoded_key
        while True:
            self._has_run, started_at = False, execution.ctx.now()
            try:
                return (yield from self._settle(state)), None
            except EffectInFlightError:
                raise execution.suspend("wait", "in-flight", effect=key) from None
            except (CallbackError, EffectFailedError) as error:
                state = yield self.call.read_state()
                if state and _is_final(state):
                    return state, error.__cause__
                if getattr(error, "has_happened", False):  # It was resolved as not performed while it ran.
                    raise execution.suspend("park", "uncertain", error) from None
                cause = error.error if isinstance(error, CallbackError) else error
                raise execution.retry_or_park(self.policy.retry, self._counts()["runs"], cause, effect=key) from None
            except EffectUnresolvedError as error:
                state = yield self.call.read_state()
                yield from self._suspend_unresolved(error, state, started_at)

    def _suspend_unresolved(self, error: EffectUnresolvedError, state: Row | None, started_at: int) -> Steps[None]:
        """Make the job wait or park, depending on `error.reason`. Return only if the caller should retry at once."""
        execution, retry, key = self._execution, self.policy.retry, self.call.encoded_key
        has_lookup = self.call.intent.reconcile is not None
        match error.reason:
            case "restored":
                raise execution.suspend("wait", "restored")
            case "outcome-unrecorded":
                raise execution.postpone(error)
            case "too-early":
                raise execution.suspend("wait", "grace", due_at=error.retry_at, effect=key)
            case "run-failed":
                if has_lookup:
                    raise execution.back_off(retry, self._counts()["runs"], error.__cause__ or error, effect=key)
            case "proof-rejected":
                if has_lookup and self._has_run:
                    return
                if has_lookup and state and started_at < (due_at := state.record.at + state.record.grace):
                    raise execution.suspend("wait", "grace", error, due_at=due_at, effect=key)
                raise execution.suspend("park", "uncertain", error, effect=key)
            case _:
                counts = _counts(execution, self._record, failed_lookups=1)
                yield from execution.record(self._record, Write(), **counts)
                raise execution.retry_or_park(retry, counts["failed_lookups"], error, effect=key)

    def commit_intent(self, write: Write) -> Steps[Any]:
        """Count the run and store the arguments with the intent, if the job may still run the effect."""
        execution = self._execution
        execution.check()
        if not self.policy.retry.allows(runs := self._counts()["runs"]):
            error = RuntimeError(f"effect {self.call.key!r} did not succeed in {runs} attempts")
            execution.suspend("park", "retries-exhausted", error, effect=self.call.encoded_key)
            return super().commit_intent(write)
        self._has_run = True
        counts = _counts(execution, self._record, runs=1)
        return execution.record(self._record, write, arguments=self._record.arguments, **counts)

    def _counts(self) -> dict[str, int]:
        return _counts(self._execution, self._record)


def job_step(
    execution: Execution, policy: Policy, key: Key, body: Callable[[], Any], *, returns: Any, request: bytes
) -> Steps[Any]:
    """Return the result of a step inside a job."""
    call = CallRecord(execution.key, "step", encode_key(key), policy.name, policy.is_keyed)
    is_first, known = execution.use(call), execution.calls.get(("step", call.key))
    is_settled = known is not None and not known.record.runs  # Success resets the count.
    if not is_settled:
        execution.check_claim((yield Read(methodcaller("get", [JOBS + execution.key])))[0])
    commit = partial(execution.record, call, runs=0)
    try:
        bound = None if is_first and is_settled else request
        value = yield from steps.step(execution.ctx, key, body, returns, request=bound, commit=commit)
    except CallbackError as wrapper:
        counts = _counts(execution, call, runs=1)
        yield from execution.record(call, Write(), **counts)
        raise execution.retry_or_park(policy.retry, counts["runs"], wrapper.error) from None
    if not is_settled and execution.calls.get(("step", call.key)) is known:  # Another caller recorded the step.
        yield from commit(Write())
    return value


def _link(execution: Execution, call: CallRecord) -> Steps[None]:
    """Add a call to the job's recorded calls if it is missing, even if another caller ran the function."""
    if (call.kind, call.key) not in execution.calls:
        yield from execution.record(call, Write())


def _counts(execution: Execution, call: CallRecord, *, runs: int = 0, failed_lookups: int = 0) -> dict[str, int]:
    """Return a call's retry counters as `CallRecord` fields, increased by `runs` and `failed_lookups`."""
    row, generation = execution.calls.get((call.kind, call.key)), execution.job.generation
    last = row.record if row and row.record.generation == generation else call
    return {"generation": generation, "runs": last.runs + runs, "failed_lookups": last.failed_lookups + failed_lookups}


def _is_final(state: Row) -> bool:
    return state.record.phase in SETTLED or is_permanent(state.record)

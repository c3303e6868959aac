"""The effect protocol, behind `effect`, `run_effect` and `recover`.

Two orderings keep it safe. The intent is durable before `run` is called, and the outcome is committed before any other
application code runs. Every write is guarded by the position of the event that it follows, so a call may act on a stale
or guessed state: its write then fails, and it decides again.

A call ends its intent with an outcome, or in one of two other ways. It *releases* the intent if the outcome is unknown,
which leaves the effect open to be reconciled. It *withdraws* the intent if `run` was never called, which records a
failure with the reason "not-started". A `state` is the row of an effect's last event.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Sized
from functools import partial
from numbers import Number
from operator import methodcaller
from typing import Any, Final, Protocol

import msgspec

from journal._codec.keys import decode_key, encode_key
from journal._codec.payloads import TypeCodec, TypeMismatchError, ValueRejectedError
from journal._core.effects import late, ledger
from journal._core.effects.evidence import is_negative_answer, is_not_performed
from journal._core.effects.ledger import SETTLED, advance, follow, record_of
from journal._core.requests import (
    Acquire,
    Callback,
    CallbackError,
    CallbackExit,
    Context,
    DeadlineError,
    Lease,
    Log,
    Pause,
    Read,
    Reconcile,
    Run,
    Steps,
    Suspended,
)
from journal._core.validation import check_function, describe_mistake, has_skipped_body, nanoseconds
from journal._format.records import (
    ACCEPTED,
    AT_MOST_ONCE,
    CLEARED,
    ERASED,
    FAILED,
    IDEMPOTENT,
    INTENT,
    PRECEDING,
    RELEASED,
    UNCERTAIN,
    VIA_RECONCILE,
    VIA_RESOLVE,
    VIA_RUN,
    EffectEntry,
    Guarantee,
    Phase,
    RestoredRow,
)
from journal._store import (
    EFFECTS,
    NAME_BYTES_MAX,
    OPEN,
    Conflict,
    Decision,
    OwnerStatus,
    Reader,
    Row,
    SpaceClass,
    Write,
    read_restored,
    shorten,
)
from journal._support.marks import mark_unsent
from journal._support.redaction import error_text
from journal._support.sizes import PROOF_BYTES_MAX, VALUE_BYTES_MAX
from journal.errors import (
    CorruptRecordError,
    EffectConflictError,
    EffectFailedError,
    EffectInFlightError,
    EffectPrunedError,
    EffectUnresolvedError,
    JournalBusyError,
    JournalError,
    JournalFullError,
    JournalUnavailableError,
    Key,
    NotPerformed,
    describe_key,
)
from journal.values import Accepted, Found, Uncertain
from recovery import NEGATIVE_ANSWERS, Intent, Verdict, decide
from recovery.retry import to_seconds

_OUTCOME: Final = SpaceClass.OUTCOME


class Supervisor(Protocol):
    """Callbacks with which `App` commits an effect's intent and outcome, calls its lookup and classifies exceptions."""

    wait_seconds: float | None
    """How long to wait for another process that runs the effect. `None` means `wait_timeout`."""

    may_repeat: bool
    """False if even an idempotent effect has to be looked up now instead of repeated."""

    def look_up(self, request: Reconcile) -> Steps[Any]:
        """Yield `request` and return its answer, or raise `Suspended` if the answer must not be used."""

    def rule_out(self, restore: RestoredRow) -> Steps[None]:
        """Note that a lookup has found no attempt that `restore` has lost."""

    def commit_intent(self, write: Write) -> Steps[Any]:
        """Commit a write whose last record is an intent, or raise `Suspended` if the effect must not run."""

    def confirm_start(self) -> Steps[None]:
        """Raise `Suspended` if the effect must not run although its intent was committed."""

    def commit_success(self, write: Write) -> Steps[Any]:
        """Commit the outcome of a successful run."""

    def classify(self, error: Exception) -> str | None:
        """Return "permanent" or "not-performed" if an exception from `run` proves that nothing happened."""


class EffectCall(msgspec.Struct):
    """One call for an effect: its validated arguments, and its progress.

    Attributes:
        request: The fingerprint of the request.
        operation: The position of the operation that caused the effect, or 0.
        hint: The effect's last event as seen earlier, which may be out of date. With `None`, the key is assumed new.
        following: The call that runs next. Its intent may be committed together with this call's successful outcome.
        check_halted: Called with `operation` before anything starts. It raises to end the call.
        started: This call's intent, once it is durable.
        open_intent: This call's intent, from just before its commit until its outcome or release.
        deadline: The end of that intent's `run_timeout`, by `Context.monotonic`.
        has_called: Whether `run` or `reconcile` was called. If so, calls that wait for the key get this call's error.
        how: "ran", "reconciled" or "reused".
        incarnation: The ID of the restore that this call last saw. A later restore makes its intent conflict.
        lease: The in-process lock on the key, from its acquisition until `settle` or `withdraw` takes charge of it.
        has_large_result: Whether even an at-most-once result may exceed the space that is reserved for outcomes.
        function: The function of an `App`'s effect, which `intent.run` calls.
        restore: The restore that may have lost an attempt, until a lookup has ruled that out. A negative answer does so
            only after the restore's confirmation and the grace period.
    """

    ctx: Context
    intent: Intent
    key: Key
    encoded_key: bytes
    row_key: bytes
    guarantee: Guarantee
    request: bytes | None
    returns: TypeCodec
    operation: int
    retry_failed: Any = True
    hint: Row | None = None
    following: EffectCall | None = None
    check_halted: Callable[[int], None] | None = None
    lease: Lease | None = None
    started: Row | None = None
    open_intent: EffectEntry | None = None
    deadline: float | None = None
    has_called: bool = False
    how: str = "reused"
    incarnation: str = ""
    supervisor: Supervisor | None = None
    has_large_result: bool = False
    function: Any = None
    restore: RestoredRow | None = None

    def mismatch(self, entry: EffectEntry) -> str | None:
        """Describe how this call's guarantee or request conflicts with the recorded `entry`, or return `None`."""
        if entry.phase is CLEARED:
            return None
        if entry.guarantee is not self.guarantee:
            return (
                f"it was started as {entry.guarantee.label} and this call is {self.guarantee.label}; call it as before "
                "(to add reconcile to an idempotent effect, keep it idempotent and set idempotency_window)"
            )
        if self.request is not None and entry.request not in (None, self.request):
            return (
                "it was started with a different request; use another key only if this is meant to be a second effect"
            )
        return None

    def result(self, state: Row) -> Any:
        """Return a settled state as the result of `effect` or `run_effect`."""
        entry = state.record
        if entry.phase is UNCERTAIN:
            if self.guarantee is IDEMPOTENT:
                raise EffectUnresolvedError(self.key, "uncertain", record_of(state))
            return Uncertain()
        if entry.proof == ERASED:
            raise EffectPrunedError(self.key, state.position)
        try:
            value = self.returns.load(entry.proof)
        except (TypeMismatchError, msgspec.DecodeError) as error:
            is_resolved = self.function is not None and entry.via is VIA_RESOLVE
            raise unreadable_result(self.key, self.returns, state.position, error, is_resolved=is_resolved) from error
        return value if self.guarantee is IDEMPOTENT else Accepted(value, entry.via.label)

    def read_state(self) -> Read:
        """Return the request that reads the current state."""
        return Read(partial(ledger.read_state, encoded_key=self.encoded_key))

    def settle(self) -> Steps[Row]:
        """Reuse, run or reconcile the effect. Return the row of its accepted or uncertain outcome, or raise."""
        store = self.ctx.store
        state: Any = None
        must_read = self.hint is not None or store.is_restored or self.restore is not None or not store.owner
        while self.lease is None:
            if must_read and (state := (yield self.read_state())) is not None:
                self._check_binding(state)
                if state.record.phase in SETTLED:
                    return (yield from self._reuse(state))
            self.lease = yield Acquire(self.row_key, self.key, self.guarantee, self.request)
            must_read = must_read or self.lease is None

        lease, self.lease, reason = self.lease, None, "run-failed"
        try:
            if self.started is None:
                settled: Row = yield from self._begin(must_read)
                if self.started is None:
                    return settled

            # The run is not a generator of its own, because every request resumes each level of `yield from`.
            started = self.started
            ctx, intent = self.ctx, started.record
            if intent.may_have_happened and self.supervisor is None:
                yield Log("warning", "effect_repeated", {"key": self.key, "attempt": intent.attempts})
            self.has_called = True
            try:
                if intent.not_after and ctx.now() >= intent.not_after:
                    raise NotPerformed("run_timeout expired before run was called")
                value = yield Run(self.intent.run, intent, None, self.deadline)
            except Exception as error:  # noqa: BLE001 - recorded, then raised or chained
                return (yield from self._run_failed(started, error))

            try:
                proof = self._encode_result(value)
            except BaseException as error:
                reason = "proof-rejected"  # This prevents a repeat, even if an interrupt causes the release below.
                if not isinstance(error, Exception):
                    raise
                return (yield from self._reject_result(started, value, error))

            outcome = None
            try:
                outcome = ledger.accept(started, ctx.now(), proof)
                write = advance(started, (outcome,), _OUTCOME)
                if self.supervisor is not None:
                    result = yield from self.supervisor.commit_success(write)
                else:
                    result = (self.following and (yield from self.following.start_with(write))) or (yield write)
            except Exception as error:  # noqa: BLE001 - chained
                return (yield from self._lose_outcome(started, outcome, error))
            self.open_intent = None
            if type(result) is Conflict:
                return (yield from self._overtaken(started, "outcome-unrecorded", None, ACCEPTED, proof))
            self.how = "ran"
            return Row(b"", result.position, outcome)
        except BaseException as error:
            if isinstance(error, CorruptRecordError) and error.key is None:
                error.key = self.key
            try:
                if isinstance(error, JournalUnavailableError):
                    self._withdraw_later(error)
                elif self.open_intent and not isinstance(error, GeneratorExit | JournalError | Suspended):
                    yield from self._end_own_intent(RELEASED, reason, error)
            finally:
                lease.release(self._error_for_joiners(error))
            raise
        finally:
            lease.release()

    def _encode_result(self, value: Any) -> bytes:
        is_proof = self.guarantee is AT_MOST_ONCE and not self.has_large_result
        return self.returns.dump(value, PROOF_BYTES_MAX if is_proof else VALUE_BYTES_MAX)[0]

    def _begin(self, must_read: bool) -> Steps[Any]:
        """Commit an intent, set `started` and return `None`. If the effect settles without a run, return its state."""
        if self.ctx.unsent:
            yield from late.commit_unsent(self.ctx, self.encoded_key)
        state = None
        if must_read:
            state = yield self.read_state()
        elif self.supervisor is None:  # Assume that the key is new, and consult the decision table only if it is not.
            if self.check_halted is not None:
                self.check_halted(self.operation)
            entry = self.open_intent = self._intent_event(None)
            try:
                result = yield advance(None, (entry,))
            except JournalBusyError:
                self.open_intent = None
                state = yield self.read_state()
                if ledger.phase_of(state) in ("none", "failed"):
                    raise
                return (yield from self._decide(state, Pause(0)))  # The key is not new, and `wait_timeout` has passed.
            if type(result) is not Conflict:
                self.started = Row(b"", result.position, entry)
                return None
            self.open_intent = None
            state = ledger.pick_state([result.rows[key] for key in ledger.row_keys(self.encoded_key)], self.encoded_key)
        return (yield from self._decide(state))

    def withdraw(self) -> Steps[None]:
        """If `start_with` committed this call's intent in advance, record that it never ran, and unlock the key."""
        lease, self.lease = self.lease, None
        if lease is not None:
            try:
                yield from self._end_own_intent(FAILED, "not-started", None)
            finally:
                lease.release()

    def _withdraw_later(self, error: JournalUnavailableError) -> None:
        """If the intent may have been committed despite `error`, queue an event that records that it never ran."""
        intent, self.open_intent = self.open_intent, None
        if intent is not None and error.may_have_committed:
            late.postpone(self.ctx, intent, _ending(Row(b"", 0, intent), FAILED, intent.at, "not-started", None))

    def passed_event(self, state: Row | None, now: int) -> EffectEntry:
        """Build the `FAILED` event for a never-started effect for which `on_unresolved` answered "pass"."""
        fields = (self.encoded_key, now, state.position if state else 0, now, 0, self.guarantee, 0, self.request)
        return EffectEntry(FAILED, *fields, self.operation, reason="passed")

    def grace(self) -> int:
        """Return the `grace` that a new intent gets, in nanoseconds."""
        return nanoseconds(self.ctx.grace if self.intent.grace is None else self.intent.grace)

    def _intent_event(self, state: Row | None) -> EffectEntry:
        ctx, intent = self.ctx, self.intent
        now = ctx.now()
        grace = ctx.grace if intent.grace is None else intent.grace
        timeout = intent.run_timeout or ctx.run_timeout
        if timeout:
            self.deadline = ctx.monotonic() + nanoseconds(timeout) / 1e9
        first = EffectEntry(
            INTENT,
            self.encoded_key,
            now,
            0,
            now,
            1,
            self.guarantee,
            ctx.store.owner,
            self.request,
            self.operation,
            nanoseconds(grace) if grace else 0,
            now + nanoseconds(timeout) if timeout else 0,
        )
        if state is None:
            return first
        return ledger.restart(state.record, state.position, first, nanoseconds(intent.idempotency_window or 0))

    def _decide(self, state: Row | None, pause: Pause | None = None) -> Steps[Any]:
        """Act on `recovery.decide` until the effect settles or starts. Return its state, or `None` if it started."""
        pause = pause or Pause(self.supervisor.wait_seconds if self.supervisor else None)
        while True:
            if self.check_halted is not None:
                self.check_halted(self.operation)
            self.hint, owner = state, None
            if state is not None:
                self._check_binding(state)
                state = self._with_unrecorded_release(state)
                # This call has locked the key, so an intent of this handle is not in flight.
                if state.record.phase is INTENT and state.record.owner != self.ctx.store.owner:
                    owner = yield Read(methodcaller("owner_status", state.record.owner))
            verdict = yield from self._verdict(state, owner)

            if verdict is Verdict.REUSE and state is not None:
                return (yield from self._reuse(state))
            if verdict is Verdict.WAIT and owner is not None:
                try:
                    yield pause
                except DeadlineError:
                    raise EffectInFlightError(self.key, owner.pid, record_of(state), owner.host) from None
            else:
                if state is not None and state.record.phase is FAILED and state.record.reason not in ledger.NEVER_RAN:
                    yield from self._check_retry(state)
                if verdict is Verdict.START:
                    yield from self._start(state, [self._intent_event(state)])
                elif settled := (yield from self._reconcile(state, owner, is_probe=verdict is Verdict.PROBE)):
                    return settled
                if self.started is not None:
                    return None
            state = yield self.read_state()

    def _verdict(self, state: Row | None, owner: OwnerStatus | None) -> Steps[Verdict]:
        restored = (yield Read(read_restored)) if self.ctx.store.is_restored else None
        self.incarnation = restored.incarnation if restored else ""
        if restored is not None and not restored.confirmed_at:
            self.restore = None  # The effect is looked up and then held anyway.
        probes = self.restore is not None
        is_unconfirmed = probes or (restored is not None and not restored.confirmed_at)
        phase = ledger.phase_of(state)
        if state is None or phase == "none" or (state.record.reason == "passed" and state.record.via is None):
            return decide("none", False, is_unconfirmed)
        if owner is not None and not owner.is_silent:
            phase = "in_flight"
        elif phase in ("intent", "failed") and ledger.may_have_happened(state.record):
            phase = "open"
        is_unconfirmed = probes or (restored is not None and is_unconfirmed and state.position <= restored.head)
        return decide(phase, self._is_repeatable(state.record), is_unconfirmed)

    def _is_repeatable(self, entry: EffectEntry) -> bool:
        if self.guarantee is AT_MOST_ONCE or has_succeeded(entry):
            return False
        if self.supervisor is not None and not self.supervisor.may_repeat:
            return False
        window = self.intent.idempotency_window
        return window is None or self.ctx.now() < entry.first_at + nanoseconds(window)

    def _with_unrecorded_release(self, state: Row) -> Row:
        release = self.ctx.unrecorded.get(self.encoded_key)
        if release is not None and release.previous == state.position:
            return Row(state.key, state.position, release)
        self.ctx.unrecorded.pop(self.encoded_key, None)
        return state

    def _check_binding(self, state: Row) -> None:
        if reason := self.mismatch(state.record):
            raise EffectConflictError(self.key, reason, record_of(state))

    def _check_retry(self, state: Row) -> Steps[None]:
        allowed = self.retry_failed
        if callable(allowed):
            allowed = yield Callback(allowed, (record_of(state),))
        if not allowed or ledger.is_permanent(state.record):
            raise _failed(self.key, state)

    def _reuse(self, state: Row) -> Steps[Row]:
        yield Log("debug", "effect_reused", {"key": self.key, "position": state.position})
        return state

    def _start(self, state: Row | None, entries: list[EffectEntry]) -> Steps[None]:
        self.open_intent = entries[-1]
        write = advance(state, entries)
        write.incarnation = self.incarnation
        result = (yield from self.supervisor.commit_intent(write)) if self.supervisor else (yield write)
        self.started = _state_after(result)
        if self.started is None:
            self.open_intent = None
        elif self.supervisor is not None:
            try:
                yield from self.supervisor.confirm_start()
            except (Suspended, JournalError):
                yield from self._end_own_intent(FAILED, "not-started", None)
                raise

    def _run_failed(self, started: Row, error: Exception) -> Steps[Row]:
        declared = self.supervisor.classify(error) if self.supervisor else None
        is_absent = declared is not None or is_not_performed(error)
        if is_absent or self.guarantee is IDEMPOTENT:
            return (yield from self._fail(started, error, declared, is_absent=is_absent))
        return (yield from self._give_up(started, "run-failed", error))

    def _reject_result(self, started: Row, value: Any, error: Exception) -> Steps[Row]:
        if has_skipped_body(self.function or self.intent.run, value):
            mistake = TypeError(describe_mistake("the effect's decorator", value))
            return (yield from self._run_failed(started, mark_unsent(mistake)))
        advice = describe_mistake("run", value)
        advice = advice and f"{advice}; then resolve it if it happened, or else clear it"
        return (yield from self._give_up(started, "proof-rejected", error, advice))

    def start_with(self, outcome: Write) -> Steps[Any]:
        """Try to commit this call's intent together with `outcome`, the write that ends the previous effect.

        Return the receipt, or `None` if nothing was written. The caller must then commit `outcome` alone.
        """
        hint = self.hint
        may_have_run = self.ctx.store.is_restored or self.restore is not None
        if may_have_run or self.ctx.unsent or (hint is not None and not self._can_restart(hint.record)):
            return None
        try:
            self.lease = lease = yield Acquire(self.row_key, self.key, self.guarantee, self.request, False)
        except JournalError:
            return None
        if lease is None:
            return None
        entry = self.open_intent = self._intent_event(hint)
        write = advance(hint, (entry,))
        write.guards.update(outcome.guards)
        write.records = (outcome.records[0], entry)
        write.rows = (*outcome.rows, *write.rows) if write.rows else outcome.rows
        try:
            result = yield write
        except (JournalFullError, CorruptRecordError):
            result = None
        except JournalUnavailableError as error:
            self._withdraw_later(error)
            self.lease = None
            lease.release()
            raise
        if result is None or type(result) is Conflict:
            self.lease = self.open_intent = None
            lease.release()
            return None
        self.started = Row(b"", result.position + 1, entry)
        return result

    def _can_restart(self, entry: EffectEntry) -> bool:
        if entry.phase is not FAILED or self.mismatch(entry) or ledger.is_permanent(entry):
            return entry.phase is CLEARED
        return not entry.may_have_happened or self._is_repeatable(entry)

    def _fail(self, started: Row, error: Exception, declared: str | None, *, is_absent: bool) -> Steps[Row]:
        text = error_text(error, self.ctx.redact)
        outcome = None
        try:
            outcome = follow(
                started,
                FAILED,
                self.ctx.now(),
                VIA_RUN,
                reason=declared or ("not-performed" if self.guarantee is AT_MOST_ONCE else "run-failed"),
                error=text,
                may_have_happened=started.record.may_have_happened or not is_absent,
            )
            state = _state_after((yield advance(started, [outcome], _OUTCOME)))
        except Exception as commit_error:  # noqa: BLE001 - chained
            return (yield from self._lose_outcome(started, outcome, commit_error))
        self.open_intent = None
        if state is None:
            return (yield from self._overtaken(started, "outcome-unrecorded", error, FAILED if is_absent else None))
        if declared == "permanent" or (self.guarantee is AT_MOST_ONCE and declared is None):
            raise _failed(self.key, state) from error
        raise CallbackError(error)

    def _lose_outcome(self, started: Row, outcome: EffectEntry | None, error: Exception) -> Steps[Row]:
        """Report a failed commit of `outcome` as unresolved. After a temporary server error, queue it for a retry."""
        is_temporary = isinstance(error, JournalFullError | JournalBusyError) and self.ctx.store.is_remote
        if outcome is None or not (is_temporary or isinstance(error, JournalUnavailableError)):
            return (yield from self._give_up(started, "outcome-unrecorded", error))
        late.postpone(self.ctx, started.record, outcome)
        self.open_intent, text = None, error_text(error, self.ctx.redact)
        yield Log("warning", "effect_unresolved", {"key": self.key, "reason": "outcome-unrecorded", "error": text})
        raise EffectUnresolvedError(self.key, "outcome-unrecorded", record_of(started), text) from error

    def _give_up(self, started: Row, reason: str, error: Exception, advice: str | None = None) -> Steps[Row]:
        """Release the intent and raise `EffectUnresolvedError`. If another outcome was recorded meanwhile, use that."""
        released = yield from self._end_own_intent(RELEASED, reason, error)
        if released is None:
            has_happened = reason == "proof-rejected" and advice is None
            return (yield from self._overtaken(started, reason, error, ACCEPTED if has_happened else None))
        text = str(error) if isinstance(error, ValueRejectedError) else error_text(error, self.ctx.redact)
        raise EffectUnresolvedError(self.key, reason, record_of(released), text, advice) from error

    def _end_own_intent(self, phase: Phase, reason: str, error: BaseException | None) -> Steps[Row | None]:
        """Append a `RELEASED` or `FAILED` event after this call's intent, and return the new state.

        Return `None` if the intent was never committed or is no longer the last event. If the commit fails, log a
        warning and return `started`.
        """
        ctx, intent = self.ctx, self.open_intent
        cause = error.error if isinstance(error, CallbackExit) else error
        text = None if cause is None else error_text(cause, ctx.redact)

        def ending(state: Row) -> EffectEntry:
            return _ending(state, phase, now, reason, text)

        def end(reader: Reader, _: Any) -> Write:
            (state,) = reader.get([OPEN + shorten(self.encoded_key)])
            return advance(state, [ending(state)], _OUTCOME) if state and state.record == intent else Write()

        now = 0 if intent is None else intent.at
        try:
            now = ctx.now()
            state = _state_after((yield Decision(end)))
        except Exception as failure:  # noqa: BLE001 - the caller raises the error that came first
            state = self.started
            if intent is not None and ctx.store.is_remote and isinstance(failure, JournalError):
                late.postpone(ctx, intent, ending(Row(b"", 0, intent)))
            elif state is not None and phase is RELEASED:
                # Other processes see the intent as in flight until this handle closes.
                ctx.unrecorded[self.encoded_key] = ending(state)
            yield Log("warning", "effect_unresolved", {"key": self.key, "reason": reason, "error": text})
        self.open_intent = None
        return state

    def _overtaken(
        self, started: Row, reason: str, cause: Exception | None, own: Phase | None, proof: bytes | None = None
    ) -> Steps[Row]:
        """Handle a run during which an operator or another process changed the effect.

        Return the recorded state if it is settled, and otherwise raise. `own` and `proof` are this run's outcome, if
        known. A warning is logged if they differ from the record.
        """
        if own is not None and self.ctx.store.is_remote:
            late.postpone(self.ctx, started.record, follow(started, own, self.ctx.now(), VIA_RUN, proof=proof))
            with contextlib.suppress(JournalError):
                yield from late.commit_unsent(self.ctx, self.encoded_key)
        state: Row | None = yield self.read_state()
        if own is not None and (state is None or (state.record.phase, state.record.proof) != (own, proof)):
            fields = {"position": started.position, "attempt": started.record.attempts, "outcome": own.label}
            yield Log("warning", "effect_overtaken", {"key": self.key, **fields})
        phase = ledger.phase_of(state)
        if state is not None and phase == "failed":
            raise _failed(self.key, state, has_happened=own is ACCEPTED) from cause
        if state is None or phase in ("none", "intent"):
            text = None if cause is None else error_text(cause, self.ctx.redact)
            raise EffectUnresolvedError(self.key, reason, record_of(state), text) from cause
        return state

    def _reconcile(self, state: Row | None, owner: OwnerStatus | None, *, is_probe: bool) -> Steps[Row | None]:
        """Look the effect up at its provider, and return its state if that settles it.

        Return `None` if a new attempt has started, or the caller must read the state again. `owner` is the intent's
        owner if that is silent. `is_probe` means that a restore may have lost the record of an attempt.
        """
        ctx, reconcile = self.ctx, self.intent.reconcile
        # A probe asks about an attempt that the restored journal lacks. Its intent is only recorded with a proof.
        attempt = Row(b"", PRECEDING, self._intent_event(state)) if is_probe or state is None else state
        entry: EffectEntry = attempt.record
        asked_at = ctx.now()
        if reconcile is not None and not is_probe and entry.phase is INTENT and entry.grace and owner is None:
            yield advance(state, [follow(attempt, RELEASED, asked_at, reason="owner-dead")], _OUTCOME)
            return None

        answer = absence = None
        if reconcile is not None:
            self.has_called = True
            try:
                seconds = to_seconds(self.intent.reconcile_timeout, "reconcile_timeout")
                request = Reconcile(reconcile, entry, seconds)
                answer = (yield from self.supervisor.look_up(request)) if self.supervisor else (yield request)
                _check_answer(answer)
            except Exception as error:  # noqa: BLE001 - chained
                if not is_negative_answer(error):
                    reason = "reconcile-timeout" if isinstance(error, DeadlineError) else "reconcile-failed"
                    yield from self._stay_open(state, reason, error)
                    return None
                absence = error

        if answer is not None:
            value = answer.proof if isinstance(answer, Found) else answer
            try:
                outcome = follow(attempt, ACCEPTED, ctx.now(), VIA_RECONCILE, proof=self._encode_result(value))
            except ValueRejectedError as error:
                advice = describe_mistake("reconcile", value) or f"the result of reconcile cannot be stored: {error}"
                yield from self._stay_open(state, "proof-rejected", error, advice=advice)
                return None
        elif reconcile is not None and asked_at < (due_at := (yield from self._quiet_after_restore(is_probe))):
            yield from self._stay_open(state, "too-early", absence, retry_at=due_at)
            return None
        elif is_probe and self.restore is not None:
            if self.supervisor is not None:
                yield from self.supervisor.rule_out(self.restore)
            self.restore = None
            return None
        else:
            quiet_at = 0 if reconcile is None else _quiet_at(entry, owner)
            knowledge = "restored" if is_probe else _knowledge(entry, asked_at, quiet_at)
            action = NEGATIVE_ANSWERS[knowledge][absence is not None]
            if action == "run" and absence is not None:
                text = error_text(absence, ctx.redact)
                failed = follow(attempt, FAILED, ctx.now(), VIA_RECONCILE, reason="not-performed", error=text)
                yield from self._start(state, [failed, self._intent_event(Row(b"", PRECEDING, failed))])
                return None
            if action != "uncertain":
                retry_at = quiet_at if action == "too-early" else None
                yield from self._stay_open(state, action, absence, retry_at=retry_at)
                return None
            cause = entry.error if self.supervisor else None  # A job never saw the exception, so keep it visible.
            grace = entry.grace if self.supervisor and reconcile is None else 0  # Only a lookup waits for it to pass.
            outcome = follow(attempt, UNCERTAIN, ctx.now(), VIA_RECONCILE, error=cause, grace=grace)

        try:
            settled = _state_after((yield advance(state, [entry, outcome] if is_probe else [outcome], _OUTCOME)))
        except JournalError as error:
            text = error_text(error, ctx.redact)
            raise EffectUnresolvedError(self.key, "outcome-unrecorded", record_of(self.hint), text) from error
        if settled is not None:
            self.how = "reconciled"
        return settled

    def _quiet_after_restore(self, is_probe: bool) -> Steps[int]:
        """Return the time until which a negative answer does not count because a lost attempt may still arrive, or 0."""
        if is_probe and self.restore is None:  # The effect is held until the confirmation anyway.
            return 0
        if not self.grace():
            return 0
        mark = yield Read(read_restored)
        return mark.at + self.grace() if mark else 0

    def _stay_open(self, state: Row | None, reason: str, cause: Exception | None, **details: Any) -> Steps[None]:
        """Raise `EffectUnresolvedError` without recording anything. Return instead if `state` is out of date."""
        current = yield self.read_state()
        position = state and state.position
        if (current and current.position) == position:
            text = None if cause is None else error_text(cause, self.ctx.redact)
            fields = {"key": self.key, "position": position, "reason": reason, "error": text}
            yield Log("warning", "effect_unresolved", fields)
            raise EffectUnresolvedError(self.key, reason, record_of(current), text, **details) from cause

    def _error_for_joiners(self, error: BaseException) -> BaseException | None:
        if isinstance(error, EffectInFlightError):
            return error
        if not self.has_called or isinstance(error, Suspended):
            return None
        is_outcome = isinstance(error, JournalError | CallbackError)
        return error if is_outcome else EffectUnresolvedError(self.key, "run-failed")


def new_call(
    ctx: Context, intent: Intent, guarantee: Guarantee, operation: int = 0, retry_failed: Any = True
) -> EffectCall:
    """Validate an effect's arguments and take the fingerprint of its request."""
    key, request, returns, timeout = intent.key, intent.request, intent.returns, intent.reconcile_timeout
    encoded_key = encode_key(key)
    check_function(intent.run, "run", (), ctx.is_async)
    if intent.reconcile is not None:
        check_function(intent.reconcile, "reconcile", ("signal",), ctx.is_async)
    if type(timeout) is not float or not 0 < timeout < math.inf:
        to_seconds(timeout, "reconcile_timeout", allow_zero=False)
    if intent.grace is not None:
        to_seconds(intent.grace, "grace")
    if intent.run_timeout is not None:
        to_seconds(intent.run_timeout, "run_timeout", allow_zero=False)
    if intent.idempotency_window is not None:
        to_seconds(intent.idempotency_window, "idempotency_window", allow_zero=False)
    if type(retry_failed) is not bool:
        check_function(retry_failed, "retry_failed", ("record",), ctx.is_async)
    return EffectCall(
        ctx,
        intent,
        key,
        encoded_key,
        EFFECTS + (encoded_key if len(encoded_key) <= NAME_BYTES_MAX else shorten(encoded_key)),
        guarantee,
        None if request is None else ctx.codec.fingerprint(request),
        ctx.codec.json if returns is None else ctx.codec.of(returns, "returns"),
        operation,
        retry_failed,
    )


def running_owner(ctx: Context, state: Row) -> Steps[OwnerStatus | None]:
    """Return the owner in whose process an effect is in flight, or `None`."""
    entry: EffectEntry = state.record
    if entry.phase is not INTENT:
        return None
    if entry.owner == ctx.store.owner:
        lease = yield Acquire(EFFECTS + shorten(entry.key), decode_key(entry.key), wait=False)
        if lease is not None:
            lease.release()
            return None
    owner: OwnerStatus | None = yield Read(lambda _: ctx.store.owner_status(entry.owner))
    return None if owner is None or owner.is_silent else owner


def unreadable_result(
    key: Key, returns: TypeCodec, position: int, error: Exception, *, is_resolved: bool = False
) -> Exception:
    """Return the error for a recorded result that does not decode. `is_resolved` means that an operator gave it."""
    if not isinstance(error, TypeMismatchError):
        return CorruptRecordError(position, "its value is not valid JSON", key)
    fix = "set the return annotation or returns= to a union of the old and the new type"
    if is_resolved:
        fix = f"resolve it again with a value of that type, or {fix}"
    return TypeError(f"the recorded result of {describe_key(key)} cannot be read as {returns.type!r}: {error}; {fix}")


def _ending(state: Row, phase: Phase, at: int, reason: str, error: str | None) -> EffectEntry:
    return follow(state, phase, at, reason=reason, error=error, may_have_happened=state.record.may_have_happened)


def _state_after(result: Any) -> Row | None:
    """Return the state that a commit produced, or `None` if it appended nothing."""
    if type(result) is Conflict or not result.write.records:
        return None
    return Row(b"", result.position + len(result.write.records) - 1, result.write.records[-1])


def _failed(key: Key, state: Row, *, has_happened: bool = False) -> EffectFailedError:
    return EffectFailedError(key, state.record.error or state.record.reason, record_of(state), has_happened)


def has_succeeded(entry: EffectEntry) -> bool:
    """Return whether `run` returned a result that could not be stored."""
    return entry.phase is RELEASED and entry.reason == "proof-rejected"


def _check_answer(answer: Any) -> None:
    """Raise `TypeError` if the result of `reconcile` is a bool, zero or empty, and so ambiguous."""
    is_number = isinstance(answer, Number)
    is_empty = answer == 0 if is_number else isinstance(answer, Sized) and len(answer) == 0
    if is_empty or answer is True:
        raise TypeError(
            f"reconcile returned {answer!r}, which is ambiguous; return None if the effect was not found, "
            "or Found(value) to record this value as the result"
        )


def _quiet_at(entry: EffectEntry, owner: OwnerStatus | None) -> int | None:
    """Return the time after which the last attempt's request can no longer arrive, or `None` if there is no such time."""
    if owner is not None:  # A silent owner may still send it.
        return entry.not_after + entry.grace if entry.not_after else None
    if not entry.grace:
        return 0
    ended_at = min(entry.at, entry.not_after) if entry.reason == "owner-dead" and entry.not_after else entry.at
    return ended_at + entry.grace


def _knowledge(entry: EffectEntry, asked_at: int, quiet_at: int | None) -> str:
    """Return the key into `NEGATIVE_ANSWERS` for a lookup at time `asked_at`. `quiet_at` ends the grace period."""
    if has_succeeded(entry):
        return "succeeded"
    if quiet_at is None:
        return "owner-silent"
    return "within-grace" if asked_at < quiet_at else "ended"

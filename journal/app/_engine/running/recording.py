"""Writing the `CallRecord`s of a job or of a direct call."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

import msgspec

from journal import errors
from journal._codec.keys import decode_key
from journal._core.requests import Log, PollDelay, Steps, Suspended
from journal._core.rows import combine
from journal._core.stored_jobs.states import appended, supersede
from journal._format.job_index import JOBS, key_of
from journal._format.records import CallRecord, JobRecord
from journal._store import Conflict, Decision, Receipt, Row, Write, index_keys
from journal._support.generics import T
from journal._support.redaction import error_text, traceback_text
from journal.app._engine.limits.permits import Delayed, Permit
from journal.app._engine.model.declarations import AppContext
from journal.app._engine.running.branches import CallId, OpenCall, answer_position, call_id, first_position
from journal.app._engine.running.history import CallHistory
from journal.app._engine.running.reuse import despite_retention

_GUESSES_MAX: Final = 3
"""How many slots an effect that cannot wait in its process tries, before a decision chooses one."""


class Update(msgspec.Struct, frozen=True, eq=False):
    """New values for some fields of a call. `call` supplies the other fields if the call has no record yet."""

    call: CallRecord
    fields: dict[str, Any]


class Recorder:
    """Writes the records of a direct call. `JobRecorder` extends it for jobs.

    Attributes:
        calls: The last known record of each call.
        claim: The claim of the job, or `None` for a direct call.
    """

    claim: Row[JobRecord] | None = None

    def __init__(self, app: AppContext) -> None:
        self.app = app
        self.calls: dict[CallId, Row[CallRecord]] = {}

    def remember(self, row: Row[CallRecord]) -> None:
        """Note the latest record of a call."""
        self.calls[call_id(row.record)] = row

    def record(self, call: CallRecord, write: Write | None = None, **fields: Any) -> Steps[Receipt | Conflict]:
        """Commit a new version of `call` that has `fields`, together with `write`."""
        return self.record_all([Update(call, fields)], write)

    def record_all(
        self, updates: Sequence[Update], write: Write | None = None, extra: Decision | None = None
    ) -> Steps[Receipt | Conflict]:
        """Commit `write`, the updates and `extra` atomically.

        A receipt has only `write`, and the updates never conflict.
        `extra` may raise to reject the whole write.
        """
        write = write or Write()
        while True:
            own = self.build(updates)
            result = yield from _with_extra(combine([write, own]), extra)
            self.note_result(own, result)
            if isinstance(result, Receipt):
                return Receipt(write, result.position)
            if not result.failed(own.guards):
                return result

    def build(self, updates: Sequence[Update]) -> Write:
        """Return the write that applies updates. Pass the result of its commit to `note_result`."""
        at, writes = self.app.ctx.now(), []
        for update in updates:
            row = self.calls.get(call_id(update.call)) or Row(b"", 0, update.call)
            keeps_answer = row.record.has_answer and "answer" not in update.fields
            fields = {
                "first": first_position(row),
                "answer_position": answer_position(row) if keeps_answer else 0,
                "traceback": None,
                **update.fields,
            }
            writes.append(supersede(row, at, **fields))
        return combine(writes)

    def note_result(self, own: Write, result: Receipt | Conflict) -> None:
        """Note the latest records of calls, after the commit of a write that included `own` from `build`."""
        if isinstance(result, Receipt):
            for row in appended(result):
                if isinstance(row.record, CallRecord):
                    self.remember(row)
            return
        calls = {index_keys(record)[0]: cast("CallRecord", record) for record in own.records}
        for key in result.failed(own.guards):
            if current := result.rows[key]:  # Another branch or a worker has written the same call.
                self.remember(current)
            else:  # Retention may have deleted an earlier direct call.
                self.calls.pop(call_id(calls[key]), None)

    def commit_intent(self, update: Update, write: Write, permit: Permit) -> Steps[Receipt | Conflict]:
        """Commit an effect's intent with its call and its limits. Raise `Delayed` if it may not start now."""
        restored_at = self.app.ctx.store.restored_at
        for _ in range(_GUESSES_MAX if permit.spec.limits else 1):
            if (guess := (yield from permit.guessed_write())) is None:
                break
            result = yield from self.record_all([update], combine([write, guess]))
            if isinstance(result, Conflict):
                permit.note_conflict()
            elif guess.rows:  # The call's record is the last of the write.
                permit.guess.note_taken(self.calls[call_id(update.call)].position, restored_at)
            if isinstance(result, Receipt) or not result.failed(guess.guards):
                return result
            has_lost_only_slot = set(result.failed(guess.guards)) <= {slot for slot, _ in guess.rows}
            if permit.is_from_line and has_lost_only_slot:
                # A decision would read every slot of a busy limit, and its retries would hold up their release.
                raise Delayed(permit.counts()[0])
        return (yield from self.record_all([update], write, permit.taker(write.records[-1].at)))

    def report(
        self, call: CallRecord, error: BaseException, *, is_lookup: bool = False, is_permanent: bool = False
    ) -> Steps[dict[str, str]]:
        """Log a failed attempt and pass it to the `on_error` hooks. Return the `CallRecord` fields that store it."""
        redact = self.app.ctx.redact
        fields = {"error": error_text(error, redact), "traceback": traceback_text(error, redact)}
        identifiers: dict[str, Any] = {call.kind: call.name, "key": decode_key(call.key)}
        if self.claim is not None:
            identifiers.update(handler=self.claim.record.handler, op_id=self.claim.record.op_id)
        logged = identifiers | fields
        if is_permanent:  # The application has declared that it expects this exception.
            del logged["traceback"]
        yield Log("warning", "lookup_raised" if is_lookup else f"{call.kind}_raised", logged)
        self.app.on_error(error, self.claim)
        return fields


class JobRecorder(Recorder):
    """Writes the records of a job's calls. Every write conflicts if the job was cancelled or taken over.

    It also conflicts if a failover has lost commits, because the execution remembers calls that the journal may lack.

    `check_claim` gets the job's current row after each commit. It and `before_write` may raise `Suspended`.

    Attributes:
        restored_at: The `Store.restored_at` at the start of the execution.
        notes: The failures and cancellations that the handler has seen. They are stored if it goes on to another call.
    """

    claim: Row[JobRecord]

    def __init__(
        self,
        app: AppContext,
        claim: Row[JobRecord],
        history: CallHistory,
        *,
        check_claim: Callable[[Row[JobRecord] | None], None],
        before_write: Callable[[], None],
    ) -> None:
        super().__init__(app)
        self.claim = claim
        self.restored_at = app.ctx.store.restored_at
        self.calls = history.calls
        self.notes: dict[CallId, Update] = {}
        self._key = key_of(claim.record)
        self._history = history
        self._check_claim = check_claim
        self._before_write = before_write
        self._lock = app.new_lock()
        self._saving: dict[str, OpenCall] = {}

    def remember(self, row: Row[CallRecord]) -> None:
        """Note the latest record of a call, unless it belongs to a job that this one has acted on."""
        if row.record.job == self._key:
            self._history.remember(row)

    def build(self, updates: Sequence[Update]) -> Write:
        """Also guard the claim."""
        self._before_write()
        guard = Write({JOBS + self._key: self.claim.position}, restored_at=self.restored_at)
        return combine([super().build(updates), guard])

    def note_result(self, own: Write, result: Receipt | Conflict) -> None:
        """First check the claim.

        After a receipt, only the next check raises, because the caller may have an intent to end.
        """
        if isinstance(result, Conflict):
            self._check_claim(result.rows.get(JOBS + self._key, self.claim))
        else:
            with contextlib.suppress(Suspended):
                self._check_claim(self.claim)
        super().note_result(own, result)

    def with_note(self, call: CallRecord) -> CallRecord:
        """Return the latest record of a call, as it will be once its note is stored."""
        known = self._history.record_of(call) or call
        if note := self.notes.get(call_id(call)):
            return msgspec.structs.replace(known, **note.fields)
        return known

    def pin(self, call: CallRecord, seen_outcome: str, error: str | None, outcome: int, **fields: Any) -> None:
        """Make replays see the same failed or uncertain outcome, if the handler goes on to another call."""
        known = self.with_note(call)
        follows_cancellation = known.kind == "step" and seen_outcome == "failed" and known.cancelled_after > 0
        # A later use must not move the first one.
        if known.has_turns and (known.seen_outcome == seen_outcome or (follows_cancellation and known.outcome)):
            outcome = known.outcome
        fields |= {"seen_outcome": seen_outcome, "error": error, "outcome": outcome}
        self.note(call, fields)

    def note(self, call: CallRecord, fields: dict[str, Any]) -> None:
        """Add fields to the note about a call."""
        with self._lock:
            if earlier := self.notes.get(call_id(call)):
                fields = earlier.fields | fields
            self.notes[call_id(call)] = Update(call, fields)

    def pinning_pruned(self, call: CallRecord, attempt: Callable[[], Steps[T]]) -> Steps[T]:
        """Run a call. If its result was pruned, make replays see that too, even after its tombstone is gone."""
        known = self._history.record_of(call)
        if known and known.seen_outcome == "pruned":
            raise errors.EffectPrunedError(decode_key(call.key), known.outcome)
        try:
            return (
                yield from despite_retention(
                    self.app.ctx, call, attempt, is_new=not known, before_write=self._before_write
                )
            )
        except errors.EffectPrunedError as error:
            self.pin(call, "pruned", None, error.position)
            raise

    def link(self, call: CallRecord, outcome: Row[Any], **fields: Any) -> Steps[bool]:
        """Record a call whose outcome another caller has produced. Return false if that was deleted meanwhile.

        `fields` mark a call that has its outcome. If the record has these values already, nothing is written.
        """
        known = self._history.record_of(call)
        if known and all(getattr(known, name) == value for name, value in fields.items()):
            return True
        guards = {index_keys(outcome.record)[0]: outcome.position}
        return isinstance((yield from self.record(call, Write(guards), **fields)), Receipt)

    def save_notes_before(self, open_call: OpenCall) -> Steps[None]:
        """Store the failures and cancellations that the handler had seen when it made a call."""
        current = self.notes.copy().values()
        # A task that the handler cancelled just before this call has only ended since.
        notes = [note for note in current if note in open_call.notes or "cancelled_after" in note.fields]
        return self.save_notes(open_call, notes)

    def save_notes(self, open_call: OpenCall, notes: list[Update]) -> Steps[None]:
        """Store some notes on behalf of a call. One branch at a time does so for all."""
        while unsaved := [note for note in notes if self.notes.get(call_id(note.call)) is note]:
            if self._saving.setdefault("saver", open_call) is not open_call:
                yield PollDelay(math.inf)
                continue
            try:
                yield from self.record_all(unsaved)
                with self._lock:
                    for note in unsaved:
                        if self.notes.get(call_id(note.call)) is note:
                            del self.notes[call_id(note.call)]
            finally:
                self._saving.clear()


def _with_extra(write: Write, extra: Decision | None) -> Write | Decision:
    if extra is None:
        return write
    return Decision(lambda reader, cache: combine([write, extra.decide(reader, cache)]), extra.merges)

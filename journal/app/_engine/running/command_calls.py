"""Calls of `Journal.execute` by a handler.

A command is stored like a step, so retention, erasure and pruning need no rules for it. Its events change the journal,
so it keeps to the job's path and defers a cancellation like an effect.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import asdict, replace

from journal import errors
from journal._codec.payloads import TypeMismatchError, ValueRejectedError
from journal._core.commands import CommandCall, Results, read_event_rows
from journal._core.effects.steps import StepCall
from journal._core.log.append import stored_result
from journal._core.log.checks import RequestWith, extended
from journal._core.log.schemas import Schema
from journal._core.log.streams import FIRST_EPOCH
from journal._core.requests import CallbackError, Read, Steps, Suspended
from journal._format import answers
from journal._format.records import CallRecord, OperationRecord, StepRecord
from journal._store import Conflict, Receipt, Row, Write, digest
from journal._support.marks import UNREADABLE_EVENT, has_mark, is_misuse
from journal._support.redaction import error_text
from journal.app._engine.running import refusals
from journal.app._engine.running.branches import OpenCall, call_id
from journal.app._engine.running.execution import STORAGE_ERRORS, Execution
from journal.app._engine.running.job_calls import CallInJob
from journal.app._engine.running.recording import Update
from journal.app._engine.running.retries import retry_call
from journal.values import Committed

CALL_PREFIX: Final = "execute("
_ID_BYTES: Final = 16
"""The size of the hash in the IDs of a command's events. As with a UUID, a collision is not a practical concern."""
_ADVICE: Final = "; if the handler should see this exception of a command, make it a subclass of journal.Refused"


def call_name(command: Callable[..., object]) -> str:
    """Return the name under which a job records a command. It has no module, so that the function can be moved."""
    return f"{CALL_PREFIX}{command.__qualname__})"


def event_id(seed: bytes) -> str:
    """Return the `op_id` of a command's first event in each stream."""
    return digest(seed)[:_ID_BYTES].hex()


class CommandInJob(CallInJob[StepCall]):
    """A call of a command by a handler, which sees only the events or a refusal."""

    def run(self, command: CommandCall) -> Steps[Results]:
        """Return the command's events."""
        self.record = replace(self.record, answer=answers.NOT_STORED)
        earlier_uses = self.execution.uses.add(call_id(self.record))
        self.open_call.use = earlier_uses + 1
        if earlier_uses > 0 or call_id(self.record) in self.execution.replay.outcomes:
            self.open_call.protect()
        return self.in_turn(partial(self._result, command))

    def _result(self, command: CommandCall) -> Steps[Results]:
        execution, open_call = self.execution, self.open_call
        if open_call.use > 1 and call_id(self.record) not in execution.replay.outcomes:
            yield from self._join_hidden_call()
        known = execution.history.record_of(self.record)
        if known and known.seen_outcome:
            raise CallbackError(self._load_refusal(known.arguments))
        if known and execution.history.may_have_happened(known):
            return (yield from self._replay_events(command.hooks.schema))

        execution.stop_if_dry()
        execution.replay.give_way(open_call)
        if open_call.is_dropped:
            raise Suspended  # The caller gets its cancellation instead.
        open_call.protect()
        try:
            return (yield from self._store_events(command))
        except CallbackError as wrapper:
            error = wrapper.error
        except (errors.SequenceConflictError, errors.EffectPrunedError) as conflict:
            error = conflict
        if refusals.is_refusal(error):
            raise CallbackError(self._pin_refusal(error))
        raise (yield from self._after_failure(error))

    def _join_hidden_call(self) -> Steps[None]:
        """Adopt the outcome of the equal call that a timeout has hidden. Its thread may still be running."""
        execution, name = self.execution, call_id(self.record)

        def is_earlier_use(other: OpenCall) -> bool:
            return other.call is not None and call_id(other.call) == name and other.use < self.open_call.use

        execution.replay.give_way(self.open_call)
        yield from execution.replay.wait_for_calls(self.open_call, is_earlier_use)
        if note := self.recorder.notes.get(name):
            yield from self.recorder.save_notes(self.open_call, [note])
        if step := (yield from self.call.read()):
            execution.history.events[name] = yield from Read(partial(read_event_rows, step=step))

    def _store_events(self, command: CommandCall) -> Steps[Results]:
        """Run the command. Nothing is read after its commit, so the call keeps its place in the order of the log."""
        claimed = _ClaimedCall(**asdict(command), execution=self.execution, record=self.record)
        while True:
            try:
                return (yield from claimed.settle())
            except CallbackError as wrapper:
                error = wrapper.error
                if not (isinstance(error, errors.IdentityConflictError) and error.op_id.startswith(claimed.key)):
                    raise
            claimed.key = event_id(claimed.key.encode())  # A job that has been forgotten had the same ID.

    def _replay_events(self, schema: Schema) -> Steps[Results]:
        # Its step can be pruned while the job has failed.
        rows = self.execution.history.events.get(call_id(self.record))
        kept = [row for row in rows or () if isinstance(row.record, OperationRecord)]
        if kept != rows or not all(row.record.payload for row in kept):
            yield from self._check_loss_is_accepted()
        try:
            events = [stored_result(schema, row, FIRST_EPOCH) for row in kept]
        except errors.InvalidOperationError as error:  # The handler must not take this for a rejection.
            raise self.execution.park("code-changed", error) from None
        return [replace(each, repeated=False) if isinstance(each, Committed) else each for each in events]

    def _check_loss_is_accepted(self) -> Steps[None]:
        """Park the job, unless an operator has accepted changes since it reported that the events are gone."""
        execution = self.execution
        row = execution.history.calls[call_id(self.record)]
        if row.record.has_reported_loss and row.position <= execution.job.path_accepted_at:
            return
        if not execution.is_dry:
            yield from self.recorder.record(self.record, has_given_up=True)  # `CallRecord.has_reported_loss`
        error = RuntimeError(
            f"the replay cannot return the events of {self.spec.name}, because some were compacted, erased or deleted; "
            "if the handler does not use them, retry the job with accept_changes=True, and otherwise cancel it"
        )
        raise execution.park("diverged", error)

    def _pin_refusal(self, error: BaseException) -> BaseException:
        """Make replays raise a refusal again if the handler goes on.

        Return a copy, so that all executions see the same.
        """
        execution = self.execution
        try:
            arguments = refusals.dump(execution.ctx.codec, error, self.record.arguments)
        except (NameError, TypeError, ValueRejectedError) as problem:
            advice = f"; this refusal cannot be stored, so annotate its attributes with storable types: {problem}"
            raise execution.park("error", error, advice) from None
        copy = self._load_refusal(arguments)
        position = execution.order.note_seen(execution.claim.position)
        self.recorder.pin(self.record, "failed", error_text(error, execution.ctx.redact), position, arguments=arguments)
        return copy.with_traceback(error.__traceback__)

    def _load_refusal(self, arguments: bytes | None) -> BaseException:
        try:
            return refusals.load(self.execution.ctx.codec, arguments)
        except (AttributeError, NameError, TypeError, TypeMismatchError) as error:
            advice = f"; restore the class of the exception with which {self.spec.name} was refused"
            raise self.execution.park("code-changed", error, advice) from None

    def _after_failure(self, error: BaseException) -> Steps[Suspended]:
        """Record an exception that the handler must not see, because a replay could succeed."""
        execution = self.execution
        if isinstance(error, STORAGE_ERRORS):
            return execution.postpone(error)
        if has_mark(error, UNREADABLE_EVENT):  # Another attempt with this code would meet the same event.
            return execution.park("code-changed", error)
        fields = self.budget.after_failure(runs=1)
        fields |= yield from self.recorder.report(self.record, error)
        yield from self.recorder.record(self.record, **fields)
        if is_misuse(error):
            return execution.park("error", error)
        if not self.spec.retry.allows(fields["runs"]):
            return execution.park("retries-exhausted", error, "" if isinstance(error, errors.JournalError) else _ADVICE)
        return retry_call(execution, self.record, self.spec.retry, fields["runs"], error)


class _ClaimedCall(CommandCall):
    """Commits a command's events together with the job's `record` of the call, and only while its claim is valid."""

    execution: Execution
    record: CallRecord

    def send(self, request_with: RequestWith, write: Write) -> Steps[Receipt | Conflict]:
        execution = self.execution
        execution.check()
        fields: dict[str, Any] = {"answer": answers.STORED, "is_skipped": False, "runs": 0, "error": None}
        own = execution.recorder.build([Update(self.record, fields)])
        reply = yield from request_with(extended(write, own))
        execution.recorder.note_result(own, reply)
        if isinstance(reply, Receipt):
            execution.order.note_seen(execution.history.calls[call_id(self.record)].position)
        return reply

    def adopt(self, events: Results) -> list[int]:
        if events:
            raise errors.IdentityConflictError(events[0].stream, events[0].op_id, events[0].position)
        return []

    def repeat(self, step: Row[StepRecord]) -> Steps[Results]:
        """End the execution, which has lost its claim or the reply to its commit."""
        raise self.execution.postpone(RuntimeError(f"{self.record.name} is already stored, and will be replayed"))

"""A handler's calls of `Job.deliver`, `Job.cancel` and `Job.retry`.

A replay gets the recorded answer, and does not act.
A call is identified by its target, by the name and the ID of a delivered value, and by the number of such calls before
it.
"""

from __future__ import annotations

from journal._codec.keys import encode_key
from journal._core.requests import Steps
from journal._core.stored_jobs.reading import JobName
from journal._format import answers
from journal._format.records import CallKind, MessageRecord
from journal._store import Decision, Reader, Write, digest
from journal._support.marks import mark_misuse
from journal.app._engine.changes import messages
from journal.app._engine.changes.job_actions import Decide
from journal.app._engine.running.branches import OpenCall, call_id
from journal.app._engine.running.cancellation import check_cancelled
from journal.app._engine.running.execution import Execution
from journal.app._engine.running.path import check_path, describe_call, reject_changed_value
from journal.app._engine.running.recording import Update
from journal.errors import JobNotFoundError


class _AnswerRejected(BaseException):
    """Rejects the record of a true answer, because the action has no effect."""


class RecordedAction:
    """An action that a handler takes. `message` is the value that it delivers, if any, of type `value_type`."""

    def __init__(
        self,
        execution: Execution,
        open_call: OpenCall,
        kind: CallKind,
        target: JobName,
        message: MessageRecord | None = None,
        *,
        value_type: type = object,
    ) -> None:
        self._execution = execution
        self._open_call = open_call
        self._target = target
        self._message = message
        self._value_type = value_type
        path = [target.handler, target.op_id]
        message_id, value_hash = "", b""
        if message is not None:
            path.append(message.name)
            message_id, value_hash = message.id or "", digest(message.value or b"")
        number = execution.uses.add(("action", kind, tuple(path), message_id))
        key = encode_key((*path, message_id, number))
        self._call = execution.new_call(open_call, kind, key, "/".join(path), value_hash=value_hash)

    def run(self, act: Steps[bool]) -> Steps[bool]:
        """Return the recorded answer if there is one. Otherwise run `act`, and record its answer."""
        execution, call = self._execution, self._call
        yield from self._reach()
        known = execution.history.record_of(call)
        if known is not None and known.seen_outcome:
            raise mark_misuse(JobNotFoundError(self._target.handler, self._target.op_id, known.error))
        if known is not None and known.returned_flag is not None:
            return known.returned_flag
        if execution.is_dry:
            return True
        execution.replay.give_way(self._open_call)
        try:
            answer = yield from act
        except JobNotFoundError as error:  # If the handler does not go on, its next attempt may find the job.
            execution.recorder.pin(call, "failed", error.reason, 0)
            raise
        known = execution.history.record_of(call)
        if known is None or not known.has_answer:
            yield from execution.recorder.record(call, answer=answers.flag(answer))
        return answer

    def commit(self, decide: Decide) -> Steps[bool]:
        """Commit an action together with its record, so that a crash cannot separate them."""

        def act(reader: Reader, _: object) -> Write:
            write = decide(reader)
            if not write.answer:
                raise _AnswerRejected
            return write

        update = Update(self._call, {"answer": answers.flag(True)})
        try:
            yield from self._execution.recorder.record_all([update], extra=Decision(act))
        except _AnswerRejected:
            return False
        except JobNotFoundError as error:
            if error.reason != "expired":
                raise
            return False  # as for any finished job
        return True

    def before_enqueue(self) -> Steps[None]:
        """Record that the job is about to enqueue a value. Each replay enqueues it, in case of a rollback."""
        execution = self._execution
        yield from self._reach()
        if execution.is_dry or execution.history.record_of(self._call):
            yield from execution.confirm_claim()
        else:
            yield from execution.recorder.record(self._call)

    def _reach(self) -> Steps[None]:
        """Keep to the job's path, on which an action counts as an effect."""
        execution, open_call, call = self._execution, self._open_call, self._call
        yield from self._check_value()
        yield from execution.reach(open_call, call)
        yield from check_cancelled(execution, open_call, call, handler=self._target.handler)
        if execution.history.record_of(call) is None:
            yield from check_path(execution, open_call, f"start {describe_call(call)}", call)
        open_call.protect()
        yield from execution.order.take_turn(open_call, call)

    def _check_value(self) -> Steps[None]:
        """Park the job if it has delivered another value under this ID. A new field with a default is no change."""
        execution, call = self._execution, self._call
        known = execution.replay.required.get(call_id(call))
        if self._message is None or known is None or known.value_hash == call.value_hash:
            return
        has_value = yield from messages.has_value(execution.ctx, self._target, self._message, self._value_type)
        is_gone = has_value is None and known.has_answer  # Its job has finished, and accepts no other value.
        if not has_value and not is_gone:
            raise reject_changed_value(execution, call)

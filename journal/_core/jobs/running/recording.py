"""Writing the `CallRecord`s of a job or of a direct call."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, cast

import msgspec

from journal._codec.keys import decode_key
from journal._core.jobs.limits.permits import Permit
from journal._core.jobs.model.declarations import AppContext
from journal._core.jobs.model.states import combine, supersede
from journal._core.jobs.running.branches import CallId, call_id, first_position
from journal._core.requests import Context, Log, Steps
from journal._format.records import CallRecord, JobRecord
from journal._store import Conflict, Decision, Reader, Receipt, Row, Write, index_keys
from journal._support.redaction import error_text, traceback_text


class Update(msgspec.Struct, frozen=True, eq=False):
    """New values for some fields of a call. `call` supplies the other fields if the call has no record yet."""

    call: CallRecord
    fields: dict[str, Any]


Extra = Callable[[Reader], Write]
"""The part of a write that has to be decided from reads. It may raise to reject the whole write."""


class Recorder:
    """Writes the records of a direct call. `Execution` extends it for jobs.

    Attributes:
        ctx: The app's context.
        calls: The last known record of each call.
        claim: The claim of the job, or `None` for a direct call.
    """

    claim: Row[JobRecord] | None = None

    def __init__(self, app: AppContext, ctx: Context) -> None:
        self.app = app
        self.ctx = ctx
        self.calls: dict[CallId, Row[CallRecord]] = {}

    def remember(self, row: Row[CallRecord]) -> None:
        """Note the latest record of a call."""
        self.calls[call_id(row.record)] = row

    def guards(self) -> dict[bytes, int]:
        """Return the guards that every write of this caller needs."""
        return {}

    def after_commit(self, conflicts: dict[bytes, Row[Any] | None]) -> None:
        """React to a commit. `conflicts` has the current row for each guard if it failed, and is otherwise empty."""

    def record(self, call: CallRecord, write: Write | None = None, **fields: Any) -> Steps[Receipt | Conflict]:
        """Commit a new version of `call` that has `fields`, together with `write`."""
        return self.record_all([Update(call, fields)], write)

    def record_all(
        self, updates: Sequence[Update], write: Write | None = None, extra: Extra | None = None
    ) -> Steps[Receipt | Conflict]:
        """Commit `write`, the updates and `extra` atomically. A receipt has only `write`, and the updates never conflict."""
        write = write or Write()
        while True:
            own = self.build(updates)
            whole = combine([write, own, Write(self.guards())])
            result = yield _with_extra(whole, extra)
            if isinstance(result, Receipt):
                self.committed(own, result.position + len(write.records))
                return Receipt(write, result.position)
            self.after_commit(result.rows)
            if not result.failed(own.guards):
                return result
            for update in updates:
                if row := result.rows[
                    index_keys(update.call)[0]
                ]:  # Another branch or a worker has written the same call.
                    self.remember(row)
                else:  # Retention may have deleted an earlier direct call.
                    self.calls.pop(call_id(update.call), None)

    def build(self, updates: Sequence[Update]) -> Write:
        """Return the write that applies updates. Once it is committed, pass it to `committed`."""
        at, writes = self.ctx.now(), []
        for update in updates:
            row = self.calls.get(call_id(update.call)) or Row(b"", 0, update.call)
            writes.append(supersede(row, at, **{"first": first_position(row), "traceback": None, **update.fields}))
        return combine(writes)

    def committed(self, own: Write, position: int) -> None:
        """Note that the records of a write from `build` were appended from a position on."""
        for offset, record in enumerate(own.records):
            self.remember(Row(b"", position + offset, cast("CallRecord", record)))
        self.after_commit({})

    def commit_intent(self, update: Update, write: Write, permit: Permit) -> Steps[Receipt | Conflict]:
        """Commit an effect's intent with its call and its limits. Raise `Delayed` if it may not start now."""
        yield from permit.release()  # that of the lookup before it
        if guards := permit.guards():
            result = yield from self.record_all([update], combine([write, Write(guards)]))
            if isinstance(result, Receipt) or not result.failed(guards):
                return result
        yield from permit.check_line()
        return (yield from self.record_all([update], write, permit.taker(write.records[-1].at, checks_pause=True)))

    def report(self, call: CallRecord, error: BaseException, *, is_lookup: bool = False) -> Steps[dict[str, str]]:
        """Log a failed attempt and pass it to the `on_error` hooks. Return the `CallRecord` fields that store it."""
        redact = self.ctx.redact
        fields = {"error": error_text(error, redact), "traceback": traceback_text(error, redact)}
        subject: dict[str, Any] = {call.kind: call.name, "key": decode_key(call.key)}
        if self.claim is not None:
            subject.update(handler=self.claim.record.handler, op_id=self.claim.record.op_id)
        yield Log("warning", "lookup_raised" if is_lookup else f"{call.kind}_raised", subject | fields)
        self.app.on_error(error, self.claim)
        return fields


def _with_extra(write: Write, extra: Extra | None) -> Write | Decision:
    if extra is None:
        return write
    return Decision(lambda reader, _: combine([write, extra(reader)]))

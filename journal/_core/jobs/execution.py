"""One execution of a job: from its claim until it completes, waits or is parked."""

from __future__ import annotations

import math
from collections.abc import Callable, Container, Iterator
from functools import partial
from typing import Any, Final, TypeVar

from journal._codec.keys import decode_key, encode_key
from journal._codec.payloads import TypeMismatchError
from journal._core.jobs import changes
from journal._core.jobs.options import HandlerSpec
from journal._core.jobs.queue import changed_jobs
from journal._core.jobs.reading import key_of, read_calls, read_payload
from journal._core.requests import Context, Log, Pause, Read, Steps, Suspended
from journal._core.validation import nanoseconds
from journal._records import CallRecord, JobRecord
from journal._store import JOBS, Conflict, Receipt, Row, Write
from journal.errors import (
    CommitFailedError,
    CorruptRecordError,
    EffectConflictError,
    EffectFailedError,
    EffectPrunedError,
    EffectUncertainError,
    JournalBusyError,
    JournalClosedError,
    JournalFullError,
    JournalUnavailableError,
    WaitTimeoutError,
    error_text,
)
from recovery.retry import Retry

T = TypeVar("T")

STORAGE_ERRORS: Final = (
    CommitFailedError,
    CorruptRecordError,
    JournalBusyError,
    JournalClosedError,
    JournalFullError,
    JournalUnavailableError,
)
_STORAGE_DELAY_SECONDS: Final = 5
"""How long a job waits after a storage error, so that a lasting error does not fill the log with retries."""
_PARKING_ERRORS: Final[dict[type[BaseException], str]] = {
    EffectFailedError: "failed",
    EffectPrunedError: "failed",
    WaitTimeoutError: "failed",
    EffectUncertainError: "uncertain",
    EffectConflictError: "conflict",
}


def declaration(kind: str, name: str, is_keyed: bool) -> str:
    """Return text such as `effect 'mail' with key=`. A job can replay a call only if this text is unchanged."""
    return f"{kind} {name!r} {'with' if is_keyed else 'without'} key="


class Caller:
    """Writes the `CallRecord`s of a direct call. `Execution` extends it for jobs.

    Attributes:
        calls: The last known row of each call, by kind and encoded key.
    """

    def __init__(self, ctx: Context) -> None:
        self.ctx = ctx
        self.calls: dict[tuple[str, bytes], Row] = {}

    def commit(self, write: Write) -> Steps[Any]:
        """Commit a write on behalf of this caller."""
        return (yield write)

    def record(self, call: CallRecord, write: Write, **fields: Any) -> Steps[Any]:
        """Commit `write` together with a new version of `call` that has `fields`. Return a `Receipt` or `Conflict`."""
        while True:
            row = self.calls.get((call.kind, call.key)) or Row(b"", 0, call)
            own = changes.supersede(row, self.ctx.now(), **fields)
            result = yield from self.commit(changes.combine(write, own))
            if isinstance(result, Receipt):
                self.calls[call.kind, call.key] = Row(b"", result.position + len(write.records), own.records[0])
                return Receipt(write, result.position)
            current = result.rows[len(write.guards)] or Row(b"", 0, call)
            if current.position == row.position:
                return result
            self.calls[call.kind, call.key] = current


class Execution(Caller):
    """The state that the calls of one execution share.

    Attributes:
        random: Returns a number from 0 to 1, for jitter.
        endings: A `(job event, JobRecord fields)` pair for each request to suspend. Concurrent tasks can add several,
            of which `finish` records one.
        unpinned: By encoded key, `(call, fields to store)` for each failed or uncertain outcome that the handler saw.
            The handler's next call stores them (see `CallRecord.pinned`), so that replays take the same branch.
        settled: The encoded keys of the effects that are known to have a final outcome.
        repeated: The kind and encoded key of each call that this execution has made more than once.
        running: A token for each call that has not ended.
        is_stopping: Returns whether the worker is shutting down.
    """

    def __init__(
        self,
        ctx: Context,
        handler: HandlerSpec,
        claim: Row,
        random: Callable[[], float],
        is_stopping: Callable[[], bool],
    ) -> None:
        super().__init__(ctx)
        self.handler = handler
        self.claim = claim
        self.random = random
        self.job: JobRecord = claim.record
        self.key = key_of(self.job)
        self.endings: list[tuple[str, dict[str, Any]]] = []
        self.unpinned: dict[bytes, tuple[CallRecord, dict[str, Any]]] = {}
        self.settled: set[bytes] = set()
        self.repeated: set[tuple[str, bytes]] = set()
        self.running: set[object] = set()
        self.is_stopping = is_stopping
        self._used: dict[tuple[str, bytes], object] = {}
        self._earlier_keys: dict[tuple[str, bytes | None], list[bytes]] = {}

    def begin(self, declared: Container[str], payload: bytes) -> Steps[Any]:
        """Load the job's recorded calls, and return its decoded operation. `payload` is its JSON, or empty if unread.

        Raise `Suspended` to park the job if decoding fails, or if `declared` lacks the `declaration` of a call.
        """
        if self.job.previous:
            rows = yield Read(partial(read_calls, job=self.job))
            self.calls = {(row.record.kind, row.record.key): row for row in rows}
        calls = [row.record for row in self.calls.values() if row.record.kind != "wait"]
        for call in calls:
            if call.kind == "effect":
                self._earlier_keys.setdefault((call.name, call.arguments), []).append(call.key)
        requires = tuple(sorted({declaration(call.kind, call.name, call.is_keyed) for call in calls}))
        if missing := [name for name in requires if name not in declared]:
            error = LookupError(
                f"the job recorded {', '.join(missing)}, which this worker does not declare; "
                "restore the original name (with name=) and key=, or cancel the job"
            )
            raise self.suspend("park", "code-changed", error, requires=requires)
        try:
            return self.handler.schema.decode(payload or (yield Read(partial(read_payload, job=self.job))))
        except TypeMismatchError as error:
            raise self.suspend("park", "invalid-operation", error) from None

    def enter(self, steps: Steps[T]) -> Steps[T | Suspended]:
        """Wrap an effect, step or wait at the moment when the handler calls it.

        The generator returns `Suspended` instead of raising it, because a cancelled caller may no longer be waiting.
        """
        return self._run(steps, self.unpinned.copy())

    def _run(self, steps: Steps[T], seen: dict[bytes, tuple[CallRecord, dict[str, Any]]]) -> Steps[T | Suspended]:
        self.running.add(steps)
        try:
            self.check()
            for key, (call, outcome) in seen.items():
                yield from self.record(call, Write(), **outcome)
                self.unpinned.pop(key, None)
            return (yield from steps)
        except STORAGE_ERRORS as error:
            return self.postpone(error)
        except Suspended as suspended:
            return suspended
        finally:
            self.running.discard(steps)

    def check(self) -> None:
        """Raise `Suspended` if the job is already suspended or the worker is shutting down."""
        if self.endings:
            raise Suspended
        if self.is_stopping():
            raise self.suspend("release")

    def use(self, call: CallRecord) -> bool:
        """Mark a call's key as used, and return whether this is its first use in the execution.

        Raise `RuntimeError` for a second use, unless the function was declared with `key=`.
        """
        is_first = self._used.setdefault((call.kind, call.key), token := object()) is token
        if not is_first and not call.is_keyed:
            fix = (
                "use a different name each time" if call.kind == "wait" else "declare it with key= to distinguish calls"
            )
            raise RuntimeError(f"{call.kind} {call.name!r} was already used in this job; {fix}")
        if not is_first:
            self.repeated.add((call.kind, call.key))
        return is_first

    def unreplayed_keys(self, call: CallRecord) -> list[bytes]:
        """Return the keys that earlier executions used for this effect and arguments, and this execution has not."""
        keys = self._earlier_keys.get((call.name, call.arguments), ())
        return [key for key in keys if ("effect", key) not in self._used]

    def commit(self, write: Write) -> Steps[Any]:
        """Commit a write if this execution still has its claim, and otherwise raise `Suspended`."""
        write.guards[JOBS + self.key] = self.claim.position
        result = yield write
        if isinstance(result, Conflict):
            self.check_claim(result.rows[-1])
        return result

    def check_claim(self, current: Row | None) -> None:
        """Raise `Suspended` if the job's current row shows that it was cancelled or taken over."""
        if current is None or current.position != self.claim.position:
            raise self.suspend("release")

    def suspend(
        self, event: str, reason: str | None = None, error: BaseException | None = None, **fields: Any
    ) -> Suspended:
        """Save the job event, such as "wait" or "park", for `finish` to record. Return the exception to raise."""
        text = None if error is None else error_text(error, self.ctx.redact)
        self.endings.append((event, {"reason": reason, "error": text, **fields}))
        return Suspended()

    def back_off(self, retry: Retry, used: int, error: BaseException, **fields: Any) -> Suspended:
        """Suspend until the next attempt is due."""
        due_at = self.ctx.now() + nanoseconds(retry.delay(used, self.random()))
        return self.suspend("wait", "retry", error, due_at=due_at, **fields)

    def retry_or_park(self, retry: Retry, used: int, error: BaseException, **fields: Any) -> Suspended:
        """Suspend until the next attempt is due, or park the job if there is none left."""
        if retry.allows(used):
            return self.back_off(retry, used, error, **fields)
        return self.suspend("park", "retries-exhausted", error, **fields)

    def postpone(self, error: BaseException) -> Suspended:
        """Suspend the job briefly after a storage error, without using up any of its retries."""
        return self.suspend("wait", "storage-error", error, due_at=self.ctx.now() + nanoseconds(_STORAGE_DELAY_SECONDS))

    def fail(self, error: BaseException) -> Suspended:
        """Suspend because of an exception that the handler did not catch."""
        for leaf in _leaves(error):
            if reason := _PARKING_ERRORS.get(type(leaf)):
                key = getattr(leaf, "key", None)
                return self.suspend("park", reason, leaf, effect=key and encode_key(key))
            if isinstance(leaf, STORAGE_ERRORS):
                return self.postpone(leaf)
        failures = self.job.failures + 1
        return self.retry_or_park(self.handler.retry, failures, error, failures=failures)

    def interrupt(self, error: BaseException) -> None:
        """Treat an exception such as `SystemExit` like the death of the process."""
        self.endings.append(changes.death(self.job, self.handler.retry, error_text(error, self.ctx.redact)))

    def finish(self, result: bytes | None) -> Steps[list[Row]]:
        """Wait for the running calls, then record the result or the suspension. Return the changed jobs."""
        pause = Pause(math.inf)
        while self.running:
            yield pause
        event, fields = max(self.endings, key=_precedence, default=("complete", {"result": result}))
        fields, now = {"deaths": 0, **fields}, self.ctx.now()
        is_settled = all(key in self.settled for kind, key in self.calls if kind == "effect")
        for kind, key in self.calls if event == "complete" else ():
            if kind == "effect" and (kind, key) not in self._used:
                job = {"handler": self.job.handler, "op_id": self.job.op_id}
                yield Log("warning", "effect_not_replayed", {"key": decode_key(key), **job})
        changed = []
        if (event == "complete" and is_settled and not self.job.order) or fields.get("reason") == "sleep":
            changed = changed_jobs((yield changes.change(self.claim, event, now, **fields)))  # This needs no reads.
        return changed or changed_jobs((yield changes.end_execution(self.claim, event, now, fields)))


def _precedence(ending: tuple[str, dict[str, Any]]) -> tuple[bool, bool, int]:
    """Return a sort key for `endings`. Parking ranks highest, then the retry due last, so that no retry is early."""
    event, fields = ending
    return event == "park", fields["reason"] == "retry", fields.get("due_at") or 0


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _leaves(member)
    else:
        yield error

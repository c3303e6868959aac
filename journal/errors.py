"""Exceptions, and the formatting of exceptions for records and logs.

Each class needs a different response from the caller. An exception builds its message from its attributes, and also
stores their values in `args` so that it can be pickled. Misuse of the API raises `TypeError` or `ValueError` instead.
"""

from __future__ import annotations

import re
import time
import traceback
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Final, TypeVar
from uuid import UUID

from journal._limits import OLDEST_FORMAT_VERSION, TEXT_CHARS_MAX, TRACEBACK_CHARS_MAX

Key = str | UUID | tuple[str | int | UUID, ...]
"""An effect's identity: a string, or a non-empty tuple of strings and integers.

A `UUID` is treated as its string form.
"""

E = TypeVar("E", bound=BaseException)

_MISUSE: Final = "_journal_misuse"
_ESCAPED_AT: Final = "_journal_escaped_at"
_LIBRARY_DIRECTORY: Final = __file__.removesuffix("errors.py")
_CHAINED_ERRORS_MAX: Final = 20

StoredKey = str | tuple[str | int, ...]
"""A key as the journal returns it, with each `UUID` converted to a string."""


class NotPerformed(Exception):  # noqa: N818 - reports an outcome, not an error
    """Raise this from an effect or its `reconcile` lookup to report that the effect certainly did not happen.

    The effect may then run again, so raise it only with evidence, such as a refused connection. A timeout is not
    evidence, and nor is a `NotPerformed` that comes out of another effect or step that the function calls.
    An operator can also pass an instance to `Journal.resolve`. `why` is the first argument as a string.
    """

    def __init__(self, *why: object) -> None:
        super().__init__(*why)
        self.why = _safe_str(why[0]) if why else ""


class RetryAfter(NotPerformed):
    """Raise this from an effect, step or lookup if the provider refuses a request for now, as with HTTP status 429.

    The call is tried again after `delay`, and does not count as an attempt. Until then, all processes hold back the
    calls that share a limit with the function. If the function has no limit, they hold back only its own calls.

    From an effect, it declares that nothing happened. From a `reconcile` lookup, it only postpones the lookup.

    Args:
        delay: Seconds or a `timedelta`. It is kept between a second and a day.

    Raises:
        TypeError: `delay` is not a duration.
    """

    def __init__(self, delay: float | timedelta) -> None:
        seconds: object = delay.total_seconds() if isinstance(delay, timedelta) else delay
        if not isinstance(seconds, int | float) or isinstance(seconds, bool):
            raise TypeError(f"delay must be a number of seconds or a timedelta, not {delay!r}")
        super().__init__(delay)
        self.delay: float = max(1, min(seconds, 86_400))
        self.why = str(self)

    def __str__(self) -> str:
        return f"the recipient asked to retry after {self.delay:g} s"


class JournalError(Exception):
    """Base class of the journal's errors."""

    def __repr__(self) -> str:
        # The default shows `args`, which can include a record and its proof.
        return f"{type(self).__name__}({str(self)!r})"


class _OperationError(JournalError):
    def __init__(self, stream: str, op_id: str, *args: object) -> None:
        super().__init__(stream, op_id, *args)
        self.stream = stream
        self.op_id = op_id


class IdentityConflictError(_OperationError):
    """Raised when `submit` or `append` reuses an ID with a different value or actor.

    `position` is the number of the record that first used the ID. It is 0 if both uses are in the same call.
    """

    def __init__(self, stream: str, op_id: str, position: int) -> None:
        super().__init__(stream, op_id, position)
        self.position = position

    def __str__(self) -> str:
        first = f"was committed at position {self.position}" if self.position else "appears earlier in the same call"
        return (
            f"op_id {self.op_id!r} of stream {self.stream!r} {first} with a different payload or actor; "
            "resend the original operation, or use a new op_id for a new operation"
        )


class SequenceConflictError(JournalError):
    """Raised by `append(..., expected=n)` if the stream's last operation is not number `n`.

    Usually another writer has appended first. Read the stream again and retry.
    """

    def __init__(self, stream: str, sequence: int, expected: int) -> None:
        super().__init__(stream, sequence, expected)
        self.stream = stream
        self.sequence = sequence
        self.expected = expected

    def __str__(self) -> str:
        return (
            f"stream {self.stream!r} is at sequence {self.sequence}, expected {self.expected}; read it again and retry"
        )


class InvalidOperationError(_OperationError):
    """Raised when a submitted or appended value is invalid, or a stored one can no longer be read.

    For example, the value does not fit its type, or the `validate` or `Reducer` that you gave to `journal.open` raised.

    Attributes:
        position: The number of the value's record if it is already stored, and otherwise `None`.
        was_read: True if a stored value was decoded, but the reducer failed to apply it.
        op_id: The value's ID. It is empty if the reducer's initial state is invalid.
    """

    def __init__(
        self, stream: str, op_id: str, reason: str, position: int | None = None, was_read: bool = False
    ) -> None:
        super().__init__(stream, op_id, reason, position, was_read)
        self.reason = reason
        self.position = position
        self.was_read = was_read

    def __str__(self) -> str:
        if not self.op_id:
            return f"cannot create the initial state of stream {self.stream!r}: {self.reason}; fix the reducer"
        operation = f"operation {self.op_id!r} of stream {self.stream!r}"
        if self.position is None:
            return f"cannot append {operation}: {self.reason}; nothing was written"
        if self.was_read:
            return f"cannot apply {operation} at position {self.position}: {self.reason}; fix the reducer"
        return (
            f"cannot decode {operation} at position {self.position}: {self.reason}; "
            "open the journal with a matching operation= type, or convert the operation with upcast="
        )


class OperationRefusedError(_OperationError):
    """Raised when the journal does not allow an operation to be stored. `reason` gives the cause.

    - The `authorize` callback of `journal.open` rejected it.
    - The `replica` name that was passed to `append` belongs to another actor.
    - A job was submitted with `connection=`, and was rejected after that transaction committed.
    """

    def __init__(self, stream: str, op_id: str, actor: str, reason: str) -> None:
        super().__init__(stream, op_id, actor, reason)
        self.actor = actor
        self.reason = reason

    def __str__(self) -> str:
        return (
            f"operation {self.op_id!r} by actor {self.actor!r} on stream {self.stream!r} was refused: "
            f"{self.reason}; nothing was written"
        )


class InvalidCursorError(JournalError):
    """Raised when a cursor, the number of the record after which to read, is negative or beyond the last record."""

    def __init__(self, cursor: int, head: int) -> None:
        super().__init__(cursor, head)
        self.cursor = cursor
        self.head = head

    def __str__(self) -> str:
        return f"cursor {self.cursor} is out of range; use a cursor from 0 to {self.head}, the head of the log"


class CompactedCursorError(JournalError):
    """Raised when a read would start at old operations that `Journal.compact` has deleted.

    `floor` is the earliest cursor from which you can still read. `stream` is `None` for a read of all streams.
    """

    def __init__(self, cursor: int, floor: int, stream: str | None = None) -> None:
        super().__init__(cursor, floor, stream)
        self.cursor = cursor
        self.floor = floor
        self.stream = stream

    def __str__(self) -> str:
        if self.stream is not None:
            return (
                f"cannot read from cursor {self.cursor}: stream {self.stream!r} is compacted through position "
                f"{self.floor}; start from {self.floor} or later"
            )
        return (
            f"cannot read all streams from cursor {self.cursor}: one is compacted through position {self.floor}; "
            "to avoid skipping operations, read each stream from its own floor"
        )


class InvalidCompactionError(JournalError):
    """Raised when `Journal.compact` or `Journal.reset` would delete an operation that is still needed.

    If a reader has yet to read it, `cursor` is the name of that reader's saved cursor. If an effect needs it, `key` is
    the effect's key.
    """

    def __init__(self, stream: str, reason: str, cursor: str | None = None, key: Key | None = None) -> None:
        super().__init__(stream, reason, cursor, key)
        self.stream = stream
        self.reason = reason
        self.cursor = cursor
        self.key = key

    def __str__(self) -> str:
        return f"cannot drop operations of stream {self.stream!r}: {self.reason}"


class _EffectError(JournalError):
    def __init__(self, key: Key, *args: object) -> None:
        super().__init__(key, *args)
        self.key = key


_UNKNOWN: Final = "the effect may or may not have happened"
_UNRESOLVED: Final = {
    "run-failed": (f"run raised or was interrupted, so {_UNKNOWN}", None),
    "reconcile-failed": (f"reconcile failed, so {_UNKNOWN}", None),
    "reconcile-timeout": (f"reconcile timed out, so {_UNKNOWN}", None),
    "outcome-unrecorded": ("the attempt ended, but its outcome could not be committed", None),
    "proof-rejected": (
        "the effect happened and will not be repeated, but its result cannot be stored",
        "return a storable proof from reconcile, or record one with resolve()",
    ),
    "too-early": (
        "the recipient has no record of the effect, but the request may still arrive",
        "call again after the grace period, which ends at this error's retry_at",
    ),
    "restored": (
        "the journal was restored from a backup, and the effect may have run after the backup was made",
        "check the recipient's records, then call confirm_restored() or run `journal confirm-restored`",
    ),
    "owner-silent": (
        "the process that started the effect is not responding and may still perform it",
        "make sure that the process has stopped, then call resolve(); set run_timeout= to recover automatically",
    ),
    "uncertain": (
        f"{_UNKNOWN} and will not be repeated",
        "check the recipient's records, then call resolve() with Accepted or NotPerformed",
    ),
}
"""The explanation and the next step for each reason. `None` means that the next step is another call."""


class EffectUnresolvedError(_EffectError):
    """Raised when a call ends without a result for an effect that may have happened.

    Attributes:
        reason: Why the outcome is not known. The message says what to do in each case.

            - `run-failed`: the function raised an exception, such as a timeout.
            - `reconcile-failed`, `reconcile-timeout`: the lookup raised an exception, or did not answer in time.
            - `outcome-unrecorded`: the function ended, but the journal could not store its outcome.
            - `proof-rejected`: the function returned a value that cannot be stored.
            - `too-early`: the lookup found nothing, but the request may still arrive. Call again at `retry_at`.
            - `restored`: the journal was restored, and may have lost the record of an attempt.
            - `owner-silent`: the process that started the attempt does not respond, but may still be running.
            - `uncertain`: only an operator can find out whether the effect happened.
        record: The effect's `EffectRecord`, if it has one.
        error: The exception from this call as `Type: text`. The record's error may be from an earlier call.
        advice: Text that replaces the standard message for `reason`.
        retry_at: When a lookup that finds nothing can be trusted (see `grace`), in nanoseconds since the Unix epoch, if
            known.
    """

    def __init__(
        self,
        key: Key,
        reason: str,
        record: Any = None,
        error: str | None = None,
        advice: str | None = None,
        retry_at: int | None = None,
    ) -> None:
        super().__init__(key, reason, record, error, advice, retry_at)
        self.reason = reason
        self.record = record
        self.error = error
        self.advice = advice
        self.retry_at = retry_at

    def __str__(self) -> str:
        summary = f"effect {self.key!r} is unresolved ({self.reason})"
        if self.advice is not None:
            return f"{summary}: {self.advice}"
        explanation, next_step = _UNRESOLVED.get(self.reason, (_UNKNOWN, None))
        if next_step is None:
            action = "retry" if _is_idempotent(self.record) else "reconcile"
            next_step = f"call again to {action} it, or record its outcome with resolve()"
        cause = f" ({self.error})" if self.error else ""
        return f"{summary}: {explanation}{cause}; {next_step}"


class EffectFailedError(_EffectError):
    """Raised when an effect or step has failed.

    In a job: the effect or step failed for good, for example with a `permanent` exception. The handler can catch this
    error and do something else. Every replay raises the same error, so it has no `__cause__`. If you need the details
    of a failure, catch the original exception inside the effect and return a value.

    Outside a job: the effect did not happen, or the function raised a `permanent` exception. It can also mean that an
    idempotent effect failed earlier and was not retried.

    Attributes:
        reason: The exception that the function raised, as `Type: text`.
        is_final: Always true in a job.
        record: The effect's `EffectRecord`, if it has one. It is `None` in a job.
        has_happened: True in the rare case that the call succeeded after the effect had been recorded as failed.
            Resolve such an effect as `Accepted`, or the next call repeats it.
    """

    def __init__(
        self, key: Key, reason: str, record: Any = None, has_happened: bool = False, is_final: bool = False
    ) -> None:
        super().__init__(key, reason, record, has_happened, is_final)
        self.is_final = is_final
        self.reason = reason
        self.record = record
        self.has_happened = has_happened

    @property
    def error_type(self) -> str | None:
        """The name of the class that the function raised, such as `"CardError"`, or `None` if that is unknown."""
        name = (self.reason or "").partition(":")[0]
        return name if name.isidentifier() else None

    def __str__(self) -> str:
        if self.is_final:
            return f"{self.key!r} failed: {self.reason}"
        if self.has_happened:
            return (
                f"effect {self.key!r} succeeded after it was recorded as failed ({self.reason}); "
                "call resolve() with Accepted, or the next call will repeat it"
            )
        if getattr(self.record, "reason", None) == "permanent":
            return f"effect {self.key!r} failed permanently: {self.reason}; resolve it as NotPerformed to allow a retry"
        option = " with retry_failed=True" if _is_idempotent(self.record) else ""
        return f"effect {self.key!r} failed: {self.reason}; call again{option} to retry it"


def _is_idempotent(record: object) -> bool:
    return getattr(record, "guarantee", None) == "idempotent"


class EffectConflictError(_EffectError):
    """Raised when a call does not match what the journal has recorded for the effect's key.

    Usually the key was reused with different arguments, or with both `Journal.effect` and `Journal.run_effect`.
    `resolve` also raises it if the effect is already recorded as having happened, or has changed since you read it.
    """

    def __init__(self, key: Key, reason: str, record: Any = None) -> None:
        super().__init__(key, reason, record)
        self.reason = reason
        self.record = record

    def __str__(self) -> str:
        return f"effect {self.key!r}: {self.reason}"


class EffectPrunedError(_EffectError):
    """Raised when an effect or step has already run, but its result has been deleted. It does not run again.

    Results are deleted by the app's `retention`, by `Admin.erase` and by `Journal.prune_effects`.
    """

    def __init__(self, key: Key, position: int) -> None:
        super().__init__(key, position)
        self.position = position

    def __str__(self) -> str:
        return (
            f"effect {self.key!r} has already run, but its result was pruned (position {self.position}); "
            "look it up at the recipient, or call clear_effect() to let it run a second time"
        )


class EffectInFlightError(_EffectError):
    """Raised when the effect is still running in this or another process. `host` is set only on PostgreSQL.

    If that process has stopped responding but may still be running, `silent_owner` is its ID. Once you are sure that it
    has ended, pass the ID to `journal owners retire`.
    """

    def __init__(
        self, key: Key, pid: int, record: Any = None, host: str | None = None, silent_owner: str | None = None
    ) -> None:
        super().__init__(key, pid, record, host, silent_owner)
        self.host = host
        self.pid = pid
        self.record = record
        self.silent_owner = silent_owner

    def __str__(self) -> str:
        process = f"process {self.pid} on {self.host}" if self.host else f"process {self.pid}"
        if self.silent_owner:
            return (
                f"effect {self.key!r} may still be in flight in {process}, which sends no heartbeats; make sure that "
                f"the process has ended, and declare that with `journal owners retire {self.silent_owner}`"
            )
        return (
            f"effect {self.key!r} is in flight in {process}; "
            "call again after it finishes, from outside its own run or reconcile"
        )


class EffectUncertainError(_EffectError):
    """Raised by an `App` effect that may or may not have happened, and so is not repeated.

    Check with the provider, and record the answer with `journal resolve`. `record` is the effect's `EffectRecord`.
    """

    def __init__(self, key: Key, record: Any = None) -> None:
        super().__init__(key, record)
        self.record = record

    def __str__(self) -> str:
        cause = f" after {self.record.error}" if self.record and self.record.error else ""
        return f"effect {self.key!r} is uncertain{cause}: {'; '.join(map(str, _UNRESOLVED['uncertain']))}"


class LimitExceededError(JournalError):
    """Raised when an effect or step that was called outside a job could not start within `wait_timeout`.

    It was held back by a full limit, by a `RetryAfter` or by an operator's pause. In a job, the call would keep
    waiting.

    Attributes:
        name: The name of the limit. For a function without limits and for a pause, it is that of the function.
        retry_at: When there may be room, in nanoseconds since the epoch, or `None` if that is unknown.
    """

    def __init__(self, name: str, retry_at: int | None = None) -> None:
        super().__init__(name, retry_at)
        self.name = name
        self.retry_at = retry_at

    def __str__(self) -> str:
        return (
            f"{self.name!r} is at its limit or paused, so the call did not start; "
            "call again later, or make the call in a job, which waits for as long as it takes"
        )


class WaitTimeoutError(JournalError):
    """Raised when `App.wait_for` expires and has no default."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.name = name

    def __str__(self) -> str:
        return f"event {self.name!r} was not delivered in time; catch this error or pass default= to continue"


class _JobError(JournalError):
    def __init__(self, handler: str, job_id: str, reason: str | None = None, error: str | None = None) -> None:
        super().__init__(handler, job_id, reason, error)
        self.handler = handler
        self.id = job_id
        self.reason = reason
        self.error = error


class JobNotFoundError(_JobError):
    """Raised when a handler has no job with the given `id`. `reason` is `expired` if retention has deleted the job."""

    def __str__(self) -> str:
        if self.reason == "expired":
            return (
                f"job {self.id!r} of handler {self.handler!r} has finished and was deleted after the retention period; "
                "it does not run again, so use a new id for new work"
            )
        return (
            f"handler {self.handler!r} has no job {self.id!r}; check the id, that the submission has been committed, "
            "and that the handler is not retired"
        )


class JobConflictError(_JobError):
    """Raised when the job's state does not allow a request, such as erasing an unfinished job.

    `Admin` also raises it if you pass `expected_position` and the job has changed since you read it.
    """

    def __str__(self) -> str:
        return f"job {self.id!r} of handler {self.handler!r}: {self.reason}"


class JobParkedError(_JobError):
    """Raised by `Job.result` when the job needs an operator. `reason` and `error` are those of `JobInfo`."""

    def __str__(self) -> str:
        fix = "" if self.reason == "uncertain" else "; fix the cause and retry the job, or cancel it"
        return f"job {self.id!r} of handler {self.handler!r} is parked ({self.reason}): {self.error}{fix}"


class JobCancelledError(_JobError):
    """Raised by `Job.result` when the job was cancelled."""

    def __str__(self) -> str:
        return f"job {self.id!r} of handler {self.handler!r} was cancelled{f': {self.reason}' if self.reason else ''}"


class CorruptRecordError(JournalError):
    """Raised when a stored record is corrupt. A corrupt record never counts as an effect that did not run.

    It is also raised if a stream's state cannot be computed because its old operations were deleted. `advice` then
    gives the next step.
    """

    def __init__(
        self,
        position: int | None,
        reason: str,
        key: Key | None = None,
        stream: str | None = None,
        advice: str | None = None,
    ) -> None:
        super().__init__(position, reason, key, stream, advice)
        self.position = position
        self.reason = reason
        self.key = key
        self.stream = stream
        self.advice = advice

    def __str__(self) -> str:
        if self.advice is not None:
            return f"stream {self.stream!r}: {self.reason}; {self.advice}"
        record = "record" if self.position is None else f"record at position {self.position}"
        if self.stream is not None:
            record += f" of stream {self.stream!r}"
        elif self.key is not None:
            record += f" of effect {self.key!r}"
        return f"{record} is corrupt: {self.reason}; run verify and restore from a backup"


class _HandleError(JournalError):
    def __init__(self, path: str, *args: object) -> None:
        self.path = mask_credentials(path) if "://" in path else path
        super().__init__(self.path, *args)


class JournalFullError(_HandleError):
    """Raised when the disk is full or the journal has reached `max_size`. The journal stays readable."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(path, reason)
        self.reason = reason

    def __str__(self) -> str:
        return f"journal {self.path!r} is full: {self.reason}; nothing was written; free some space and retry"


class JournalLockedError(_HandleError):
    """Raised when the journal is already open in this process."""

    def __init__(self, path: str, pid: int) -> None:
        super().__init__(path, pid)
        self.pid = pid

    def __str__(self) -> str:
        return (
            f"journal {self.path!r} is already open in this process ({self.pid}); share that handle or close it first"
        )


class JournalClosedError(_HandleError):
    """Raised when a journal is used after it was closed."""

    def __init__(self, path: str, reason: str = "it was closed") -> None:
        super().__init__(path, reason)
        self.reason = reason

    def __str__(self) -> str:
        return f"cannot use this handle of journal {self.path!r}: {self.reason}; open the journal again"


class JournalForkedError(_HandleError):
    """Raised when a forked child uses a journal object that its parent opened. `pid` identifies the parent."""

    def __init__(self, path: str, pid: int) -> None:
        super().__init__(path, pid)
        self.pid = pid

    def __str__(self) -> str:
        return f"journal {self.path!r} was opened by process {self.pid} before a fork; open it again in this process"


class JournalReadonlyError(_HandleError):
    """Raised on an attempt to write to a journal that was opened with `readonly=True`."""

    def __str__(self) -> str:
        return f"journal {self.path!r} is open read-only; open it without readonly=True to write"


class JournalBusyError(_HandleError):
    """Raised when another process holds a lock that the call needs. `pid` identifies that process, if known."""

    def __init__(
        self,
        path: str,
        pid: int | None,
        reason: str = "the writer lock is held",
        advice: str = "check for a suspended process, then retry",
    ) -> None:
        super().__init__(path, pid, reason, advice)
        self.pid = pid
        self.reason = reason
        self.advice = advice

    def __str__(self) -> str:
        holder = "" if self.pid is None else f" by process {self.pid}"
        return f"journal {self.path!r} is busy: {self.reason}{holder}; nothing was written; {self.advice}"


class UnsupportedFormatError(_HandleError):
    """Raised when the path does not contain a journal that this version can read. The files are left unchanged.

    `found` is the number of the unsupported format, or a description of the contents. `journal migrate` upgrades
    a journal in the format of an earlier release.
    """

    def __init__(self, path: str, found: int | str, supported: int | str) -> None:
        super().__init__(path, found, supported)
        self.found = found
        self.supported = supported

    def __str__(self) -> str:
        found = f"format {self.found}" if isinstance(self.found, int) else self.found
        advice = "check the path and the version of effect-journal"
        if isinstance(self.supported, int) and self.found in range(OLDEST_FORMAT_VERSION, self.supported):
            advice = "stop every process that uses it, and run `journal migrate`"
        return f"cannot open {self.path!r}: expected a journal of format {self.supported}, found {found}; {advice}"


class UnsupportedFilesystemError(_HandleError):
    """Raised when the path is on a network file system, where file locks are unreliable."""

    def __init__(self, path: str, filesystem: str) -> None:
        super().__init__(path, filesystem)
        self.filesystem = filesystem

    def __str__(self) -> str:
        return (
            f"journal {self.path!r} is on a network file system ({self.filesystem}), where file locks are unreliable; "
            "move it to a local disk"
        )


class CommitFailedError(_HandleError):
    """Raised when a commit fails with a storage error. No part of the commit is recorded."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(path, reason)
        self.reason = reason

    def __str__(self) -> str:
        return f"cannot commit to journal {self.path!r}: {self.reason}; check the disk and open the journal again"


_CHECK_THE_SERVER: Final = "check the server, then retry"


class JournalUnavailableError(_HandleError):
    """Raised when the PostgreSQL server cannot be reached or used. The journal reconnects on its next call.

    If `may_have_committed` is true, a write was sent but not confirmed. Repeating the call with the same `op_id` or key
    is safe. An effect never runs unless the server has confirmed the commit of its intent.

    Opening the source of a finished `journal move`, or the destination of an unfinished one, raises it too.
    """

    def __init__(
        self, path: str, reason: str, may_have_committed: bool = False, advice: str = _CHECK_THE_SERVER
    ) -> None:
        super().__init__(path, reason, may_have_committed, advice)
        self.reason = reason
        self.may_have_committed = may_have_committed
        self.advice = advice

    @property
    def is_temporary(self) -> bool:
        """Whether the cause can end by itself, unlike a wrong setting of the server or a move."""
        return self.advice == _CHECK_THE_SERVER

    def __str__(self) -> str:
        result = "the write may have been committed; " if self.may_have_committed else ""
        return f"journal {self.path!r} is unavailable: {self.reason}; {result}{self.advice}"


def error_text(error: BaseException, redact: Callable[[str], str] | None = None) -> str:
    """Format an exception as `Type: text` for a record, a log event or another error's message.

    The text passes through `mask_credentials` and then `redact`. If `redact` raises or does not return a string, the
    result is only the type. The result has at most `TEXT_CHARS_MAX` characters and can be encoded as UTF-8.
    """
    name = type(error).__name__
    text = mask_credentials(_safe_str(error)[: 32 * TEXT_CHARS_MAX])  # Bounds the time for a huge text.
    if any(type(one).__module__.startswith("journal.") for one in (error, error.__cause__)):
        # The path of a rejected value is for the caller only, because its map keys may be content.
        text = re.sub(r"\$(?:\.[\w-]+|\[[\d.]+\])+", lambda path: re.sub(r"\.[\w-]+", "[...]", path[0]), text)
    if redact is not None:
        try:
            text = str.__str__(redact(text))
        except Exception:  # noqa: BLE001 - a faulty callback must not prevent an outcome from being recorded
            text = ""
    # Truncate last, because the patterns might not match a truncated credential.
    return (f"{name}: {text}" if text else name).encode("utf-8", "backslashreplace").decode()[:TEXT_CHARS_MAX]


def traceback_text(error: BaseException, redact: Callable[[str], str] | None = None) -> str:
    """Format an exception with its frames and its causes, in Python's layout, for a record or a log event.

    Each message is an `error_text`. Source lines, local values and the frames of this library are left out. Beyond
    `TRACEBACK_CHARS_MAX` characters, the middle is cut.
    """
    text = "\n".join(_format_chain(error, redact, set())).encode("utf-8", "backslashreplace").decode()
    if len(text) <= TRACEBACK_CHARS_MAX:
        return text
    cut = "\n  [...]\n"
    half = (TRACEBACK_CHARS_MAX - len(cut)) // 2
    return text[:half] + cut + text[-half:]


def _format_chain(error: BaseException, redact: Callable[[str], str] | None, seen: set[int]) -> list[str]:
    if id(error) in seen or len(seen) >= _CHAINED_ERRORS_MAX:
        return []
    seen.add(id(error))
    lines = []
    context = None if error.__suppress_context__ else error.__context__
    if error.__cause__ is not None and (earlier := _format_chain(error.__cause__, redact, seen)):
        lines += [*earlier, "", "The above exception was the direct cause of the following exception:", ""]
    elif isinstance(context, Exception) and (earlier := _format_chain(context, redact, seen)):
        lines += [*earlier, "", "During handling of the above exception, another exception occurred:", ""]
    lines.append("Traceback (most recent call last):")
    for frame, line in traceback.walk_tb(error.__traceback__):
        if not frame.f_code.co_filename.startswith(_LIBRARY_DIRECTORY):
            lines.append(f'  File "{frame.f_code.co_filename}", line {line}, in {frame.f_code.co_name}')
    lines.append(error_text(error, redact))
    for member in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
        lines += [f"  | {line}" for line in _format_chain(member, redact, seen)]
    return lines


def mark_misuse(error: E) -> E:
    """Mark an exception as a misuse of this library that no retry can cure, and return it. It parks a job at once."""
    vars(error)[_MISUSE] = True
    return error


def is_misuse(error: BaseException) -> bool:
    """Return whether `mark_misuse` was called for an exception."""
    return _MISUSE in vars(error)


def mark_escaped(error: E) -> E:
    """Note that a call of an effect or step is raising an exception to its caller, and return the exception."""
    vars(error)[_ESCAPED_AT] = time.perf_counter()
    return error


def unmark_if_older(error: BaseException, started: float) -> None:
    """Undo a `mark_escaped` from before `started`, by `time.perf_counter`. An exception object can be raised again."""
    if vars(error).get(_ESCAPED_AT, started) < started:
        vars(error).pop(_ESCAPED_AT, None)


def is_nested(error: BaseException) -> bool:
    """Return whether an exception from `run` or `reconcile` came out of an effect or step that the function called.

    It then proves nothing about the outer effect, which may have acted before that call.
    """
    return _ESCAPED_AT in vars(error)


def is_negative_answer(error: BaseException) -> bool:
    """Return whether an exception from `reconcile` reports that the effect did not happen."""
    return isinstance(error, NotPerformed) and not isinstance(error, RetryAfter) and not is_nested(error)


_AFTER_ACTION: Final = "_journal_after_action"


def mark_after_action(error: BaseException) -> None:
    """Mark an exception as raised by an effect that had already acted."""
    vars(error)[_AFTER_ACTION] = True


def is_after_action(error: BaseException) -> bool:
    """Return whether `mark_after_action` was called for an exception."""
    return _AFTER_ACTION in vars(error)


_ASSIGNMENT: Final = r"""(?:\\?["'])?[ ]?[=:][ ]*+"""
_QUOTED: Final = r"""b?"(?:\\.|[^"\\\n])*+"?|b?'(?:\\.|[^'\\\n])*+'?|\\"[^"\n]*+"?"""
_CREDENTIALS: Final = (
    r"(-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----)(?s:.*?)(?=-----END|\Z)",
    # A URL's password may contain an unescaped "@" or "/". Digits followed by "/" are a port.
    r"(://[^\s:/]*+:)(?!\d{1,5}/)(?:(?!://)\S)*(?=@)",
    r"(://)[\w-]{20,}+(?=[:@](?!\d))",
    rf"""(?i)((?:authorization|cookie){_ASSIGNMENT})(?:{_QUOTED}|[^\r\n]++)""",
    rf"""(?i)(["'](?:authorization|x-api-key)["'],[ ]?)(?:{_QUOTED})""",  # headers as a list of pairs
    r"(\b(?:[Bb]earer|Basic)[ ]++)(?![a-z]{1,15}(?:[\s.,]|$))[\w.~+/=-]++",
    (
        r"(?i)((?:pass(?:word|wd|phrase)|pwd|secret|token|signature|credential|(?:api|access|account|private|secret)[-_ ]?key"
        rf"""|[?&](?:key|sig)){_ASSIGNMENT})(?:{_QUOTED}|[^\s&]++)"""
    ),
    # Prefixes of Stripe, OpenAI, Anthropic, GitHub, GitLab, Slack, AWS, Google and SendGrid keys, and of JWTs.
    r"(\b(?:[sr]k_(?:live|test)_|whsec_|gh[opsur]_|github_pat_|glpat-|xox[abprs]-))[\w-]++",
    r"(\b(?:sk-|AKIA|ASIA|AIza|SG\.|eyJ))[\w.-]{16,}+",
    r"(hooks\.slack\.com/services/|api\.telegram\.org/bot)[\w:/-]++",
)
"""Patterns for credentials. Group 1 of each match is kept, and the rest is masked.

To keep the running time linear, a pattern must not fail after scanning past the next place at which it could start.
"""


def mask_credentials(text: str) -> str:
    """Replace common forms of credentials with `***`, in linear time.

    This covers passwords in URLs, authorization and cookie headers, values of names such as `password` or `api_key`,
    private keys, and tokens with well-known prefixes. It cannot recognize every secret.
    """
    for pattern in _CREDENTIALS:  # compiled on first use, to keep the import fast
        text = re.sub(pattern, r"\1***", text)
    return text


def _safe_str(value: object) -> str:
    try:
        return str.__str__(str(value))
    except Exception:  # noqa: BLE001 - an application's __str__ may raise anything
        return "<str() failed>"

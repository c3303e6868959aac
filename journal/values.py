"""Immutable result types. All timestamps are in nanoseconds since the Unix epoch."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, NoReturn, TypeVar
from uuid import UUID

import msgspec

from journal.errors import StoredKey

T = TypeVar("T")
if TYPE_CHECKING:
    import typing_extensions  # typing.TypeVar accepts a default only from Python 3.13

    Operation = typing_extensions.TypeVar("Operation", default=Any)
else:
    Operation = TypeVar("Operation")


class Cursor(int):
    """An integer that marks how far a reader has got in the journal.

    The journal numbers its records from 1, and such a number is called a position. A cursor is the position of the last
    record that was handled, or 0 at the start.
    """

    __slots__ = ()

    def __repr__(self) -> str:
        return f"Cursor({int(self)})"

    __str__ = int.__repr__


class _Response:
    """Lets a FastAPI route return a struct. FastAPI calls `vars`, or uses pydantic if the route has a return type."""

    __slots__ = ()

    @property
    def __dict__(self) -> Any:  # type: ignore[override]  # read-only, because the structs are frozen
        return _without_structs(self)

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: Any) -> Any:
        return {"type": "any", "serialization": {"type": "function-plain", "function": _without_structs}}


def _without_structs(value: Any) -> Any:
    """Replace structs with dicts at every depth. Unlike `msgspec.to_builtins`, keep models and all field names."""
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.asdict(value)
    if type(value) is dict:
        return {name: _without_structs(item) for name, item in value.items()}
    return type(value)(map(_without_structs, value)) if type(value) in (list, tuple) else value


class Committed(msgspec.Struct, _Response, Generic[Operation], frozen=True, array_like=True):
    """A stored operation (an event), as `Journal.append` and `Journal.read` return it.

    Attributes:
        sequence: The operation's number in its stream, starting at 1.
        position: The operation's number among all records of the journal, starting at 1.
        at: The time of the commit, in nanoseconds since the Unix epoch.
        operation: The payload, decoded from its stored form.
        repeated: True if this operation had already been appended. The other fields then describe the original commit.
        epoch: Starts at 1 and increases with each `reset` of the stream.
    """

    stream: str
    sequence: int
    position: int
    op_id: str
    actor: str
    at: int
    operation: Operation
    repeated: bool = False
    epoch: int = 1

    def effect_key(self, action: str, *subject: str | int | UUID) -> tuple[str | int, ...]:
        """Return a key for an effect that this operation causes, such as `committed.effect_key("receipt")`.

        Add `subject` to tell several effects of one action apart. The key is
        `(stream, epoch, op_id, action, *subject)`. `Journal.reset` increases the epoch, so an `op_id` that is reused
        after a reset gets new effects.

        Raises:
            TypeError: A part is not a `str`, an `int` or a `UUID`.
        """
        key: tuple[Any, ...] = (self.stream, self.epoch, self.op_id)
        if type(action) is str and (not subject or (len(subject) == 1 and type(subject[0]) in (str, int))):
            return key + (action,) + subject  # noqa: RUF005 - faster than unpacking
        parts: tuple[object, ...] = (action, *subject)
        for part in parts:
            if isinstance(part, (str, int)) and type(part) is not bool:
                key += (part,)
            elif isinstance(part, UUID):
                key += (str(part),)
            else:
                raise TypeError(
                    f"key part must be a str, an int or a UUID, not {type(part).__name__}; convert it to one"
                )
        return key


class AlreadyCommitted(msgspec.Struct, _Response, frozen=True, repr_omit_defaults=True):
    """The result of `Journal.append` for a repeated `op_id` whose original operation has since been deleted.

    Nothing was written. It is like `Committed`, but has no `operation`, because `Journal.compact` or the app's
    `retention` has deleted that to save space.
    """

    stream: str
    sequence: int
    position: int
    op_id: str
    actor: str
    epoch: int = 1

    @property
    def repeated(self) -> bool:
        """Always true, because only a repeated append has this result."""
        return True

    def effect_key(self, action: str, *subject: str | int | UUID) -> tuple[str | int, ...]:
        """Return the key that `Committed.effect_key` returned for the original operation."""
        return Committed.effect_key(self, action, *subject)  # type: ignore[arg-type]  # has the fields that it reads


class Envelope(msgspec.Struct, Generic[Operation], frozen=True):
    """An operation together with its ID, actor and time, for a `Reducer` that needs those to compute the state.

    The reducer's `apply` receives it if you pass `envelope=True`. The fields are those of `Committed`, and are the same
    each time the state is computed. There is no `position`, because that is assigned only after `apply` has accepted
    the operation.
    """

    operation: Operation
    sequence: int
    op_id: str
    actor: str
    at: int


class Loaded(msgspec.Struct, _Response, Generic[T], frozen=True):
    """The result of `Journal.load`: the state that was computed from a stream's operations.

    `sequence` is the number of the last operation in the stream, and `cursor` is its number in the whole journal. Both
    are 0 for an empty stream.
    """

    state: T
    cursor: Cursor
    sequence: int


class SavedCursor(msgspec.Struct, _Response, frozen=True):
    """A bookmark that records how far a reader has got, saved with `Journal.save_cursor`.

    `stream` is `None` if it applies to all streams, and `at` is the time it was saved.
    """

    name: str
    cursor: Cursor
    stream: str | None
    at: int


class Accepted(msgspec.Struct, _Response, Generic[T], frozen=True):
    """The outcome of an effect that happened.

    Attributes:
        proof: The effect's result, such as the provider's message ID.
        via: Where the result came from: the effect itself (`run`), a lookup (`reconcile`) or an operator (`resolve`).
    """

    proof: T
    via: str = "resolve"


class Uncertain(msgspec.Struct, _Response, frozen=True):
    """The outcome of an effect that may or may not have happened. Only an operator can let it run again.

    Testing its truth value raises `TypeError`, so that `if outcome:` cannot mistake it for success.
    """

    def __bool__(self) -> NoReturn:
        raise TypeError(
            "an uncertain outcome has no truth value; use isinstance(outcome, Accepted) to test for success"
        )


class Found(msgspec.Struct, _Response, Generic[T], frozen=True):
    """Wraps a result, so that an empty one cannot be mistaken for "not found".

    If a `reconcile` lookup finds an effect whose result is `None`, a boolean, zero or empty, it must return
    `Found(result)`. `Journal.step_result` wraps every result. The value is in `proof`.
    """

    proof: T


class EffectRecord(msgspec.Struct, _Response, frozen=True):
    """The current state of an effect.

    Attributes:
        guarantee: `at_most_once` or `idempotent`.
        phase: `intent` (started, with no outcome yet), `accepted` (it happened), `uncertain` or `failed`. See
            `Journal.unfinished` for corrupt records.
        attempts: The number of attempts. Each attempt starts by recording an intent.
        first_at: The time of the first intent, in nanoseconds since the Unix epoch.
        proof: The effect's result as plain JSON, if it happened.
        via: The source of the outcome: `run`, `reconcile` or `resolve`.
        reason: Why the effect failed, why an attempt ended without an outcome, or why an operator resolved it.
        error: The exception that ended the last attempt, as `Type: text`.
        owner: The ID of the open journal object that started the last attempt.
        position: A number that grows with each change of the effect. Pass it to `resolve` as `expected_position`.
    """

    key: StoredKey
    guarantee: str
    phase: str
    attempts: int
    first_at: int
    last_at: int
    proof: Any
    via: str | None
    reason: str | None
    error: str | None
    owner: str
    position: int


class EffectEvent(msgspec.Struct, _Response, frozen=True):
    """An event in an effect's history.

    `phase` is `intent`, `accepted`, `uncertain`, `failed`, `released` (the attempt ended without an outcome),
    `cleared` (by `Journal.clear_effect`) or `late` (on PostgreSQL, an outcome that arrived after another was recorded).
    `at` is in nanoseconds since the Unix epoch. See `EffectRecord` for the other fields.
    """

    position: int
    at: int
    key: StoredKey
    phase: str
    attempt: int
    guarantee: str
    via: str | None
    proof: Any
    reason: str | None
    error: str | None
    owner: str


class LogEntry(msgspec.Struct, _Response, frozen=True):
    """One raw record of the journal, such as an operation or a change of an effect, as `Journal.log` yields it.

    Attributes:
        kind: `operation`, `durability/effect`, `durability/step`, `compaction`, `reset`, `replica`, `pruned` or
            `corrupt`. `App` adds `durability/job`, `durability/park`, `durability/call` and `durability/event`, and
            retention adds `tombstones`.
        at: The time of the commit, in nanoseconds since the Unix epoch.
        fields: The record's other fields, named as in `Committed` and `EffectEvent`. The values are plain JSON, except
            for tuple keys. A compacted operation has no `operation` field. An erased record has an `erased` field.
    """

    position: int
    kind: str
    at: int
    fields: dict[str, Any]


class JobInfo(msgspec.Struct, _Response, frozen=True):
    """The state of a job. Times are in nanoseconds since the Unix epoch.

    A FastAPI route can return it, like the other result types. For other frameworks, `vars(info)` returns a dict.

    Attributes:
        status: `pending`, `running`, `waiting`, `parked`, `completed` or `cancelled`.
        reason: If parked: `uncertain`, `retries-exhausted`, `failed`, `conflict`, `invalid-operation`, `code-changed`
            or `diverged`. If waiting: `sleep`, `event`, `job`, `delay`, `limit`, `paused`, `retry`, `grace`, `in-flight`,
            `restored` or `storage-error`. If pending: `limit` while the handler's limit for its `by` value is full.
            If cancelled: the argument of `cancel`. After erasure: `erased`.
        error: The exception that stopped the handler's last run, as `Type: text`.
        result: The return value of a completed job. It is plain JSON if the handler's type is unknown or has changed.
        due_at: When a waiting job resumes, if that depends on the time.
        key: The key of the effect on which the job is waiting or parked.
        wait: The name of the sleep, event or limit that the job is waiting for. For a job, it is `<handler>/<id>`.
        failures: The attempts counted against the handler's `retry`.
        operation_position: The number of the journal record that holds the submitted value.
        position: A number that grows with each change of the job, starting at 0. `Admin` takes it as
            `expected_position`.
        labels: The result of the handler's `labels` function.
        parent: The handler and the ID of the job that submitted this one, or `None`.
        worker: `<host>:<process ID>` while the job is running, and otherwise `None`.
    """

    handler: str
    id: str
    status: str
    reason: str | None
    error: str | None
    result: Any
    due_at: int | None
    key: StoredKey | None
    wait: str | None
    failures: int
    stream: str
    epoch: int
    submitted_at: int
    updated_at: int
    operation_position: int
    position: int
    labels: dict[str, str] = {}
    parent: tuple[str, str] | None = None
    worker: str | None = None


class Recovered(msgspec.Struct, _Response, frozen=True):
    """The result of `App.recover`: how many jobs the call completed, left waiting or parked.

    Attributes:
        cursor: How far the journal is free of unfinished jobs. Every job whose `JobInfo.operation_position` is at most
            this number has finished.
    """

    cursor: Cursor
    completed: int
    waiting: int
    parked: int


class Restored(msgspec.Struct, _Response, frozen=True):
    """Describes a journal that is a backup or was restored from one.

    Attributes:
        incarnation: The ID of this copy, as 32 hexadecimal digits.
        head: The number of the last record in the backup. Later records of the original journal are missing.
        at: When the copy was made, in nanoseconds since the Unix epoch.
        confirmed_at: When `confirm_restored` was called, or `None`.
    """

    incarnation: str
    head: int
    at: int
    confirmed_at: int | None


class Finding(msgspec.Struct, _Response, frozen=True, omit_defaults=True, repr_omit_defaults=True):
    """A problem found by `verify`, `App.check` or `App.audit`.

    Attributes:
        table: The part of the journal that has the problem, such as `log`, `jobs`, `handlers` or `effects`.
        position: The position of the record, or `None` if the problem does not concern a single one.
        kind: For a job, the reason with which it would be parked, `raised`, or `stranded` if the code no longer
            has the wait that it is in. For an effect: `missing`, `duplicated`, `unknown` or `found`.
        handler: The handler that has the problem, or whose job with the ID `id` has it.
        key: The key of the effect, unless it is `unknown`.
        proofs: What the effect's audit function yielded for it.
    """

    table: str
    position: int | None
    problem: str
    kind: str | None = None
    handler: str | None = None
    id: str | None = None
    key: StoredKey | None = None
    proofs: tuple[Any, ...] = ()


class OutboxEntry(msgspec.Struct, _Response, frozen=True):
    """An operation that your own database transaction stored, and that the journal has not taken in yet.

    `Journal.enqueue` and `submit(..., connection=...)` put it in a table called the outbox. `Journal.outbox` lists it.

    Attributes:
        at: When it was enqueued, in nanoseconds since the Unix epoch.
        operation: Plain JSON, or `None` if it is nested too deeply to decode.
        reason: The error with which the journal rejected it, as `Type: text`, or `None` if it is waiting.
    """

    id: int
    stream: str
    op_id: str
    actor: str
    at: int
    operation: Any
    reason: str | None


class Stats(msgspec.Struct, _Response, frozen=True):
    """The number of records in a journal, its size, and statistics of its commits.

    Attributes:
        operations: All operations in the log, including those that were compacted or precede a `reset`. An
            operation that retention has deleted still counts while its ID is kept to detect repeats.
        effects: The effects that have a record.
        commits: The commits made through this journal object since it was opened.
        entries: The writes in those commits. `entries / commits` is the mean batch size.
        pruned: The effects removed by `prune_effects` or by retention, whose keys cannot run again.
        outbox_waiting: The enqueued operations that wait to be appended.
        outbox_refused: The enqueued operations that could not be appended.
    """

    journal_id: str
    format_version: int
    head: int
    operations: int
    streams: int
    effects: int
    unfinished: int
    uncertain: int
    steps: int
    cursors: int
    map_bytes: int
    used_bytes: int
    file_bytes: int
    commits: int
    entries: int
    pruned: int
    outbox_waiting: int
    outbox_refused: int

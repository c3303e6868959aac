"""`Journal`, the synchronous API."""

from __future__ import annotations

import os
import time
from collections.abc import (
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
)
from functools import partial
from itertools import chain
from types import SimpleNamespace
from typing import Any, Self, TypeVar, overload
from uuid import UUID

from journal import values
from journal._core import recover
from journal._core.effects import reading as effect_reading, steps
from journal._core.effects.protocol import new_call
from journal._core.log import append, cursors, outbox, reading as log_reading, snapshots
from journal._core.log.hooks import Reducer
from journal._core.maintenance import compaction, entries, pruning, resolution
from journal._core.requests import Steps
from journal._core.validation import check_bool
from journal._limits import MAP_BYTES_DEFAULT, RECONCILE_TIMEOUT_SECONDS, WAIT_TIMEOUT_SECONDS
from journal._records import AT_MOST_ONCE, IDEMPOTENT
from journal._runtime.attempts import Signal
from journal._runtime.handle import Handle, JournalBase
from journal._runtime.sync_driver import SyncDriver
from journal._store import Reader
from journal.errors import Key, NotPerformed
from recovery import Intent, Settled
from recovery.retry import Duration

T = TypeVar("T")


def open(  # noqa: A001 - used as journal.open
    path: str | os.PathLike[str],
    *,
    operation: Any = Any,
    state: Reducer | None = None,
    validate: Callable[[Any, Any], Any] | None = None,
    authorize: Callable[[str, Any, Any], bool | str] | None = None,
    upcast: Mapping[str | int, Callable[[Any], Any]] | None = None,
    readonly: bool = False,
    create: bool = True,
    map_size: int = MAP_BYTES_DEFAULT,
    max_size: int | None = None,
    wait_timeout: Duration = WAIT_TIMEOUT_SECONDS,
    clock: Callable[[], int] = time.time_ns,
    logger: Any = None,
    grace: Duration = 0,
    run_timeout: Duration | None = None,
    inline_reconcile: bool = False,
    enc_hook: Callable[[Any], Any] | None = None,
    dec_hook: Callable[[Any, Any], Any] | None = None,
    redact: Callable[[str], str] | None = None,
    schema: str | None = None,
    failover: str | None = None,
    connect: Callable[[], Any] | None = None,
) -> Journal:
    """Open a journal, creating it if its directory or PostgreSQL schema is missing or empty.

    A journal stores events, called operations, in named lists, called streams. It also records effects. For durable
    jobs, use `App`, which opens its own journal.

    Here and in the methods of `Journal`, a duration is a number of seconds or a `timedelta`.

    Args:
        path: A directory whose parent exists, a `postgresql://` URL (extra `postgres`), or ":memory:"
            for a new journal that is not durable.
        operation: The type of the operations: a msgspec, pydantic, dataclass or attrs type, or a union of them.
            By default, operations are plain JSON.
        state: A `Reducer` that computes each stream's state. Without it, `validate` and `authorize` receive `None` as
            the state.
        validate: Called with a new operation and the state before it. It raises to reject the operation.
        authorize: Called with the actor, operation and state. It returns `True` to allow the operation. To reject the
            operation, it returns `False` or a string with the reason.
        upcast: Maps the tag of each type that was removed from `operation` to a function that converts the stored JSON
            of that type to a newer form.
        readonly: Reject all writes.
        create: Create the journal if it does not exist.
        map_size: The initial size of the memory map, in bytes of address space. It grows automatically.
            Ignored on Windows.
        max_size: The maximum size of the memory map, and thus of the stored data, in bytes.
        wait_timeout: How long a call waits for another process or for the server. With 0, it does not wait.
        clock: Returns the time in nanoseconds since the epoch. On PostgreSQL, the default is the server's clock.
        logger: A structlog or standard logger. The default is the standard logger `journal`.
        grace: The default `grace` for `Journal.effect` and `Intent`.
        run_timeout: The default `run_timeout` for `Journal.effect` and `Intent`.
        inline_reconcile: Call `reconcile` in the same thread or task as `run`. The call then waits for `reconcile` even
            after `reconcile_timeout`.
        enc_hook: Converts a value of an unsupported type to a supported one, as in msgspec.
        dec_hook: Reverses `enc_hook`. It is called with the unsupported type and the stored value.
        redact: Removes secrets from an exception's text before it is stored or logged.
        schema: The PostgreSQL schema, which must hold nothing else. The default is the URL's `schema` parameter, or
            "journal".
        failover: How to treat the promotion of a PostgreSQL standby, which may lack recent commits. With "detect", no
            new effect runs until you call `confirm_restored`. Use "lossless" if only synchronous standbys are promoted,
            or "unchecked" if the server does not reveal its timeline. The default is the URL's `failover` parameter, or
            "detect".
        connect: Returns a new `psycopg.Connection`, for example with a fresh token. Set its `connect_timeout`. The URL
            then only provides `schema`, `failover` and the name in messages.

    Raises:
        FileNotFoundError: The parent directory does not exist, or there is no journal and `create` is false.
        PermissionError: The files cannot be opened, or the server rejects the role or its password.
        ImportError: `path` is a URL, and the `postgres` extra is not installed.
        JournalUnavailableError: The server is unreachable. Unless `readonly` is true, also raised if the server is a
            standby or has `fsync=off`.
        JournalLockedError: The journal is already open in this process.
        JournalBusyError: Another process kept creating or replacing the data file for `wait_timeout`, or a
            process in another PID namespace has the same PID.
        UnsupportedFormatError: The directory holds other files, another format or a corrupt data file.
        UnsupportedFilesystemError: The directory is on a network file system.
    """
    return Journal(Handle(SimpleNamespace(**locals())))


class Journal(JournalBase):
    """An open journal, created by `journal.open`. Threads may share it; a forked child must open its own.

    It stores events, called operations, in named lists, called streams. The operations of all streams and the records
    of effects form one log. A record's number in that log is its position.

    A write is durable when its method returns. Any write can raise `JournalFullError`, `JournalBusyError`,
    `CommitFailedError` or `JournalReadonlyError`. A write that raises one of these errors has changed nothing. On
    PostgreSQL, any call can raise `JournalUnavailableError`.
    """

    def __enter__(self) -> Self:
        self._handle.check()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Wait for running effects to finish, then close the journal. Closing twice is allowed.

        Raises:
            RuntimeError: It was called inside an effect, or by a signal handler that interrupted a journal call.
        """
        self._check_caller()
        self._handle.begin_close(is_blocking=True)
        self._handle.finish_close()

    def append(
        self,
        stream: str,
        operation: Any,
        *,
        op_id: str | UUID,
        actor: str = "",
        expected: int | None = None,
        replica: str | None = None,
    ) -> values.Committed | values.AlreadyCommitted:
        """Store an operation (an event) at the end of a stream, and return it as a `Committed`.

        It is safe to repeat the call with the same `op_id`, operation and actor. Nothing is written then, and the
        result is the first `Committed` with `repeated=True`. If `compact` has deleted the original, the result is
        `AlreadyCommitted`.

        Args:
            stream: The stream's name, 1 to 255 bytes of UTF-8.
            operation: A value of the journal's `operation` type, at most 16 MiB as JSON.
            op_id: The operation's identity in the stream, 1 to 4,096 bytes of UTF-8.
            actor: The user or service that appends it, at most 4,096 bytes of UTF-8.
            expected: Append only if the stream's last operation has this sequence number. Pass 0 to require an empty
                stream.
            replica: The name of the client, such as a device, that created the operation, 1 to 255 bytes of UTF-8. The
                first commit with this name binds it to `actor` in this stream. The binding is permanent, and survives
                `compact` and `reset`.

        Raises:
            InvalidOperationError: The operation cannot be stored, or `validate` or the reducer raised.
            OperationRefusedError: `authorize` rejected it, or `replica` is bound to another actor.
            IdentityConflictError: The `op_id` was committed with a different operation or actor.
            SequenceConflictError: The stream's sequence is not `expected`.
        """
        (result,) = self._run(
            append.append(self._ctx, self._handle.hooks, stream, [(op_id, operation)], actor, expected, replica=replica)
        )
        return result

    def append_all(
        self,
        stream: str,
        operations: Iterable[tuple[str | UUID, Any]],
        *,
        actor: str = "",
        expected: int | None = None,
        replica: str | None = None,
    ) -> list[values.Committed | values.AlreadyCommitted]:
        """Commit `(op_id, operation)` pairs atomically, and return a result for each. The rules of `append` apply."""
        return self._run(
            append.append(self._ctx, self._handle.hooks, stream, operations, actor, expected, replica=replica)
        )

    def enqueue(self, connection: Any, stream: str, operation: Any, *, op_id: str | UUID, actor: str = "") -> None:
        """Append an operation only if your own database transaction commits. PostgreSQL only.

        The operation is written in that transaction to a table called the outbox. Later, `drain` or a worker moves it
        into the journal. Only then is it checked by `validate`, `authorize` and the reducer, and for a reused `op_id`.

        `connection` is a psycopg connection, a SQLAlchemy `Connection` or `Session`, or a Django connection. It must be
        connected to the journal's database. The other arguments are those of `append`.

        This method takes no journal lock and works with `readonly=True`.

        Raises:
            TypeError: The journal is not on PostgreSQL, or `connection` has another type.
            ValueError: The connection is in autocommit mode outside a transaction.
            InvalidOperationError: The operation cannot be stored.
        """
        self._check_caller()
        entry = outbox.new_entry(self._ctx, self._handle.hooks.schema, stream, (op_id, operation), actor)
        self._handle.enqueue(connection, [entry])

    def drain(self) -> int:
        """Append the operations that `enqueue` stored in your own transactions, and return how many were new.

        Until then they wait in a table called the outbox. You rarely need this call, because `recover`, `wait` and
        workers make it for you.

        Each operation is checked as in `append`, with the `validate`, `authorize` and reducer of this `Journal` object.
        A rejected one stays in the table, and `outbox` lists it with the reason.
        """
        self._handle.check_writable()
        return self._run(outbox.drain(self._ctx, self._handle.hooks))

    def outbox(self) -> list[values.OutboxEntry]:
        """List the operations from `enqueue` or `submit(..., connection=...)` that are not in the journal yet.

        Each is either waiting or was rejected, as its `reason` shows. They are sorted by ID.
        """
        return self._read(outbox.list_entries)

    def retry_refused(self, entry_id: int) -> bool:
        """Give a rejected operation from `enqueue` another try, after you have fixed the cause.

        `enqueue` stores an operation in your own transaction, and the journal checks it only later. `outbox` lists
        those that failed the check, with the `id` to pass here. Return `False` if no rejected operation has this ID.
        """
        return self._run(outbox.resolve_refused(entry_id, retry=True))

    def discard_refused(self, entry_id: int) -> bool:
        """Delete an enqueued operation that the journal rejected, if you do not want to retry it.

        `enqueue` stores an operation in your own transaction, and the journal checks it only later. `outbox` lists
        those that failed the check, with the `id` to pass here. Return `False` if no rejected operation has this ID.
        """
        return self._run(outbox.resolve_refused(entry_id, retry=False))

    def read(
        self, stream: str | None = None, *, after: int = 0, limit: int | None = None
    ) -> Iterator[values.Committed]:
        """Yield the stored operations of one stream or of all, oldest first, up to `limit`.

        To continue an earlier read, pass the `position` of its last operation as `after`. Operations are read a page at
        a time, so some that are appended meanwhile may be included.

        Raises:
            InvalidCursorError: `after` is outside the log. This is raised at once, before iteration starts.
            CompactedCursorError: `compact` has deleted an operation that the read would include.
            InvalidOperationError: The next operation does not decode as the `operation` type.
            CorruptRecordError: The next operation is corrupt.
        """
        pages = log_reading.operation_pages(self._store, self._handle.hooks.schema, stream, after, limit)
        return self._iterate(pages, partial(log_reading.check_readable, stream=stream, cursor=after))

    def follow(self, stream: str | None = None, *, after: int) -> Iterator[values.Committed]:
        """Yield the stored operations like `read`, and then each new one as any process appends it.

        `after` is the `position` of the last operation that you handled, or 0 for all. The iteration ends when this
        journal is closed. New operations are found by polling, as in `wait`. The errors are those of `read`; after one,
        call `follow` again.
        """
        stream, after = log_reading.check_range(stream, after)
        self._read(log_reading.check_readable, stream, after)
        return self._follow(stream, after)

    def log(self, *, after: int = 0, limit: int | None = None) -> Iterator[values.LogEntry]:
        """Yield the journal's raw records, oldest first, for debugging or export.

        Unlike `read`, this includes the records of effects and jobs, and corrupt records. Values are plain JSON. It
        starts after the record whose `position` is `after`, and yields at most `limit`.

        Raises:
            InvalidCursorError: `after` is outside the log.
        """
        pages = entries.log_pages(self._store, after, limit)
        return self._iterate(pages, partial(log_reading.check_position, cursor=after))

    def load(self, stream: str) -> values.Loaded[Any]:
        """Return a stream's current state, such as a balance, computed from its operations.

        The `Reducer` that you passed to `journal.open` as `state` computes it. The result is a copy. An empty stream
        has the state that the reducer's `initial()` returns.

        Raises:
            TypeError: The journal was opened without `state`.
            InvalidOperationError: An operation cannot be decoded or applied.
            CorruptRecordError: A record is corrupt, or the stream is compacted and has no snapshot for this reducer.
        """
        return self._run(snapshots.load(self._handle.hooks, stream))

    def streams(self) -> list[str]:
        """Return the sorted names of all streams (named lists of operations), including those emptied by `reset`."""
        return self._read(log_reading.streams)

    def sequence(self, stream: str) -> int:
        """Return the number of a stream's last operation, counting from 1, or 0 if the stream is unknown or empty.

        Pass it to `append` as `expected` to detect another writer.
        """
        return self._read(log_reading.sequence, stream)

    def head(self) -> values.Cursor:
        """Return the number (position) of the journal's newest record, or 0 if it is empty.

        Pass it as `after` to `read`, `follow` or `wait` to see only what is written from now on.
        """
        return self._read(log_reading.head)

    def wait(self, after: int, timeout: Duration | None = None) -> values.Cursor:
        """Block until any process writes a new record, and return the number (position) of the newest one.

        A record is new if its number is greater than `after`, which usually comes from `head` or from the previous
        call. If `timeout` passes first, the newest number is returned anyway. The journal is polled at least ten times
        a second.

        Raises:
            InvalidCursorError: `after` is outside the log.
        """
        return self._run(log_reading.wait(self._ctx, self._handle.hooks, after, timeout))

    @overload
    def effect(
        self,
        key: Key,
        *,
        run: Callable[[], T],
        reconcile: Callable[[Signal], Any] | None = None,
        request: Any = None,
        returns: None = None,
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[T] | values.Uncertain: ...
    @overload
    def effect(
        self,
        key: Key,
        *,
        run: Callable[[], Any],
        reconcile: Callable[[Signal], Any] | None = None,
        request: Any = None,
        returns: type[T],
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[T] | values.Uncertain: ...
    @overload
    def effect(
        self,
        key: Key,
        *,
        run: Callable[[], Any],
        reconcile: Callable[[Signal], Any] | None = None,
        request: Any = None,
        returns: Any,
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[Any] | values.Uncertain: ...
    def effect(
        self,
        key: Key,
        *,
        run: Callable[[], Any],
        reconcile: Callable[[Signal], Any] | None = None,
        request: Any = None,
        returns: Any = None,
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[Any] | values.Uncertain:
        """Call `run` at most once for `key`, and return `Accepted(result)` or `Uncertain()`.

        The journal records an intent before it calls `run`. If the effect already has one of these outcomes, the call
        returns it. If an earlier attempt was interrupted, `reconcile` is called instead of `run`. Concurrent calls for
        one key share one run.

        Args:
            key: The effect's identity in the whole journal: a string, or a tuple of strings and integers.
            run: Performs the effect and returns a proof, such as the provider's ID, of at most 65,536 bytes as JSON. It
                raises `NotPerformed` if the effect certainly did not happen.
            reconcile: Looks the effect up at its provider. It returns the proof, returns `None` to make the effect
                uncertain, or raises `NotPerformed` to run it again. A boolean, zero or empty proof must be wrapped in
                `Found`. Without `reconcile`, an interrupted effect becomes uncertain.
            request: A value that describes the call, such as its arguments. A later call with the same key and a
                different `request` is rejected.
            returns: The type of the proof. By default it is plain JSON.
            reconcile_timeout: The time after which the answer of `reconcile` is ignored.
            grace: The time after the end of an attempt during which its request may still arrive. During that time, a
                proof from `reconcile` is recorded, but `None` or `NotPerformed` leaves the effect unresolved.
            run_timeout: Declares that `run` sends its request within this time after the intent, or never. The
                journal does not interrupt `run`.

        Raises:
            EffectUnresolvedError: There is no outcome yet. The error's `reason` gives the cause.
            EffectFailedError: `run` raised `NotPerformed`. The next call runs it again.
            EffectInFlightError: Another process was still running the effect after `wait_timeout`, or the effect called
                itself.
            EffectConflictError: The key was first used with a different `request`, or with `run_effect`.
            EffectPrunedError: The effect was accepted, but its result has been pruned.
            CorruptRecordError: The effect's record is corrupt.
        """
        self._check_caller()
        intent = Intent(key, run, reconcile, request, returns, reconcile_timeout, grace, run_timeout)
        call = new_call(self._ctx, intent, AT_MOST_ONCE)
        state = self._handle.reusable(call) or SyncDriver(self._handle).run(call.settle())
        outcome: values.Accepted[Any] | values.Uncertain = call.result(state)
        return outcome

    @overload
    def run_effect(
        self,
        key: Key,
        run: Callable[[], T],
        *,
        retry_failed: bool | Callable[[values.EffectRecord], bool] = True,
        request: Any = None,
        returns: None = None,
        idempotency_window: Duration | None = None,
    ) -> T: ...
    @overload
    def run_effect(
        self,
        key: Key,
        run: Callable[[], Any],
        *,
        retry_failed: bool | Callable[[values.EffectRecord], bool] = True,
        request: Any = None,
        returns: type[T],
        idempotency_window: Duration | None = None,
    ) -> T: ...
    @overload
    def run_effect(
        self,
        key: Key,
        run: Callable[[], Any],
        *,
        retry_failed: bool | Callable[[values.EffectRecord], bool] = True,
        request: Any = None,
        returns: Any,
        idempotency_window: Duration | None = None,
    ) -> Any: ...
    def run_effect(
        self,
        key: Key,
        run: Callable[[], Any],
        *,
        retry_failed: bool | Callable[[values.EffectRecord], bool] = True,
        request: Any = None,
        returns: Any = None,
        idempotency_window: Duration | None = None,
    ) -> Any:
        """Run an effect that is safe to repeat, because its provider deduplicates by key, and return its result.

        Once it has succeeded, later calls return the recorded result. An interrupted or failed effect runs again. An
        exception from `run` is recorded as `failed` and propagates; the effect may still have happened. The errors of
        `effect` can also occur.

        Args:
            key: As for `effect`. Send `current_attempt().idempotency_key` to the provider.
            run: Performs the effect and returns a result of at most 16 MiB as JSON.
            retry_failed: Whether a failed effect runs again. Pass a boolean, or a function that takes the
                `EffectRecord` and returns a boolean.
            request: As for `effect`.
            returns: As for `effect`.
            idempotency_window: How long after the first attempt the provider remembers the key. After that, an
                effect that may have happened becomes uncertain instead of running again.

        Raises:
            EffectFailedError: The effect failed before, and `retry_failed` is false.
            EffectUnresolvedError: The effect is uncertain, or its result could not be stored.
        """
        self._check_caller()
        intent = Intent(key, run, None, request, returns, idempotency_window=idempotency_window)
        call = new_call(self._ctx, intent, IDEMPOTENT, retry_failed=retry_failed)
        state = self._handle.reusable(call) or SyncDriver(self._handle).run(call.settle())
        return call.result(state)

    @overload
    def step(self, key: Key, body: Callable[[], T], *, returns: None = None) -> T: ...
    @overload
    def step(self, key: Key, body: Callable[[], Any], *, returns: type[T]) -> T: ...
    @overload
    def step(self, key: Key, body: Callable[[], Any], *, returns: Any) -> Any: ...
    def step(self, key: Key, body: Callable[[], Any], *, returns: Any = None) -> Any:
        """Return the recorded result of a computation, or call `body` and record its result.

        If `body` raises or the process crashes, nothing is recorded and the next call runs `body` again. `body` must
        therefore not change other systems. Steps and effects have separate keys.

        Raises:
            TypeError: The result cannot be stored, or the recorded result does not fit `returns`.
            EffectPrunedError: The result was pruned.
        """
        return self._run(steps.step(self._ctx, key, body, returns))

    @overload
    def step_result(self, key: Key, *, returns: type[T]) -> values.Found[T] | None: ...
    @overload
    def step_result(self, key: Key, *, returns: Any = None) -> values.Found[Any] | None: ...
    def step_result(self, key: Key, *, returns: Any = None) -> values.Found[Any] | None:
        """Return the result that `step` recorded for a key, without running or writing anything.

        The result is wrapped as `Found(result)`, and is in its `proof` field. If the step has not run or is still
        running, the call returns `None`.

        Raises:
            TypeError: The recorded result does not fit `returns`.
            EffectPrunedError: The result was pruned or erased.
        """
        return self._run(steps.step_result(self._ctx, key, returns))

    def record(self, key: Key) -> values.EffectRecord | None:
        """Return an effect's current state, or `None` if the key is unused or `clear_effect` has cleared it.

        Raises `EffectPrunedError` if retention or `prune_effects` has deleted the record.
        """
        return self._read(effect_reading.record, key)

    def history(self, key: Key) -> list[values.EffectEvent]:
        """Return all events of an effect, such as each attempt and its outcome, oldest first.

        Raises `EffectPrunedError` if retention or `prune_effects` has deleted them.
        """
        return self._read(effect_reading.history, key)

    def unfinished(self, *, prefix: Key | None = None) -> list[values.EffectRecord]:
        """Return the effects that failed or have an intent without an outcome, sorted by key.

        The cost is proportional to the number of these effects. An effect with a corrupt record is listed with its key,
        phase and position, and the reason "corrupt".

        Raises:
            CorruptRecordError: The key of a corrupt effect cannot be read.
        """
        return list(self._iterate(effect_reading.unfinished_pages(self._store, prefix)))

    def effects(
        self, *, phase: str | None = None, prefix: Key | None = None, after: Key | None = None, limit: int | None = None
    ) -> Iterator[values.EffectRecord]:
        """Yield effect records sorted by key: strings first, then tuples.

        If `prefix` is a tuple, it selects the tuple keys that start with the same elements.

        Raises:
            ValueError: `phase` is not "intent", "accepted", "uncertain" or "failed".
            CorruptRecordError: A corrupt record was skipped. This is raised after all others were yielded.
        """
        return self._iterate(effect_reading.effect_pages(self._store, phase, prefix, after, limit))

    def resolve(
        self,
        key: Key,
        outcome: values.Accepted[Any] | values.Uncertain | NotPerformed,
        *,
        expected_position: int,
        reason: str,
    ) -> None:
        """Record whether an uncertain or interrupted effect happened, after you have checked with the provider.

        If the effect is still running, the call that runs it returns the outcome that you record.

        Args:
            key: The effect's key.
            outcome: `Accepted(proof)` if the effect happened, `NotPerformed(why)` to allow another run, or
                `Uncertain()` to let recovery continue although the outcome is unknown.
            expected_position: The `EffectRecord.position` that the operator saw. The decision is rejected if the record
                has changed since.
            reason: Stored in the effect's history.

        Raises:
            EffectConflictError: The effect is unknown or accepted, or its record has changed.
            EffectInFlightError: The outcome is `NotPerformed`, and a live process is running the effect.
            EffectPrunedError: The effect was accepted, but its result has been pruned.
        """
        self._run(resolution.resolve(self._ctx, key, outcome, expected_position, reason))

    def clear_effect(self, key: Key, *, reason: str) -> None:
        """Mark an effect's key as unused, so that the next call runs the effect again, even if it has happened.

        This also works after `prune_effects` has deleted the effect's record. An unknown key is ignored.

        Raises:
            EffectInFlightError: The effect is running.
        """
        self._run(resolution.clear_effect(self._ctx, key, reason))

    def prune_effects(self, *, settled_before: int, keep: Callable[[values.EffectRecord], Any] | None = None) -> int:
        """Delete the records of old successful effects and steps to save space, and return their number.

        Their keys are remembered, so a later call with one raises `EffectPrunedError` and runs nothing. This takes
        several commits; if it is interrupted, call it again.

        Args:
            settled_before: Only results recorded before this time are removed. In nanoseconds since the Unix epoch.
            keep: Called with each effect's record. It returns true to keep the effect.
        """
        return self._run(pruning.prune_effects(self._ctx, settled_before, keep))

    def recover(
        self,
        from_cursor: int = 0,
        *,
        intents: Callable[[values.Committed], Iterable[Intent]],
        stream: str | None = None,
        on_unresolved: str | Callable[[Intent, values.EffectRecord | None], str] = "retry",
        on_uncertain: str | Callable[[Intent, values.EffectRecord], str] = "stop",
        on_orphaned: str = "stop",
        concurrency: int = 1,
        limit: int | None = None,
        progress: Callable[[values.Cursor, values.Cursor], Any] | None = None,
    ) -> Settled:
        """Run the outstanding effects of the operations after a cursor, and return the cursor for the next call.

        For each operation, `intents` lists the effects that it should cause. New effects run, interrupted ones are
        looked up, and finished ones are not repeated. An effect is called settled once it has happened or is uncertain.

        Recovery stops before the first operation that it cannot complete under the `on_*` policies below. An effect's
        failure is reported in the result's `stopped` and is not raised. Operations that are appended meanwhile are left
        for the next call.

        Args:
            from_cursor: The result of the previous call, or 0 to start at the beginning.
            intents: Returns an operation's effects, in order. It is called for up to 256 operations ahead, so it must
                depend only on the operation. A generator is resumed after each effect has settled, so it may use earlier
                results, at the cost of one more commit per effect.
            stream: Recover only this stream.
            on_unresolved: The policy for each effect that is not settled, including a new effect. "retry" runs or
                reconciles the effect. "skip" stops recovery. "pass" continues with the next operation, and leaves this
                effect and its operation's later effects undone. A function of `(intent, record)` can choose per effect.
            on_uncertain: The policy for an uncertain effect: "stop", "accept" to continue, or a function of
                `(intent, record)` that returns either.
            on_orphaned: The policy for an unfinished effect that `intents` no longer returns: "stop" or "ignore".
            concurrency: The number of operations that may run at once, each in a thread. The effects of one operation
                stay in order. If recovery stops at an operation, earlier operations finish and later ones start no more
                effects.
            limit: The maximum number of operations.
            progress: Called with the current cursor and the log's last position, at most ten times a second and once at
                the end.

        Raises:
            InvalidCursorError: `from_cursor` is outside the log.
            CompactedCursorError: An operation after it was compacted.
            Exception: Raised by `intents` or a policy. Recovery has completed the earlier operations.
        """
        return self._run(
            recover.recover(
                self._ctx,
                self._handle.hooks,
                from_cursor,
                intents=intents,
                stream=stream,
                on_unresolved=on_unresolved,
                on_uncertain=on_uncertain,
                on_orphaned=on_orphaned,
                concurrency=concurrency,
                limit=limit,
                progress=progress,
            )
        )

    def save_cursor(self, name: str, cursor: int, *, stream: str | None = None) -> None:
        """Save a cursor under a name, so that a reader can continue from there after a restart.

        The cursor is the `position` of the last operation that the reader has handled, or the result of `recover`.
        `compact` then refuses to delete the later operations. That protects only `stream` if it is given, and otherwise
        all streams.

        Raises:
            InvalidCursorError: The cursor is outside the log.
            CompactedCursorError: An operation after it was compacted.
        """
        self._run(cursors.save_cursor(self._ctx, name, cursor, stream))

    def cursor(self, name: str) -> values.Cursor:
        """Return the cursor that `save_cursor` stored under this name, or 0 (the beginning) if there is none."""
        return self._read(cursors.read_cursor, name)

    def cursors(self) -> list[values.SavedCursor]:
        """Return all cursors that `save_cursor` has stored, sorted by name."""
        return self._read(cursors.read_cursors)

    def delete_cursor(self, name: str) -> None:
        """Delete a cursor that `save_cursor` stored. An unknown name is ignored.

        Do this when its reader is gone, because the cursor keeps `compact` from deleting the operations after it.
        """
        self._run(cursors.delete_cursor(name))

    def compact(
        self,
        stream: str,
        through: int,
        *,
        past_cursors: Collection[str] = (),
        past_effects: Collection[Key] = (),
        past_state: bool = False,
    ) -> values.Cursor:
        """Delete a stream's old operations to save space, and return the `position` up to which they are now deleted.

        Each `op_id` is remembered, so appending the same operation again returns `AlreadyCommitted`. One commit makes
        the operations unreadable, and further commits free their space for reuse. If that is interrupted, the next
        `compact` completes it.

        Args:
            stream: The stream's name.
            through: The `position` of the last operation to delete. If that is already deleted, nothing happens.
            past_cursors: Compact even if the saved cursors with these names have not reached the operations.
            past_effects: Compact even if the effects with these keys still need their operations, because they are
                unfinished, uncertain or were left undone by `recover(on_unresolved="pass")`.
            past_state: Compact even if another reducer could then no longer compute the stream's state. This does not
                apply to the reducer with which this `Journal` was opened.

        Raises:
            InvalidCompactionError: The stream is unknown, `through` is outside the log, or a cursor, an effect or a reducer
                still needs one of the operations.
        """
        return self._run(
            compaction.compact(self._ctx, self._handle.hooks, stream, through, past_cursors, past_effects, past_state)
        )

    def floor(self, stream: str | None = None) -> values.Cursor:
        """Return the earliest cursor from which a stream can still be read, after `compact` has deleted old operations.

        Pass it to `read` as `after`. It is 0 if nothing was deleted. Without `stream`, it is the highest such cursor
        among all streams.
        """
        return self._read(log_reading.floor, stream)

    def reset(self, stream: str) -> int:
        """Empty a stream, and return its new epoch (generation number). An unknown stream stays in epoch 1.

        Sequence numbers restart, each `op_id` can be used again, and `effect_key` returns new keys. Earlier operations
        can no longer be read, but stay in the log until `compact` drops them.

        Raises:
            InvalidCompactionError: The stream has an unfinished job.
        """
        return self._run(compaction.reset(self._ctx, stream))

    def epoch(self, stream: str) -> int:
        """Return a stream's generation number, which starts at 1 and increases by 1 each time `reset` empties it."""
        return self._read(log_reading.epoch, stream)

    def stats(self) -> values.Stats:
        """Return the journal's size and its counts of operations, effects and other records. This scans indexes."""
        self._check_caller()
        return self._handle.stats()

    def verify(self, *, deep: bool = False) -> Iterator[values.Finding]:
        """Check the journal for corruption, and yield a `Finding` for each problem.

        Args:
            deep: Also compare each saved snapshot of a stream's state with the state computed from the stream's
                operations, unless the stream is compacted.

        Raises:
            ChildProcessError: No Python interpreter can be started to check a large or corrupt file.
            JournalBusyError: The data file was being replaced for 30 seconds.
        """
        self._check_caller()
        self._handle.check()
        check_bool(deep, "deep")
        if deep and self._handle.hooks.reducer is None:
            raise TypeError("verify(deep=True) needs a reducer; open the journal with state=journal.Reducer(...)")
        findings = chain(self._store.verify(), self._check_outbox(), self._check_snapshots() if deep else ())
        return self._iterate([finding] for finding in findings)

    def _check_outbox(self) -> Iterator[values.Finding]:
        """Check the outbox of a remote store. In a copy of it, the entries are only carried along."""
        return outbox.find_malformed(self._store) if self._store.is_remote else iter(())

    def backup(self, directory: str | os.PathLike[str]) -> values.Cursor:
        """Copy the journal to a missing or empty directory, and return the number of the last record in the copy.

        The copy is consistent, and writers are not blocked. It is verified and flushed before it is renamed to its
        destination.

        Raises:
            FileExistsError: The directory is not empty.
            FileNotFoundError: Its parent does not exist.
            ValueError: The directory is inside this journal.
            CorruptRecordError: A record is corrupt. No copy is left.
            JournalFullError: The disk is full.
            JournalBusyError: Another backup to the same directory is running.
        """
        self._check_caller()
        return self._handle.backup(directory)

    def vacuum(self) -> int:
        """Rewrite the data file to reclaim unused space. Return the number of bytes freed.

        Commits wait meanwhile. After an error, the file is unchanged. On PostgreSQL, this deletes old bookkeeping rows
        and runs a plain `VACUUM` instead.

        Raises:
            JournalBusyError: Another process has the journal open.
            JournalFullError: There is no space for the new file.
            CorruptRecordError: A record is corrupt.
        """
        self._check_caller()
        return self._handle.rewrite(self._store.vacuum)

    def rebuild(self) -> None:
        """Repair corrupt indexes by recreating them from the records. Corrupt saved cursors and states are dropped.

        Like `vacuum`, this replaces the data file, and it raises the same errors. A corrupt log must be restored from a
        backup. On PostgreSQL, this raises `TypeError`.
        """
        self._check_caller()
        self._handle.rewrite(self._store.rebuild)

    def restored(self) -> values.Restored | None:
        """Return the details of the restore if this journal is a backup or was restored from one, or else `None`."""
        return self._run(resolution.restored())

    def confirm_restored(self) -> None:
        """Let effects run again after the journal was restored from a backup.

        A restored journal does not know the effects that happened after the backup, and could repeat them. Check the
        providers' records before you confirm.

        Until you confirm, a call for an effect with no record only looks it up with `reconcile`. If that finds nothing,
        the call raises `EffectUnresolvedError` with the reason "restored", and nothing is run or recorded.
        """
        self._run(resolution.confirm_restored(self._ctx))

    def _check_caller(self) -> None:
        """Raise if the calling thread must not block. `AsyncJournal.sync` overrides this."""

    def _run(self, steps: Steps[T]) -> T:
        self._check_caller()
        self._handle.check()
        return SyncDriver(self._handle).run(steps)

    def _read(self, function: Callable[..., T], *arguments: Any) -> T:
        self._check_caller()
        return self._handle.read(lambda reader: function(reader, *arguments))

    def _iterate(self, pages: Iterator[list[T]], check: Callable[[Reader], object] | None = None) -> Iterator[T]:
        self._check_caller()
        self._handle.check()
        if check is not None:
            self._handle.read(check)
        return chain.from_iterable(iter(partial(self._next_page, pages), None))

    def _follow(self, stream: str | None, after: int) -> Iterator[values.Committed]:
        with self._handle.until_closed():
            while True:
                page = self._run(log_reading.next_operations(self._ctx, self._handle.hooks, stream, after))
                yield from page
                after = page[-1].position

    def _next_page(self, pages: Iterator[list[T]]) -> list[T] | None:
        self._check_caller()
        return self._handle.read(lambda _: next(pages, None))

    def _check_snapshots(self) -> Iterator[values.Finding]:
        for stream in self.streams():
            if finding := self._run(snapshots.check_snapshot(self._handle.hooks, stream)):
                yield finding

"""`AsyncJournal`, the asyncio API."""

from __future__ import annotations

import asyncio
import inspect
import os
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Coroutine,
    Generator,
    Iterable,
    Iterator,
)
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NoReturn, ParamSpec, Self, TypeVar, cast, overload
from uuid import UUID

import msgspec

from journal import values
from journal._core import recover
from journal._core.effects import reading as effect_reading, steps
from journal._core.effects.protocol import new_call
from journal._core.log import append, cursors, outbox, reading as log_reading, snapshots
from journal._core.maintenance import compaction, entries, pruning, resolution
from journal._core.requests import Steps
from journal._limits import RECONCILE_TIMEOUT_SECONDS
from journal._records import AT_MOST_ONCE, IDEMPOTENT
from journal._runtime.async_driver import AsyncRuntime, running_loop
from journal._runtime.attempts import AsyncSignal
from journal._runtime.handle import Handle, JournalBase
from journal._runtime.threads import LoopWakeup, ThreadCall, ThreadPool
from journal._store import Reader
from journal.errors import Key, NotPerformed
from journal.sync import Journal, open as open_sync
from recovery import Intent, Settled
from recovery.retry import Duration

P = ParamSpec("P")
T = TypeVar("T")
_Check = Callable[[Reader], object]


def _with_parameters_of(source: Callable[P, Any]) -> Callable[[Callable[..., T]], Callable[P, T]]:
    """Give a function the parameters of `source`, for type checkers and for `inspect.signature`."""

    def decorate(function: Any) -> Callable[P, T]:
        parameters = list(inspect.signature(source).parameters.values())
        function.__signature__ = inspect.signature(function).replace(parameters=parameters)
        return cast("Callable[P, T]", function)

    return decorate


@_with_parameters_of(open_sync)
def open_async(path: str | os.PathLike[str], **options: Any) -> Opening:
    """Open a journal for asyncio. Await the result, or use it in `async with`.

    The parameters and errors are those of `journal.open`.
    """
    arguments = inspect.signature(open_async).bind(path, **options)
    arguments.apply_defaults()
    return Opening(partial(Handle, SimpleNamespace(**arguments.arguments)))


class Opening:
    """The result of `open_async`. Await it or use it in `async with` to get an `AsyncJournal`."""

    def __init__(self, open_handle: Callable[[], Handle]) -> None:
        self._open_handle = open_handle

    def __await__(self) -> Generator[Any, None, AsyncJournal]:
        return self._open().__await__()

    async def __aenter__(self) -> AsyncJournal:
        self._journal = await self._open()
        return self._journal

    async def __aexit__(self, *_: object) -> None:
        await self._journal.close()

    if not TYPE_CHECKING:  # Type checkers would accept any attribute.

        def __getattr__(self, name: str) -> NoReturn:
            raise AttributeError(f"{name!r} needs an open journal; write `await journal.open_async(...)`")

    async def _open(self) -> AsyncJournal:
        running_loop()
        wakeup = LoopWakeup()
        ThreadPool().start(call := ThreadCall(self._open_handle, wakeup.set))
        cancelled, is_done = None, False
        while not is_done:  # Suspend at least once, so that a cancellation is seen even if the thread has finished.
            try:
                is_done = await wakeup.wait()
            except asyncio.CancelledError as error:
                cancelled = error  # Finish first, so that the caller can open the journal again at once.
        handle = call.result()
        if cancelled is not None:
            handle.finish_close()
            raise cancelled
        return AsyncJournal(handle)


class AsyncJournal(JournalBase):
    """An open journal for asyncio, created by `journal.open_async`. It has the methods of `Journal`.

    Callbacks may be coroutine functions. A plain function runs in a worker thread, and an awaitable result is awaited.
    """

    def __init__(self, handle: Handle) -> None:
        super().__init__(handle)
        self._ctx = msgspec.structs.replace(handle.ctx, is_async=True)
        self._runtime = AsyncRuntime(handle)
        self._sync = _Journal(handle)

    async def __aenter__(self) -> Self:
        self._handle.check()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def sync(self) -> Journal:
        """The blocking API of this open journal, for use in other threads.

        Its methods raise `RuntimeError` in an event loop's thread.
        """
        return self._sync

    async def close(self) -> None:
        """Wait up to `wait_timeout` for running effects, then close the journal.

        An async effect that is still running then is cancelled, and is left without an outcome. A plain function cannot
        be stopped. Its result is not recorded, and other users of the journal see the effect as running until it ends.

        Raises:
            RuntimeError: It was called inside an effect.
        """
        await self._runtime.close()

    async def aclose(self) -> None:
        """Close the journal. `contextlib.aclosing` uses this name."""
        await self.close()

    async def append(
        self,
        stream: str,
        operation: Any,
        *,
        op_id: str | UUID,
        actor: str = "",
        expected: int | None = None,
        replica: str | None = None,
    ) -> values.Committed | values.AlreadyCommitted:
        """Store an operation (an event) at the end of a stream (a named list of operations).

        See `Journal.append`. If the call is cancelled while it waits for its turn to write, nothing is written.
        """
        (result,) = await self._run(
            append.append(self._ctx, self._handle.hooks, stream, [(op_id, operation)], actor, expected, replica=replica)
        )
        return result

    async def append_all(
        self,
        stream: str,
        operations: Iterable[tuple[str | UUID, Any]],
        *,
        actor: str = "",
        expected: int | None = None,
        replica: str | None = None,
    ) -> list[values.Committed | values.AlreadyCommitted]:
        """Commit several operations atomically. See `Journal.append_all`."""
        return await self._run(
            append.append(self._ctx, self._handle.hooks, stream, operations, actor, expected, replica=replica)
        )

    async def enqueue(
        self, connection: Any, stream: str, operation: Any, *, op_id: str | UUID, actor: str = ""
    ) -> None:
        """Append an operation only if your own PostgreSQL transaction commits.

        See `Journal.enqueue`. `connection` is an asyncio connection or session of psycopg or SQLAlchemy.
        """
        entry = outbox.new_entry(self._ctx, self._handle.hooks.schema, stream, (op_id, operation), actor)
        await self._handle.enqueue_async(connection, [entry])

    async def drain(self) -> int:
        """Append the operations that `enqueue` stored in your own transactions, and return how many were new.

        See `Journal.drain`.
        """
        self._handle.check_writable()
        return await self._run(outbox.drain(self._ctx, self._handle.hooks))

    async def outbox(self) -> list[values.OutboxEntry]:
        """List the operations from `enqueue` that are not in the journal yet, because they wait or were rejected.

        See `Journal.outbox`.
        """
        return await self._read(outbox.list_entries, is_long=True)

    async def retry_refused(self, entry_id: int) -> bool:
        """Give an operation from `enqueue` that the journal rejected another try, after you have fixed the cause.

        `outbox` lists such operations with their IDs. See `Journal.retry_refused`.
        """
        return await self._run(outbox.resolve_refused(entry_id, retry=True))

    async def discard_refused(self, entry_id: int) -> bool:
        """Delete an enqueued operation that the journal rejected, if you do not want to retry it.

        `outbox` lists such operations with their IDs. See `Journal.discard_refused`.
        """
        return await self._run(outbox.resolve_refused(entry_id, retry=False))

    def read(
        self, stream: str | None = None, *, after: int = 0, limit: int | None = None
    ) -> AsyncIterator[values.Committed]:
        """Yield the stored operations of one stream or of all, oldest first. See `Journal.read`."""
        pages = log_reading.operation_pages(self._store, self._handle.hooks.schema, stream, after, limit)
        return self._iterate(pages, partial(log_reading.check_readable, stream=stream, cursor=after))

    def follow(self, stream: str | None = None, *, after: int) -> AsyncIterator[values.Committed]:
        """Yield the stored operations, and then each new one as it is appended, until the journal is closed.

        See `Journal.follow`. Cancelling a wait for the next operation ends the iteration.
        """
        stream, after = log_reading.check_range(stream, after)
        check = self._check_if_local(partial(log_reading.check_readable, stream=stream, cursor=after))
        return self._follow(stream, after, check)

    def log(self, *, after: int = 0, limit: int | None = None) -> AsyncIterator[values.LogEntry]:
        """Yield the journal's raw records, oldest first, for debugging or export. See `Journal.log`."""
        pages = entries.log_pages(self._store, after, limit)
        return self._iterate(pages, partial(log_reading.check_position, cursor=after))

    async def load(self, stream: str) -> values.Loaded[Any]:
        """Return a stream's current state, such as a balance, computed from its operations. See `Journal.load`."""
        return await self._run(snapshots.load(self._handle.hooks, stream))

    async def streams(self) -> list[str]:
        """Return the sorted names of all streams (named lists of operations). See `Journal.streams`."""
        return await self._read(log_reading.streams)

    async def sequence(self, stream: str) -> int:
        """Return the number of a stream's last operation, counting from 1. See `Journal.sequence`."""
        return await self._read(log_reading.sequence, stream)

    async def head(self) -> values.Cursor:
        """Return the number (position) of the journal's newest record. See `Journal.head`."""
        return await self._read(log_reading.head)

    async def wait(self, after: int, timeout: Duration | None = None) -> values.Cursor:  # noqa: ASYNC109 - part of the API
        """Wait until the journal has a record with a number above `after`, and return the newest record's number.

        See `Journal.wait`.
        """
        return await self._run(log_reading.wait(self._ctx, self._handle.hooks, after, timeout))

    @overload
    async def effect(
        self,
        key: Key,
        *,
        run: Callable[[], Awaitable[T]],
        reconcile: Callable[[AsyncSignal], Any] | None = None,
        request: Any = None,
        returns: None = None,
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[T] | values.Uncertain: ...
    @overload
    async def effect(
        self,
        key: Key,
        *,
        run: Callable[[], T],
        reconcile: Callable[[AsyncSignal], Any] | None = None,
        request: Any = None,
        returns: None = None,
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[T] | values.Uncertain: ...
    @overload
    async def effect(
        self,
        key: Key,
        *,
        run: Callable[[], Any],
        reconcile: Callable[[AsyncSignal], Any] | None = None,
        request: Any = None,
        returns: type[T],
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[T] | values.Uncertain: ...
    @overload
    async def effect(
        self,
        key: Key,
        *,
        run: Callable[[], Any],
        reconcile: Callable[[AsyncSignal], Any] | None = None,
        request: Any = None,
        returns: Any,
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[Any] | values.Uncertain: ...
    async def effect(
        self,
        key: Key,
        *,
        run: Callable[[], Any],
        reconcile: Callable[[AsyncSignal], Any] | None = None,
        request: Any = None,
        returns: Any = None,
        reconcile_timeout: Duration = RECONCILE_TIMEOUT_SECONDS,
        grace: Duration | None = None,
        run_timeout: Duration | None = None,
    ) -> values.Accepted[Any] | values.Uncertain:
        """Run an effect at most once, and return its outcome.

        See `Journal.effect`. Cancelling the caller cancels neither `run` nor `reconcile`.
        """
        intent = Intent(key, run, reconcile, request, returns, reconcile_timeout, grace, run_timeout)
        call = new_call(self._ctx, intent, AT_MOST_ONCE)
        state: Any = self._handle.reusable(call) or await self._runtime.driver().run_detached(call.settle())
        outcome: values.Accepted[Any] | values.Uncertain = call.result(state)
        return outcome

    @overload
    async def run_effect(
        self,
        key: Key,
        run: Callable[[], Awaitable[T]],
        *,
        retry_failed: bool | Callable[[values.EffectRecord], bool] = True,
        request: Any = None,
        returns: None = None,
        idempotency_window: Duration | None = None,
    ) -> T: ...
    @overload
    async def run_effect(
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
    async def run_effect(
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
    async def run_effect(
        self,
        key: Key,
        run: Callable[[], Any],
        *,
        retry_failed: bool | Callable[[values.EffectRecord], bool] = True,
        request: Any = None,
        returns: Any,
        idempotency_window: Duration | None = None,
    ) -> Any: ...
    async def run_effect(
        self,
        key: Key,
        run: Callable[[], Any],
        *,
        retry_failed: bool | Callable[[values.EffectRecord], bool] = True,
        request: Any = None,
        returns: Any = None,
        idempotency_window: Duration | None = None,
    ) -> Any:
        """Run an effect whose provider deduplicates by key, and return its result.

        See `Journal.run_effect`. Cancelling the caller does not cancel `run`.
        """
        intent = Intent(key, run, None, request, returns, idempotency_window=idempotency_window)
        call = new_call(self._ctx, intent, IDEMPOTENT, retry_failed=retry_failed)
        state: Any = self._handle.reusable(call) or await self._runtime.driver().run_detached(call.settle())
        return call.result(state)

    @overload
    async def step(self, key: Key, body: Callable[[], Awaitable[T]], *, returns: None = None) -> T: ...
    @overload
    async def step(self, key: Key, body: Callable[[], T], *, returns: None = None) -> T: ...
    @overload
    async def step(self, key: Key, body: Callable[[], Any], *, returns: type[T]) -> T: ...
    @overload
    async def step(self, key: Key, body: Callable[[], Any], *, returns: Any) -> Any: ...
    async def step(self, key: Key, body: Callable[[], Any], *, returns: Any = None) -> Any:
        """Return the recorded result of a computation, or call `body` and record its result.

        See `Journal.step`. Cancelling the caller does not cancel `body`.
        """
        run = self._run if self._handle.has_step(key) else self._run_detached
        return await run(steps.step(self._ctx, key, body, returns))

    @overload
    async def step_result(self, key: Key, *, returns: type[T]) -> values.Found[T] | None: ...
    @overload
    async def step_result(self, key: Key, *, returns: Any = None) -> values.Found[Any] | None: ...
    async def step_result(self, key: Key, *, returns: Any = None) -> values.Found[Any] | None:
        """Return the result that `step` recorded for a key as `Found(result)`, or `None`. See `Journal.step_result`."""
        return await self._run(steps.step_result(self._ctx, key, returns))

    async def record(self, key: Key) -> values.EffectRecord | None:
        """Return an effect's current state, or `None` if it has no record. See `Journal.record`."""
        return await self._read(effect_reading.record, key)

    async def history(self, key: Key) -> list[values.EffectEvent]:
        """Return all events of an effect, in order. See `Journal.history`."""
        return await self._read(effect_reading.history, key, is_long=True)

    async def unfinished(self, *, prefix: Key | None = None) -> list[values.EffectRecord]:
        """Return the effects that failed or have an intent without an outcome. See `Journal.unfinished`."""
        return [record async for record in self._iterate(effect_reading.unfinished_pages(self._store, prefix))]

    def effects(
        self, *, phase: str | None = None, prefix: Key | None = None, after: Key | None = None, limit: int | None = None
    ) -> AsyncIterator[values.EffectRecord]:
        """Yield effect records, sorted by key. See `Journal.effects`."""
        return self._iterate(effect_reading.effect_pages(self._store, phase, prefix, after, limit))

    async def resolve(
        self,
        key: Key,
        outcome: values.Accepted[Any] | values.Uncertain | NotPerformed,
        *,
        expected_position: int,
        reason: str,
    ) -> None:
        """Record whether an uncertain or interrupted effect happened. See `Journal.resolve`."""
        await self._run(resolution.resolve(self._ctx, key, outcome, expected_position, reason))

    async def clear_effect(self, key: Key, *, reason: str) -> None:
        """Mark a key as unused, so that the next call runs the effect again. See `Journal.clear_effect`."""
        await self._run(resolution.clear_effect(self._ctx, key, reason))

    async def prune_effects(
        self, *, settled_before: int, keep: Callable[[values.EffectRecord], Any] | None = None
    ) -> int:
        """Delete the records of old successful effects and steps to save space, and return their number.

        They do not run again. See `Journal.prune_effects`.
        """
        return await self._run(pruning.prune_effects(self._ctx, settled_before, keep))

    async def recover(
        self,
        from_cursor: int = 0,
        *,
        intents: Callable[[values.Committed], Any],
        stream: str | None = None,
        on_unresolved: str | Callable[[Intent, values.EffectRecord | None], Any] = "retry",
        on_uncertain: str | Callable[[Intent, values.EffectRecord], Any] = "stop",
        on_orphaned: str = "stop",
        concurrency: int = 1,
        limit: int | None = None,
        progress: Callable[[values.Cursor, values.Cursor], Any] | None = None,
    ) -> Settled:
        """Run the outstanding effects of the operations after a cursor, and return the cursor for the next call.

        See `Journal.recover`. If the call is cancelled, running effects finish and no more start.
        """
        return await self._run_detached(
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

    async def save_cursor(self, name: str, cursor: int, *, stream: str | None = None) -> None:
        """Save a cursor under a name, so that a reader can continue after a restart. See `Journal.save_cursor`."""
        await self._run(cursors.save_cursor(self._ctx, name, cursor, stream))

    async def cursor(self, name: str) -> values.Cursor:
        """Return the cursor saved under a name, or 0 if there is none. See `Journal.cursor`."""
        return await self._read(cursors.read_cursor, name)

    async def cursors(self) -> list[values.SavedCursor]:
        """Return all cursors that `save_cursor` has stored, sorted by name. See `Journal.cursors`."""
        return await self._read(cursors.read_cursors)

    async def delete_cursor(self, name: str) -> None:
        """Delete a cursor that `save_cursor` stored, once its reader is gone. See `Journal.delete_cursor`."""
        await self._run(cursors.delete_cursor(name))

    async def compact(
        self,
        stream: str,
        through: int,
        *,
        past_cursors: Collection[str] = (),
        past_effects: Collection[Key] = (),
        past_state: bool = False,
    ) -> values.Cursor:
        """Delete a stream's old operations to save space, up to the one whose `position` is `through`.

        See `Journal.compact`. A cancelled call may still have deleted them. To find out, call `floor`, which returns
        how far the stream is deleted.
        """
        return await self._run(
            compaction.compact(self._ctx, self._handle.hooks, stream, through, past_cursors, past_effects, past_state)
        )

    async def floor(self, stream: str | None = None) -> values.Cursor:
        """Return the earliest cursor from which a stream can still be read, after `compact` has deleted old operations.

        See `Journal.floor`.
        """
        return await self._read(log_reading.floor, stream)

    async def reset(self, stream: str) -> int:
        """Empty a stream, and return its new epoch (generation number). See `Journal.reset`."""
        return await self._run(compaction.reset(self._ctx, stream))

    async def epoch(self, stream: str) -> int:
        """Return a stream's generation number: 1 plus the times that `reset` has emptied it. See `Journal.epoch`."""
        return await self._read(log_reading.epoch, stream)

    async def stats(self) -> values.Stats:
        """Return record counts and sizes. See `Journal.stats`."""
        return await self._in_thread(self._sync.stats)

    def verify(self, *, deep: bool = False) -> AsyncIterator[values.Finding]:
        """Check the journal for corruption, and yield a `Finding` for each problem. See `Journal.verify`."""
        return self._iterate([finding] for finding in Journal(self._handle).verify(deep=deep))

    async def backup(self, directory: str | os.PathLike[str]) -> values.Cursor:
        """Write a consistent copy of the journal to a directory, and return the number of its last record.

        See `Journal.backup`. Cancelling the caller does not stop the backup.
        """
        return await self._in_thread(partial(self._sync.backup, directory))

    async def vacuum(self) -> int:
        """Reclaim unused space, and return the number of bytes freed.

        See `Journal.vacuum`. Cancelling the caller does not stop the rewrite.
        """
        return await self._in_thread(self._sync.vacuum)

    async def rebuild(self) -> None:
        """Repair corrupt indexes by recreating them from the records.

        See `Journal.rebuild`. Cancelling the caller does not stop the rebuild.
        """
        await self._in_thread(self._sync.rebuild)

    async def restored(self) -> values.Restored | None:
        """Return the details of the restore, or `None` if the journal is not from a backup. See `Journal.restored`."""
        return await self._run(resolution.restored())

    async def confirm_restored(self) -> None:
        """Let effects run again after the journal was restored from a backup.

        Effects that happened after the backup could be repeated, so read `Journal.confirm_restored` first.
        """
        await self._run(resolution.confirm_restored(self._ctx))

    def _run(self, steps: Steps[T]) -> Coroutine[Any, Any, T]:
        self._handle.check()
        return self._runtime.driver().run(steps)

    def _run_detached(self, steps: Steps[T]) -> Coroutine[Any, Any, T]:
        self._handle.check()
        return self._runtime.driver().run_detached(steps)

    async def _read(self, function: Callable[..., T], *arguments: Any, is_long: bool = False) -> T:
        running_loop()
        read = partial(self._handle.read, lambda reader: function(reader, *arguments))
        if is_long or self._store.is_remote:
            return await self._in_thread(read)
        return read()

    def _in_thread(self, function: Callable[[], T]) -> Coroutine[Any, Any, T]:
        self._handle.check()
        return self._handle.pool.run(function)

    def _iterate(self, pages: Iterator[list[T]], check: _Check | None = None) -> AsyncIterator[T]:
        check = self._check_if_local(check)

        async def items() -> AsyncIterator[T]:
            if check is not None:
                await self._read(check)
            while page := await self._in_thread(partial(self._handle.read, lambda _: next(pages, None))):
                for item in page:
                    yield item

        return items()

    async def _follow(self, stream: str | None, after: int, check: _Check | None) -> AsyncIterator[values.Committed]:
        with self._handle.until_closed():
            if check is not None:
                await self._read(check)
            while True:
                page = await self._run(log_reading.next_operations(self._ctx, self._handle.hooks, stream, after))
                for committed in page:
                    yield committed
                after = page[-1].position

    def _check_if_local(self, check: _Check | None) -> _Check | None:
        """Run an iterator's check of its cursor now, or return the check if it would block the event loop."""
        self._handle.check()
        if check is None or self._store.is_remote:
            return check
        self._handle.read(check)
        return None


class _Journal(Journal):
    def _check_caller(self) -> None:
        if asyncio._get_running_loop() is None:  # noqa: SLF001 - exported by asyncio; avoids an exception per call
            return
        raise RuntimeError(
            "the synchronous journal would block this thread's event loop; await the AsyncJournal method, "
            "or call this one with asyncio.to_thread"
        )

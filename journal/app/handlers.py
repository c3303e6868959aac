"""`Handler` and `Job`."""

# ruff: noqa: A002 - `id` is part of the API
from __future__ import annotations

import contextlib
import functools
import math
import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Generic, TypeVar
from uuid import UUID

import msgspec

from journal._codec.keys import check_name
from journal._codec.payloads import TypeMismatchError
from journal._core.jobs import changes, waits
from journal._core.jobs.reading import find_job, info_of
from journal._core.log import append, outbox
from journal._core.log.schemas import Schema
from journal._core.requests import Read, Steps
from journal._limits import OP_ID_BYTES_MAX
from journal._runtime.threads import POLL_SECONDS, LoopWakeup, Wakeup
from journal._store import Row
from journal.app.functions import Function
from journal.app.session import Session, Sessions
from journal.errors import JobCancelledError, JobConflictError, JobNotFoundError, JobParkedError
from journal.values import JobInfo
from recovery.retry import to_seconds

T = TypeVar("T")
Operation = TypeVar("Operation")
Returned = TypeVar("Returned")
Result = TypeVar("Result")


class Handler(Generic[Operation, Returned, Result]):
    """A function that is decorated with `App.handler`. For an `async def`, `Returned` is a coroutine for `Result`."""

    def __init__(self, sessions: Sessions, function: Function, stream: str) -> None:
        functools.update_wrapper(self, function.call, updated=())
        for name in ("__code__", "__defaults__", "__kwdefaults__"):  # for inspect.iscoroutinefunction
            setattr(self, name, getattr(function.call, name, None))
        self.name = function.name
        self.stream = stream
        self._sessions = sessions
        self._function = function

    def __repr__(self) -> str:
        return f"<Handler {self.name!r} of stream {self.stream!r}>"

    def __call__(self, *args: Operation, **kwargs: Operation) -> Returned:
        """Call the plain function. This creates no job."""
        returned: Returned = self._function.call(*args, **kwargs)
        return returned

    def submit(self, operation: Operation, *, id: str | UUID, connection: Any = None) -> Job[Result]:
        """Append an operation durably, and return this handler's job for it. A worker or `App.recover` runs the job.

        Every handler of the stream gets a job. Submitting an equal operation with the same `id` changes nothing.

        With a `connection`, the operation is part of that connection's transaction, as in `Journal.enqueue`. The job exists
        once the transaction commits. If the operation is refused then, the job's methods raise `OperationRefusedError`.

        Raises:
            InvalidOperationError: The operation does not match the handler's annotation.
            IdentityConflictError: The `id` belongs to a different operation.
        """
        self._sessions.check_not_suspended()
        session = self._sessions.get()
        if connection is not None:
            entry = session.handle.enqueue(connection, self.stream, (id, operation), "", self._schema(session))
            return Job(self._sessions, self._function, self.job(id).id, None, outbox_id=entry)
        return session.run(self._submit(session, operation, id))

    async def submit_async(self, operation: Operation, *, id: str | UUID, connection: Any = None) -> Job[Result]:
        """Act like `submit` without blocking the event loop."""
        self._sessions.check_not_suspended()
        session = await self._sessions.get_async()
        if connection is not None:
            entry = await session.handle.enqueue_async(
                connection, self.stream, (id, operation), "", self._schema(session)
            )
            return Job(self._sessions, self._function, self.job(id).id, None, outbox_id=entry)
        return await session.run_async(self._submit(session, operation, id))

    def _schema(self, session: Session) -> Schema | None:
        return session.handlers[self.name].schema if session.handle.hooks.schema.type_codec.type is Any else None

    def _submit(self, session: Session, operation: Operation, id: str | UUID) -> Steps[Job[Result]]:
        hooks, schema = session.handle.hooks, self._schema(session)
        (added,) = yield from append.append(session.ctx, hooks, self.stream, [(id, operation)], "", None, schema)
        session.notify(self.name, added.op_id)
        return Job(self._sessions, self._function, added.op_id, added.epoch)

    def job(self, id: str | UUID) -> Job[Result]:
        """Return the job with an `id` in the stream's current epoch, without checking that it exists."""
        return Job(self._sessions, self._function, check_name(id, "op_id", OP_ID_BYTES_MAX), None)


class Job(Generic[Result]):
    """One handler applied to one operation. Each method raises `JobNotFoundError` if there is no such job."""

    def __init__(
        self, sessions: Sessions, function: Function, id: str, epoch: int | None, *, outbox_id: int = 0
    ) -> None:
        self.handler = function.name
        self.id = id
        self._sessions = sessions
        self._function = function
        self._outbox_id = outbox_id
        self._find = functools.partial(find_job, handler=function.name, op_id=id, epoch=epoch)

    def __repr__(self) -> str:
        return f"<Job {self.id!r} of handler {self.handler!r}>"

    def info(self) -> JobInfo:
        """Return the job's current state."""
        session = self._sessions.get()
        return typed_info(session.run(self._read(session)), self._function)

    async def info_async(self) -> JobInfo:
        """Act like `info` without blocking the event loop."""
        session = await self._sessions.get_async()
        return typed_info(await session.run_async(self._read(session)), self._function)

    def result(self, timeout: float | timedelta | None = None) -> Result:
        """Wait until a worker in any process completes the job, and return the handler's return value.

        Raises:
            JobParkedError: The job needs an operator.
            JobConflictError: The result was erased.
            JobCancelledError: The job was cancelled.
            TimeoutError: `timeout` has passed, in real time. The job is not affected.
            RuntimeError: The caller is a job, or would block the event loop of a worker.
        """
        deadline, session = self._deadline(timeout), self._sessions.get()
        while True:
            with session.waiters.add((self.handler, self.id), (wakeup := Wakeup()).set) as waiter:
                row = session.run(self._read(session))
                if not (seconds := self._time_to_wait(row, deadline)):
                    return self._value(row)
                if any(worker.is_on_own_loop() for worker in session.workers.copy()):
                    raise RuntimeError("result() would block the worker's event loop; await result_async() instead")
                session.waiters.poll(waiter, row)
                wakeup.wait(min(seconds, POLL_SECONDS))

    async def result_async(self, timeout: float | timedelta | None = None) -> Result:  # noqa: ASYNC109 - as in result
        """Act like `result` without blocking the event loop."""
        deadline, session = self._deadline(timeout), await self._sessions.get_async()
        while True:
            with session.waiters.add((self.handler, self.id), (wakeup := LoopWakeup()).set) as waiter:
                row = await session.run_async(self._read(session))
                if not (seconds := self._time_to_wait(row, deadline)):
                    return self._value(row)
                session.waiters.poll(waiter, row)
                await wakeup.wait(None if timeout is None else seconds)

    def deliver(self, name: str, value: Any = None) -> bool:
        """Store the value for the job's `App.wait_for(name)`, before or after that wait starts.

        Return `False` if a different value was delivered, the wait's timeout was recorded, or the job finished first.

        Raises:
            TypeError: The value is neither plain JSON nor an instance of a class that can be stored.
        """
        return self._change(waits.deliver, name, value)

    async def deliver_async(self, name: str, value: Any = None) -> bool:
        """Act like `deliver` without blocking the event loop."""
        return await self._change_async(waits.deliver, name, value)

    def retry(self) -> bool:
        """Make a parked job due, with fresh retry budgets. Return `False` if it is not parked.

        This never repeats an uncertain or permanently failed effect. Use `Journal.resolve` for those.
        """
        return self._change(changes.retry)

    async def retry_async(self) -> bool:
        """Act like `retry` without blocking the event loop."""
        return await self._change_async(changes.retry)

    def cancel(self, reason: str = "") -> bool:
        """Prevent any further effect of the job from starting. Return `False` if the job had already finished.

        A running effect finishes and is recorded, and workers still reconcile an open intent.
        """
        return self._change(changes.cancel, reason)

    async def cancel_async(self, reason: str = "") -> bool:
        """Act like `cancel` without blocking the event loop."""
        return await self._change_async(changes.cancel, reason)

    def _change(self, change: Callable[..., Steps[bool]], *arguments: Any) -> bool:
        self._sessions.check_not_suspended((self.handler, self.id))
        session = self._sessions.get()
        answer = session.run(self._drained(session, lambda: change(session.ctx, self._find, *arguments)))
        session.notify(self.handler, self.id)
        return answer

    async def _change_async(self, change: Callable[..., Steps[bool]], *arguments: Any) -> bool:
        self._sessions.check_not_suspended((self.handler, self.id))
        session = await self._sessions.get_async()
        answer = await session.run_async(self._drained(session, lambda: change(session.ctx, self._find, *arguments)))
        session.notify(self.handler, self.id)
        return answer

    def _drained(self, session: Session, steps: Callable[[], Steps[T]]) -> Steps[T]:
        """Run `steps()`. If the job is not found, move the outbox's operations to the log and try once more."""
        if self._outbox_id:
            yield from outbox.drain_entry(session.ctx, session.handle.hooks, self._outbox_id)
        with contextlib.suppress(JobNotFoundError):
            return (yield from steps())
        yield from outbox.drain(session.ctx, session.handle.hooks)
        return (yield from steps())

    def _read(self, session: Session) -> Steps[Row]:
        return self._drained(session, self._look_up)

    def _look_up(self) -> Steps[Row]:
        row: Row = yield Read(self._find)
        return row

    def _deadline(self, timeout: float | timedelta | None) -> float:
        self._sessions.reject_in_job("result()")
        return math.inf if timeout is None else time.monotonic() + to_seconds(timeout, "timeout")

    def _time_to_wait(self, row: Row, deadline: float) -> float:
        """Return the seconds until the deadline, or 0 if the job has completed. Raise the errors of `result`."""
        job = row.record
        if job.status == "completed":
            return 0
        if error := {"parked": JobParkedError, "cancelled": JobCancelledError}.get(job.status):
            raise error(self.handler, self.id, job.reason, job.error)
        if (remaining := deadline - time.monotonic()) <= 0:
            advice = ""
            if job.status == "pending" and job.order and job.due_at is None:
                advice = "; an earlier job with the same ordered_by value has not finished"
            elif job.status == "pending":
                advice = "; check that a worker is running, or call recover()"
            raise TimeoutError(f"job {self.id!r} of handler {self.handler!r} is still {job.status}{advice}")
        return remaining

    def _value(self, row: Row) -> Result:
        if not row.record.result:
            raise JobConflictError(self.handler, self.id, "it completed, but its result was erased")
        try:
            result: Result = self._function.codec("return").load(row.record.result)
        except TypeMismatchError as error:
            raise TypeError(f"the result of {self!r} no longer fits its annotation: {error}; use info()") from error
        return result


def typed_info(row: Row, function: Function | None) -> JobInfo:
    """Return a job's state, with its result decoded as the handler's return type if possible."""
    info = info_of(row)
    if function is not None and row.record.result:
        with contextlib.suppress(TypeMismatchError):
            return msgspec.structs.replace(info, result=function.codec("return").load(row.record.result))
    return info

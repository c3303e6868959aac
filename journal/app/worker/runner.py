"""Calls a handler's function for a claimed job."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import traceback
from collections.abc import Iterator
from typing import Any

from journal._codec.payloads import ValueRejectedError
from journal._core.jobs.execution import Execution
from journal._core.jobs.reading import info_of
from journal._core.requests import Suspended
from journal._core.validation import describe_mistake
from journal._limits import VALUE_BYTES_MAX
from journal._store import Row
from journal.app.registry import Registry
from journal.app.session import JobScope, Session, current_job


class Runner:
    """Runs one execution. An exception such as `SystemExit` is raised again after the job is released."""

    def __init__(self, registry: Registry, session: Session, execution: Execution, payload: bytes) -> None:
        self._registry = registry
        self._session = session
        self._execution = execution
        self._payload = payload
        self._function = registry.handlers[execution.job.handler]
        self._scope = JobScope(registry.sessions, session, execution, os.getpid())
        self._result: bytes | None = None

    def run(self) -> list[Row]:
        """Run a plain handler in this thread, and return the changed jobs."""
        try:
            with self._in_job():
                operation = self._session.run(self._execution.begin(self._registry.declared, self._payload))
                with self._hooks():
                    self._keep(self._function.call(operation))
        finally:
            self._close_unstarted()
            changed = self._session.run(self._execution.finish(self._result))
        return changed

    async def run_async(self) -> list[Row]:
        """Run an async handler in this task, and return the changed jobs."""
        try:
            with self._in_job():
                operation = await self._session.run_async(self._execution.begin(self._registry.declared, self._payload))
                with self._hooks():
                    value = await self._function.call(operation)
                    self._scope.has_returned = True
                    await asyncio.sleep(0)  # Let cancelled calls end, and forgotten tasks reach their first call.
                    self._keep(value)
        except GeneratorExit:
            raise
        except BaseException:
            await self._finish_async()
            raise
        return await self._finish_async()

    async def _finish_async(self) -> list[Row]:
        if self._scope.coroutines:
            await asyncio.sleep(0)  # A coroutine that belongs to a task must not be closed before the task starts.
            self._close_unstarted()
        return await self._session.run_async(self._execution.finish(self._result))

    @contextlib.contextmanager
    def _in_job(self) -> Iterator[None]:
        """Make this the current job. The worker gives each execution its own context."""
        current_job.set(self._scope)
        try:
            yield
        except BaseException as error:
            if self._is_fatal(error):
                self._execution.interrupt(error)
                raise
            self._note(error)
        finally:
            self._scope.has_returned, self._scope.is_leaving_hooks = True, False

    @contextlib.contextmanager
    def _hooks(self) -> Iterator[None]:
        """Enter the `around_job` hooks. They see failures but not suspensions, and cannot suppress either."""
        fatal = None
        with contextlib.ExitStack() as stack:
            for hook in self._registry.hooks:
                stack.enter_context(hook(info_of(self._execution.claim)))
            try:
                yield
            except BaseException as error:
                if self._is_fatal(error):
                    fatal = error
                    raise
                if self._note(error):
                    raise
            finally:
                self._scope.is_leaving_hooks = True
        if fatal is not None:  # A hook suppressed it, and the job would count as completed.
            raise fatal

    def _is_fatal(self, error: BaseException) -> bool:
        if self._execution.endings:
            return isinstance(error, KeyboardInterrupt | GeneratorExit)
        return not isinstance(error, Exception | asyncio.CancelledError | Suspended)

    def _note(self, error: BaseException) -> bool:
        """Count an exception as the handler's failure unless the job is suspended. Return whether it counted."""
        execution = self._execution
        if execution.is_stopping() and isinstance(error, asyncio.CancelledError):
            execution.suspend("release")
        if execution.endings:
            return False
        execution.fail(error)
        stack = [
            f"{frame.filename}:{frame.lineno} in {frame.name}" for frame in traceback.extract_tb(error.__traceback__)
        ]
        self._session.handle.log.emit(
            "warning", "handler_raised", handler=execution.job.handler, op_id=execution.job.op_id, traceback=stack[2:]
        )
        return True

    def _keep(self, value: Any) -> None:
        name = self._function.name
        # If one branch of a `gather` raised and the handler caught that, the others are left running by design.
        is_strict = not (self._execution.unpinned or any(row.record.pinned for row in self._execution.calls.values()))
        forgotten = [
            repr(callee) for callee, call in self._scope.coroutines.values() if is_strict or _is_unstarted(call)
        ]
        if forgotten or (is_strict and self._scope.has_late_call):
            raise RuntimeError(
                f"handler {name!r} returned without awaiting {', '.join(forgotten) or 'a task'}; await it"
            )
        try:
            self._result, _ = self._function.codec("return").dump(value, VALUE_BYTES_MAX)
        except ValueRejectedError as error:
            problem = describe_mistake("it", value) or error
            raise TypeError(f"the result of handler {name!r} cannot be stored: {problem}") from error

    def _close_unstarted(self) -> None:
        for _, coroutine in self._scope.coroutines.values():
            if _is_unstarted(coroutine):
                coroutine.close()


def _is_unstarted(coroutine: Any) -> bool:
    return inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED

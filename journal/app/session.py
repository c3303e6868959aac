"""An app's open journal, and the job that the current code belongs to."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Final, TypeVar

import msgspec

from journal._core.jobs.execution import Execution
from journal._core.jobs.options import HandlerSpec
from journal._core.requests import Steps, Suspended
from journal._runtime.async_driver import AsyncRuntime, running_loop
from journal._runtime.sync_driver import SyncDriver
from journal._runtime.threads import ThreadPool, call_on_loop
from journal.app.waiters import Waiters
from journal.sync import Journal

T = TypeVar("T")


class Session:
    """The state of an app in one process, from its first use until `close`.

    Attributes:
        handlers: The handlers that are saved in the journal, by name.
        workers: The running workers, including calls of `recover`.
        executing: The positions of the claims and stored calls that those workers are executing.
        claim_lock: Held while a worker adds to `executing` or compares it with the journal.
        waiters: The callers of `Job.result`.
    """

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        self.handle = journal._handle  # noqa: SLF001 - App is a layer over the same handle
        # Callbacks are checked when they are decorated, so one context serves both drivers.
        self.ctx = msgspec.structs.replace(self.handle.ctx, is_async=True)
        self.runtime = AsyncRuntime(self.handle)
        self.handlers: dict[str, HandlerSpec] = {}
        self.version = -1
        self.workers: set[Any] = set()
        self.executing: set[int] = set()
        self.claim_lock = threading.Lock()
        self.waiters = Waiters(self.handle)
        self._loop: asyncio.AbstractEventLoop | None = None

    def run(self, steps: Steps[T]) -> T:
        """Run a core generator in this thread."""
        return SyncDriver(self.handle).run(steps)

    async def run_async(self, steps: Steps[T]) -> T:
        """Run a core generator in this task."""
        return await self.runtime.driver().run(steps)

    def notify(self, handler: str, job_id: str) -> None:
        """Wake the workers and the callers that wait for a job."""
        self.waiters.notify((handler, job_id))
        for worker in self.workers.copy():
            worker.wakeup.set()

    def background_loop(self) -> asyncio.AbstractEventLoop:
        """Return the loop for async handlers if the application supplies none. The caller holds `claim_lock`."""
        if self._loop is None:
            loop = self._loop = asyncio.new_event_loop()

            def serve() -> None:
                with asyncio.Runner(loop_factory=lambda: loop):
                    loop.run_forever()

            threading.Thread(target=serve, name="journal-loop", daemon=True).start()
        return self._loop

    def close(self) -> None:
        """Wait for running effects and close the journal."""
        self.journal.close()
        loop, self._loop = self._loop, None
        if loop is not None:
            call_on_loop(loop, loop.stop)


class JobScope(msgspec.Struct):
    """The execution that the current code belongs to, with the coroutines of its async calls that have not ended."""

    sessions: Sessions
    session: Session
    execution: Execution
    pid: int
    coroutines: dict[object, tuple[str, Coroutine[Any, Any, Any]]] = {}
    has_returned: bool = False
    has_late_call: bool = False
    is_leaving_hooks: bool = False


current_job: Final[ContextVar[JobScope | None]] = ContextVar("journal_job", default=None)

Build = Callable[[Session, Execution | None], Steps[Any]]
"""Returns the generator for an effect, step or wait."""


class Sessions:
    """Opens an app's session on first use in each process, and runs calls in it.

    Attributes:
        version: Increases with each declaration, which makes the next `get` call `prepare` again.
    """

    def __init__(self, open_journal: Callable[[], Journal], prepare: Callable[[Session], None]) -> None:
        self.version = 0
        self._open_journal = open_journal
        self._prepare = prepare
        # By process ID, because a forked child can use neither the session nor a lock that was held during the fork.
        self._sessions: dict[int, Session] = {}
        self._locks: dict[int, threading.RLock] = {}

    def _ready(self) -> Session | None:
        session = self._sessions.get(os.getpid())
        return (
            session if session and session.version == self.version and not session.handle.store.closed_reason else None
        )

    def get(self) -> Session:
        """Return the open session."""
        if ready := self._ready():
            return ready
        with self._locks.setdefault(pid := os.getpid(), threading.RLock()):
            session = self._sessions.get(pid)
            if session is None or session.handle.store.closed_reason:
                if session is not None:
                    session.close()
                self._sessions[pid] = Session(self._open_journal())
            session = self._sessions[pid]
            if session.version != (version := self.version):
                try:
                    self._prepare(session)
                except Exception:
                    if session.version < 0:  # It has no users yet. Let a corrected app open the journal.
                        session.close()
                    raise
                session.version = version
            return session

    async def get_async(self) -> Session:
        """Return the open session without blocking the event loop."""
        ready = self._ready()
        return await in_thread(self.get) if ready is None else ready

    def close(self) -> None:
        """Close this process's session, if there is one."""
        self.reject_in_job("close()")
        if session := self._sessions.get(os.getpid()):
            for worker in session.workers.copy():
                worker.stop()
            session.close()

    def scope(self) -> JobScope | None:
        """Return the current job's scope, if the job belongs to this app."""
        scope = current_job.get()
        return scope if scope and scope.sessions is self and scope.pid == os.getpid() else None

    def reject_in_job(self, method: str) -> None:
        """Raise `RuntimeError` inside a job."""
        if self.scope():
            raise RuntimeError(
                f"{method} could deadlock inside a job; to wait for another job, use wait_for and deliver"
            )

    def check_not_suspended(self, target: tuple[str, str] | None = None) -> None:
        """Raise `Suspended` in a suspended handler, so that its `finally` or `except` blocks cannot affect other jobs.

        `target` is the `(handler, job ID)` to be changed. A handler may still change its own job.
        """
        if (scope := self.scope()) and scope.execution.endings and not scope.is_leaving_hooks:
            job = scope.execution.job
            if target != (job.handler, job.op_id):
                raise Suspended

    def call(self, build: Build) -> Any:
        """Run an effect, step or wait in this thread. Calls nested inside it do not belong to the current job."""
        scope = self.scope()
        session = scope.session if scope else self.get()
        token = current_job.set(None)
        try:
            return _unwrap(session.run(_steps(build, session, scope)))
        finally:
            current_job.reset(token)

    def call_async(self, name: str, build: Build) -> Coroutine[Any, Any, Any]:
        """Return the coroutine for an effect, step or wait. A handler that never awaits the coroutine fails."""
        scope = self.scope()
        coroutine = self._call_async(build, scope)
        if scope:
            scope.coroutines[build] = name, coroutine
        return coroutine

    async def _call_async(self, build: Build, scope: JobScope | None) -> Any:
        session = scope.session if scope else await self.get_async()
        if scope:
            scope.execution.running.add(build)
        token = current_job.set(None)
        try:
            return _unwrap(await session.runtime.driver().run_detached(_steps(build, session, scope)))
        finally:
            with contextlib.suppress(ValueError):  # The garbage collector closes a coroutine in another context.
                current_job.reset(token)
            if scope:
                scope.execution.running.discard(build)
                del scope.coroutines[build]


class PendingEvent(Coroutine[Any, Any, Any]):
    """Wraps the coroutine of `wait_for_async` so that `bool()` raises `TypeError`.

    A plain coroutine is always true, so `if app.wait_for_async("approval"):` without `await` would always pass.
    """

    def __init__(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        self._coroutine = coroutine

    def __bool__(self) -> bool:
        raise TypeError("wait_for_async() was used as a condition without awaiting it; add await")

    def __await__(self) -> Any:
        return self._coroutine.__await__()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def send(self, value: Any) -> Any:
        """Resume the coroutine."""
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        """Raise an exception in the coroutine."""
        return self._coroutine.throw(*error)

    def close(self) -> None:
        """Close the coroutine."""
        self._coroutine.close()


def _steps(build: Build, session: Session, scope: JobScope | None) -> Steps[Any]:
    if scope is None:
        return build(session, None)
    if scope.has_returned:
        scope.has_late_call = True
        if not scope.execution.endings:
            job = scope.execution.job
            session.handle.log.emit("warning", "call_dropped", handler=job.handler, op_id=job.op_id)
        raise Suspended
    return scope.execution.enter(build(session, scope.execution))


def _unwrap(result: Any) -> Any:
    if isinstance(result, Suspended):
        raise Suspended
    return result


async def in_thread(function: Callable[[], T]) -> T:
    """Call a blocking function in a new thread."""
    running_loop()
    result: T = await ThreadPool().run(function)
    return result

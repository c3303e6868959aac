"""The work that one worker has in progress, in pool threads or on an event loop."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from journal._format.job_index import DEATHS_OF_SUSPECT
from journal._runtime.threads import ThreadCall
from journal._support.redaction import start_hiding
from journal.app._engine.changes.endings import Ending
from journal.app.session import Session
from journal.app.worker.runner import Runner

OVERDUE_MAX: Final = 100
"""Overdue tasks that do not count against `concurrency`. Each of them may hold a thread for ever."""


@dataclass(eq=False)
class Task:
    """An execution of a job, or a worker's check of a stored call.

    Attributes:
        position: The position of the claim or of the call.
        work: Does the work, or returns a coroutine that does if `is_async`.
        runner: The runner of a job.
        started_at: In monotonic seconds.
        is_overdue: Whether it is past a time limit or cancelled, and cannot be interrupted.
        future: Keeps the asyncio task alive, because an event loop holds only a weak reference.
    """

    session: Session
    position: int
    work: Callable[[], Any]
    is_async: bool
    runner: Runner | None = None
    started_at: float = 0
    is_overdue: bool = False
    future: Any = None


@dataclass(frozen=True)
class Ended:
    """A task that has given up its slot. `ending` is that of a job, if there is one to commit."""

    task: Task
    ending: Ending | None
    error: BaseException | None = None


@dataclass(eq=False)
class Slots:
    """Starts tasks, and collects them when they end. Only the dispatcher's thread may call the methods.

    Attributes:
        loop: The application's event loop for async work, or `None`.
        on_end: Called in a task's thread when it has ended.
        is_inline: Whether plain work runs in the dispatcher's thread, when it calls `start`.
    """

    concurrency: int
    loop: asyncio.AbstractEventLoop | None
    on_end: Callable[[], None]
    is_inline: bool = False
    method: str = "recover"  # the method of `App` that a warning names
    tasks: list[Task] = field(default_factory=list)
    _ended: deque[Ended] = field(default_factory=deque)
    _unstarted: list[Task] = field(default_factory=list)
    _without_thread: deque[Task] = field(default_factory=deque)
    _thread_request: threading.Lock = field(default_factory=threading.Lock)  # held while a thread is on its way
    _isolated: Task | None = None

    def free(self) -> int:
        """Return how many more tasks may start."""
        if self._isolated is not None and not self._isolated.is_overdue:
            return 0
        overdue = min(sum(task.is_overdue for task in self.tasks), OVERDUE_MAX)
        return max(self.concurrency + overdue - len(self.tasks), 0)

    def runners(self) -> list[Runner]:
        """Return the runners of the jobs in progress. Any thread may call this."""
        return [task.runner for task in self.tasks.copy() if task.runner is not None]

    def has_suspect(self) -> bool:
        """Return whether a job is in progress whose process has died repeatedly."""
        tasks = [task for task in self.tasks if not task.is_overdue]
        return any(task.runner and task.runner.execution.job.deaths >= DEATHS_OF_SUSPECT for task in tasks)

    def add(self, task: Task) -> None:
        """Give a task a slot. It runs after the next call of `start`."""
        self.tasks.append(task)
        task.session.executing.add(task.position)
        if task.runner is not None and task.runner.execution.job.is_isolated:
            self._isolated = task
        else:
            self._unstarted.append(task)

    def start(self) -> None:
        """Start the new tasks. A job that has to run alone waits until the others have ended."""
        tasks, self._unstarted = self._unstarted, []
        isolated = self._isolated
        if isolated and not isolated.started_at:
            is_alone = all(task is isolated or task.is_overdue for task in self.tasks)  # An overdue task may never end.
            if is_alone:
                tasks.append(isolated)
        for task in tasks:
            task.started_at = task.session.ctx.monotonic()
        if coroutines := [task for task in tasks if task.is_async]:
            self._start_on_loop(coroutines)
        self._without_thread.extend([task for task in tasks if not task.is_async])
        if self.is_inline:
            self._run_waiting_tasks()
        elif len(coroutines) < len(tasks):
            self._request_thread(tasks[0].session)

    def _start_on_loop(self, tasks: list[Task]) -> None:
        def create_tasks() -> None:
            for task in tasks:
                task.future = loop.create_task(self._run_async(task))

        try:
            loop = tasks[0].session.choose_loop(self.method, self.loop)
            loop.call_soon_threadsafe(create_tasks)
        except RuntimeError as error:  # The loop is closed. The claims are released later.
            self._ended.extend([Ended(task, None, error) for task in tasks])

    # Waking a thread costs more than a short job. So a thread runs one task after another, while one more is always on
    # its way in case the current task blocks.

    def _request_thread(self, session: Session) -> None:
        if not self._thread_request.acquire(blocking=False):
            return
        try:
            session.handle.pool.start(ThreadCall(self._serve))
        except RuntimeError as error:  # There are too many threads. The claims are released later.
            self._thread_request.release()
            self._ended.extend([Ended(task, None, error) for task in self._waiting_tasks()])

    def _serve(self) -> None:
        self._thread_request.release()
        self._run_waiting_tasks()

    def _run_waiting_tasks(self) -> None:
        for task in self._waiting_tasks():
            if self._without_thread and not self.is_inline:
                self._request_thread(task.session)
            contextvars.copy_context().run(self._run, task)

    def _waiting_tasks(self) -> Iterator[Task]:
        with contextlib.suppress(IndexError):
            while True:
                yield self._without_thread.popleft()

    def _run(self, task: Task) -> None:
        with self._reporting(task):
            task.work()

    async def _run_async(self, task: Task) -> None:
        with self._reporting(task):
            await task.work()

    @contextlib.contextmanager
    def _reporting(self, task: Task) -> Iterator[None]:
        error = None
        try:
            with contextlib.ExitStack() as stack:
                if task.runner is None:
                    start_hiding()
                    for hook in task.session.registry.lookup_hooks:
                        stack.enter_context(hook())
                yield
        except BaseException as raised:  # noqa: BLE001 - the dispatcher reports it
            error = raised
        self._ended.append(Ended(task, task.runner.ending if task.runner else None, error))
        self.on_end()

    def abandon(self, task: Task, ending: Ending) -> None:
        """Treat a task as ended, although its handler has not returned or was never started."""
        self._ended.append(Ended(task, ending))

    def collect(self) -> list[Ended]:
        """Return the tasks that have ended, and free their slots."""
        collected = []
        while self._ended:
            ended = self._ended.popleft()
            if ended.task in self.tasks:  # Otherwise it was abandoned.
                self.tasks.remove(ended.task)
                collected.append(ended)
            if ended.task is self._isolated:
                self._isolated = None
        return collected

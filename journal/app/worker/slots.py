"""The work that one worker has in progress, in pool threads or on an event loop."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from journal._core.jobs.changes import Ending
from journal._job_keys import DEATHS_OF_SUSPECT
from journal._runtime.threads import ThreadCall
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
        is_inline: Whether plain work runs in the dispatcher's thread, when it calls `run_inline`.
    """

    concurrency: int
    loop: asyncio.AbstractEventLoop | None
    on_end: Callable[[], None]
    is_inline: bool = False
    tasks: list[Task] = field(default_factory=list)
    _ended: deque[Ended] = field(default_factory=deque)
    _inline: list[Task] = field(default_factory=list)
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
        """Start a task. A job that has to run alone is started by `start_isolated`."""
        self.tasks.append(task)
        task.session.executing.add(task.position)
        if task.runner is not None and task.runner.execution.job.is_isolated:
            self._isolated = task
        else:
            self._start(task)

    def start_isolated(self) -> None:
        """Start the job that has to run alone, if there is one and the other tasks have ended."""
        task = self._isolated
        if task is not None and not task.started_at and all(other is task or other.is_overdue for other in self.tasks):
            self._start(task)

    def _start(self, task: Task) -> None:
        task.started_at = task.session.ctx.monotonic()
        try:
            if task.is_async:
                loop = self.loop or task.session.background_loop()
                task.future = asyncio.run_coroutine_threadsafe(self._run_async(task), loop)
            elif self.is_inline:
                self._inline.append(task)
            else:
                task.session.handle.pool.start(ThreadCall(lambda: self._run(task), lambda: None))
        except Exception as error:  # noqa: BLE001 - such as too many threads; the claim is released later
            self._ended.append(Ended(task, None, error))

    def run_inline(self) -> None:
        """Run the plain work that was started with `is_inline`."""
        while self._inline:
            contextvars.copy_context().run(self._run, self._inline.pop())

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

"""Makes an event loop report the tasks, timers and threads that handlers start. Other code sees no change.

A timeout whose deadline has already passed starts no timer, so a replay does not keep its place among other timeouts.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import math
import threading
from collections.abc import Callable
from contextvars import copy_context
from functools import cache, partial
from typing import Any, Final

from journal._support.marks import mark_misuse
from journal.app.context import handler_tasks
from journal.app.discards import BranchTask, module_of
from journal.app.tasks import Task, Timer, enclosing_timeouts, timeouts

_SLEEP_MODULE: Final = "asyncio.futures"
"""The module of the callback that ends an `asyncio.sleep`. Every other timer counts as a timeout."""
_TIMER_MODULES: Final = (
    *(_SLEEP_MODULE, "asyncio.tasks", "asyncio.timeouts", "asyncio.locks", "asyncio.queues", "_asyncio"),
    *("anyio.", "async_timeout", BranchTask.__module__),
)
"""The libraries whose callbacks wake or cancel a task. Those of a connection pool or of TLS do neither."""
_INTERPRETER_POOL: Final[Any] = getattr(concurrent.futures, "InterpreterPoolExecutor", ())
"""A subclass of `ThreadPoolExecutor` in Python 3.14, to which a context cannot be passed."""


def install(loop: asyncio.AbstractEventLoop) -> None:
    """Add the hooks that a loop lacks. Other code may have removed or replaced one since the last execution."""
    for name in ("create_task", "get_task_factory", "call_at", "call_later", "run_in_executor"):
        if module_of(getattr(loop, name)) != __name__:
            setattr(loop, name, getattr(_LoopHooks(loop), name))
    check_gather()


@cache
def check_gather() -> None:
    """Raise `RuntimeError` unless a task of the current job notices that its `gather` is cancelled."""
    task: Any = asyncio.get_running_loop().create_task(asyncio.sleep(0))
    gathering = asyncio.gather(task)
    gathering.add_done_callback(lambda done: done.cancelled() or done.exception())  # asyncio would log the exception.
    gathering.cancel()
    if not task.is_cancelled_by_gather:
        raise mark_misuse(
            RuntimeError(
                "cannot run async handlers: this asyncio.gather() is not recognized, so a retry after a timeout could "
                "repeat effects; use a supported version of Python with its own gather(), then retry the job"
            )
        )


@cache
def check_anyio() -> None:
    """Raise `RuntimeError` if AnyIO is too old to deliver a cancellation that arrives during an effect."""
    import importlib.metadata  # noqa: PLC0415 - slow to import, and rarely needed

    try:
        version = importlib.metadata.version("anyio")
    except importlib.metadata.PackageNotFoundError:  # A frozen program usually lacks the metadata.
        return
    if [int(part) for part in version.split(".")[:2]] < [4, 7]:
        raise RuntimeError(f"an async handler can miss a cancellation by AnyIO {version}; install AnyIO 4.7 or later")


class _LoopHooks:
    """Wraps methods of a loop, and keeps the names of their parameters.

    asyncio's `call_later` calls `call_at`, and uvloop does the reverse. A timer is noted only once, because the inner
    call gets a callback from this module.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._create_task = loop.create_task
        self._get_task_factory = loop.get_task_factory
        self._call_at = loop.call_at
        self._call_later = loop.call_later
        self._run_in_executor = loop.run_in_executor

    def create_task(self, coro: Any, **options: Any) -> Task:
        tasks = handler_tasks()
        if tasks is None or tasks.is_untracked(asyncio.current_task(self._loop)):
            return self._create_task(coro, **options)
        task = BranchTask(coro, branch=tasks.new_branch(self._loop), loop=self._loop, **options)
        tasks.add(task)
        return task

    def get_task_factory(self) -> Any:
        """Return `None` in a handler, whose tasks use no factory.

        AnyIO avoids `create_task` if it finds an eager one.
        """
        return None if handler_tasks() else self._get_task_factory()

    def call_at(self, when: float, callback: Any, *args: Any, **options: Any) -> Any:
        return self._start_timer(self._call_at, when, callback, args, options)

    def call_later(self, delay: float, callback: Any, *args: Any, **options: Any) -> Any:
        return self._start_timer(self._call_later, delay, callback, args, options)

    def _start_timer(self, start: Callable[..., Any], time: float, callback: Any, args: Any, options: Any) -> Any:
        tasks = handler_tasks()
        if tasks is None or tasks.on_timeout is None or time == math.inf:
            return start(time, callback, *args, **options)
        task, module = asyncio.current_task(self._loop), module_of(callback)
        counts = tasks.is_application(module) or (task is not None and module.startswith(_TIMER_MODULES))
        if not counts or task in tasks.in_call:
            return start(time, callback, *args, **options)
        if module.startswith("anyio."):
            check_anyio()
        timer = Timer(task, callback=partial((options.get("context") or copy_context()).copy().run, callback, *args))
        if module == _SLEEP_MODULE:
            timer.sleep_seconds = time

        def fire() -> None:
            if timer.sleep_seconds is None and tasks.on_timeout:
                tasks.on_timeout(timer)
            elif not timer.has_expired:
                callback(*args)

        timer.handle = start(time, fire, **options)
        tasks.timers.add(timer)
        if timer.sleep_seconds is None:
            timeouts.set((*enclosing_timeouts(), timer))
        return timer.handle

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        tasks = handler_tasks()
        if tasks is None:
            return self._run_in_executor(executor, func, *args)
        context, has_started = copy_context(), threading.Event()
        branch = tasks.new_branch(self._loop)

        def run_in_job() -> Any:
            has_started.set()
            return context.run(branch.run, func, *args)

        is_thread_pool = executor is None or isinstance(executor, concurrent.futures.ThreadPoolExecutor)
        if is_thread_pool and not isinstance(executor, _INTERPRETER_POOL):
            future = self._run_in_executor(executor, run_in_job)
        else:
            has_started.set()
            future = self._run_in_executor(executor, func, *args)
        tasks.threads[future] = has_started
        future.add_done_callback(lambda _: tasks.threads.pop(future, None))  # This hook may wrap an earlier one.
        future.add_done_callback(branch.note_done)
        return future

"""The asyncio tasks of one execution, including those that have made no call yet."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import math
import sys
import time
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any, Final

from journal._support.variables import setting

Task = asyncio.Task[Any]

_EVENT_WAIT: Final = asyncio.Event.wait.__code__
_SLEEP: Final = asyncio.sleep.__code__
_TO_THREAD: Final = asyncio.to_thread.__code__
_UNWIND_SECONDS: Final = 1
"""How long a suspension may take to pass from a call to the tasks that await it."""


class HandlerTasks:
    """Tracks the tasks that a handler creates, directly or through its other tasks.

    asyncio reports a new task only to the loop's task factory. If the application has set a factory of its own, that
    stays in place, and only the handler's own task is known.
    """

    def __init__(self) -> None:
        self._in_call: set[Task | None] = set()
        self._creators: dict[Task, Task | None] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._suspended_at = -math.inf

    def start(self, main: Task) -> None:
        """Track the handler's own task, which is the current one, and the tasks that inherit its context."""
        loop = self._loop = main.get_loop()
        if loop.get_task_factory() is None:
            loop.set_task_factory(_create_task)
        self._creators[main] = None
        _tracker.set(self)

    @contextlib.contextmanager
    def calling(self) -> Iterator[None]:
        """Note that the current task awaits a call. The tasks that the call creates are not the handler's."""
        task = asyncio.current_task()
        self._in_call.add(task)
        try:
            with setting(_tracker, None):
                yield
        finally:
            self._in_call.discard(task)

    def add(self, task: Task) -> None:
        """Track a task that the current task has created, until it is done."""
        self._creators[task] = asyncio.current_task(task.get_loop())
        task.add_done_callback(self._remove)

    def note_suspension(self) -> None:
        """Note that a call raises `Suspended`. asyncio should not log that for the tasks that it passes through."""
        self._suspended_at = time.monotonic()

    def _remove(self, task: Task) -> None:
        del self._creators[task]
        if time.monotonic() < self._suspended_at + _UNWIND_SECONDS and not task.cancelled():
            task.exception()

    def may_call(self) -> bool:
        """Return whether a task may make another call although none of the calls in progress returns."""
        if self._loop is None or self._loop.get_task_factory() is not _create_task:
            return True
        creators = self._creators.copy()
        parents = set(creators.values())
        others = creators.keys() - self._in_call
        return not all(_waits_for_tasks(task, has_children=task in parents) for task in others)

    def sleeps(self) -> dict[Task, float]:
        """Return the tasks that are in `asyncio.sleep` and were not cancelled, with the whole length of each sleep."""
        return {
            task: inspect.getcoroutinelocals(coroutine).get("delay", 0)
            for task in self._creators.copy().keys() - self._in_call
            for coroutine in _await_chain(task)
            if coroutine.cr_code is _SLEEP and not task.cancelling()
        }


_tracker: Final[ContextVar[HandlerTasks | None]] = ContextVar("journal_tasks", default=None)
"""Receives the tasks that the current code creates. It is `None` outside a handler, and inside its calls."""


def describe_task(task: Task) -> str:
    """Return the names of a task and of its coroutine."""
    return f"{task.get_name()} ({getattr(task.get_coro(), '__qualname__', 'unknown')})"


def application_function(task: Task, handler_module: str) -> str | None:
    """Return the name of the innermost coroutine of a task that does not belong to Python or an installed library."""
    for coroutine in reversed(list(_await_chain(task))):
        code = coroutine.cr_code
        package = coroutine.cr_frame.f_globals.get("__name__", "").partition(".")[0]
        is_installed = "site-packages" in code.co_filename or "dist-packages" in code.co_filename
        is_library = is_installed or package == "journal" or package in sys.stdlib_module_names
        if not is_library or package == handler_module.partition(".")[0]:
            return str(code.co_qualname)
    return None


def _create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> Task:
    task = asyncio.Task(coroutine, loop=loop, **options)
    if tasks := _tracker.get():
        tasks.add(task)
    return task


def _waits_for_tasks(task: Task, *, has_children: bool) -> bool:
    """Return whether a task seems to wait for another task, and not for a timer, a thread or a socket."""
    chain = {coroutine.cr_code for coroutine in _await_chain(task)}
    if _SLEEP in chain or _TO_THREAD in chain:
        return False
    if has_children:
        return True
    is_socket = any(code.co_name in ("receive", "send") for code in chain)  # The sockets of AnyIO wait for events.
    return _EVENT_WAIT in chain and not is_socket


def _await_chain(task: Task) -> Iterator[Any]:
    """Yield the coroutines in which a task is suspended, from the outermost one."""
    awaited: Any = task.get_coro()
    while hasattr(awaited, "cr_code"):
        yield awaited
        awaited = awaited.cr_await

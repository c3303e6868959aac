"""Notices that a timeout around `gather` or `to_thread` discards the results of a handler's calls."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from journal.app._engine.running.branches import OpenCall
from journal.app._engine.running.execution import Execution


class Branch:
    """A task or thread that an async handler has started. Its result stands for its last call, and for later branches.

    The handler's code in the branch has seen the outcomes of the earlier calls. `follows_cancelled` is whether
    `Cancelled` may have reached the branch. `is_asked_to_stop` is whether its running task got a `cancel`.
    """

    def __init__(self, parent: Branch | None, *, follows_cancelled: bool) -> None:
        self.follows_cancelled = follows_cancelled
        self.parent = parent
        self.is_asked_to_stop = False
        self._last: tuple[Execution, OpenCall] | None = None
        self._children: list[Branch] = []
        self._is_discarded = False
        if parent is not None:
            parent._children.append(self)  # noqa: SLF001 - the same class

    def note_call(self, execution: Execution, open_call: OpenCall) -> None:
        """Note that the branch makes a call."""
        self._last = (execution, open_call)
        self._children = []
        if self._is_discarded:
            open_call.mark_hidden()

    def discard(self) -> None:
        """Note that no code will get the branch's result. A thread still runs on."""
        self._is_discarded = True
        if self._last is not None:
            execution, open_call = self._last
            execution.cancelled_calls.hide(open_call)
        for child in self._children:
            child.discard()

    def discard_deferred(self) -> None:
        """Note that a task's result is discarded, if its cancellation waits for its call or that of an inner task."""
        if not self.is_asked_to_stop:
            return
        if self._last is not None:
            execution, open_call = self._last
            if open_call.is_protected and open_call in execution.replay.open_calls:
                execution.cancelled_calls.hide(open_call)
        for child in self._children:
            child.discard_deferred()

    def run(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call a function in a pool's thread, as this branch."""
        _thread.branch = self
        try:
            return function(*arguments)
        finally:
            _thread.branch = None

    def note_done(self, future: asyncio.Future[Any]) -> None:
        """Note that the wait for the branch's thread is over."""
        if future.cancelled():
            self.discard()


class BranchTask(asyncio.Task[Any]):
    """A task that a handler has created.

    asyncio does not report that it drops a result, so the task tells from the way in which its own methods are called.
    """

    is_cancelled_by_gather = False
    """Whether the last call of `cancel` came from a cancelled `gather`."""
    _waiter: object = None
    """The callback of the last function such as `gather` or `wait_for` that has waited for the task."""

    def __init__(self, coroutine: Any, *, branch: Branch, **options: Any) -> None:
        self.branch = branch
        super().__init__(coroutine, **options)

    def add_done_callback(self, callback: Any, /, **options: Any) -> None:
        """Call a function when the task is done."""
        if module_of(callback) == "asyncio.tasks":  # `asyncio.gather` itself may be a wrapper from another module.
            self._waiter = callback
        super().add_done_callback(callback, **options)

    def cancel(self, *arguments: Any, **options: Any) -> bool:
        """Cancel the task, and note if that drops its result."""
        is_running = super().cancel(*arguments, **options)
        self.branch.is_asked_to_stop = is_running
        # A cancelled `gather` passes its `msg=` on to all its tasks, even the finished ones.
        self.is_cancelled_by_gather = self._waiter is not None and "msg" in options
        # The `wait_for` of Python 3.11 waits with a `partial`, and drops the result if it is cancelled itself.
        is_wait_for = isinstance(self._waiter, partial) and isinstance(sys.exception(), asyncio.CancelledError)
        if is_running and (self.is_cancelled_by_gather or is_wait_for):
            self.branch.discard_deferred()
        elif self.is_cancelled_by_gather and not self.cancelled():
            self.branch.discard()
        return is_running


def module_of(callback: Any) -> str:
    """Return the name of the module that defines a callback."""
    function = getattr(callback, "func", callback)  # It may be a `functools.partial`.
    owner = getattr(function, "__self__", function)  # A built-in method, such as `Task.cancel`, names no module.
    return getattr(function, "__module__", None) or type(owner).__module__


_thread = threading.local()


def current_branch(task: asyncio.Task[Any] | None) -> Branch | None:
    """Return the branch of the current task, or else that of the current thread."""
    if isinstance(task, BranchTask):
        return task.branch
    return getattr(_thread, "branch", None)

"""Notices that a timeout around `gather` or `to_thread` discards the results of a handler's calls."""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

from journal._core.jobs.running.branches import OpenCall
from journal._core.jobs.running.execution import Execution


class Branch:
    """A task or thread that an async handler has started. Its result stands for its last call, and for later branches.

    The handler's code in the branch has seen the outcomes of the earlier calls.
    """

    def __init__(self, parent: Branch | None) -> None:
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
            open_call.is_hidden = True

    def discard(self) -> None:
        """Note that no code will get the branch's result. A thread still runs on."""
        self._is_discarded = True
        if self._last is not None:
            Execution.hide(*self._last)
        for child in self._children:
            child.discard()

    def discard_deferred(self) -> None:
        """Note that a task's result is discarded, if its cancellation is waiting for a call."""
        if self._last is not None and self._last[1].is_cancelled and self._last[1].is_protected:
            Execution.hide(*self._last)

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
    """A task that a handler has created."""

    def __init__(self, coroutine: Any, *, parent: Branch | None, **options: Any) -> None:
        self.branch = Branch(parent)
        super().__init__(coroutine, **options)

    def cancel(self, msg: Any = None) -> bool:
        """Cancel the task. A cancelled `gather` calls this even for its finished tasks, and drops all their results."""
        is_running = super().cancel(msg)
        if _drops_result(getattr(inspect.currentframe(), "f_back", None)):
            if is_running:
                self.branch.discard_deferred()
            elif not self.cancelled():
                self.branch.discard()
        return is_running


def _drops_result(canceller: FrameType | None) -> bool:
    """Return whether the function that cancels a task ignores its result. asyncio has no other way to tell."""
    name = canceller and canceller.f_code.co_qualname
    if name == "_cancel_and_wait":  # In Python 3.11, `wait_for` does so if it is cancelled itself.
        return isinstance(sys.exception(), asyncio.CancelledError)
    return name == "_GatheringFuture.cancel"


_thread = threading.local()


def current_branch(task: asyncio.Task[Any] | None) -> Branch | None:
    """Return the branch of the current task, or else that of the current thread."""
    if isinstance(task, BranchTask):
        return task.branch
    return getattr(_thread, "branch", None)

"""Helpers for running and synchronizing threads."""

import contextvars
import gc
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, Generic, Self, TypeVar

T = TypeVar("T")

TIMEOUT_SECONDS = 60.0
"""Upper bound on every wait. It detects hangs and does not measure speed."""


class BackgroundCall(Generic[T]):
    """Calls a function in a new thread with an empty context."""

    def __init__(self, function: Callable[[], T]) -> None:
        self._function = function
        self.returned: Any = None
        self.raised: BaseException | None = None
        self._thread = threading.Thread(target=self._work, daemon=True)
        self._thread.start()

    def _work(self) -> None:
        try:
            self.returned = contextvars.Context().run(self._function)
        except BaseException as error:
            self.raised = error

    @property
    def is_done(self) -> bool:
        return not self._thread.is_alive()

    def join(self) -> Self:
        self._thread.join(TIMEOUT_SECONDS)
        assert self.is_done, "timed out waiting for the call"
        return self

    def result(self) -> T:
        """Wait for the call, then return its result or raise its exception."""
        self.join()
        if self.raised is not None:
            raise self.raised
        value: T = self.returned
        return value

    def error(self) -> BaseException:
        """Wait for the call and return its exception."""
        try:
            value = self.result()
        except BaseException as error:
            return error
        raise AssertionError(f"returned {value!r} instead of raising")

    def wait_until_blocked(self) -> None:
        """Wait until the thread has finished or its stack has stopped changing, for at most five seconds."""
        deadline = time.monotonic() + 5
        seen: list[Any] = []
        still_count = 0
        while still_count < 40 and not self.is_done and time.monotonic() < deadline:
            # Before Python 3.12, a collection inside _current_frames() can deadlock (CPython issue 106883).
            gc.disable()
            frame = sys._current_frames().get(self._thread.ident or 0)
            gc.enable()
            stack = []
            while frame is not None:
                stack.append(frame.f_code)
                frame = frame.f_back
            still_count = still_count + 1 if stack == seen else 0
            seen = stack
            time.sleep(0.005)


def start_together(count: int, function: Callable[[], T]) -> list[BackgroundCall[T]]:
    """Call `function` in `count` threads that are released by one barrier."""
    barrier = threading.Barrier(count)

    def call() -> T:
        barrier.wait(TIMEOUT_SECONDS)
        return function()

    return [BackgroundCall(call) for _ in range(count)]


def wait_for(event: threading.Event) -> None:
    assert event.wait(TIMEOUT_SECONDS), "timed out waiting for an event"


def wait_until(condition: Callable[[], object], *, is_expensive: bool = False) -> Any:
    """Return the first true result of a condition.

    The more CPU time a check takes, the longer is the pause after it, so that the checks starve no worker. Pass
    `is_expensive` if the work is done elsewhere, such as in a server.
    """
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        started = time.thread_time()
        if result := condition():
            return result
        assert time.monotonic() < deadline, "the condition did not become true"
        cost = time.thread_time() - started
        time.sleep(0.1 if is_expensive else min(0.002 + 5 * cost, 0.1))


class BlockingStub:
    """A callable that blocks until `open()` is called, then returns or raises `answer`."""

    def __init__(self, answer: Any = "proof") -> None:
        self.entered = threading.Event()
        self.opened = threading.Event()
        self.count = 0
        self._answer = answer

    def __call__(self, *_: Any) -> Any:
        self.count += 1
        self.entered.set()
        wait_for(self.opened)
        if isinstance(self._answer, BaseException):
            raise self._answer
        return self._answer() if callable(self._answer) else self._answer

    def wait_until_entered(self) -> None:
        wait_for(self.entered)

    def open(self) -> None:
        self.opened.set()

"""A pool of daemon threads, and the primitives that threads and tasks wait on.

`ThreadPoolExecutor` does not fit. It joins its threads at exit, so a hung callback would keep the process alive. It
also has one bound for all calls, which deadlocks if they wait for each other. Here each kind of call has its own.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
import weakref
from collections import OrderedDict
from collections.abc import Callable
from typing import Any, Final

import msgspec

from journal._base.primitives.requests import CallbackExit

WAIT_SECONDS_MAX: Final = 0.5
"""The longest uninterrupted wait. Python does not wake the main thread for a signal that another thread received."""
_IDLE_THREADS_MAX: Final = 64
"""Idle threads are kept until the pool closes, because connections that are bound to an ended thread can leak."""


class Wakeup:
    """A flag that one thread waits for. Unlike `threading.Event`, it stays consistent if a signal handler raises."""

    __slots__ = ("_lock",)

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        """Wake the thread now, or at its next `wait`."""
        try:  # noqa: SIM105 - suppress() is slow
            self._lock.release()
        except RuntimeError:
            pass  # Already set.

    def wait(self, seconds: float = WAIT_SECONDS_MAX) -> bool:
        """Return whether the flag was set in time, and clear it."""
        return self._lock.acquire(True, seconds)


class LoopWakeup:
    """A flag that one task waits for, and that any thread can set."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._event = asyncio.Event()
        self._is_set = False

    def set(self) -> None:
        """Wake the task. Only the first call has to wake the loop, which takes a system call."""
        if not self._is_set:
            call_on_loop(self._loop, self._event.set)
            self._is_set = True

    async def wait(self, seconds: float | None = None) -> bool:
        """Return whether the flag was set in time."""
        try:
            async with asyncio.timeout(seconds):
                return await self._event.wait()
        except TimeoutError:
            return False


def call_on_loop(loop: asyncio.AbstractEventLoop, function: Callable[..., Any], *arguments: Any) -> None:
    """Schedule a call from any thread, unless the loop is closed."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(function, *arguments)


class ThreadCall(msgspec.Struct, eq=False):
    """A call for a pool thread. It runs at most once, in a copy of the current context.

    Attributes:
        claim: Taken by the thread that runs the call, or by a caller that wants to prevent that.
    """

    function: Callable[[], Any]
    on_done: Callable[[], None] = lambda: None
    context: contextvars.Context = msgspec.field(default_factory=contextvars.copy_context)
    claim: threading.Lock = msgspec.field(default_factory=threading.Lock)
    is_done: bool = False
    value: Any = None
    error: BaseException | None = None

    def run(self) -> None:
        """Call the function and store its outcome."""
        try:
            self.value = self.context.run(self.function)
        except GeneratorExit as error:
            self.error = CallbackExit(error)
        except BaseException as error:  # noqa: BLE001 - raised by result()
            self.error = error

    def result(self) -> Any:
        """Return the function's result or raise its exception. Call this only once, because it clears the exception."""
        try:
            if self.error is not None:
                raise self.error
            return self.value
        finally:
            self.error = None  # The traceback refers to this object.


class _Pool:
    """Runs calls in threads."""

    def start(self, call: ThreadCall) -> None:
        """Start a call."""
        raise NotImplementedError

    def drop(self, call: ThreadCall) -> None:
        """Drop a call if it is still waiting for a thread."""

    async def run(self, function: Callable[[], Any]) -> Any:
        """Return the result of a blocking function. If the task is cancelled, a function that has started continues."""
        wakeup = LoopWakeup()
        call = ThreadCall(function, wakeup.set)
        try:
            self.start(call)
            await wakeup.wait()
        except BaseException:
            self.drop(call)
            discard_result(call)
            raise
        return call.result()


class ThreadPool(_Pool):
    """Starts a thread whenever none is idle. The most recently used thread is reused first.

    Callers bound their own number of calls, or use a `BoundedPool`.
    """

    def __init__(self) -> None:
        self._idle: list[_PoolThread] = []
        self.close = weakref.finalize(self, _dismiss, self._idle)
        self.close.atexit = False

    def start(self, call: ThreadCall) -> None:
        """Start a call. If a signal handler interrupts this, it is safe to repeat."""
        try:
            worker = self._idle.pop()
        except IndexError:
            arguments = (self._idle, self.close)
            threading.Thread(target=_PoolThread(call).work, args=arguments, name="journal", daemon=True).start()
        else:
            worker.call = call
            worker.wakeup.set()


class BoundedPool(_Pool):
    """Runs calls in at most `threads_max` threads of a pool. The other calls wait in order.

    A call must not wait for another call of the same `BoundedPool`. A caller that gives up drops its call, so the
    queue is never longer than the number of waiting callers.
    """

    def __init__(self, pool: ThreadPool, threads_max: int) -> None:
        self._pool = pool
        # A list stands in for a semaphore, which has an internal lock. If a signal handler called the
        # journal while its thread held that lock, the handler would deadlock.
        self._free = [None] * threads_max
        self._waiting: OrderedDict[ThreadCall, None] = OrderedDict()

    def start(self, call: ThreadCall) -> None:
        """Start a call as soon as there is room. If this raises, drop the call."""
        self._waiting[call] = None
        self._add_thread()

    def drop(self, call: ThreadCall) -> None:
        """Drop a call if it is still waiting."""
        self._waiting.pop(call, None)

    def _add_thread(self) -> None:
        server = ThreadCall(self._serve, self._on_served)
        try:
            self._free.pop()
        except IndexError:
            return
        try:
            self._pool.start(server)
        except BaseException:  # No thread can be started, or a signal handler raised.
            if server.claim.acquire(blocking=False):
                self._free.append(None)
            raise

    def _serve(self) -> None:
        while True:
            try:
                call, _ = self._waiting.popitem(last=False)
            except KeyError:
                return
            call.run()
            call.is_done = True
            call.on_done()

    def _on_served(self) -> None:
        self._free.append(None)
        # Avoid a lost wakeup. Another thread may have queued a call after `_serve` returned, but before we
        # freed our slot. If it found no free slot, nothing else may ever start that call.
        if self._waiting:
            self._add_thread()


def discard_result(call: ThreadCall) -> None:
    """Close the coroutine that an abandoned call may return, which would otherwise cause a warning."""

    def discard() -> None:
        if asyncio.iscoroutine(call.value):
            call.value.close()

    call.on_done = discard
    discard()


class _PoolThread(msgspec.Struct, eq=False):
    call: ThreadCall | None
    wakeup: Wakeup = msgspec.field(default_factory=Wakeup)

    def work(self, idle: list[_PoolThread], pool: weakref.finalize[Any, Any]) -> None:
        while (call := self.call) is not None and call.claim.acquire(blocking=False):
            self.call = None
            call.run()
            # Become idle before waking the caller. Otherwise its next call could find no idle thread and
            # start a new one, which lacks this thread's database connections.
            if len(idle) < _IDLE_THREADS_MAX:
                idle.append(self)
            else:
                self.wakeup.set()
            call.is_done = True
            call.on_done()
            del call
            if not pool.alive:
                _dismiss(idle)
            self.wakeup.wait(-1)


def _dismiss(idle: list[_PoolThread]) -> None:
    with contextlib.suppress(IndexError):
        while True:
            idle.pop().wakeup.set()


def running_loop() -> asyncio.AbstractEventLoop:
    """Return the running asyncio loop. Raise `RuntimeError` under any other async library."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        raise RuntimeError(
            "no asyncio event loop is running. The journal supports threads, asyncio and gevent "
            "(under Trio or Twisted, use journal.open() from a worker thread)."
        ) from None

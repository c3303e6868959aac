"""Runs a consumer in a thread or task for the duration of a `with` block.

The blocks are classes, because a generator would stop its consumer when it is garbage collected.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent import futures
from typing import Any

from journal._base.primitives.requests import Context
from journal._base.primitives.validation import check_bool
from journal._base.support import signals
from journal._base.support.redaction import error_text, traceback_text
from journal._engine.consumers.control import Control
from journal._engine.consumers.loop import Consumer
from journal._engine.consumers.progress.failures import FatalError
from journal._engine.runtime.handle import Handle
from journal._engine.runtime.threads import Wakeup
from journal.errors import JournalClosedError


class ConsumerCall:
    """The arguments of `consumer` or `projection`."""

    _handle: Handle

    def __init__(
        self,
        consumer_class: Callable[..., Consumer],
        name: str,
        *,
        stop_process: bool | None = None,
        **arguments: object,
    ) -> None:
        if stop_process is not None:
            check_bool(stop_process, "stop_process")
        self.control = Control()
        self._stop_process = stop_process
        self._consumer_class = consumer_class
        self._name = name
        self._arguments = arguments

    def new_consumer(self, handle: Handle, ctx: Context) -> Consumer:
        """Validate the arguments, and return a consumer for the calling thread to run."""
        self._handle = handle
        self.control.thread = threading.get_ident()
        return self._consumer_class(ctx, handle.hooks, self.control, self._name, **self._arguments)

    def expect_start(self, on_start: Callable[[], None]) -> None:
        """Set the function to call once the cursor exists."""
        if self.control.thread:
            raise RuntimeError(f"the block of consumer {self._name!r} was already entered. Create a new one each time.")
        self.control.on_start = on_start

    def has_started(self) -> bool:
        """Return whether the function of `expect_start` was called."""
        return self.control.on_start is None

    def closed_error(self) -> JournalClosedError:
        """Return the error for a consumer that has returned without starting."""
        return JournalClosedError(self._handle.store.location)

    def report_end(self, error: BaseException) -> None:
        """Log and report the exception that has ended the consumer, and apply `stop_process`."""
        if not self.has_started():  # Entering the block raises it.
            return
        redact = self._handle.ctx.redact
        self._handle.log.emit(
            "error",
            "consumer_ended",
            consumer=self._name,
            error=error_text(error, redact),
            traceback=traceback_text(error, redact),
        )
        if not isinstance(error, FatalError):  # The consumer has already reported that as a failed round.
            self._handle.ctx.on_consumer_error(error)
        must_stop_process = self._wants_process_stopped() and not self.control.is_stopping()
        # A storage failure ends all consumers at once, and each of them gets here. Only the first sends the
        # signal. A second signal could arrive during the application's shutdown, and cut it short.
        if must_stop_process and self._handle.exit_request.acquire(blocking=False):
            signals.request_exit()

    def _wants_process_stopped(self) -> bool:
        if self._stop_process is None:
            # A server handles SIGTERM, whereas a test run or a notebook doesn't. Look now rather than on entering the
            # block, because a server may install its handler after the hook that starts the consumer.
            return signals.has_sigterm_handler()
        return self._stop_process


class _InterruptibleFuture(futures.Future[None]):
    """A future that a worker's main thread can wait for without missing Ctrl-C or `SIGTERM`.

    An ordinary future waits for a lock. On Windows, or if another thread has received the signal, Python would only run
    the signal's handler after that wait, and so never while the consumer is healthy.
    """

    def result(self, timeout: float | None = None) -> None:
        if timeout is None:
            self._wait_until_done()
        return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if timeout is None:
            self._wait_until_done()
        return super().exception(timeout)

    def _wait_until_done(self) -> None:
        wakeup = Wakeup()
        self.add_done_callback(lambda _: wakeup.set())
        while not self.done():
            wakeup.wait()


class ThreadBlock:
    """The result of `Journal.consumer` and `Journal.projection`."""

    def __init__(self, serve: Callable[[ConsumerCall], None], call: ConsumerCall) -> None:
        self._serve = serve
        self._call = call
        self._pid = 0
        self._ended = _InterruptibleFuture()

    def __enter__(self) -> futures.Future[None]:
        self._pid = os.getpid()
        wakeup = Wakeup()
        self._call.expect_start(wakeup.set)
        self._ended.set_running_or_notify_cancel()
        self._ended.add_done_callback(lambda _: wakeup.set())
        context = contextvars.copy_context()
        try:
            threading.Thread(target=context.run, args=(self._run,), name="journal-consumer", daemon=True).start()
            while not wakeup.wait():
                pass
        except BaseException:  # A signal handler has raised, so `__exit__` will not be called.
            self._call.control.stop(time.monotonic())
            raise
        if not self._call.has_started():
            raise self._ended.exception() or self._call.closed_error()
        return self._ended

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if os.getpid() != self._pid:  # A forked child does not have the thread.
            return
        seconds = self._call.control.stop(time.monotonic())
        futures.wait([self._ended], seconds)
        # If the consumer has died, `stop_process` has sent SIGTERM, and a worker's handler then calls `sys.exit()`.
        # That must not hide the consumer's error behind the exit code 0.
        is_clean_exit = isinstance(error, SystemExit) and not error.code
        has_succeeded = error is None or is_clean_exit
        if has_succeeded and self._ended.done():
            self._ended.result()

    def _run(self) -> None:
        try:
            self._serve(self._call)
        except BaseException as error:  # noqa: BLE001 - raised by the future
            self._call.report_end(error)
            self._ended.set_exception(error)
        else:
            self._ended.set_result(None)


class TaskBlock:
    """The result of `AsyncJournal.consumer` and `AsyncJournal.projection`."""

    _task: asyncio.Task[None]

    def __init__(self, serve: Callable[[ConsumerCall], Coroutine[Any, Any, None]], call: ConsumerCall) -> None:
        self._serve = serve
        self._call = call

    async def __aenter__(self) -> asyncio.Task[None]:
        wakeup = asyncio.Event()
        self._call.expect_start(wakeup.set)
        self._task = asyncio.create_task(self._serve(self._call), name="journal-consumer")
        self._task.add_done_callback(self._report_end)
        self._task.add_done_callback(lambda _: wakeup.set())
        try:
            await wakeup.wait()
        except asyncio.CancelledError:  # `__aexit__` will not be called.
            self._task.cancel()
            await self._stop()
            raise
        if not self._call.has_started():
            raise self._task.exception() or self._call.closed_error()
        return self._task

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        try:
            await self._stop()
        except asyncio.CancelledError:
            # If the first cancellation arrives while we wait, wait again. Otherwise the code after the
            # block could close resources that the consumer still uses. Only a second cancellation stops the
            # wait.
            if error_type is not asyncio.CancelledError:
                await self._stop()
            raise
        has_result = self._task.done() and not self._task.cancelled()
        if error_type is None and has_result:
            self._task.result()

    async def _stop(self) -> None:
        seconds = self._call.control.stop(time.monotonic())
        await asyncio.wait([self._task], timeout=seconds)

    def _report_end(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._call.report_end(error)

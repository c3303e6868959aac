"""The worker: one dispatcher that claims work and starts it in pool threads or on an event loop."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import random
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from journal._core.jobs import changes, queue
from journal._core.jobs.execution import Execution
from journal._core.jobs.reading import first_unfinished, key_of
from journal._core.jobs.states import runs_alone
from journal._core.log import outbox
from journal._core.maintenance import erasure
from journal._core.requests import Steps
from journal._core.validation import nanoseconds
from journal._records import WorkerRow
from journal._runtime.threads import ThreadCall, Wakeup
from journal._store import TIME_MAX, WORKERS, Decision, Row, Write, decode_row, encode, scan_all
from journal.app.registry import Registry
from journal.app.waiters import POLL_SECONDS
from journal.app.worker.runner import Runner
from journal.errors import error_text
from journal.values import Cursor, Recovered

SHUTDOWN_SECONDS: Final = 30
_SWEEP_SECONDS: Final = 0.5
"""How often a worker looks for changes that add no record, such as the death of a process."""
_RETENTION_SECONDS: Final = 60
"""The longest pause between searches for expired jobs. Each search reads the jobs that cannot be erased yet."""


class Worker:
    """Runs jobs and reconciles open effects, until no work is due (`recover`) or in the background (`start`)."""

    def __init__(
        self,
        registry: Registry,
        concurrency: int,
        loop: asyncio.AbstractEventLoop | None = None,
        shutdown_seconds: float = SHUTDOWN_SECONDS,
    ) -> None:
        self.wakeup = Wakeup()
        self._registry = registry
        self._session = registry.sessions.get()
        self._session.handle.check_writable()
        self._concurrency = concurrency
        self._loop = loop
        self._shutdown_seconds = shutdown_seconds
        self._pid = os.getpid()
        self._recovering_thread = 0
        self._is_background = False
        self._is_stopping = False
        self._stopped = threading.Event()
        self._row_key = WORKERS + os.urandom(8)
        self._active: dict[int, Execution | None] = {}  # by the position of the claim or stored call
        self._tasks: dict[int, Any] = {}  # An event loop holds only weak references to its tasks.
        self._ended: deque[tuple[int, list[Row], BaseException | None]] = deque()
        self._inline: list[Callable[[], None]] = []
        self._eraser: threading.Thread | None = None
        self._erase_at = 0.0
        self._next_handler = 0
        self._head = -1
        self._next_at = 0
        self._sweep_at = 0.0
        self._drain_at = 0.0
        self._has_lookups = False
        self._invalid_cursors: dict[str, bytes] = {}
        self._error: BaseException | None = None
        self._completed = 0
        self._left: dict[bytes, str] = {}

    def recover(self) -> Recovered:
        """Run work until none is due. Raise the first error that prevented some of it."""
        self._recovering_thread = threading.get_ident()
        with self._running():
            while not self._is_stopping:
                self._collect()
                was_idle = not self._active
                if self._dispatch():
                    continue
                if self._active:
                    self.wakeup.wait(POLL_SECONDS)
                elif was_idle:
                    self._sweep_at = self._drain_at = 0
                    if not self._dispatch():
                        break
            if self._error is not None:
                raise self._error
            self._erase_expired()
            store = self._session.handle.store
            end = store.head() + 1
            firsts = [
                first_unfinished(store, name, spec.stream) or end for name, spec in self._session.handlers.items()
            ]
        left = list(self._left.values())
        return Recovered(Cursor(min([end, *firsts]) - 1), self._completed, left.count("waiting"), left.count("parked"))

    def start(self) -> None:
        """Run work in the background until `stop` is called."""
        self._is_background = True
        try:
            self._announce()
            threading.Thread(
                target=contextvars.copy_context().run, args=(self._serve,), name="journal-worker", daemon=True
            ).start()
        except BaseException:  # `stop` must not wait for a thread that never started.
            self._is_stopping = True
            self._session.workers.discard(self)
            raise

    def stop(self) -> None:
        """Make each job suspend at its next effect, step or wait. Wait for the jobs until the shutdown timeout."""
        if self._pid != os.getpid():  # A forked child has none of the threads.
            return
        if self.is_on_own_loop():
            raise RuntimeError("close() would block the worker's event loop; await close_async() instead")
        if self._recovering_thread == threading.get_ident() and self in self._session.workers:
            raise RuntimeError(
                "close() would wait for recover() in its own thread; in a signal handler, raise SystemExit instead"
            )
        self._is_stopping = True
        self.wakeup.set()
        while self in self._session.workers and not self._stopped.wait(_SWEEP_SECONDS):
            pass

    def is_on_own_loop(self) -> bool:
        """Return whether the caller runs on the application's loop that this worker uses."""
        try:
            return self._loop is asyncio.get_running_loop()
        except RuntimeError:
            return False

    def _serve(self) -> None:
        with self._running():
            while not self._is_stopping:
                has_progressed, last_error = False, self._error
                with self._reporting():
                    self._collect()
                    if not self._active and not self._is_stopping:
                        self._refresh_session()
                    self._start_eraser()
                    has_progressed = self._dispatch()
                if not has_progressed:
                    self.wakeup.wait(POLL_SECONDS if self._error is last_error else _SWEEP_SECONDS)

    def _start_eraser(self) -> None:
        """Apply the retention period in another thread, so that it does not delay jobs."""
        seconds, now = self._registry.retention_seconds, time.monotonic()
        if seconds is not None and now >= self._erase_at and not (self._eraser and self._eraser.is_alive()):
            self._erase_at = now + min(max(seconds, _SWEEP_SECONDS), _RETENTION_SECONDS)
            self._eraser = threading.Thread(
                target=self._reporting()(self._erase_expired), name="journal-retention", daemon=True
            )
            self._eraser.start()

    def _erase_expired(self) -> None:
        session, seconds, start = self._session, self._registry.retention_seconds, b""
        while seconds is not None and not self._is_stopping:
            cutoff = session.ctx.now() - nanoseconds(seconds)
            if not (start := session.run(erasure.expire(session.ctx, session.handlers, cutoff, start))):
                return

    def _refresh_session(self) -> None:
        """Pick up new declarations, and continue on a new handle if a storage failure closed the old one."""
        if (session := self._registry.sessions.get()) is not self._session:
            old, self._session = self._session, session
            session.workers.add(self)
            old.workers.discard(self)
            self._announce()

    def _announce(self) -> None:
        """List this worker in the journal, and remove the workers whose processes have ended."""
        session, store = self._session, self._session.handle.store
        session.workers.add(self)
        own = WorkerRow(
            store.owner, socket.gethostname(), os.getpid(), session.ctx.now(), self._concurrency, (*session.handlers,)
        )
        with self._reporting():
            ended = [
                row for row in scan_all(store, WORKERS) if not store.owner_status(decode_row(row, WorkerRow).owner)
            ]
            session.run(_commit(Write(rows=[*((row.key, None) for row in ended), (self._row_key, encode(own))])))

    @contextlib.contextmanager
    def _running(self) -> Iterator[None]:
        self._session.workers.add(self)
        try:
            yield
        finally:
            try:
                self._shut_down()
            finally:
                self._session.executing.difference_update(self._active)
                self._session.workers.discard(self)
                self._stopped.set()

    def _shut_down(self) -> None:
        session, deadline = self._session, time.monotonic() + self._shutdown_seconds
        self._is_stopping = True
        self._collect()
        while self._active and (remaining := deadline - time.monotonic()) > 0:
            self.wakeup.wait(min(remaining, _SWEEP_SECONDS))
            self._collect()
        if self._eraser is not None:
            self._eraser.join(deadline - time.monotonic())
        with self._reporting():
            # The remaining jobs can start nothing more. Release them, so that the exit does not count as a death.
            for execution in filter(None, self._active.values()):
                session.run(_commit(changes.end_execution(execution.claim, "release", session.ctx.now(), {})))
            if self._is_background:
                session.run(_commit(Write(rows=[(self._row_key, None)])))

    def _dispatch(self) -> bool:
        """Start the work that is due. Return whether more may be due, so that the caller should not sleep."""
        session, has_progressed = self._session, False
        if session.ctx.drains_outbox and time.monotonic() >= self._drain_at:
            with self._reporting():  # A background worker takes one page, so that jobs start in between.
                limit = 0 if self._is_background else None
                has_progressed = bool(session.run(outbox.drain(session.ctx, session.handle.hooks, limit)))
            self._drain_at = time.monotonic() + (0 if has_progressed else POLL_SECONDS)
        with session.claim_lock:
            if time.monotonic() >= self._sweep_at:
                self._sweep()
            if self._has_lookups and self._free_slots():
                with self._reporting():
                    has_progressed |= self._start_lookups()
            if self._free_slots():
                head = session.handle.store.head()
                if head != self._head or session.ctx.now() >= self._next_at:
                    self._head, self._next_at = head, TIME_MAX
                    self._start_jobs()
                    has_progressed |= not self._next_at
        while self._inline:
            contextvars.copy_context().run(self._inline.pop())
        return has_progressed

    def _free_slots(self) -> int:
        first = next(iter(self._active.values()), None)
        is_reserved = self._is_stopping or (first is not None and runs_alone(first.job.deaths))
        return 0 if is_reserved else self._concurrency - len(self._active)

    def _sweep(self) -> None:
        session, cursors = self._session, self._invalid_cursors
        with self._reporting():
            self._count(session.run(queue.rescue(session.ctx, session.handlers, session.executing)))
        for name, handler in session.handlers.items():
            with self._reporting():
                session.run(queue.wake_held(session.ctx, handler, self._registry.declared))
                # A background worker checks one batch per sweep, and `recover` checks all of them once.
                while self._is_background or cursors.get(name) != b"":
                    cursors[name] = session.run(queue.wake_decodable(session.ctx, handler, cursors.get(name, b"")))
                    if self._is_background:
                        break
        self._sweep_at, self._head, self._has_lookups = time.monotonic() + _SWEEP_SECONDS, -1, True

    def _start_lookups(self) -> bool:
        session, effects = self._session, self._registry.effects
        self._has_lookups = False
        for row in session.run(queue.due_lookups(session.ctx, [*effects], self._free_slots(), session.executing)):
            effect = effects[row.record.name]
            run = session.run_async if effect.function.is_async else session.run
            self._start(row, None, partial(run, effect.check_stored(session, row)), effect.function.is_async)
            self._has_lookups = True
        return self._has_lookups

    def _start_jobs(self) -> None:
        """Offer the free slots to the handlers in rotation."""
        session, handlers = self._session, list(self._session.handlers.values())
        for _ in handlers:
            if not (slots := self._free_slots()):
                return
            handler = handlers[self._next_handler % len(handlers)]
            with self._reporting():
                poll = session.run(queue.claim(session.ctx, handler, slots, is_idle=not self._active))
                if poll.needs_idle_worker:
                    return
                self._next_at = min(self._next_at, poll.next_at)
                self._count(poll.changed)
                is_async = self._registry.handlers[handler.name].is_async
                for row in poll.changed:
                    if row.record.status == "running":
                        execution = Execution(session.ctx, handler, row, random.random, lambda: self._is_stopping)
                        payload = poll.payloads.get(row.record.operation, b"")
                        runner = Runner(self._registry, session, execution, payload)
                        self._start(row, execution, runner.run_async if is_async else runner.run, is_async)
            self._next_handler += 1

    def _start(self, row: Row, execution: Execution | None, work: Callable[[], Any], is_async: bool) -> None:
        session, position = self._session, row.position
        hooks = self._registry.lookup_hooks if execution is None else []

        def run() -> None:
            with self._ending(position, execution) as changed, _entered(hooks):
                changed.extend(work() or ())

        async def run_async() -> None:
            with self._ending(position, execution) as changed, _entered(hooks):
                changed.extend(await work() or ())

        if is_async:
            self._tasks[position] = asyncio.run_coroutine_threadsafe(
                run_async(), self._loop or session.background_loop()
            )
        elif self._concurrency == 1 and not self._is_background:
            self._inline.append(run)
        else:
            session.handle.pool.start(ThreadCall(run, lambda: None))
        self._active[position] = execution
        session.executing.add(position)

    @contextlib.contextmanager
    def _ending(self, position: int, execution: Execution | None) -> Iterator[list[Row]]:
        """Report the end of the block to the dispatcher. The block adds the jobs that it changed to the list."""
        session = self._session
        changed: list[Row] = []
        try:
            yield changed
        except BaseException as error:  # noqa: BLE001 - the dispatcher reports it
            self._ended.append((position, changed, error))
        else:
            self._ended.append((position, changed, None))
        if execution is not None:
            session.notify(execution.job.handler, execution.job.op_id)
        self.wakeup.set()

    def _collect(self) -> None:
        while self._ended:
            position, changed, error = self._ended.popleft()
            self._active.pop(position, None)
            self._tasks.pop(position, None)
            self._session.executing.discard(position)
            self._head = -1
            self._count(changed)
            if error is not None:
                self._report(error)
                self._has_lookups = False
                if not self._is_background:  # The same work would be due again at once.
                    self._is_stopping = True

    def _count(self, changed: list[Row]) -> None:
        for row in () if self._is_background else changed:
            self._completed += row.record.status == "completed"
            self._left.pop(key_of(row.record), None)
            if row.record.status in ("waiting", "parked"):
                self._left[key_of(row.record)] = row.record.status

    @contextlib.contextmanager
    def _reporting(self) -> Iterator[None]:
        """Keep an error in one part of the work from stopping the other parts."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - logged, or raised by `recover`
            self._report(error)

    def _report(self, error: BaseException) -> None:
        self._error = error if self._is_background else self._error or error
        if self._is_background:
            self._session.handle.log.emit("error", "worker_failed", error=error_text(error, self._session.ctx.redact))


@contextlib.contextmanager
def _entered(hooks: list[Callable[[], contextlib.AbstractContextManager[Any]]]) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for hook in hooks:
            stack.enter_context(hook())
        yield


def _commit(write: Write | Decision) -> Steps[None]:
    yield write

"""Group commit: a caller that finds the store idle becomes the *leader*, and commits for all waiting callers.

There is no writer thread, so a lone caller commits at once in its own thread. After a shared commit, its callers
wake each other in a chain, and the last one wakes the next leader. A leader that started earlier would keep losing the
GIL to them, and would have a smaller batch.

A commit promises this order:

- A write follows, in the log, every write that had its receipt before it was queued.
- The writes of one caller reach the store in their order, whichever thread leads, though not always in one commit.
  A remote store may still apply some of them out of turn; see `Store.commit`.
- The tasks of an event loop get their receipts in the order of the log. Threads continue in any order.

A signal handler can raise at any line. Locks are therefore only held by `with`, cleanup is safe to repeat, and a waiter
that is not woken tries again after a timeout.
"""

from __future__ import annotations

import asyncio
import copy
import math
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec

from journal._base.storage import Conflict, Decision, Pending, Receipt, Store, Write
from journal._base.support.generics import T
from journal._engine.runtime.threads import ThreadCall, ThreadPool, Wakeup, call_on_loop
from journal.errors import JournalBusyError, JournalError

BATCH_WRITES_MAX: Final = 1_024
"""A batch takes no more callers once it has this many writes, which bounds how long its first caller waits."""


class _Waiter(msgspec.Struct, eq=False):
    """The writes that one thread has queued."""

    writes: Sequence[Pending]
    deadline: float
    thread: int
    wakeup: Wakeup = msgspec.field(default_factory=Wakeup)
    is_done: bool = False
    has_left: bool = False


class GroupCommit:
    """The queue in front of a store's `commit`. `on_commit` gets each caller's writes, in that caller's thread."""

    def __init__(self, store: Store, wait_timeout: float, on_commit: Callable[[list[Pending]], None]) -> None:
        self.commit_count = 0
        self.write_count = 0
        self._store = store
        self._wait_timeout = wait_timeout
        self._on_commit = on_commit
        # A signal handler may call the journal while its thread holds one of these locks. They are
        # reentrant, because the handler would otherwise deadlock with the code that it interrupted.
        self._commit_lock = threading.RLock()
        self._queue_lock = threading.RLock()
        self._leader = 0
        self._queue: list[_Waiter] = []
        self._batch: list[Pending] = []
        self._answered: deque[_Waiter] = deque()

    def commit(self, writes: list[Pending], since: float = 0) -> None:
        """Commit `writes` and set the `result` of each. An interrupt cancels the writes that are still queued.

        A thread that finds the store idle bypasses the queue. An event loop passes `since`, the time when its writes
        began to wait, and always uses the queue so that it can withdraw them.
        """
        thread = threading.get_ident()
        self.check_reentry()
        if since or self._leader or self._queue or self._answered:
            deadline = (since or time.monotonic()) + self._wait_timeout
            self._commit_queued(_Waiter(writes, deadline, thread))
        else:
            self._commit_alone(writes, thread)
        self._on_commit(writes)

    def commit_one(self, request: Write | Decision) -> Receipt | Conflict | None:
        """Commit one write without a driver, and return its result. If it fails, raise its error."""
        write = Pending(request)
        self.commit([write])
        if isinstance(write.result, BaseException):
            raise write.result
        return write.result

    def _commit_alone(self, writes: list[Pending], thread: int) -> None:
        try:
            with self._commit_lock:
                try:
                    self._leader = thread
                    self._store.commit(writes.copy, time.monotonic() + self._wait_timeout)
                    self.commit_count += 1
                    self.write_count += len(writes)
                finally:
                    self._leader = 0
            if self._queue:
                self._wake_next()
        except BaseException as error:
            # A signal handler may have raised in the `finally` above, before it cleared `_leader`. Clear it
            # now, or other threads would wait forever for a leader that has left.
            if self._leader == thread:
                with self._commit_lock:
                    self._leader = 0
            self._wake_next()
            if not isinstance(error, JournalError):
                raise
            for write in writes:
                write.result = write.result or copy.copy(error)

    def _commit_queued(self, waiter: _Waiter) -> None:
        try:
            with self._queue_lock:
                self._queue.append(waiter)
            is_overdue = False
            while not waiter.is_done:
                if not self._leader and (is_overdue or not self._answered):
                    with self._commit_lock:
                        self._lead(waiter)
                else:
                    is_overdue = not waiter.wakeup.wait()
            waiter.has_left = True
            self._wake_next()
        except BaseException as error:
            self._leave_early(waiter, error)
            raise

    def withdraw(self, write: Pending, error: BaseException) -> bool:
        """Cancel a queued write, with `error` as its result. Return `False` if its commit has already started."""
        with self._queue_lock:
            if write.result is not None or write in self._batch:
                return False
            write.result = error
            return True

    def run_exclusively(self, function: Callable[[], T]) -> T:
        """Call a function after the queued writes, while no commit runs."""
        self.check_reentry()
        with self._commit_lock:
            try:
                for waiter in self._queue[:]:
                    while not waiter.is_done and not waiter.has_left:
                        self._lead(waiter)
                self._leader = threading.get_ident()
                self._wake_next()
                return function()
            finally:
                self._leader = 0
                self._wake_next()

    def check_reentry(self) -> None:
        """Raise `RuntimeError` in a signal handler that has interrupted a transaction of its own thread."""
        if self._leader == threading.get_ident() or self._store.in_transaction():
            raise RuntimeError(
                "a signal handler cannot write to or close the journal while its thread is inside a journal call. "
                "Raise SystemExit in the handler, and close the journal in a finally block."
            )

    def _lead(self, own: _Waiter) -> None:
        if own.is_done:
            return
        try:
            self._leader = threading.get_ident()
            self._store.commit(partial(self._take, own), min(own.deadline, self._queue[0].deadline))
        except JournalError as error:
            # Callers that have time left try again if the store was only busy.
            now = time.monotonic()
            for index, waiter in enumerate(self._queue):
                if not index or waiter.deadline <= now or not isinstance(error, JournalBusyError):
                    for write in waiter.writes:
                        write.result = write.result or copy.copy(error)
        finally:
            self._finish()
        if self._answered:
            # Each caller wakes the next. Start a second chain, or one thread that is slow to wake would
            # delay all the callers behind it.
            self._wake_next()

    def _take(self, own: _Waiter) -> list[Pending]:
        with self._queue_lock:
            batch = self._batch = []
            # Signal handlers run in the main thread. If one raised while that thread ran another thread's
            # decision, the exception would become the decision's result and reach the wrong caller.
            is_main = len(self._queue) > 1 and threading.current_thread() is threading.main_thread()
            for waiter in self._queue:
                if waiter is own or len(batch) < BATCH_WRITES_MAX:
                    for write in waiter.writes:
                        if write.result is None:
                            if is_main and waiter is not own and type(write.request) is Decision:
                                # Leave this caller's later writes for another leader too. Otherwise they
                                # would be committed before the decision that it queued first.
                                break
                            batch.append(write)
        self.commit_count += 1
        self.write_count += len(batch)
        return batch

    def _finish(self) -> None:
        with self._queue_lock:
            remaining = []
            for waiter in self._queue:
                if all(write.result is not None for write in waiter.writes):
                    if waiter.thread != self._leader:
                        self._answered.append(waiter)
                    waiter.is_done = True
                elif not waiter.has_left:
                    remaining.append(waiter)
            self._queue, self._batch = remaining, []
            self._leader = 0

    def _wake_next(self) -> None:
        with self._queue_lock:
            while self._answered:
                waiter = self._answered.popleft()
                if not waiter.has_left:
                    waiter.wakeup.set()
                    return
            for waiter in () if self._leader else self._queue:
                if not waiter.has_left:
                    waiter.wakeup.set()
                    return

    def _leave_early(self, waiter: _Waiter, error: BaseException) -> None:
        if self._leader == waiter.thread:
            with self._commit_lock:
                self._finish()
        waiter.has_left = True
        try:
            for write in waiter.writes:
                while write.result is None and not self.withdraw(write, error):
                    # The leader has already taken this write into its batch. Wait for that commit, or our
                    # caller could find the write missing, only for it to appear a moment later.
                    time.sleep(0.001)
        finally:
            self._wake_next()


class LoopCommits:
    """Collects the writes of one event loop's tasks, and commits them from a pool thread, a batch at a time."""

    def __init__(self, group: GroupCommit, pool: ThreadPool, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._group = group
        self._pool = pool
        self._futures: dict[Pending, asyncio.Future[None]] = {}
        self._queued: list[Pending] = []
        self._since = 0.0
        self._is_active = False

    def submit(self, write: Pending) -> asyncio.Future[None]:
        """Queue a write, unless that was done before. Return a future that completes once it has a result."""
        if write not in self._futures:
            if not self._queued:
                self._since = time.monotonic()
            self._queued.append(write)
            if not self._is_active:
                self.loop.call_soon(self._start)  # The other tasks of this iteration can still join.
                self._is_active = True
        future = self._futures[write] = asyncio.Future(loop=self.loop)
        return future

    def _start(self) -> None:
        writes, self._queued = self._queued[:BATCH_WRITES_MAX], self._queued[BATCH_WRITES_MAX:]
        self._is_active = bool(writes)
        if writes:
            on_done = partial(call_on_loop, self.loop, self._complete, writes)
            call = ThreadCall(partial(self._group.commit, writes, self._since), on_done)
            try:
                self._pool.start(call)
            except BaseException:  # No thread can be started, or a signal handler raised.
                if call.claim.acquire(blocking=False):
                    call.run()
                    on_done()
                raise

    def _complete(self, writes: list[Pending]) -> None:
        for write in sorted(writes, key=_log_order):
            future = self._futures.pop(write, None)
            if future is not None and not future.done():
                future.set_result(None)
        # Let the tasks that were just woken run first. If the next batch started now, their next writes
        # would miss it and wait for another commit.
        self.loop.call_soon(self._start)


def _log_order(write: Pending) -> float:
    """Return a sort key. A rejected write comes last, because its task may go on with the outcome of another write."""
    return write.result.position if type(write.result) is Receipt else math.inf

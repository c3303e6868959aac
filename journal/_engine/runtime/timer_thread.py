"""The thread that fires timers while a handle has a consumer or a projection."""

from __future__ import annotations

import contextlib
import contextvars
import threading
import weakref
from functools import partial

from journal._engine.runtime.handle import Handle
from journal._engine.runtime.sync_driver import SyncDriver
from journal._engine.runtime.threads import ThreadCall
from journal._engine.timers.polling import poll_beside_consumers
from journal.errors import JournalClosedError


class TimerThread:
    """Polls for all the consumers of one handle, whichever threads or event loops they run on."""

    def __init__(self, handle: Handle) -> None:
        # A strong reference would form a cycle, which would keep a dropped handle open.
        self._handle = weakref.ref(handle)
        self._lock = threading.Lock()

    def start(self) -> None:
        """Start polling, unless a thread already does. The caller must be listed in `Context.consumers`."""
        handle = self._handle()
        if handle is not None and not self._lock.locked():
            # The new context keeps the log fields and the trace of whoever started the consumer out of this thread.
            handle.pool.start(ThreadCall(partial(self._run, handle), context=contextvars.Context()))

    def _run(self, handle: Handle) -> None:
        # Avoid a lost wakeup. A new consumer may call start() after the polling has ended but before we
        # release the lock, and would then be left without timers. So look for consumers again afterwards.
        with contextlib.suppress(JournalClosedError):
            while handle.ctx.consumers and self._lock.acquire(blocking=False):
                try:
                    SyncDriver(handle).run(poll_beside_consumers(handle.ctx, handle.hooks, handle.timer_sleeper))
                finally:
                    self._lock.release()

"""The steps of opening a journal. `open` and `open_async` both take them, so add any new step here."""

from __future__ import annotations

import contextlib
import os
import random
import threading
import time
import weakref
from functools import partial
from typing import Final

from journal._backends.memory import MemoryStore
from journal._base import storage
from journal._base.format import packing, tables
from journal._base.format.tables import WAITING_ENTRIES
from journal._base.support.marks import has_mark
from journal._engine.log import outbox
from journal._engine.log.tags import needs as tag_needs
from journal._engine.runtime.handle import Handle
from journal._engine.runtime.options import OpenOptions
from journal._engine.runtime.paths import is_postgres_url
from journal._engine.runtime.sync_driver import SyncDriver
from journal._engine.runtime.timer_thread import TimerThread
from journal._engine.runtime.type_check import BLOCKED_BY_WRITERS
from journal.errors import CorruptRecordError, JournalBusyError, JournalFullError, JournalUnavailableError
from recovery.retry import to_seconds

OUTAGE_SECONDS: Final = 20.0
"""How long an unreachable server is retried. gunicorn kills a worker that takes 30 seconds to start."""
_OUTAGE_PAUSE_SECONDS: Final = 0.5
_BACKOFF_FACTORS: Final = (4, 8, 16, 32, 64, 128)
"""The longest pause before each retry, as a multiple of an attempt's duration. The last fits dozens of workers."""
_ATTEMPT_SECONDS_MIN: Final = 0.02
"""Other processes may need longer for an attempt than this one."""
_PAUSE_SECONDS_MAX: Final = 10.0
"""Bounds the wait for a refusal if the server is far away."""


def open_handle(options: OpenOptions, cancelled: threading.Event | None = None) -> Handle:
    """Open the store, and record what other processes must know about this one.

    The call blocks. It retries during a short outage of the server, unless `cancelled` is set.
    """
    started, cancelled = time.monotonic(), cancelled or threading.Event()
    may_wait = options._waits_for_server and is_postgres_url(options.path)  # noqa: SLF001 - private to applications
    while True:
        try:
            return _open_among_peers(options)
        except JournalUnavailableError as error:
            limit = min(to_seconds(options.wait_timeout, "wait_timeout"), OUTAGE_SECONDS)
            is_over = time.monotonic() - started >= limit
            if is_over or not (may_wait and error.is_temporary) or cancelled.wait(_OUTAGE_PAUSE_SECONDS):
                raise


def _open_among_peers(options: OpenOptions) -> Handle:
    """Open the journal, and retry if other workers that are starting block a change of its types."""
    # New workers that start together each find the others open, and can't tell them from an earlier release. They would
    # all refuse a changed type. So each closes the store and retries with a random backoff, until one finds itself
    # alone and records the new types for all of them. A worker of an earlier release stays open, so the refusal stands.
    for factor in _BACKOFF_FACTORS:
        started = time.monotonic()
        try:
            return _open_once(options)
        except TypeError as error:
            if not has_mark(error, BLOCKED_BY_WRITERS):
                raise
        attempt_seconds = max(time.monotonic() - started, _ATTEMPT_SECONDS_MIN)
        time.sleep(random.SystemRandom().uniform(0, min(factor * attempt_seconds, _PAUSE_SECONDS_MAX)))
    return _open_once(options)


def _open_once(options: OpenOptions) -> Handle:
    handle = Handle(options)
    handle.ctx.start_timers = TimerThread(handle).start
    handle.ctx.drain_streams = outbox.drain_streams
    handle.ctx.assumed_empty = WAITING_ENTRIES if handle.store.is_remote else None
    # A strong reference would form a cycle, which would keep a dropped handle open.
    weak_handle = weakref.proxy(handle)
    handle.ctx.run_blocking = lambda steps: SyncDriver(weak_handle).run(steps)
    try:
        # Check the types first. The later steps write settings that other processes obey, and those would
        # stay in force even though this release was then rejected.
        handle.type_check.declare(handle.hooks.schema)
        _load_log_secret(handle)
        _save_tags(handle)
        _guard_outbox(handle)
    except BaseException:
        handle.finish_close()
        raise
    return handle


def _save_tags(handle: Handle) -> None:
    """Record which streams this handle's tags need, so that `compact` keeps them in every process."""
    if not (handle.store.owner and handle.hooks.tags):
        return
    decision = storage.Decision(partial(tag_needs.save, handle.hooks))
    handle.background.repairs.append(decision)
    try:
        if tag_needs.unsaved_rows(handle.hooks, handle.store):
            handle.group.commit_one(decision)
    except (JournalFullError, JournalBusyError, CorruptRecordError) as error:
        # A service must start on such a journal, for example to finish its effects or to free space.
        handle.ctx.postpone(decision)
        handle.log.emit("warning", "tags_not_recorded", reason=str(error))


def _load_log_secret(handle: Handle) -> None:
    """Read the secret of `content_digest`. The first writer creates it, so that every later backup has it."""
    if not handle.store.owner or handle.store.location == MemoryStore.location:
        return
    key = tables.LOG_SECRET_KEY
    # A service must start on a full, busy or corrupt journal. A restore then treats its lines like older ones.
    with contextlib.suppress(JournalFullError, JournalBusyError, CorruptRecordError):
        while (secret := storage.read_value(handle.store, key, bytes)) is None:
            handle.group.commit_one(storage.Write({key: 0}, rows=[(key, packing.encode(os.urandom(32)))]))
        handle.log.secret = secret
        handle.background.repairs.append(storage.Decision(partial(_restore_log_secret, secret)))


def _guard_outbox(handle: Handle) -> None:
    """Require this handle's checks for enqueued events, and drain the unchecked ones at each heartbeat."""
    if not (handle.ctx.drains_outbox and handle.hooks.checks):
        return
    decision = outbox.add_checks(handle.hooks)
    handle.background.repairs.append(decision)
    if handle.hooks.checks - outbox.required_checks(handle.store):
        handle.group.commit_one(decision)
    handle.background.drain_unchecked = lambda: SyncDriver(handle).run(outbox.drain_unchecked(handle.ctx, handle.hooks))


def _restore_log_secret(secret: bytes, reader: storage.Reader, _: object) -> storage.Write:
    """Store the secret again if a failover has lost it, so that the digests in the logs can still be compared."""
    (stored,) = reader.get([tables.LOG_SECRET_KEY])
    rows = [] if stored else [(tables.LOG_SECRET_KEY, packing.encode(secret))]
    return storage.Write(rows=rows)

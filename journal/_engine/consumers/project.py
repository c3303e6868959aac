"""`Journal.projection`: a consumer that keeps a read model.

Only the read model's checkpoint decides which events are applied. The saved cursor follows it.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Final

from journal._base import storage
from journal._base.codec.keys import encode_key
from journal._base.format import tables
from journal._base.primitives.requests import Acquire, Context, Read, Run, Steps
from journal._base.primitives.validation import check_function, check_int
from journal._base.support.generics import T
from journal._engine.consumers.control import Control
from journal._engine.consumers.loop import Consumer
from journal._engine.consumers.pages import Pager
from journal._engine.consumers.progress.failures import FatalError
from journal._engine.log import outbox
from journal._engine.log.hooks import Hooks
from journal._engine.log.streams import check_not_compacted, read_last_dropped
from journal.errors import CompactedCursorError, InvalidOperationError
from journal.values import Committed
from recovery.retry import Retry

_REBUILD_SECONDS: Final = 0.5
"""How long an unexpected checkpoint waits for the `save_cursor` of a rebuild, which would explain it."""


class Projection(Consumer):
    """Applies the events of one read in each round, a page at a time."""

    _idle_seconds = 5.0

    def __init__(
        self,
        ctx: Context,
        hooks: Hooks,
        control: Control,
        name: str,
        stream: str | None,
        retry: Retry,
        *,
        past_compacted: tuple[str, ...] = (),
    ) -> None:
        super().__init__(ctx, hooks, control, name, stream, retry)
        self._pager = Pager(ctx.monotonic, past_compacted)
        self._last_applied: int | None = None

    @abstractmethod
    def _read_checkpoint(self) -> Steps[int]:
        """Return the position of the last event that the read model has."""

    @abstractmethod
    def _apply_page(self, page: list[Committed]) -> Steps[None]:
        """Add events to the read model, and set the cursor's `position` to the new checkpoint."""

    def _create_cursor(self) -> Steps[None]:
        """Create the cursor, unless the read model needs deleted events. It would then block compaction for ever."""
        stream = self._cursor.stream
        if (yield from Read(partial(read_last_dropped, stream=stream))):
            checkpoint = yield from self._with_lease(self._read_checkpoint())
            yield from Read(lambda reader: check_not_compacted(reader, stream, checkpoint))
        yield from self._cursor.create(0)

    def _advance(self) -> Steps[None]:
        while True:
            if self._ctx.drains_outbox and (yield from Read(self._has_enqueued_events)):
                yield from outbox.drain(self._ctx, self._hooks)
            yield from self._with_lease(self._run_round())
            if not self._pager.has_more:
                return

    def _has_enqueued_events(self, store: storage.Store) -> bool:
        read_entries = partial(outbox.first_page, start=tables.UNCHECKED)
        (entries,) = storage.read_together(store.recent(), read_entries)
        return bool(entries)

    def _with_lease(self, steps: Steps[T]) -> Steps[T]:
        lease = None
        while lease is None:
            name = self._cursor.name
            # `close` waits for the lease, as for an effect.
            lease = yield from Acquire(self._cursor.key, name, encode_key(name))
        try:
            return (yield from steps)
        finally:
            lease.release()

    def _run_round(self) -> Steps[None]:
        yield from self._apply_events()
        yield from self._cursor.save()

    def _apply_events(self) -> Steps[None]:
        cursor = self._cursor
        before = yield from self._read_checkpoint()
        try:
            events = yield from Read(partial(self._read_events, before), is_long=True)
        except (CompactedCursorError, InvalidOperationError):
            # Someone may have emptied the read model since we saved the cursor. Move the cursor back even though we
            # can't refill it, or `wait_for_cursor` would tell its callers that the empty tables are up to date.
            cursor.position = before
            raise
        cursor.position = max(cursor.position, before)
        if not events:
            # Only this process knows which compacted events the read model can do without. Until the cursor
            # has passed them, `wait_for_cursor`, pruning and our own idle wait would count them as unread.
            cursor.position = max(cursor.position, self._pager.last_compacted)
        # The read model has lost events, for example in a rebuild. Save the lower cursor before applying them again, or
        # a compaction in another process could delete the ones that we haven't reached yet.
        if events and events[0].position <= cursor.position:
            cursor.position = before
            yield from cursor.save()

        with self._pager.applying():
            for page in self._pager.pages(events, before):
                yield from self._apply_page(page)
                self._last_applied = page[-1].position
                was_emptied = cursor.position != page[-1].position
                if was_emptied or self.control.is_stopping():
                    break

    def _read_events(self, after: int, store: storage.Store) -> list[Committed]:
        # Another process that has taken over may have moved the checkpoint past the head that we have last seen.
        # Comparing the two would look like an invalid cursor, so only our own checkpoint may meet an older head.
        reader = store.recent() if after == self._last_applied else store
        events = self._pager.read(reader, self._hooks.schema, self._cursor.stream, after)
        # Check the cursor after reading the checkpoint. Another process may have taken over in the meantime, and be
        # applying the events after that same checkpoint. We would then both apply them. A recent answer is enough,
        # because a process only takes over from an owner that has been silent for seconds, or that has offered it.
        self._cursor.check(reader)
        return events


class ReadModelConsumer(Projection):
    """A projection whose `apply` and `checkpoint` are functions of the application."""

    _kind = "project"

    def __init__(
        self,
        ctx: Context,
        hooks: Hooks,
        control: Control,
        name: str,
        *,
        apply: Callable[[list[Committed]], object],
        checkpoint: Callable[[], object],
        stream: str | None,
        retry: Retry,
    ) -> None:
        super().__init__(ctx, hooks, control, name, stream, retry)
        check_function(apply, "apply", ("events",), ctx.is_async)
        check_function(checkpoint, "checkpoint", (), ctx.is_async)
        self._apply = apply
        self._checkpoint = checkpoint
        self._last_checkpoint = 0

    def _has_gone_back(self) -> Steps[bool]:
        previous = self._last_checkpoint
        return (yield from self._with_lease(self._read_checkpoint())) < previous

    def _read_checkpoint(self) -> Steps[int]:
        self._last_checkpoint = check_int((yield Run(self._checkpoint)), "the result of checkpoint")
        return self._last_checkpoint

    def _apply_page(self, page: list[Committed]) -> Steps[None]:
        cursor = self._cursor
        last = page[-1].position
        yield Run(partial(self._apply, page))
        after = yield Run(self._checkpoint)
        was_emptied = self._last_checkpoint > 0 and after == 0
        if after != last and not was_emptied:
            yield from self._delay(_REBUILD_SECONDS)
            raise FatalError(
                f"checkpoint() of {cursor.name!r} returned {after!r} after apply() received the events through "
                f"position {last}; commit events[-1].position in the same transaction as the changes"
            )
        cursor.position = self._last_checkpoint = int(after)

"""The consumer that `ReadModel.running` starts."""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Final

from journal._base.primitives.requests import (
    Context,
    CursorChangedError,
    Log,
    Read,
    RoundAbortedError,
    Steps,
    StoppingError,
)
from journal._engine.consumers.control import Control
from journal._engine.consumers.loop import sleep
from journal._engine.consumers.project import Projection
from journal._engine.log.cursors import READ_MODEL_KIND
from journal._engine.log.hooks import Hooks
from journal.contrib._read_models.checkpoints import Checkpoints
from journal.contrib._read_models.tables import Checkpoint
from journal.errors import CompactedCursorError
from journal.values import Committed
from recovery.retry import Retry

_SUPERSEDED_SECONDS: Final = 1.0
"""How soon a process with a lower version notices that the tables were rebuilt for it after a rollback."""


class _SupersededError(RoundAbortedError):
    """Raised if a higher version has built the tables."""


class SqlProjection(Projection):
    """Applies events to the tables while this process owns the cursor and the tables have its version."""

    _kind = READ_MODEL_KIND

    def __init__(
        self, ctx: Context, hooks: Hooks, control: Control, name: str, *, checkpoints: Checkpoints, retry: Retry
    ) -> None:
        model = checkpoints.model
        super().__init__(ctx, hooks, control, name, model.stream, retry, past_compacted=model.past_compacted)
        self._checkpoints = checkpoints
        # Remembering the checkpoint saves a transaction in each round. If it's stale, the next page finds out.
        self._known: Checkpoint | None = None

    def _start(self) -> Steps[None]:
        # Every process does this, not only the cursor's owner. Otherwise a new release would serve
        # requests from the old tables for as long as a process of the old release kept the cursor.
        with contextlib.suppress(StoppingError):
            yield from self._checkpoints.prepare(self._cursor.check_not_stopping)
            yield from super()._start()

    def _lead(self) -> Steps[None]:
        self._cursor.check_not_stopping()
        self._known = None
        try:
            yield from super()._lead()
        except _SupersededError:
            yield from self._cursor.release()
            yield Log("warning", "read_model_superseded", {"consumer": self._cursor.name})
            yield from self._wait_while_superseded()

    def _wait_while_superseded(self) -> Steps[None]:
        while True:
            yield from sleep(_SUPERSEDED_SECONDS, Read(lambda _: self._cursor.check_not_stopping()))
            try:
                stored = yield from self._checkpoints.read()
            except Exception:  # noqa: BLE001 - the cursor's owner reports an outage of the database
                return
            if not self._checkpoints.is_superseded(stored):
                return

    def _read_checkpoint(self) -> Steps[int]:
        if self._known is None:
            self._known = yield from self._read_usable_checkpoint()
        return self._known.position

    def _read_usable_checkpoint(self) -> Steps[Checkpoint]:
        """Return the checkpoint from which to continue. Raise `CursorChangedError` if the cursor had to go back."""
        checkpoints = self._checkpoints
        # A rebuild in another process rewinds the cursor just before it commits. If we didn't wait
        # for that commit, we could read the old checkpoint and move the cursor forward again.
        # `wait_for_cursor` would then accept empty tables, and `compact` could delete their events.
        stored = yield from checkpoints.read(lock=True)
        if checkpoints.is_superseded(stored):
            raise _SupersededError
        if stored is None:
            self._cursor.position = 0  # Even if the reset fails, the tables must not count as current.
        else:
            yield from checkpoints.check_usable(stored)
        if stored is None or stored.version < checkpoints.model.version:
            yield from checkpoints.upgrade(stored, self._cursor.check_not_stopping)
            raise CursorChangedError
        if (yield from checkpoints.rewind_if_ahead(self._cursor.position, stored)):
            raise CursorChangedError
        try:
            # With `past_compacted`, a read notices a stream's forgotten events only when it reaches the last of them.
            yield from Read(partial(checkpoints.check_not_compacted, stored.position), is_long=True)
        except CompactedCursorError:
            self._cursor.position = stored.position  # The tables must not count as current.
            raise
        return stored

    def _run_round(self) -> Steps[None]:
        try:
            yield from super()._run_round()
        except Exception:
            # The database may have committed just before the connection broke. Read the checkpoint again,
            # or the next round would start from a position that the tables have passed.
            self._known = None
            raise

    def _has_gone_back(self) -> Steps[bool]:
        stored = yield from self._checkpoints.read()
        if stored != self._known:
            self._known = None
        return self._known is None

    def _apply_page(self, page: list[Committed]) -> Steps[None]:
        after = yield from self._read_checkpoint()
        self._known = yield from self._checkpoints.advance(after, page)
        if self._known is None:
            raise CursorChangedError
        self._cursor.position = self._known.position

"""Reading and writing the row of a saved cursor, whether it has an owner or is shared."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Final

from msgspec.structs import replace

from journal import _store
from journal._consumers.progress.deferred import Rows
from journal._consumers.progress.failures import after_progress
from journal._core.requests import Context, CursorChangedError, CursorLostError, Steps
from journal._core.validation import check_optional_stream
from journal._format.records import CursorRow, StoredEffectEvent
from journal._log.cursors import READ_MODEL_KIND, cursor_key, read_row

SAVE_SECONDS: Final = 1.0
"""How often a long round saves its progress. Saving after each effect would double the number of commits."""


class CursorView(ABC):
    """One call's view of a saved cursor. A subclass decides which changes by other calls it tolerates.

    Attributes:
        row: The row as this object last read or wrote it.
        position: How far the consumer has got, which may not be saved yet.
    """

    def __init__(self, ctx: Context, name: str, stream: str | None, *, is_read_model: bool = False) -> None:
        self.key = cursor_key(name)
        self.name = name
        self.stream = check_optional_stream(stream)
        self.row = CursorRow(0, self.stream, 0)
        self.position = 0
        self._ctx = ctx
        self._is_read_model = is_read_model
        self._restored_at: int | None = None  # as it was when the call took its position from the row
        self._save_at = 0.0
        self._early_save: _store.Pending | None = None

    @abstractmethod
    def create(self, position: int) -> Steps[None]:
        """Save a new cursor, unless another process has just created it."""

    @abstractmethod
    def check(self, reader: _store.Reader) -> object:
        """Raise `RoundAbortedError` if the call can no longer continue from `position`."""

    def check_no_failover(self) -> None:
        """Raise `CursorLostError` if the handle has noticed a failover since the call took its position.

        The failover may have lost the outcomes of events that the call has passed, and that later events depend on.
        """
        if self._restored_at != self._ctx.store.restored_at:
            raise CursorLostError

    def save_failure(self, row: CursorRow) -> Steps[None]:
        """Save a row that has a failure. Raise `RoundAbortedError` as `check` does."""
        return self._save(row)

    @abstractmethod
    def _save(self, row: CursorRow) -> Steps[None]:
        """Save the result of a round. Raise `RoundAbortedError` as `check` does."""

    def read(self, reader: _store.Reader) -> CursorRow | None:
        """Read the cursor's row."""
        return read_row(reader, self.name)

    def save(self) -> Steps[None]:
        """Save the position, and clear the failure. Raise `RoundAbortedError` as `check` does."""
        return self._save(after_progress(self._ctx, self.row, self.position))

    def save_progress(self) -> Steps[None]:
        """Act like `save` for a round that has stopped early. Keep a failure that the round has not got past."""
        if self.position > self.row.cursor:
            yield from self.save()

    def begin_round(self) -> None:
        """Choose when `note_progress` saves for the first time."""
        self._save_at = self._ctx.monotonic() + SAVE_SECONDS
        self._early_save = None

    def note_progress(self, position: int) -> Steps[None]:
        """Set the position, and save it from time to time."""
        self.position = position
        result = self._early_save.result if self._early_save else None
        saved = result.write.answer if isinstance(result, _store.Receipt) else None
        if saved is not None and saved.cursor > self.row.cursor:
            self.row = saved
        # Clear a stored failure as soon as a retry gets past it. Until we save, `journal status` still shows the
        # failure, and an operator could skip an event that has already run.
        if self.row.failure or self._ctx.monotonic() >= self._save_at:
            yield from self.save()
            self._save_at = self._ctx.monotonic() + SAVE_SECONDS

    def save_with(self, position: int, outcome: StoredEffectEvent) -> _store.Pending | None:
        """Return a write that saves a position in the commit of its event's last outcome, instead of a later one.

        A remote store gets none, because the write's reads would delay the outcome.
        """
        if self._ctx.store.is_remote:
            return None
        old = self.row
        new = after_progress(self._ctx, old, position)

        def decide(reader: _store.Reader, _: object) -> _store.Write:
            (state,) = reader.get(_store.index_keys(outcome))
            is_recorded = state is not None and state.record == outcome
            # An operator may have resolved the effect or moved the cursor while the effect ran. Saving now would pass
            # an event whose outcome wasn't recorded, or undo the move. Leave both cases to the ordinary save.
            if not is_recorded or self.read(reader) != old:
                return _store.Write()
            return replace(self._write(new), answer=new)

        self._early_save = _store.Pending(_store.Decision(decide))
        return self._early_save

    def check_usable(self, row: CursorRow | None) -> CursorRow:
        """Return the stored row. Raise `ValueError` if there is none, or if it belongs to another kind of reader."""
        if row is None:  # Applying `start` again would skip events, or handle those from before the first start.
            raise ValueError(f"cursor {self.name!r} was deleted while in use. Stop its consumer before you delete it.")
        if row.kind == READ_MODEL_KIND and not self._is_read_model:
            raise ValueError(f"cursor {self.name!r} belongs to a read model. Use another name.")
        if row.stream not in (None, self.stream):
            raise ValueError(
                f"cursor {self.name!r} belongs to stream {row.stream!r}. Pass that stream, or use a new name."
            )
        return row

    def replace_row(self, row: CursorRow, rows: Rows | None = None) -> Steps[None]:
        """Write `row`, with other `rows`. Raise `CursorChangedError` if another call has written the row."""
        if not (yield from self._swap(self.row, row, rows)):
            raise CursorChangedError
        self.row = row

    def _swap(self, old: CursorRow | None, new: CursorRow, rows: Rows | None = None) -> Steps[bool]:
        """Replace the row if it is still `old`, and return whether it was. Write nothing if nothing would change.

        This also fails after a failover since the call took its position from the row. The failover may have lost
        the new position but left the row as it was.
        """
        if new == old and not rows:
            return True

        def decide(reader: _store.Reader, _: object) -> _store.Write:
            write = self._write(new, rows) if self.read(reader) == old else _store.Write()
            return replace(write, restored_at=self._restored_at)

        result = yield from _store.Decision(decide)
        return isinstance(result, _store.Receipt) and bool(result.write.rows)

    def _write(self, row: CursorRow, rows: Rows | None = None) -> _store.Write:
        # A cursor may have to advance before a full journal can be compacted. New rows free nothing, and could use up
        # the space that is kept for that.
        adds_rows = any(value is not None for _, value in rows or ())
        space_class = _store.SpaceClass.NEW_WORK if adds_rows else _store.SpaceClass.CLEANUP
        return _store.Write(rows=[(self.key, _store.encode(row)), *(rows or ())], space_class=space_class)

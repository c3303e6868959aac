"""Compares what a consumer with several workers has stored with the model."""

from journal import Journal
from journal._base.format.records import CursorRow
from journal._base.format.tables import DEFERRED_EVENTS
from journal._engine.consumers.progress import deferred
from journal._engine.log.cursors import read_row
from tests.faults.operations.repairs.model import Model, ViolationError
from tests.faults.operations.repairs.service import CONSUMER


class Rows:
    """The consumer may be running. No effect can happen during a call, because the caller is the provider."""

    def __init__(self, j: Journal, model: Model) -> None:
        self._store = j._handle.store
        self._model = model
        self._traced: set[str] = set()

    def cursor(self) -> CursorRow:
        row = read_row(self._store, CONSUMER)
        assert row is not None
        return row

    def failed(self) -> set[int]:
        """Return the events that have a stored failure, and have not been passed."""
        row = self.cursor()
        return {position for position, _ in deferred.read_failures(self._store, CONSUMER, row, after=row.cursor)}

    def check(self) -> None:
        """Raise unless each event that the consumer has passed is complete, or was parked or declined."""
        row = self.cursor()
        waiting = set(deferred.read_positions(self._store, DEFERRED_EVENTS, CONSUMER, after=row.cursor))
        if self.cursor() != row:  # The rows may have become void, and some may be gone.
            return
        for position, event in self._model.events.items():
            is_passed = position <= max(row.cursor, row.read_through or 0) and position not in waiting
            if is_passed and not (event.is_complete or event.may_be_overtaken):
                raise ViolationError(f"lost: {row} has passed {event}")
        if failed := self.failed():
            for position in waiting:
                self._trace(f"{'blocked' if position in failed else 'waited-behind'} {position}")
            if row.waiting and row.waiting.is_at_limit:
                self._trace("at-limit")

    def _trace(self, line: str) -> None:
        if line not in self._traced:
            self._traced.add(line)
            self._model.trace.append(line)

"""The invariants of commands, reactions and the read model."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from journal import Committed
from journal._format.records import OperationRecord
from tests.faults.simulation.composition.runtime import Lock
from tests.faults.simulation.composition.source import READ_MODEL
from tests.support import stock

if TYPE_CHECKING:
    from tests.faults.simulation.composition.rules import Rules


class Trigger(NamedTuple):
    """An event that needs a job of a reaction. `op_id` is the ID that the job must have in the journal."""

    handler: str
    op_id: str


class EventRules:
    """Follows the events in public streams, and keeps the read model's database.

    Attributes:
        stored: The `op_id` of each event since jobs were last forgotten, by the `id` in its payload.
        order_ids: The `id` in the payload of each event, by the ID of its job.
        unrelayed: The events that have no job yet, oldest first.
    """

    def __init__(self, rules: Rules) -> None:
        self.stored: dict[str, str] = {}
        self.order_ids: dict[str, str] = {}
        self.unrelayed: list[Trigger] = []
        self._rules = rules
        self._stock = 0
        self._positions: list[int] = []
        self._applied: list[int] = []
        self._db = sqlite3.connect(":memory:")
        self._lock = Lock()

    def close(self) -> None:
        self._db.close()

    def add(self, record: OperationRecord, position: int) -> None:
        """Check a new event."""
        event = msgspec.json.decode(record.payload)
        self._rules.world.log(f"{record.stream} gets {event}")
        self._rules.require(event["id"] not in self.stored, "a command is stored once", event)
        self.stored[event["id"]] = record.op_id
        self._positions.append(position)
        if record.stream == stock.STOCK:
            self._rules.require(event["before"] == self._stock, "a command decides on the current state", event)
            self._stock += event["amount"]
        else:
            op_id = f"{record.stream}/{record.epoch}/{record.op_id}"
            self.order_ids[op_id] = event["id"]
            self.unrelayed.append(Trigger(record.stream.removeprefix("to-"), op_id))

    def note_job(self, trigger: Trigger) -> None:
        """Check a new job of a reaction."""
        oldest = next((each for each in self.unrelayed if each.handler == trigger.handler), None)
        self._rules.require(trigger == oldest, "each event gets one job, in order", trigger, oldest)
        if trigger in self.unrelayed:
            self.unrelayed.remove(trigger)

    def note_result(self, name: str, events: list[Committed], *, is_retry: bool = False) -> None:
        """Check what `execute` has returned. A job's replay does not count as a retry."""
        returned = [(event.op_id, event.repeated) for event in events]
        self._rules.require(returned == [(self.stored.get(name), is_retry)], "execute returns its events", name, events)

    @contextlib.contextmanager
    def connect(self) -> Iterator[sqlite3.Connection]:
        """Lend the only connection, and check the table afterwards. A wait inside SQLite would block all threads."""
        with self._lock:
            try:
                yield self._db
            finally:
                self._db.rollback()
                self._applied = stock.applied_positions(self._db)
                is_prefix = self._applied == self._positions[: len(self._applied)]
                self._rules.require(is_prefix, "a read model has each event once", self._applied, self._positions)

    def backlog(self) -> set[str]:
        """Return the names of the reactions and the read model that have not seen all events."""
        names = {each.handler for each in self.unrelayed}
        if self._rules.application.has_read_model and self._applied != self._positions:
            names.add(READ_MODEL)
        return names

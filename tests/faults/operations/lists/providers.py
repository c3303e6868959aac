"""The providers. They know nothing about the journal, except for the idempotency key of a request."""

import random
from collections import Counter
from typing import Any, NamedTuple

from journal import NotPerformed, RetryAfter, current_attempt

SECOND = 10**9
GRACE_SECONDS = 60
KEY_SECONDS = 24 * 3_600
"""How long the bank remembers an idempotency key."""
FAULTS = ("refuses", "throttles", "loses request", "loses reply", "is late")
INVALID = "invalid"
"""A provider rejects any request that has this in one of its values."""


class RejectedError(Exception):
    """A permanent failure."""


class Entry(NamedTuple):
    """A request in a provider's books. `change` is for the model, and counts how often the row had changed by then."""

    row_id: str
    payload: Any
    reference: str
    change: int
    key: str = ""
    at: int = 0


class Provider:
    """Carries out each request that reaches it, unless it is invalid or repeats an idempotency key.

    Attributes:
        book: What it has carried out, in order.
        outage: One of `FAULTS`, if all its requests fail in that way.
        fault_share: The share of the other requests that fail.
    """

    def __init__(self, name, world, *, has_keys=False, has_lookup=False):
        self.name = name
        self.has_keys = has_keys
        self.has_lookup = has_lookup
        self.book = []
        self.outage = None
        self.fault_share = 0
        self._world = world
        self._in_transit = []
        self._calls = Counter()
        self._sent_at = {}

    def send(self, row_id, payload, reference):
        """Send a request, and wait for the reply. A lookup can find it by its `reference`."""
        world, model = self._world, self._world.model
        world.process.check_alive()
        change = model.note_request(self, row_id, payload, world.clock())
        entry = Entry(row_id, payload, reference, change, current_attempt().idempotency_key, world.clock())
        self._sent_at[row_id] = entry.at
        fault = self._draw_fault(row_id)
        world.log(f"{self.name} is sent {row_id} {payload}: {fault or 'no fault'}")
        world.process.may_die("before a request")
        self.receive_late_requests()
        match fault:
            case "refuses" | "throttles":
                model.note_answer(self, row_id, "refused")
                raise NotPerformed(fault) if fault == "refuses" else RetryAfter(20)
            case "is late":
                self._in_transit.append(entry._replace(at=entry.at + (GRACE_SECONDS - 1) * SECOND))
                raise TimeoutError
            case "loses request":
                raise TimeoutError
        is_done = self._receive(entry)
        world.process.may_die("after a request")
        if fault == "loses reply":
            raise TimeoutError
        model.note_answer(self, row_id, "done" if is_done else "rejected")
        if not is_done:
            raise RejectedError(f"{self.name} says no")
        return reference

    def look_up(self, row_id, reference):
        """Return `reference` if the latest entry of a row has it."""
        self._world.process.check_alive()
        self.receive_late_requests()
        fault = self._draw_fault(row_id)
        self._world.log(f"{self.name} is asked about {row_id}: {fault or 'no fault'}")
        if fault:
            raise TimeoutError
        if [entry.reference for entry in self.entries(row_id)[-1:]] != [reference]:
            raise NotPerformed("not found")
        return reference

    def remembers_key(self, row_id):
        return self.has_keys and self._world.clock() < self._sent_at[row_id] + KEY_SECONDS * SECOND

    def entries(self, row_id):
        return [entry for entry in self.book if entry.row_id == row_id]

    def receive_late_requests(self):
        for entry in list(self._in_transit):
            if entry.at <= self._world.clock():
                self._in_transit.remove(entry)
                self._receive(entry)

    def _receive(self, entry):
        """Return whether the request succeeds. Like a careless bank, this doesn't compare the payloads of one key."""
        is_repeat = any(each.key == entry.key and entry.at < each.at + KEY_SECONDS * SECOND for each in self.book)
        if self.has_keys and is_repeat:
            return True
        if INVALID in str(entry.payload):
            return False
        self._world.log(f"{self.name} carries out {entry.row_id} {entry.payload}")
        self._world.model.check_entry(self, entry)
        self.book.append(entry)
        return True

    def _draw_fault(self, row_id):
        """Give each call its own generator, so that its fault doesn't depend on the order of the threads."""
        self._calls[row_id] += 1
        chance = random.Random(f"{self._world.seed} {self.name} {row_id} {self._calls[row_id]}")
        fault = self.outage or (chance.choice(FAULTS) if chance.random() < self.fault_share else None)
        if fault:
            self._world.model.has_seen_fault = True
        return fault

"""A service that charges for each order of a subscription, and again when a timer renews it."""

import contextlib
import itertools
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

import msgspec

from journal import Committed, Intent, NotPerformed, Transaction
from journal.admin import Admin
from tests.support.restores import Shop

TERM = timedelta(hours=1)


class Ordered(msgspec.Struct, tag=True):
    pass


class Renewed(msgspec.Struct, tag=True):
    pass


class Cancelled(msgspec.Struct, tag=True):
    pass


def order(tx: Transaction, stream: str, renews_at: datetime) -> None:
    tx.append(stream, Ordered())
    tx.schedule(stream, Renewed(), name="renewal", at=renews_at)


def postpone(tx: Transaction, stream: str, renews_at: datetime) -> None:
    tx.schedule(stream, Renewed(), name="renewal", at=renews_at)


def cancel(tx: Transaction, stream: str, _renews_at: datetime) -> None:
    tx.append(stream, Cancelled())
    tx.cancel_timers(stream)


COMMANDS = {"order": order, "postpone": postpone, "cancel": cancel}


class Service(Shop):
    """Starts on LMDB, and is restored to `target`. `requests` can repeat each of the clients' requests by its key."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack, target: str) -> None:
        super().__init__(folder, stack, [target], events=Ordered | Renewed | Cancelled)
        self.requests: dict[str, Callable[[], object]] = {}
        self._keys = (f"request-{number:03}" for number in itertools.count())

    @property
    def admin(self) -> Admin:
        return self.j.admin

    def request(self, command: str, stream: str) -> None:
        """Send a request under a new key."""
        self.clock.advance(1)
        key = next(self._keys)
        renews_at = self.clock.now.replace(microsecond=0) + TERM
        self.requests[key] = lambda: self.j.execute(COMMANDS[command], stream, renews_at, key=key)
        self.requests[key]()

    def work(self, stream: str) -> None:
        """Let all timers become due, and run a stream's effects."""
        self.clock.advance(TERM.total_seconds())
        self.j.recover(stream, intents=self._intents, stream=stream, start="beginning")

    def charges(self, stream: str) -> list[str]:
        return [each for each in self.sent if each.startswith(stream)]

    def event_ids(self, stream: str) -> list[str]:
        return [event.op_id for event in self.j.read(stream)]

    def timer_ids(self, stream: str) -> list[str]:
        return [timer.op_id for timer in self.j.timers(stream)]

    def due_charges(self, stream: str) -> list[str]:
        """Return all the charges that a stream will have had if it gets no further request."""
        op_ids = [event.op_id for event in self.j.read(stream, types=Ordered | Renewed)]
        return [f"{stream}/{op_id}" for op_id in op_ids + self.timer_ids(stream)]

    def _intents(self, event: Committed) -> Iterator[Intent]:
        if isinstance(event.data, Ordered | Renewed):
            charge = f"{event.stream}/{event.op_id}"
            yield Intent(
                event.effect_key("charge"), partial(self.send, charge), reconcile=partial(self._look_up, charge)
            )

    def _look_up(self, charge: str) -> str:
        if charge not in self.sent:
            raise NotPerformed("no such charge")
        return charge

"""A club that renews memberships with a timer, and frees a member's locker if the charge is declined."""

from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final

import journal
from journal import Committed, Intent, Journal, Settled, Transaction
from journal.testing import ManualClock
from tests.support.provider import FileProvider

PERIOD: Final = timedelta(hours=1)
RENEWED: Final = ["reserve", "charge", "welcome"]
COMPENSATED: Final = ["reserve", "release", "apologize"]


class DeclinedError(Exception):
    pass


def join(tx: Transaction, member: str) -> None:
    tx.append(member, "joined")
    tx.schedule(member, "due", name="renewal", after=PERIOD)


def leave(tx: Transaction, member: str) -> None:
    tx.append(member, "left")
    tx.cancel_timers(member, "renewal")


class Club:
    """The service, with a provider that keeps its records in `directory` and does not ignore a repeated request.

    Bob's card is declined until his locker has been released. From then on, a forbidden second charge would succeed.

    Attributes:
        incidents: For a step of Bob's renewal, what happens once between the provider's work and its reply.
    """

    def __init__(self, directory: Path) -> None:
        self.clock = ManualClock()
        self.provider: FileProvider = FileProvider(directory / "provider")
        self.incidents: dict[str, Callable[[], object]] = {}

    def open(self, location: str | Path, **options: Any) -> Journal:
        return journal.open(location, create=True, clock=self.clock, grace=0, **options)

    def enrol(self, j: Journal) -> None:
        """Send the requests of three members, of whom Cy leaves again. They are safe to repeat."""
        for member in ("ann", "bob", "cy"):
            j.execute(join, member, key=f"join-{member}")
        j.execute(leave, "cy", key="leave-cy")

    def recover(self, j: Journal) -> Settled:
        return j.recover("billing", intents=self.intents, start="beginning")

    def intents(self, event: Committed[str]) -> list[Intent]:
        def step(name: str, **options: Any) -> Intent:
            # The provider's key has no ID of an event, so a timer that fires under two IDs shows as a duplicate.
            run = partial(self._send, event.stream, name)
            look_up = partial(self.provider.look_up, (event.stream, name))
            return Intent(event.effect_key(name), run, reconcile=look_up, **options)

        def undo(_error: Exception) -> list[Intent]:
            return [step("release"), step("apologize")]

        if event.data != "due":
            return []
        return [step("reserve"), step("charge", permanent=DeclinedError, on_permanent_failure=undo), step("welcome")]

    def _send(self, member: str, step: str) -> int:
        try:
            if (member, step) == ("bob", "charge") and not self.provider.deliveries(("bob", "release")):
                raise DeclinedError("insufficient funds")
            return self.provider.deliver((member, step))
        finally:
            if member == "bob" and step in self.incidents:
                self.incidents.pop(step)()

    def finish_and_check(self, j: Journal) -> None:
        """Check that one recovery leaves Ann renewed, Bob compensated and Cy alone, and that a replay adds nothing."""
        for settled in (self.recover(j), j.recover(0, intents=self.intents)):
            assert (settled.stopped, settled.failed_permanently) == (None, 0)
        expected = [("ann", step) for step in RENEWED] + [("bob", step) for step in COMPENSATED]
        assert Counter(key for key, _ in self.provider.received()) == Counter(expected)
        assert history(j, "ann") == history(j, "bob") == ["joined", "due"]
        assert history(j, "cy") == ["joined", "left"]
        assert j.timers() == []
        assert list(j.store.verify(deep=True)) == []


def history(j: Journal, member: str) -> list[str]:
    return [event.data for event in j.read(member)]


def members_with_timers(j: Journal) -> list[str]:
    return sorted(timer.stream for timer in j.timers())

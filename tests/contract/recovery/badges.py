"""A service that opens a door for a badge, until the badge expires or is cancelled."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any

from journal import Committed, EffectFailedError, Intent, Journal, NotPerformed, Reducer, Settled
from journal.admin import Admin
from journal.values import EffectRecord
from tests.support.stubs import Clock

DAY = timedelta(days=1)
GRACE = timedelta(minutes=1)
BY: dict[str, Any] = {"actor": "ann", "reason": "checked"}
HAS_ENDED = Reducer(initial=bool, apply=lambda has_ended, event: has_ended or event == "ended", type=bool)


def grant_key(badge: str = "badge-1") -> tuple[str | int, ...]:
    return (badge, 1, "issue", "grant")


class Badges:
    """The service, and its provider.

    Attributes:
        sent: The requests that the provider has received. A restore doesn't undo them.
        open_doors: The badges for which the provider opens the door.
        trouble: What happens to each grant: "down" fails before it acts, "lost" acts and then times out, and "hung"
            times out without acting.
        lookup: How the provider answers a lookup: "exact", "vague" or "down".
        options: Replaces options of the grant's intent.
    """

    def __init__(self, j: Journal, clock: Clock) -> None:
        self.j = j
        self.clock = clock
        self.sent: list[str] = []
        self.open_doors: set[str] = set()
        self.trouble = ""
        self.lookup = "exact"
        self.options: dict[str, Any] = {}
        self.handled: list[EffectFailedError] = []

    @property
    def admin(self) -> Admin:
        return self.j.admin

    def issue(self, badge: str = "badge-1") -> None:
        self.j.append(badge, "issued", op_id="issue")

    def end(self, badge: str = "badge-1") -> None:
        self.j.append(badge, "ended", op_id="end")

    def wait(self, time: timedelta) -> None:
        self.clock.advance(time // timedelta(microseconds=1) * 1_000)

    def recover(self, cursor: int | str = "doors", **options: Any) -> Settled:
        return self.j.recover(cursor, intents=self.intents, **options)

    def stop_reason(self, **options: Any) -> str | None:
        stop = self.recover(**options).stopped
        return stop.reason if stop else None

    def get_effect(self, badge: str = "badge-1") -> EffectRecord:
        record = self.j.get_effect(grant_key(badge))
        assert record is not None
        return record

    def intents(self, event: Committed) -> list[Intent]:
        badge = event.stream
        if event.data == "ended":
            return [Intent(event.effect_key("revoke"), lambda: self._revoke(badge), idempotent="forever")]
        options: dict[str, Any] = {
            "key": event.effect_key("grant"),
            "run": lambda: self._grant(badge),
            "reconcile": lambda: self._find(badge),
            "idempotent": "forever",
            "grace": GRACE,
            "give_up_if": lambda: self.j.load(badge).state,
        }
        return [Intent(**options | self.options), self.mail(event, "welcome")]

    def mail(self, event: Committed, subject: str) -> Intent:
        return Intent(event.effect_key(subject), lambda: self.sent.append(subject), idempotent="forever")

    def add_handler(self, *compensations: Intent) -> None:
        def handler(error: EffectFailedError) -> list[Intent]:
            self.handled.append(error)
            return list(compensations)

        self.options["on_permanent_failure"] = handler

    def _grant(self, badge: str) -> str:
        self.sent.append("grant")
        if self.trouble == "down":
            raise NotPerformed("connection refused")
        if self.trouble != "hung":
            self.open_doors.add(badge)
        if self.trouble:
            raise TimeoutError("no answer")
        return "granted"

    def _find(self, badge: str) -> str | None:
        if self.lookup == "down":
            raise ConnectionError("lookup is down")
        if self.lookup == "vague":
            return None
        if badge not in self.open_doors:
            raise NotPerformed("no such grant")
        return "granted"

    def _revoke(self, badge: str) -> None:
        self.sent.append("revoke")
        self.open_doors.discard(badge)


def open_badges(open_journal: Callable[..., Journal], clock: Clock, *place: Any, **options: Any) -> Badges:
    return Badges(open_journal(*place, state=HAS_ENDED, **options), clock)

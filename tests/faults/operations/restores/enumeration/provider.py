"""The provider of one shipment. Its ledger is the only evidence of what has happened."""

from enum import StrEnum

from journal import NotPerformed
from journal.testing import ManualClock

LOOKUPS = {
    "plain": ("none", "queryable", "authoritative", "broad"),
    "idempotent": ("none", "broad"),
    "expiring": ("none", "queryable", "authoritative"),
}
"""The lookups for each guarantee. The provider ignores a repeated key never, always, or for `WINDOW_SECONDS`."""
WINDOW_SECONDS = 150
RECEIPT = "shipped"


class Answer(StrEnum):
    """What becomes of a request."""

    SUCCEED = "succeed"
    DECLINE = "decline"
    DO_NOTHING = "do-nothing"
    LOSE_REPLY = "lose-reply"
    LOSE_REQUEST = "lose-request"


class DeclinedError(Exception):
    """A permanent failure. The provider does not remember it, so the next request can succeed."""


class Provider:
    def __init__(self, guarantee: str, lookup: str, clock: ManualClock) -> None:
        self.answer = Answer.SUCCEED
        self.requests: list[Answer] = []
        self.shipments = 0
        self.is_refunded = False
        self._guarantee = guarantee
        self._lookup = lookup
        self._clock = clock
        self._shipped_at: dict[str, int] = {}

    def ship(self, key: str) -> str:
        self.requests.append(self.answer)
        if self.answer is Answer.DO_NOTHING:
            raise NotPerformed("could not connect")
        if self.answer is Answer.LOSE_REQUEST:
            raise TimeoutError
        if not self._is_duplicate(key):
            if self.answer is Answer.DECLINE:
                raise DeclinedError
            self.shipments += 1
            self._shipped_at[key] = self._clock.now
        if self.answer is Answer.LOSE_REPLY:
            raise TimeoutError
        return RECEIPT

    def refund(self) -> None:
        self.is_refunded = True

    def look_up(self, key: str) -> str | None:
        if key in self._shipped_at:
            return RECEIPT
        if self._lookup == "broad":
            return "the customer's previous shipment"
        if self._lookup == "authoritative":
            raise NotPerformed("unknown key")
        return None

    def _is_duplicate(self, key: str) -> bool:
        if self._guarantee == "plain" or key not in self._shipped_at:
            return False
        age_seconds = (self._clock.now - self._shipped_at[key]) / 1e9
        return self._guarantee == "idempotent" or age_seconds <= WINDOW_SECONDS

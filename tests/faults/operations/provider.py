"""The provider of one charge. Its ledger is the only evidence of what has happened."""

from enum import StrEnum

from journal import NotPerformed
from journal.testing import ManualClock

SECOND = 10**9
GRACE_SECONDS = 60
PAID = "paid"
DECLINED = "declined"


class Answer(StrEnum):
    """What becomes of a request."""

    SUCCEED = "succeed"
    LOSE_RESPONSE = "lose-response"
    LOSE_REQUEST = "lose-request"
    ARRIVE_LATE = "arrive-late"
    """It times out, and is carried out just before the grace period ends."""
    DECLINE = "decline"
    """The card is declined, unless the provider knows the key. The declined charge stays in the ledger."""
    REFUSE = "refuse"
    """The customer has left. The provider notices that before it checks the key."""


class Lookup(StrEnum):
    """What a lookup returns."""

    EXACT = "exact"
    """A paid charge, or else `NotPerformed`."""
    UNSURE = "unsure"
    """A paid charge, or else `None`."""
    BLIND = "blind"
    """Always `None`, like a search whose index lags."""
    BROAD = "broad"
    """A paid or declined charge, or else `NotPerformed`."""


class RefusedError(Exception):
    """A permanent failure."""


class Provider:
    """Repeats its first answer to an idempotency key for `memory_seconds`."""

    def __init__(self, clock: ManualClock, memory_seconds: int) -> None:
        self._clock = clock
        self._memory = memory_seconds * SECOND
        self._ledger: list[tuple[int, str, str]] = []
        self._in_transit: list[tuple[int, str]] = []

    def charge(self, key: str, answer: Answer) -> str:
        self._receive_late_requests(self._clock.now)
        if answer is Answer.REFUSE:
            raise RefusedError("the customer has left")
        if answer is Answer.LOSE_REQUEST:
            raise TimeoutError
        if answer is Answer.ARRIVE_LATE:
            self._in_transit.append((self._clock.now + (GRACE_SECONDS - 1) * SECOND, key))
            raise TimeoutError
        status = self._carry_out(self._clock.now, key, DECLINED if answer is Answer.DECLINE else PAID)
        if answer is Answer.LOSE_RESPONSE:
            raise TimeoutError
        if status == DECLINED:
            raise RefusedError("the card was declined")
        return status

    def look_up(self, key: str, lookup: Lookup) -> str | None:
        self._receive_late_requests(self._clock.now)
        statuses = {status for _, known_key, status in self._ledger if known_key == key}
        if lookup is Lookup.BLIND:
            return None
        if PAID in statuses:
            return PAID
        if DECLINED in statuses and lookup is Lookup.BROAD:
            return DECLINED
        if lookup is Lookup.UNSURE:
            return None
        raise NotPerformed("no such charge")

    def count_payments(self) -> int:
        """Let the remaining requests arrive, and return how often the customer has paid."""
        self._receive_late_requests(self._clock.now + GRACE_SECONDS * SECOND)
        return sum(status == PAID for _, _, status in self._ledger)

    def _receive_late_requests(self, until: int) -> None:
        while self._in_transit and self._in_transit[0][0] <= until:
            arrives_at, key = self._in_transit.pop(0)
            self._carry_out(arrives_at, key, PAID)

    def _carry_out(self, now: int, key: str, status: str) -> str:
        for at, known_key, known_status in self._ledger:
            if known_key == key and now < at + self._memory:
                return known_status
        self._ledger.append((now, key, status))
        return status

"""The provider for the campaigns that enumerate histories. Its ledger is the only evidence of what has happened."""

from enum import StrEnum
from typing import NamedTuple

from journal import NotPerformed
from journal.testing import ManualClock

SECOND = 10**9
GRACE_SECONDS = 60
DELIVERED = "delivered"
DECLINED = "declined"


class Fate(StrEnum):
    """What becomes of a request."""

    SUCCEED = "succeed"
    DO_NOTHING = "do-nothing"
    LOSE_RESPONSE = "lose-response"
    LOSE_REQUEST = "lose-request"
    ARRIVE_LATE = "arrive-late"
    """The request times out, and is carried out just before the grace period ends."""
    DECLINE = "decline"
    """A permanent failure, unless the provider knows the key. The declined request stays in the ledger."""
    SOLD_OUT = "sold-out"
    """Like `DECLINE`, but the provider doesn't remember the request, and the next one can succeed."""
    ACCOUNT_CLOSED = "account-closed"
    """A permanent failure even if an earlier request has succeeded, because the account is checked before the key."""


class Lookup(StrEnum):
    """What `reconcile` returns."""

    AUTHORITATIVE = "authoritative"
    """A delivery, or else `NotPerformed`."""
    QUERYABLE = "queryable"
    """A delivery, or else `None`."""
    BLIND = "blind"
    """Always `None`, like a search whose index lags."""
    ANY_STATUS = "any-status"
    """A delivery or a declined request, or else `NotPerformed`."""
    ANY_ORDER = "any-order"
    """A delivery, or else the delivery of the customer's previous order."""


class PermanentError(Exception):
    """The error that the campaigns declare with `permanent=`."""


class _Entry(NamedTuple):
    at: int
    key: str
    status: str


class Provider:
    """Repeats its first response to an idempotency key for `memory_seconds`."""

    def __init__(self, clock: ManualClock, memory_seconds: float) -> None:
        self.requests: list[Fate] = []
        self._clock = clock
        self._memory = memory_seconds * SECOND
        self._ledger: list[_Entry] = []
        self._in_transit: list[_Entry] = []

    def send(self, key: str, fate: Fate) -> str:
        now = self._clock()
        self.requests.append(fate)
        self._receive_late_requests(until=now)
        match fate:
            case Fate.DO_NOTHING:
                raise NotPerformed("could not connect")
            case Fate.LOSE_REQUEST:
                raise TimeoutError
            case Fate.ARRIVE_LATE:
                self._in_transit.append(_Entry(now + (GRACE_SECONDS - 1) * SECOND, key, DELIVERED))
                raise TimeoutError
            case Fate.ACCOUNT_CLOSED:
                raise PermanentError("the account is closed")
            case Fate.SOLD_OUT if self._recall(key, now) is None:
                raise PermanentError("the article is sold out")
        status = self._carry_out(_Entry(now, key, DECLINED if fate is Fate.DECLINE else DELIVERED))
        if fate is Fate.LOSE_RESPONSE:
            raise TimeoutError
        if status == DECLINED:
            raise PermanentError("the card was declined")
        return status

    def look_up(self, key: str, lookup: Lookup) -> str | None:
        self._receive_late_requests(until=self._clock())
        statuses = {entry.status for entry in self._ledger if entry.key == key}
        if lookup is Lookup.BLIND:
            return None
        if DELIVERED in statuses:
            return DELIVERED
        if DECLINED in statuses and lookup is Lookup.ANY_STATUS:
            return DECLINED
        if lookup is Lookup.ANY_ORDER:
            return "the customer's previous order"
        if lookup is Lookup.QUERYABLE:
            return None
        raise NotPerformed("unknown key")

    def count_deliveries(self) -> int:
        """Let the remaining requests arrive, and return how often the effect has happened."""
        self._receive_late_requests(until=self._clock() + GRACE_SECONDS * SECOND)
        return sum(entry.status == DELIVERED for entry in self._ledger)

    def _receive_late_requests(self, *, until: int) -> None:
        while self._in_transit and self._in_transit[0].at <= until:
            self._carry_out(self._in_transit.pop(0))

    def _carry_out(self, entry: _Entry) -> str:
        if known_status := self._recall(entry.key, entry.at):
            return known_status
        self._ledger.append(entry)
        return entry.status

    def _recall(self, key: str, now: int) -> str | None:
        for entry in self._ledger:
            if entry.key == key and now - entry.at < self._memory:
                return entry.status
        return None

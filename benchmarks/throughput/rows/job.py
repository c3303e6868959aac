"""The rows and the provider, which all systems share."""

from collections import Counter

FAILS_EVERY = 50
Row = dict[str, int]


class DeferredError(Exception):
    """The provider has done nothing, and will take the payment on a later night."""


class RejectedError(Exception):
    """The provider will never take the payment."""


class Job:
    """One night's rows by their IDs, and a provider that answers at once. It defers one payment in fifty."""

    def __init__(self, size: int, night: int = 1, *, has_rejections: bool = False) -> None:
        self.rows = {f"{night}/{number}": {"account": number, "cents": 100 + number} for number in range(size)}
        self.deferred = set(list(self.rows)[::FAILS_EVERY])
        self.rejected = set(list(self.rows)[1::FAILS_EVERY] if has_rejections else ())
        self._calls: Counter[tuple[str, str]] = Counter()

    def pay(self, row_id: str, _row: Row) -> str:
        """Take a payment, and return its receipt."""
        self._calls["pay", row_id] += 1
        if row_id in self.deferred:
            raise DeferredError("try again tomorrow")
        if row_id in self.rejected:
            raise RejectedError("no such account")
        return f"paid-{row_id}"

    def mail(self, row_id: str, _row: Row) -> str:
        """Send a statement, and return its ID."""
        self._calls["mail", row_id] += 1
        return f"sent-{row_id}"

    def check(self, left: set[str]) -> None:
        """Raise unless each row had one attempt, only paid rows got a mail, and all the others are in `left`."""
        failed = self.deferred | self.rejected
        if left != failed:
            raise RuntimeError(f"the list of unfinished rows is wrong about {sorted(left ^ failed)}")
        for row_id in self.rows:
            if (self._calls["pay", row_id], self._calls["mail", row_id]) != (1, row_id not in failed):
                raise RuntimeError(f"an effect of row {row_id} was repeated or lost")

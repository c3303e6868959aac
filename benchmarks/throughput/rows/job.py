"""The rows and the provider, which all systems share."""

from collections import Counter

FAILS_EVERY = 50
Row = dict[str, int]


def new_rows(size: int) -> dict[str, Row]:
    """Return a list's rows by their IDs."""
    return {f"2030-01/{number}": {"account": number, "cents": 100 + number} for number in range(size)}


class DeferredError(Exception):
    """The provider has done nothing, and will take the payment on a later night."""


class Job:
    """The rows by their IDs, and a provider that answers at once. It defers one payment in fifty."""

    def __init__(self, size: int) -> None:
        self.rows = new_rows(size)
        self.deferred = set(list(self.rows)[::FAILS_EVERY])
        self._calls: Counter[tuple[str, str]] = Counter()

    def pay(self, row_id: str, _row: Row) -> str:
        """Take a payment, and return its receipt."""
        self._calls["pay", row_id] += 1
        if row_id in self.deferred:
            raise DeferredError("try again tomorrow")
        return f"paid-{row_id}"

    def mail(self, row_id: str, _row: Row) -> str:
        """Send a statement, and return its ID."""
        self._calls["mail", row_id] += 1
        return f"sent-{row_id}"

    def check(self, left: set[str]) -> None:
        """Raise unless each row had one attempt, only paid rows got a mail, and all the others are in `left`."""
        if left != self.deferred:
            raise RuntimeError(f"the list of unfinished rows is wrong about {sorted(left ^ self.deferred)}")
        for row_id in self.rows:
            if (self._calls["pay", row_id], self._calls["mail", row_id]) != (1, row_id not in self.deferred):
                raise RuntimeError(f"an effect of row {row_id} was repeated or lost")

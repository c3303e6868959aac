"""A script that pays each row of a list once, and a bank whose answer a test chooses for each row."""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from journal import Committed, Intent, NotPerformed, Settled

BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}


class RejectedError(Exception):
    pass


DEFERRED = partial(NotPerformed, "451 try later")
REJECTED = partial(RejectedError, "no such account")
TIMES_OUT = partial(TimeoutError, "no answer")


class Bank:
    """An event's data is the number of its row, which is also in its key.

    Attributes:
        errors: Makes the exception that a row's attempts raise.
        before: What to call before a row's next attempt.
        options: Further options of each `Intent`.
    """

    def __init__(self) -> None:
        self.errors: dict[int, Callable[[], BaseException]] = {}
        self.before: dict[int, Callable[[], object]] = {}
        self.options: dict[str, Any] = {}
        self.attempts: Counter[int] = Counter()
        self.paid: list[int] = []

    def fail(self, rows: Iterable[int], error: Callable[[], BaseException]) -> None:
        self.errors |= dict.fromkeys(rows, error)

    def pay(self, row: int) -> None:
        self.attempts[row] += 1
        self.before.pop(row, lambda: None)()
        if make_error := self.errors.get(row):
            error = make_error()
            raise error
        self.paid.append(row)

    def find(self, row: int) -> bool:
        if row not in self.paid:
            raise NotPerformed("unknown payout")
        return True

    def intents(self, event: Committed) -> list[Intent]:
        options = {"permanent": RejectedError, **self.options}
        if options.pop("has_lookup", False):
            options["reconcile"] = partial(self.find, event.data)
        return [Intent(("pay", event.data), partial(self.pay, event.data), **options)]


def states(settled: Settled) -> list[tuple[str, str, bool]]:
    return [(each.op_id, each.state, each.needs_operator) for each in settled.left]

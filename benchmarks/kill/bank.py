"""The cases, and the pretend bank that every system calls."""

import os
import signal
from dataclasses import dataclass
from pathlib import Path

from journal.testing import FakeProvider

ORDER = "order-7"


@dataclass(frozen=True)
class Case:
    """What the bank offers, and when the service is killed."""

    title: str
    has_key: bool = False
    key_expires: bool = False
    has_lookup: bool = False
    proves_absence: bool = False
    dies_before_charge: bool = False

    @property
    def key_seconds(self) -> int:
        """The time for which the bank promises to remember an idempotency key."""
        return 1 if self.key_expires else 24 * 3600


CASES = {
    "plain": Case("No key and no lookup"),
    "key": Case("An idempotency key", has_key=True),
    "expired": Case("A key that expires before the restart", has_key=True, key_expires=True),
    "lookup": Case("No key, but a lookup", has_lookup=True),
    "before": Case("No key and no lookup, killed *before* the charge", dies_before_charge=True),
    "missing": Case(
        "A lookup that returns `None`, killed *before* the charge", has_lookup=True, dies_before_charge=True
    ),
    "absent": Case(
        "The same, but the lookup raises `NotPerformed`", has_lookup=True, proves_absence=True, dies_before_charge=True
    ),
}


class Bank:
    """Counts charges in a file. With `kills`, a charge ends the calling process with SIGKILL."""

    def __init__(self, directory: Path, case: Case, *, kills: bool = False) -> None:
        self.case = case
        self._kills = kills
        remembers_key = case.has_key and not case.key_expires
        self._provider = FakeProvider(directory / "bank.db", deduplicates=remembers_key)

    def charge(self, order: str, *, idempotency_key: str) -> str:
        """Charge for an order, and return the receipt. The key is ignored unless the case has keys."""
        if self._kills and self.case.dies_before_charge:
            os.kill(os.getpid(), signal.SIGKILL)
        receipt = self._provider.deliver(idempotency_key if self.case.has_key else order)
        if self._kills:
            os.kill(os.getpid(), signal.SIGKILL)
        return receipt

    def find(self, order: str) -> str | None:
        """Return the receipt of an order that was charged without a key."""
        return self._provider.find(order)

    def count_charges(self) -> int:
        """Return how often the customer has paid."""
        return sum(self._provider.deliveries().values())

    def count_requests(self) -> int:
        """Return how often a charge was requested, including the duplicates that the bank ignored."""
        return sum(self._provider.requests().values())

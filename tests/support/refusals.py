"""A shop whose first charge times out, and whose retries are declined."""

from __future__ import annotations

from pathlib import Path

from typer.testing import Result

import journal
from journal import Committed, Intent, NotPerformed
from journal.admin import Admin
from journal.testing import ManualClock
from tests.support.cli import run


class DeclinedError(Exception):
    pass


class RefusedShop:
    """Charges and ships order 7 with `recover`. The lookup returns `found`, or raises `NotPerformed`."""

    def __init__(self, path: Path, *, found: str | None, has_lookup: bool = True) -> None:
        self.clock = ManualClock()
        self.j = journal.open(path, create=True, clock=self.clock)
        self.requests = 0
        self.shipped = 0
        self._path = path
        self._found = found
        self._has_lookup = has_lookup
        self.j.append("orders", 7, op_id="7")

    @property
    def admin(self) -> Admin:
        return self.j.admin

    def command(self, *arguments: object) -> Result:
        """Run a command, which needs to open the journal itself."""
        self.close()
        result = run(*arguments)
        self.j = journal.open(self._path, clock=self.clock)
        return result

    def close(self) -> None:
        self.j.close()

    def work(self, *, after: float = 2) -> None:
        """Let some seconds pass, and then do the work that is due."""
        self.clock.advance(after)
        self.j.recover("payments", intents=self._intents)

    def work_until_looked_up(self) -> None:
        """Time out, be refused, and ask the lookup, all within the grace period."""
        for _ in range(3):
            self.work()

    def _charge(self) -> str:
        self.requests += 1
        raise TimeoutError if self.requests == 1 else DeclinedError("no funds")

    def _look_up(self) -> str:
        if self._found is None:
            raise NotPerformed("no such charge")
        return self._found

    def _ship(self) -> None:
        self.shipped += 1

    def _intents(self, _event: Committed) -> list[Intent]:
        lookup = self._look_up if self._has_lookup else None
        return [
            Intent(
                "charge",
                self._charge,
                reconcile=lookup,
                idempotent=3_600,
                permanent=DeclinedError,
                on_uncertain=None if self._has_lookup else "continue",
            ),
            Intent("ship", self._ship, idempotent=False),
        ]

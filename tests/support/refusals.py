"""A shop whose first charge times out, and whose retries are declined."""

from __future__ import annotations

from pathlib import Path

from typer.testing import Result

from journal import App, Committed, Intent, NotPerformed, Retry
from journal.admin import Admin
from journal.testing import ManualClock
from tests.support.cli import run


class DeclinedError(Exception):
    pass


class RefusedShop:
    """Charges and ships order 7 in a job or with `recover`. The lookup returns `found`, or raises `NotPerformed`."""

    def __init__(self, path: Path, *, is_job: bool, found: str | None, has_lookup: bool = True) -> None:
        self.clock = ManualClock()
        self.app = App(path, clock=self.clock)
        self.requests = 0
        self.shipped = 0
        self._is_job = is_job
        self._found = found
        self._has_lookup = has_lookup
        if is_job:
            self._submit()
        else:
            self.app.journal.append("orders", 7, op_id="7")

    @property
    def admin(self) -> Admin:
        return Admin(self.app.journal)

    def command(self, *arguments: object) -> Result:
        """Run a command, which needs to open the journal itself."""
        self.app.close()
        return run(*arguments)

    def work(self, *, after: float = 2) -> None:
        """Let some seconds pass, and then do the work that is due."""
        self.clock.advance(after)
        if self._is_job:
            self.app.recover()
        else:
            self.app.journal.recover("payments", intents=self._intents)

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
            Intent("charge", self._charge, reconcile=lookup, idempotent=3_600, permanent=DeclinedError),
            Intent("ship", self._ship, idempotent=False),
        ]

    def _submit(self) -> None:
        retry = Retry(initial=1, factor=1, jitter=False)

        @self.app.effect(key=lambda: "charge", idempotent=3_600, permanent=DeclinedError, retry=retry)
        def charge() -> str:
            return self._charge()

        if self._has_lookup:
            charge.reconcile(self._look_up)

        @self.app.handler
        def fulfil(_order: int) -> None:
            charge()
            self._ship()

        fulfil.submit(7, id="7")

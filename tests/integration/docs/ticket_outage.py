"""Customers keep booking the seats of the tickets example while Stripe is down, and an operator watches its status."""

import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any, Self
from unittest import mock

from aiohttp import web

import journal
from docs.examples.billing.providers import Providers
from journal._ops.reports.headline import headline
from journal.admin import Status
from tests.support.workers import Override, SharedClock, Workers

TIMEOUT_SECONDS = 280
"""In real time, the consumer needs a grace period and a backoff to recover."""
KINDS = ("buys", "leaves", "buys", "leaves", "buys", "leaves", "buys", "is declined")


class UnreliableStripe(Providers):
    """Answers with status 503 while it's down. It may still make every third charge, so only a lookup can tell."""

    def __init__(self) -> None:
        super().__init__(lambda *_: None)
        self.failing_methods: tuple[str, ...] = ()
        self.makes_some_charges = True
        self._charges = itertools.count()

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        if request.method not in self.failing_methods:
            return await handler(request)
        may_charge = request.method == "POST" and self.makes_some_charges
        if may_charge and next(self._charges) % 3 == 0:
            await handler(request)
        message = "Stripe is down" if request.method == "POST" else "Stripe can't list charges"
        return web.json_response({"error": {"type": "api_error", "message": message}}, status=503)


class WatchedOffice(Workers):
    """The copy of the example in the current directory, with its own settings and a clock that can jump ahead.

    Attributes:
        alarms: The headlines of the statuses that needed an operator.
        most_blocked: The most seats that were waiting for a retry at once.
    """

    providers: UnreliableStripe

    def __init__(self, url: str) -> None:
        super().__init__("server", url or "tickets.journal", 1, SharedClock(time.time_ns(), is_running=True))
        self.providers = UnreliableStripe()
        self.environment["DATABASE_URL"] = url
        self.visits: list[str] = []
        self.alarms: set[str] = set()
        self.readings = 0
        self.most_blocked = 0

    def __enter__(self) -> Self:
        self._journal = self.enter_context(journal.open(self._location, create=True, clock=self.clock))
        self.admin = self._journal.admin
        return super().__enter__()

    def _override(self) -> Override:
        return partial(_use_clock, self.clock)

    def visit(self) -> None:
        """Let the next customer hold a seat, and check out unless they leave."""
        number = len(self.visits)
        kind = KINDS[number % len(KINDS)]
        self.visits.append(kind)
        path = f"/seats/{number}/bookings/{number}"
        self.fetch("PUT", path).raise_for_status()
        if kind != "leaves":
            self.providers.add_customer(str(number), "good" if kind == "buys" else "declined")
            self.fetch("PUT", f"{path}/checkout", json={"customer": f"cus_{number}"}).raise_for_status()

    def read_status(self) -> Status:
        status = self.admin.status()
        self.readings += 1
        self.most_blocked = max(self.most_blocked, *(cursor.blocked_groups for cursor in status.cursors))
        if status.needs_operator:
            self.alarms.add(headline(status))
        return status

    def skip_ahead(self, seconds: float) -> None:
        """Advance the clock, and end the consumer's backoff, which follows real time."""
        self.clock.advance(timedelta(seconds=seconds))
        self.admin.retry_consumer("payments", actor="test", reason="time has passed")

    def watch_until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            status = self.read_status()
            assert time.monotonic() < deadline, status
            time.sleep(0.1)

    def outcomes(self) -> Counter[str]:
        types = (event.data["type"] for event in self._journal.read())
        return Counter(each for each in types if each not in ("held", "checked_out"))

    def summary(self) -> str:
        found = sum(record.via == "reconcile" for record in self._journal.effects(phase="accepted"))
        return (
            f"{dict(self.outcomes())}, up to {self.most_blocked} seats blocked, {found} charges found by lookup, "
            f"{self.readings} statuses, {len(self.alarms)} alarms"
        )


def _use_clock(clock: SharedClock, _service: object) -> contextlib.AbstractContextManager[object]:
    return mock.patch.object(journal, "open_async", partial(journal.open_async, clock=clock))

"""A consumer with several workers that sends the events of many tenants. Each tenant is a stream."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from operator import attrgetter
from typing import Any, Literal

from journal import Committed, Intent, Journal, NotPerformed, Retry, RetryAfter, Settled
from journal.admin import CursorStatus
from tests.support.async_adapter import blocking
from tests.support.threads import wait_until

BY: dict[str, Any] = {"actor": "eve", "reason": "test"}
DAY = 86_400
PATIENT = Retry(stuck_after=1_000_000, initial=DAY, maximum=DAY)
"""Neither retries an event during a test, nor lets it become stuck."""
EAGER = Retry(stuck_after=1_000_000, initial=0.0001, maximum=0.0001)
"""Does not pause between probes, so that many streams fail quickly."""


class ExpiredError(Exception):
    """A permanent failure."""


class Tenants:
    """The consumer "hooks". An event's ID is its tenant's name and a number, such as "ann-1".

    Attributes:
        errors: What the call for a tenant, or for one event, raises.
        at_most_once: The tenants whose calls are not idempotent.
        on_uncertain: The option of that name for every call.
        deleted: The tenants for which `intents` raises.
        during: What the next call for an event does first.
    """

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.admin = j.admin
        self.errors: dict[str, BaseException] = {}
        self.at_most_once: set[str] = set()
        self.on_uncertain: Literal["continue"] | None = None
        self.deleted: set[str] = set()
        self.during: dict[str, Callable[[], object]] = {}
        self.sent: list[str] = []
        self.at: dict[str, int] = {}

    def append(self, *op_ids: str) -> None:
        for op_id in op_ids:
            self.at[op_id] = self.j.append(op_id.rpartition("-")[0], {}, op_id=op_id).position

    def fail(self, *tenants: str) -> None:
        self.errors |= {tenant: NotPerformed("503 unavailable") for tenant in tenants}

    def postpone(self, tenant: str) -> None:
        """Let a failing tenant ask for a day's delay. A stream can't be dismissed while one of its calls is running."""
        self.errors[tenant] = RetryAfter(DAY)
        soon = datetime.now(UTC) + timedelta(hours=1)
        wait_until(lambda: (self.status(tenant).waiting[0].retry_at or soon) > soon, is_expensive=True)

    def lose_answers(self, *tenants: str) -> None:
        self.at_most_once.update(tenants)
        self.errors |= {tenant: TimeoutError("no answer") for tenant in tenants}

    def intents(self, event: Committed) -> list[Intent]:
        if event.stream in self.deleted:
            raise KeyError(event.stream)
        idempotent: Any = False if event.stream in self.at_most_once else "forever"
        send = partial(self._send, event)
        key = event.effect_key("post")
        return [Intent(key, send, idempotent=idempotent, permanent=ExpiredError, on_uncertain=self.on_uncertain)]

    def _send(self, event: Committed) -> None:
        self.during.pop(event.op_id, lambda: None)()
        if error := self.errors.get(event.op_id) or self.errors.get(event.stream):
            raise error.with_traceback(None)
        self.sent.append(event.op_id)

    @contextlib.contextmanager
    def running(self, **options: Any) -> Iterator[None]:
        defaults: dict[str, Any] = {"intents": self.intents, "concurrency": 8, "retry": PATIENT, "start": "beginning"}
        with blocking(self.j).consumer("hooks", **defaults | options):
            wait_until(self.admin.consumers)
            yield

    def recover(self) -> Settled:
        return self.j.recover("hooks", intents=self.intents, start="beginning")

    def status(self, stream: str | None = None) -> CursorStatus:
        (cursor,) = self.admin.consumers(stream=stream)
        return cursor

    def block(self, count: int) -> None:
        """Append an event for each of many tenants, named "t0" and so on, whose calls fail."""
        names = [f"t{number}" for number in range(count)]
        self.fail(*names)
        self.append(*(f"{name}-1" for name in names))

    def wait_for(self, *, blocked: int, deferred: int | None = None) -> CursorStatus:
        """Wait until the consumer has saved these numbers. By default, only the failed events wait."""
        wanted = (blocked, blocked if deferred is None else deferred)
        counts = attrgetter("blocked_groups", "deferred_events")
        # In an outage, streams are tried one at a time. So that a slow machine has time, each hundred gets a timeout.
        for count in range(100, blocked, 100):
            wait_until(partial(lambda least: self.status().blocked_groups >= least, count), is_expensive=True)
        wait_until(lambda: counts(self.status()) == wanted, is_expensive=blocked > 100)
        return self.status()

    def catch_up(self) -> None:
        self.j.wait_for_cursor("hooks", self.j.head(), timeout=60)
        wait_until(lambda: all(each.action != "retry" for each in self.status().parked))

    def check_flowing(self) -> None:
        """Check that a healthy tenant's new event is sent."""
        op_id = f"healthy-{len(self.at)}"
        self.append(op_id)
        wait_until(lambda: op_id in self.sent)

    def sent_to(self, tenant: str) -> list[str]:
        return [op_id for op_id in self.sent if op_id.startswith(f"{tenant}-")]

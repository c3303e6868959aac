"""What all processes of the shop share: the timeouts, the log, and the way to the provider."""

import os
import random
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar

from journal import NotPerformed, Retry, RetryAfter, current_attempt
from journal.errors import JournalBusyError, JournalClosedError, JournalUnavailableError
from tests.faults.chaos.provider import DeclinedError, Request
from tests.faults.chaos.site import Site
from tests.support.attempts import current_entry
from tests.support.lines import append_line
from tests.support.threads import TIMEOUT_SECONDS

T = TypeVar("T")

# All periods are in seconds. They are short, so that many faults outlast them.
SILENCE: Final = 2
RUN_TIMEOUT: Final = 3
GRACE: Final = 1
RETRY_AFTER: Final = 1

RETRY: Final = Retry(stuck_after=30, initial=0.1, maximum=0.5)
OUTAGE_ERRORS: Final = (JournalUnavailableError, JournalBusyError)


@dataclass(frozen=True)
class ShopSite(Site):
    is_long: bool  # See `Campaign`.
    only_concurrency: int = 0

    @property
    def is_remote(self) -> bool:
        return self.location.startswith("postgresql:")

    @property
    def mirror(self) -> Path | None:
        return self.directory / "mirror" if self.is_long and not self.is_remote else None

    def send(
        self, action: str, key: str, text: str = "", *, is_idempotent: bool = False, provider: str | None = None
    ) -> str:
        """Send the request of the running effect, and return the provider's receipt."""
        attempt = current_attempt()
        not_after = current_entry().not_after / 1e9
        request = Request(
            action,
            attempt.idempotency_key,
            os.getpid(),
            key,
            text,
            started_at=not_after - RUN_TIMEOUT,
            expires_at=min(time.time(), not_after) + 0.9 * GRACE,
            is_idempotent=is_idempotent,
            number=attempt.attempt,
            provider=provider,
        )
        reply = self.provider.ask(request)
        if reply.outcome == "throttled":
            raise RetryAfter(RETRY_AFTER)
        if reply.outcome == "declined":
            raise DeclinedError("the customer has left")
        if reply.outcome in ("rejected", "too late"):
            raise NotPerformed(reply.outcome)
        if reply.outcome != "answered":
            raise TimeoutError("no response")
        assert reply.receipt is not None
        return reply.receipt

    def look_up(self, provider: str | None = None) -> str:
        reply = self.provider.ask(Request("lookup", current_attempt().idempotency_key, os.getpid(), provider=provider))
        if reply.outcome != "answered":
            raise TimeoutError("no response")
        if reply.receipt is None:
            raise NotPerformed("not found")
        return reply.receipt


class FileLogger:
    """Keeps the log events of all processes in one file."""

    def __init__(self, site: ShopSite) -> None:
        self.path = site.directory / "events.jsonl"

    def info(self, event: str, **fields: Any) -> None:
        append_line(self.path, {"time": time.time(), "process": os.getpid(), "event": event, **fields})

    debug = warning = error = info


class PassingError(Exception):
    """Raised at random by the service's own code."""


def patiently(call: Callable[[], T], *other_errors: type[Exception]) -> T:
    """Repeat a call until the journal is available."""
    errors: tuple[type[Exception], ...] = (*OUTAGE_ERRORS, *other_errors)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return call()
        except errors:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def keep_calling(site: ShopSite, call: Callable[[], None], is_stopping: threading.Event, pause_max: float) -> None:
    """Repeat a call until the worker stops, and log unexpected errors. Closing the journal ends the last call."""
    while not is_stopping.is_set():
        try:
            call()
        except OUTAGE_ERRORS:
            pass
        except Exception as error:
            is_shutdown = isinstance(error, JournalClosedError) and is_stopping.is_set()
            if not is_shutdown:
                FileLogger(site).error("call_failed", error=traceback.format_exc())
        is_stopping.wait(random.uniform(0, pause_max))

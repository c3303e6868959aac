"""A process that stores its share of the webhooks, and stops cleanly at SIGTERM.

It calls `recover` at startup. Then it either runs a consumer, or calls `recover` after each webhook.
"""

import contextlib
import itertools
import json
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from typing import Any, TypeVar

import journal
from journal import Committed, Intent, Journal
from journal.errors import CommitFailedError, JournalClosedError, JournalUnavailableError
from tests.faults.chaos.site import Site
from tests.support.lines import append_line, read_lines
from tests.support.stubs import RecordingLogger

T = TypeVar("T")
Webhook = dict[str, Any]

CURSOR = "webhooks"
PROCESSES = 4
POLL_SECONDS = 0.02
SLOW_REQUEST_SECONDS = 0.1
# Calls of `recover` use these in turn. The last one leaves time to sleep through a grace period.
TIMEOUTS = (0.001, 0.05, None)


def requests_of(webhook: Webhook) -> list[str]:
    """Return the requests that a webhook must cause, in order."""
    commits = webhook["payload"]["commits"] if webhook["event"] == "push" else []
    builds = [f"build-{index}" for index in range(len(commits))]
    return [f"{webhook['delivery']} {action}" for action in ("archive", *builds, "notify")]


class Service:
    def __init__(self, site: Site) -> None:
        self._site = site
        self._crash_points = site.crash_points
        self._timeouts = itertools.cycle(TIMEOUTS)
        self._is_stopping = False

    def serve(self, slot: int, *, has_consumer: bool) -> None:
        signal.signal(signal.SIGTERM, self._request_stop)
        open_journal = partial(journal.open, self._site.location, create=True, grace=0.1, logger=RecordingLogger())
        # The journal closes first, so that it has to stop a running call of `recover`.
        with ThreadPoolExecutor() as threads, self._retry(open_journal) as j, contextlib.ExitStack() as stack:
            if has_consumer:
                self._recover(j)
                self._retry(lambda: stack.enter_context(j.consumer(CURSOR, intents=self._intents)))
            work = threads.submit(self._store_webhooks, j, slot, has_consumer=has_consumer)
            while not self._is_stopping and not work.done():
                wait([work], timeout=POLL_SECONDS)
        with contextlib.suppress(JournalClosedError):
            work.result()

    def _request_stop(self, _number: int, _frame: object) -> None:
        self._is_stopping = True

    def _store_webhooks(self, j: Journal, slot: int, *, has_consumer: bool) -> None:
        acknowledged = self._site.directory / f"acknowledged-{slot}"
        number = slot + PROCESSES * len(read_lines(acknowledged))
        while True:
            if not has_consumer:
                self._settle(j)
            webhook = self._receive(number)
            if webhook is None:
                return
            self._retry(partial(j.append, "webhooks", webhook, op_id=webhook["delivery"]))
            self._crash_points.reach("after-append")
            append_line(acknowledged, number)
            self._crash_points.reach("after-acknowledgement")
            number += PROCESSES

    def _receive(self, number: int) -> Webhook | None:
        path = self._site.directory / f"webhook-{number}"
        while not path.exists():
            if self._is_stopping or self._site.is_announced("campaign ended"):
                return None
            time.sleep(POLL_SECONDS)
        webhook: Webhook = json.loads(path.read_text())
        return webhook

    def _retry(self, call: Callable[[], T]) -> T:
        while True:
            try:
                return call()
            except (CommitFailedError, JournalUnavailableError):
                if not self._site.is_announced("failover started"):
                    raise
                time.sleep(POLL_SECONDS)

    def _settle(self, j: Journal) -> None:
        while self._recover(j).stopped:
            time.sleep(POLL_SECONDS)

    def _recover(self, j: Journal) -> journal.Settled:
        timeout = next(self._timeouts)
        settled = self._retry(
            lambda: j.recover(CURSOR, intents=self._intents, start="beginning", max_sleep=90, timeout=timeout)
        )
        if settled.stopped:
            self._site.counters.add(f"recover stopped: {settled.stopped.reason}")
        return settled

    def _intents(self, event: Committed) -> list[Intent]:
        return [
            Intent(request, run=partial(self._send, request), reconcile=partial(self._site.provider.look_up, request))
            for request in requests_of(event.data)
        ]

    def _send(self, request: str) -> str:
        self._crash_points.reach("before-request")
        receipt = self._site.provider.deliver(request)
        self._crash_points.reach("after-request")
        if self._crash_points.claim("stop"):
            self._crash_points.signal_self(signal.SIGTERM)
            time.sleep(SLOW_REQUEST_SECONDS)
        if self._crash_points.claim("await-failover"):
            while not self._site.is_announced("failover ended"):
                time.sleep(POLL_SECONDS)
        return receipt


def main(site: Site, slot: int, *, has_consumer: bool) -> None:
    Service(site).serve(slot, has_consumer=has_consumer)

"""A process that stores its share of the webhooks, and calls `recover` at startup and after each one."""

import json
import os
import signal
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import journal
from journal import Committed, Intent, Journal, NotPerformed
from journal.errors import CommitFailedError, JournalUnavailableError
from tests.support.lines import append_line, read_lines
from tests.support.stubs import RecordingLogger

T = TypeVar("T")
Webhook = dict[str, Any]

CURSOR = "webhooks"
PROCESSES = 4
POLL_SECONDS = 0.02


def requests_of(webhook: Webhook) -> list[str]:
    """Return the requests that a webhook must cause, in order."""
    commits = webhook["payload"]["commits"] if webhook["event"] == "push" else []
    builds = [f"build-{index}" for index in range(len(commits))]
    return [f"{webhook['delivery']} {action}" for action in ("archive", *builds, "notify")]


def read_ledger(directory: Path) -> list[str]:
    """Return the requests that the provider has received, in order. It does not ignore a repeated one."""
    return (directory / "ledger").read_text().split("\n")[:-1]


class Service:
    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def serve(self, location: str, slot: int) -> None:
        acknowledged = self._directory / f"acknowledged-{slot}"
        number = slot + PROCESSES * len(read_lines(acknowledged))
        with self._retry(partial(journal.open, location, grace=0.1, logger=RecordingLogger())) as j:
            self._settle(j)
            while webhook := self._receive(number):
                self._retry(partial(j.append, "webhooks", webhook, op_id=webhook["delivery"]))
                self._crash_point("after-append")
                append_line(acknowledged, number)
                self._crash_point("after-acknowledgement")
                self._settle(j)
                number += PROCESSES

    def _receive(self, number: int) -> Webhook | None:
        path = self._directory / f"webhook-{number}"
        while not path.exists():
            time.sleep(POLL_SECONDS)
        webhook: Webhook | None = json.loads(path.read_text())
        return webhook

    def _retry(self, call: Callable[[], T]) -> T:
        while True:
            try:
                return call()
            except (CommitFailedError, JournalUnavailableError):
                if not (self._directory / "failover-started").exists():
                    raise
                time.sleep(POLL_SECONDS)

    def _settle(self, j: Journal) -> None:
        while stop := self._retry(partial(self._recover, j)).stopped:
            append_line(self._directory / "stops", stop.reason)
            time.sleep(POLL_SECONDS)

    def _recover(self, j: Journal) -> journal.Settled:
        return j.recover(CURSOR, intents=self._intents, start="beginning", max_sleep=90)

    def _intents(self, event: Committed) -> list[Intent]:
        return [
            Intent(request, run=partial(self._send, request), reconcile=partial(self._look_up, request))
            for request in requests_of(event.data)
        ]

    def _send(self, request: str) -> str:
        self._crash_point("before-request")
        with (self._directory / "ledger").open("a") as ledger:
            ledger.write(f"{request}\n")
        self._crash_point("after-request")
        if self._take_fault("await-failover"):
            while not (self._directory / "failover-ended").exists():
                time.sleep(POLL_SECONDS)
        return request

    def _look_up(self, request: str, _signal: object) -> str:
        if request not in read_ledger(self._directory):
            raise NotPerformed("not in the ledger")
        return request

    def _crash_point(self, name: str) -> None:
        if self._take_fault(name):
            os.kill(os.getpid(), signal.SIGKILL)

    def _take_fault(self, name: str) -> bool:
        """Return whether the campaign has asked for a fault, and this process is the first to get there."""
        try:
            (self._directory / name).unlink()
        except FileNotFoundError:
            return False
        return True


def main(directory: str, location: str, slot: int) -> None:
    Service(Path(directory)).serve(location, slot)

"""A consumer that mails a receipt and then ships the order, and the incidents that stop it."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import journal
from journal.admin import CursorStatus
from tests.support.threads import wait_until

_WEEK_NANOSECONDS = 7 * 86_400 * 10**9
_HANGING = f"""
import journal, sys, time

def hang():
    print(flush=True)
    sys.stdin.read()

j = journal.open(sys.argv[1], create=True, clock=lambda: time.time_ns() - {_WEEK_NANOSECONDS})
with j.consumer(
    sys.argv[2],
    start="beginning",
    intents=lambda e: [journal.Intent(e.effect_key("mail"), run=hang, idempotent=False)],
) as done:
    done.result()
"""


class Receipts:
    """`done` lists the effects that really happened. The mail server refuses the addresses in `refused`."""

    def __init__(self, location: Path | str, name: str = "receipts") -> None:
        self.location = location
        self.name = name
        self.done: list[str] = []
        self.refused = {"gone"}

    def order(self, *addresses: object) -> None:
        """Append an order from a week ago for each address. The consumer can decode only strings."""
        with journal.open(self.location, create=True, clock=lambda: time.time_ns() - _WEEK_NANOSECONDS) as j:
            j.append_all("orders", [(f"order-{address}", address) for address in addresses])

    @contextlib.contextmanager
    def running(self, *, weeks_ago: int = 0) -> Iterator[journal.Journal]:
        """Run the consumer. It is stuck after one failure, and then waits for an hour."""
        retry = journal.Retry(stuck_after=1, initial=3_600, maximum=3_600)
        offset = weeks_ago * _WEEK_NANOSECONDS
        with (
            journal.open(self.location, create=True, events=str, clock=lambda: time.time_ns() - offset) as j,
            j.consumer(self.name, intents=self._intents, start="beginning", retry=retry),
        ):
            wait_until(lambda: status_of(j).is_running)
            yield j

    @contextlib.contextmanager
    def hanging(self) -> Iterator[int]:
        """Run a process whose first mail has hung for a week, before it was sent. Yield its ID, and then kill it."""
        command = [sys.executable, "-c", _HANGING, str(self.location), self.name]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout
                assert process.stdout.readline()
                yield process.pid
            finally:
                process.kill()

    def recover(self, **options: Any) -> journal.Settled:
        """Run a program that calls `recover` once and ends. The options are those of `journal.open`."""
        with journal.open(self.location, create=True, events=str, **options) as j:
            return j.recover(self.name, intents=self._intents, start="beginning")

    def leave_uncertain(self, logger: Any) -> None:
        """Stop `recover` at an uncertain mail, and log every record."""
        with journal.open(self.location, create=True, logger=logger) as j:
            j.append("orders", "slow", op_id="order-slow")
        self.recover(logger=logger)  # The mail times out.
        self.recover(logger=logger)  # It has no lookup.

    def abandon(self) -> None:
        """Leave a cursor whose consumer last ran a week ago, with one unread event."""
        with self.running(weeks_ago=1):
            pass
        self.order("ann")

    def _intents(self, event: journal.Committed) -> list[journal.Intent]:
        def mail() -> None:
            if event.data in self.refused:
                raise journal.NotPerformed("550 no such mailbox")
            self.done.append(f"mail {event.data}")
            if event.data == "slow":
                raise TimeoutError("no answer")

        def ship() -> None:
            self.done.append(f"ship {event.data}")

        return [journal.Intent(event.effect_key(run.__name__), run=run, idempotent=False) for run in (mail, ship)]


def status_of(j: journal.Journal) -> CursorStatus:
    (cursor,) = j.admin.status().cursors
    return cursor


def wait_until_stuck(j: journal.Journal, *reasons: str) -> None:
    wait_until(lambda: (cursor := status_of(j)).is_stuck and cursor.reason in reasons)


def wait_until_current(j: journal.Journal) -> None:
    wait_until(lambda: status_of(j).position is None)


def recorded(j: journal.Journal) -> dict[str, str]:
    """Return the phase of each effect, under the name that `Receipts.done` uses."""
    return {f"{each.key[3]} {str(each.key[2]).removeprefix('order-')}": each.phase for each in j.effects()}

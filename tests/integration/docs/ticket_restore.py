"""The customers of the tickets example, and an operator who restores their bookings with the guide's checklist."""

import gzip
import shlex
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import httpx

import journal
from tests.integration.docs.box_office import Stripe
from tests.integration.docs.pages import ROOT
from tests.support import cli
from tests.support.threads import TIMEOUT_SECONDS, wait_until

CLOCK_IN_THE_PAST = """
import pathlib, time

def clock():
    return time.time_ns() - int(pathlib.Path("hours_ago").read_text()) * 3600 * 10**9
"""
CUSTOMERS_PER_SEAT = 3
SEAT_HISTORIES = (
    ("refunded", "declined", "paid"),
    ("expired", "declined", "paid"),
    ("declined", "declined", "paid"),
    ("declined", "expired", "paid"),
    ("declined", "refunded", "paid"),
)
"""How the bookings of one seat end, one after another."""


class Request(NamedTuple):
    seat: str
    booking: str
    route: str = ""
    body: dict[str, str] | None = None

    @property
    def booking_path(self) -> str:
        return f"/seats/{self.seat}/bookings/{self.booking}"

    def send(self, client: httpx.Client) -> bool:
        """Return whether the service has accepted the request."""
        response = client.put(self.booking_path + self.route, json=self.body)
        assert response.status_code in (200, 202, 409), response.text
        return response.is_success


class Customers:
    """Uses a server that has `CLOCK_IN_THE_PAST`. `requests` has the accepted requests by command key."""

    def __init__(self, stripe: Stripe) -> None:
        self.requests: dict[str, Request] = {}
        self._stripe = stripe
        self._outcomes: dict[str, str] = {}
        self.set_hours_ago(11)

    def serve_before_backup(self, client: httpx.Client) -> None:
        """Sell one seat, and leave two holds whose timers will be overdue in the restored journal."""
        for name in ("early", "slow", "absent"):
            self._send(client, "hold", Request(name, name))
        self._complete(client, "early", "early", "paid")

    def serve_after_backup(self, client: httpx.Client, count: int) -> None:
        self._complete(client, "slow", "slow", "paid")
        self._complete(client, "absent", "absent", "expired")
        for turn in range(CUSTOMERS_PER_SEAT):
            for number in range(count // CUSTOMERS_PER_SEAT):
                seat = str(number)
                booking = f"seat{seat}turn{turn}"
                history = SEAT_HISTORIES[number % len(SEAT_HISTORIES)]
                self._send(client, "hold", Request(seat, booking))
                self._complete(client, seat, booking, history[turn])
            self.pass_an_hour()
        assert not Request("absent", "absent", "/checkout", {"customer": "cus_ann"}).send(client)
        self.check_bookings(client)

    def lose_requests_of_buyers(self, count: int) -> None:
        """Forget the customers who bought the first seats, so that nobody can repeat their requests."""
        for seat in range(count):
            booking = f"seat{seat}turn{CUSTOMERS_PER_SEAT - 1}"
            del self.requests[f"{booking}/hold"]
            del self.requests[f"{booking}/checkout"]
            del self._outcomes[booking]

    def check_bookings(self, client: httpx.Client) -> None:
        assert {booking: self._status(client, booking) for booking in self._outcomes} == self._outcomes

    def pass_an_hour(self) -> None:
        self.set_hours_ago(self._hours_ago - 1)

    def set_hours_ago(self, hours: int) -> None:
        self._hours_ago = hours
        draft = Path("hours_ago.new")  # The server must never read a half-written file.
        draft.write_text(str(hours))
        draft.replace("hours_ago")

    def _complete(self, client: httpx.Client, seat: str, booking: str, outcome: str) -> None:
        self._outcomes[booking] = outcome
        if outcome == "expired":
            return
        self._stripe.add_customer(booking, "declined" if outcome == "declined" else "good")
        self._send(client, "checkout", Request(seat, booking, "/checkout", {"customer": f"cus_{booking}"}))
        if outcome == "refunded":
            wait_until(lambda: self._status(client, booking) == "paid")
            self._send(client, "cancel", Request(seat, booking, "/refund"))
        wait_until(lambda: self._status(client, booking) == outcome)

    def _send(self, client: httpx.Client, command: str, request: Request) -> None:
        assert request.send(client)
        self.requests[f"{request.booking}/{command}"] = request

    def _status(self, client: httpx.Client, booking: str) -> str:
        response = client.get(self.requests[f"{booking}/hold"].booking_path)
        return str(response.raise_for_status().json()["status"])


class Operator:
    """Runs the commands that the checklist prints, and checks before each one that `status` still exits with 1."""

    def __init__(self, location: str, old_log: Path, requests: dict[str, Request], stripe: Stripe) -> None:
        self._location = location
        self._requests = requests
        self._stripe = stripe
        self._acknowledged: set[str] = set()
        collect_rotated(old_log, Path("old"))
        commands = [list(fill_in(command, location)) for command in read_checklist_commands()]
        self._restore, self._confirm, self._full_status, self._release, self._status, self._acknowledge = commands

    def restore(self) -> None:
        result = cli.run(*self._restore)
        assert result.exit_code == 0, result.output

    def confirm(self) -> None:
        self._run(self._confirm)

    def resubmit(self, client: httpx.Client) -> None:
        """Go through the list once, oldest first. A stream ends at a request that is gone for good."""
        losses = self.list_lost()
        incomplete: set[str] = set()
        with journal.open(self._location, readonly=True) as j:
            for loss in losses:
                stream, op_id = loss["name"], loss["op_id"]
                if stream in incomplete:
                    continue
                if loss["kind"] == "timer event":
                    subprocess.run([sys.executable, "fire_timer.py", stream, op_id], check=True)
                elif op_id in self._requests:
                    assert self._requests[op_id].send(client)
                elif op_id.endswith(("/hold", "/checkout", "/cancel")):
                    incomplete.add(stream)
                else:  # The consumer writes this event again.
                    wait_until(partial(has_event, j, stream, op_id))

    def release(self, *options: str) -> None:
        self._run([*self._release, *options])

    def wait_for_consumers(self) -> None:
        with journal.open(self._location, readonly=True) as j:
            j.wait_for_cursor("payments", j.head(), timeout=TIMEOUT_SECONDS)
            j.wait_for_cursor("sales", j.head(), timeout=TIMEOUT_SECONDS)

    def list_lost(self) -> list[Any]:
        (status,) = cli.run_json(*self._full_status)
        return list(status["lost"])

    def count_held(self) -> int:
        (status,) = cli.run_json(*self._status)
        return int(status["held_streams"])

    def list_missing(self) -> set[str]:
        """Return the idempotency keys of the effects that are missing since the restore."""
        (status,) = cli.run_json(*self._full_status)
        return {effect["idempotency_key"] for effect in status["not_redone"]}

    def acknowledge_missing(self) -> None:
        self._acknowledged = self.list_missing()
        self._run(self._acknowledge)

    def is_all_clear(self) -> bool:
        result = cli.run(*self._status)
        assert result.exit_code in (0, 1), result.output
        return result.exit_code == 0

    def unaccounted_charges(self) -> set[str]:
        """Return the idempotency keys of Stripe's charges that have neither got a seat nor been acknowledged."""
        with journal.open(self._location, readonly=True) as j:
            booked = {event.data["charge"] for event in j.read() if event.data["type"] == "paid"}
        unbooked = [charge for charge in self._stripe.records("charge") if charge.paid and charge.id not in booked]
        return {charge.metadata["key"] for charge in unbooked} - self._acknowledged

    def _run(self, command: list[str]) -> None:
        assert not self.is_all_clear(), "status exits with 0 before the end of the checklist"
        result = cli.run(*command)
        assert result.exit_code == 0, result.output


def collect_rotated(log: Path, directory: Path) -> None:
    """Move a log's lines to a directory, in the three files that logrotate would have left after two days."""
    lines = log.read_bytes().splitlines(keepends=True)
    third = len(lines) // 3
    directory.mkdir()
    (directory / "service.log.2.gz").write_bytes(gzip.compress(b"".join(lines[:third])))
    (directory / "service.log.1").write_bytes(b"".join(lines[third : 2 * third]))
    (directory / "service.log").write_bytes(b"".join(lines[2 * third :]))
    log.unlink()


def fill_in(command: list[str], location: str) -> Iterator[str]:
    """Replace a command's placeholders, and expand its patterns as a shell would."""
    for word in command:
        if "*" in word:
            yield from map(str, sorted(Path().glob(word)))
        else:
            yield {"BACKUP": "backup", "PATH": location}.get(word, word)


def has_event(j: journal.Journal, stream: str, op_id: str) -> bool:
    return any(event.op_id == op_id for event in j.read(stream))


def read_checklist_commands() -> list[list[str]]:
    """Return the arguments of the commands in the checklist's code blocks, in order."""
    page = (ROOT / "docs/operate/restore.md").read_text(encoding="utf-8")
    _, _, rest = page.partition("\n## Checklist\n")
    checklist, _, _ = rest.partition("\n#")
    return [shlex.split(line)[1:] for line in checklist.splitlines() if line.startswith("    journal ")]

"""Runs the service in worker processes."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable
from datetime import datetime, timedelta
from types import SimpleNamespace
from typing import Any, Self
from unittest import mock
from zoneinfo import ZoneInfo

import httpx
from sqlalchemy import NullPool, create_engine, text

from docs.examples.billing import providers
from journal.contrib import sql
from tests.support.examples import Example
from tests.support.workers import TIMEOUT_SECONDS, SharedClock

BERLIN = ZoneInfo("Europe/Berlin")
_AUDIT = """
import os, sys, journal.cli
from tests.support.invoice_jobs import service
now = int(sys.argv[1])
sys.argv[1:] = "audit providers tests.support.invoice_jobs.service:app --since 365d --json".split()
with service.app.override(os.environ["JOURNAL_URL"], clock=lambda: now):
    journal.cli.main()
"""


class Billing(Example):
    """The billing service. Its clock starts today at 03:00 in Berlin, and runs, because the rate limit follows it.

    Args:
        location: The journal's location.
        database_url: SQLAlchemy's URL for the service's own database, on SQLite or PostgreSQL.
        workers: The number of processes.
    """

    providers: providers.Providers

    def __init__(self, location: str | os.PathLike[str], database_url: str, workers: int = 2) -> None:
        start = datetime.now(BERLIN).replace(hour=3, minute=0)
        clock = SharedClock(int(start.timestamp() * 1e9), is_running=True)
        super().__init__("tests.support.invoice_jobs.service", location, workers, clock)
        self.providers = providers.Providers(self._on_event)
        self.environment["DATABASE_URL"] = database_url
        self.engine = create_engine(database_url, poolclass=NullPool)

    def __enter__(self) -> Self:
        columns = "id TEXT PRIMARY KEY, customer TEXT, cents INTEGER, issued BOOLEAN, paid_cents INTEGER"
        with self.engine.begin() as db:
            db.execute(text(f"CREATE TABLE invoices ({columns})"))
            sql.install(db)
        localstripe_time = SimpleNamespace(time=lambda: self.clock() / 1e9)  # An audit compares the times of both.
        self.enter_context(mock.patch.object(vars(providers)["resources"], "time", localstripe_time))
        return super().__enter__()

    def add_customer(self, name: str, card: str) -> None:
        """Add a customer whose card is "good" or "declined"."""
        self.providers.add_customer(name, card)

    def add_invoices(self, invoices: Iterable[tuple[str, str]]) -> None:
        """Add an invoice for each pair of an ID and a customer's name."""
        rows = [{"id": id_, "customer": f"cus_{name}"} for id_, name in invoices]
        with self.engine.begin() as db:
            db.execute(text("INSERT INTO invoices VALUES (:id, :customer, 1200, false, 0)"), rows)

    def start_night(self) -> None:
        """Advance the clock to the next 02:00 in Berlin, and wait until the schedule has a job for it."""
        self.wait_until_idle()
        now = datetime.fromtimestamp(self.clock() / 1e9, BERLIN)
        night = now.replace(hour=2, minute=0, second=1) + timedelta(days=now.hour >= 2)
        earlier = len(list(self.app.jobs(handler="nightly")))
        self.advance(timedelta(seconds=night.timestamp() - now.timestamp()))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while len(list(self.app.jobs(handler="nightly"))) == earlier:
            assert time.monotonic() < deadline, "the schedule created no job"
            time.sleep(0.1)

    def charge_by_hand(self, name: str, key: str) -> None:
        """Charge a customer at the provider, without the service."""
        data = {
            "customer": f"cus_{name}",
            "amount": 1200,
            "currency": "eur",
            "metadata[invoice]": "?",
            "metadata[key]": key,
        }
        url, auth = f"{self.environment['STRIPE_URL']}/v1/charges", (self.environment["STRIPE_KEY"], "")
        httpx.post(url, data=data, auth=auth, verify=False, timeout=TIMEOUT_SECONDS).raise_for_status()

    def audit(self) -> list[dict[str, Any]]:
        """Let the grace period pass, and return the findings of `journal audit` for the last year."""
        self.advance(timedelta(minutes=2))
        environment = os.environ | self.environment
        done = subprocess.run(
            [sys.executable, "-c", _AUDIT, str(self.clock())], env=environment, capture_output=True, check=False
        )
        findings = list(map(json.loads, done.stdout.splitlines()))
        assert (done.returncode, b"Traceback" in done.stderr) == (bool(findings), False), done.stderr.decode()
        return findings

    def payments(self) -> dict[str, int]:
        """Return how often the database has marked each invoice as paid."""
        with self.engine.connect() as db:
            return {row[0]: row[1] for row in db.execute(text("SELECT id, paid_cents / cents FROM invoices"))}

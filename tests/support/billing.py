"""Runs docs/examples/billing in worker processes that a test can kill.

    with Billing(location, f"sqlite:///{tmp_path}/billing.sqlite") as billing:
        billing.add_customer("ann", "good")
        billing.add_invoices([("1", "ann")])
        billing.providers.mail_fault = "lose-response"
        billing.start_night()
        billing.wait_until_idle()
        assert billing.providers.charges() == ["1"]

A customer that was not added makes each charge fail. To use the service's own `App` in another process, as for
`journal ui --app`, set the variables in `billing.environment` and import `docs.examples.billing.billing`.
"""

import hmac
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable
from datetime import datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Self
from unittest import mock
from zoneinfo import ZoneInfo

import httpx
from sqlalchemy import NullPool, create_engine, text

from docs.examples.billing import providers
from tests.support.examples import Example
from tests.support.workers import TIMEOUT_SECONDS, SharedClock

BERLIN = ZoneInfo("Europe/Berlin")
_AUDIT = """
import os, sys, audit, journal.cli
now = int(sys.argv[1])
sys.argv[1:] = "audit providers audit:app --since 365d --json".split()
with audit.app.override(os.environ["JOURNAL_URL"], clock=lambda: now):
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
        super().__init__("docs.examples.billing.billing", location, workers, clock)
        self.providers = providers.Providers(self._on_event)
        self.environment["DATABASE_URL"] = database_url
        self.engine = create_engine(database_url, poolclass=NullPool)

    def __enter__(self) -> Self:
        providers.create_tables(self.engine)
        localstripe_time = SimpleNamespace(time=lambda: self.clock() / 1e9)  # An audit compares the times of both.
        self.enter_context(mock.patch.object(vars(providers)["resources"], "time", localstripe_time))
        return super().__enter__()

    def add_customer(self, name: str, card: str) -> None:
        """Add a customer whose card is "good" or "declined"."""
        self.providers.add_customer(name, card)

    def add_invoices(self, invoices: Iterable[tuple[str, str]]) -> None:
        """Add an invoice for each pair of an ID and a customer's name."""
        providers.add_invoices(self.engine, invoices)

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

    def change_card(self, name: str, card: str) -> None:
        """Change a customer's card at the provider, without a webhook."""
        url = f"{self.environment['STRIPE_URL']}/v1/customers/cus_{name}"
        data, auth = {"default_source": f"card_{name}_{card}"}, (self.environment["STRIPE_KEY"], "")
        httpx.post(url, data=data, auth=auth, verify=False, timeout=TIMEOUT_SECONDS).raise_for_status()

    def send_webhook(self, name: str, event_id: str) -> None:
        """Tell the service that a customer was updated, and wait for its answer."""
        customer = {"object": "customer", "id": f"cus_{name}"}
        body = json.dumps({"object": "event", "id": event_id, "type": "customer.updated", "data": {"object": customer}})
        now = int(time.time())
        signature = hmac.new(providers.WEBHOOK_SECRET.encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
        self.post("/stripe", content=body, headers={"Stripe-Signature": f"t={now},v1={signature}"})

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
        directory = str(Path(providers.__file__).parent)
        environment = os.environ | self.environment
        environment["PYTHONPATH"] = os.pathsep.join([directory, environment["PYTHONPATH"]])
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

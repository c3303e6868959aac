"""Version 0.5 runs its bank and shop and is killed. This version then runs the same files and finishes their work.

The two services have a journal each, but share a process, because imports take most of the test's time.
"""

import asyncio
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import journal
from docs.examples.shop.providers import Providers
from tests.support import cli
from tests.support.migration import ROOT, OtherVersion
from tests.support.threads import TIMEOUT_SECONDS, wait_until

WELCOMES = {name: ("Your account is open.", f"Welcome {name}") for name in ("ann", "bob", "eve")}
TRANSFERS = {"finished": 10, "interrupted": 20, "waiting": 40, "new": 80}
RECEIPTS = {name: (f"You sent {cents} cents to bob.", f"Receipt {name}") for name, cents in TRANSFERS.items()}
ORDERS = ["sleeping", "mailing", "charging"]
UNANSWERED_MAILS = {WELCOMES["eve"], RECEIPTS["interrupted"], ("mailing", "receipt")}

IMPORT_SERVICES = """
import contextlib, os, time
from fastapi.testclient import TestClient
sys.path += [examples + "/bank", examples + "/shop"]
os.environ.update(environment, JOURNAL_URL=locations["bank"])
import bank
os.environ.update(JOURNAL_URL=locations["shop"])
import shop
stack = contextlib.ExitStack()
"""
START_SERVICES = """
bank_client = stack.enter_context(TestClient(bank.api))
shop_client = stack.enter_context(TestClient(shop.api))
"""
IMPORT_COMMANDS = """
from typer.testing import CliRunner
from journal.cli.app import app as commands
"""


class InterruptingProviders(Providers):
    """Stores `UNANSWERED_MAILS` without responding, and kills a process when it charges the order "charging"."""

    def __init__(self, victim: OtherVersion) -> None:
        super().__init__(self._kill_at_charge)
        self._victim = victim

    async def handle_DATA(self, _server: Any, session: Any, envelope: Any) -> str:  # noqa: N802 - aiosmtpd hook
        response = await super().handle_DATA(_server, session, envelope)
        mail = self.mails[-1]
        if mail in UNANSWERED_MAILS and self.mails.count(mail) == 1:
            await asyncio.Event().wait()  # The server cancels this when the connection closes.
        return response

    def _kill_at_charge(self, event: str, description: str, _port: int) -> None:
        if (event, description) == ("charge-received", "charging"):
            self._victim.process.kill()


@pytest.mark.needs("git history")
def test_killed_bank_and_shop_of_version_0_5_finish_without_edits(
    start_release: Callable[[str], OtherVersion],
    release_source: Callable[[str], Path],
    new_journal_location: Callable[[], str],
    tmp_path: Path,
) -> None:
    examples = str(release_source("0.5") / "docs/examples")
    locations = {"bank": new_journal_location(), "shop": new_journal_location()}
    statements = tmp_path / "statements.sqlite"
    old = start_release("0.5")
    providers = InterruptingProviders(old)
    with providers.running() as environment, closing(OtherVersion(ROOT)) as new:
        environment["STATEMENTS_PATH"] = str(statements)
        settings = f"{examples=}; {locations=}; {environment=}"
        old.run(settings + IMPORT_SERVICES + START_SERVICES)
        work_until_killed(old, providers, statements)

        old_commands = start_release("0.5")
        for name, location in locations.items():
            run_command(old_commands, "store", "backup", location, str(tmp_path / name))
            # There is no need to wait on PostgreSQL, because the killed process was on this machine.
            assert "was migrated from format 6" in cli.run("store", "migrate", location).output
            assert count_effects_in_flight(location) == 2
        new.run(settings + IMPORT_SERVICES)
        run_command(new, "check", "bank:app")

        # The shop needs a clock that can reach its reminders. The bank runs as in production.
        new.run("days_ahead = 1; clock = lambda: time.time_ns() + days_ahead * 86_400 * 10**9")
        new.run("stack.enter_context(shop.app.override(locations['shop'], clock=clock))")
        new.run(START_SERVICES)
        finish_bank(new, providers)
        finish_shop(new, providers)
        # SMTP has no lookup, so each unanswered mail is left to an operator.
        assert "2 uncertain effects" in cli.run("status", locations["bank"]).output
        assert "1 uncertain effect" in cli.run("status", locations["shop"]).output
        new.run("stack.close()")

    shop_mails = [(order, subject) for order in ORDERS for subject in ("receipt", "reminder")]
    assert sorted(providers.mails) == sorted([*WELCOMES.values(), *RECEIPTS.values(), *shop_mails])
    assert providers.charges() == ORDERS
    for location in locations.values():
        assert count_effects_in_flight(location) == 0
        assert cli.run("store", "verify", location).exit_code == 0


def work_until_killed(old: OtherVersion, providers: Providers, statements: Path) -> None:
    """Leave a job asleep, a charge and three mails in flight, and the consumer and the read model behind."""
    old.run(order_request("sleeping"))
    open_account(old, "ann")
    open_account(old, "bob")
    wait_for_consumers(old, transfer(old, "finished"))
    wait_until(lambda: job_states(old, "bank") == ["completed"] * 2)
    wait_until(lambda: job_states(old, "shop") == ["sleep"])

    with closing(sqlite3.connect(statements, timeout=TIMEOUT_SECONDS)) as db:
        db.execute("BEGIN IMMEDIATE")  # This lock holds up the read model.
        open_account(old, "eve")
        transfer(old, "interrupted")
        transfer(old, "waiting")
        old.run(order_request("mailing"))
        wait_until(lambda: UNANSWERED_MAILS.issubset(providers.mails))
        old.start(order_request("charging"))
        old.process.wait(TIMEOUT_SECONDS)
        assert db.execute("SELECT cents FROM lines ORDER BY position").fetchall() == [(500,), (500,), (-10,), (10,)]

    wait_until(lambda: providers.charges() == ORDERS)
    answered = [WELCOMES["ann"], WELCOMES["bob"], RECEIPTS["finished"], ("sleeping", "receipt")]
    assert sorted(providers.mails) == sorted([*answered, *UNANSWERED_MAILS])


def finish_bank(new: OtherVersion, providers: Providers) -> None:
    wait_until(lambda: RECEIPTS["waiting"] in providers.mails)
    wait_until(lambda: job_states(new, "bank") == ["completed"] * 3)

    # Clients repeat two requests from before the upgrade, and send a new one.
    open_account(new, "eve")
    transfer(new, "interrupted")
    wait_for_consumers(new, transfer(new, "new"))

    lines = {name: new.evaluate(f"bank_client.get('/statements/{name}').json()['lines']") for name in WELCOMES}
    assert lines == {
        "ann": [["open", 500], ["finished", -10], ["interrupted", -20], ["waiting", -40], ["new", -80]],
        "bob": [["open", 500], ["finished", 10], ["interrupted", 20], ["waiting", 40], ["new", 80]],
        "eve": [["open", 500]],
    }


def finish_shop(new: OtherVersion, providers: Providers) -> None:
    wait_until(lambda: job_states(new, "shop") == ["sleep"] * 3)
    assert ("sleeping", "reminder") not in providers.mails
    new.run(order_request("charging"))  # The client may have had no response.
    new.run("days_ahead += 4")
    wait_until(lambda: job_states(new, "shop") == ["completed"] * 3)


def order_request(order_id: str) -> str:
    body = {"id": order_id, "customer": "cus_good", "email": "ann@example.org", "cents": 1200}
    return f"shop_client.post('/orders', json={body}).raise_for_status()"


def open_account(version: OtherVersion, name: str) -> None:
    body = {"name": name, "email": f"{name}@example.org", "cents": 500}
    version.run(f"bank_client.post('/accounts', json={body}).raise_for_status()")


def transfer(version: OtherVersion, name: str) -> int:
    """Make one of `TRANSFERS`, and return its position."""
    body = {"id": name, "source": "ann", "target": "bob", "cents": TRANSFERS[name]}
    return int(version.evaluate(f"bank_client.post('/transfers', json={body}).raise_for_status().json()['position']"))


def wait_for_consumers(version: OtherVersion, position: int) -> None:
    for name in ("receipts", "statements"):
        version.run(f"bank.app.journal.wait_for_cursor({name!r}, {position}, timeout={TIMEOUT_SECONDS})")


def job_states(version: OtherVersion, service: str) -> Any:
    return version.evaluate(f"[job.reason or job.status for job in {service}.app.jobs()]")


def count_effects_in_flight(location: str) -> int:
    with journal.open(location, readonly=True) as j:
        return len(list(j.effects(phase="intent")))


def run_command(version: OtherVersion, *arguments: str) -> None:
    version.run(IMPORT_COMMANDS + f"result = CliRunner().invoke(commands, {arguments})")
    assert version.evaluate("result.exit_code") == 0, version.evaluate("result.output")

"""The tickets example, copied and run as its page describes. `.ci/run lint` checks its types."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import httpx
import psycopg
import pytest

import journal
from journal.contrib import sql
from tests.integration.docs.box_office import HOLD_SECONDS, PAYMENT_SECONDS, BoxOffice, Stripe
from tests.integration.docs.listings import extend
from tests.integration.docs.pages import ROOT
from tests.integration.docs.ticket_outage import WatchedOffice
from tests.integration.docs.ticket_restore import CLOCK_IN_THE_PAST, Customers, Operator
from tests.support import cli
from tests.support.postgres import Cluster, free_port
from tests.support.threads import TIMEOUT_SECONDS, wait_until

EXAMPLE = ROOT / "docs/examples/tickets"
CUSTOMERS = 400 if os.environ.get("JOURNAL_TEST_FULL_SIZE") else 60
CUSTOMERS_AFTER_BACKUP = 150 if os.environ.get("JOURNAL_TEST_FULL_SIZE") else 15
OUTAGE_REAL_SECONDS = 60 if os.environ.get("JOURNAL_TEST_FULL_SIZE") else 0
UVICORN = ("-m", "uvicorn", "server:api", "--log-config", "logging.json", "--port")
DIE_AFTER_CHARGE = """
import os, signal

async def create_charge(customer, cents, booking, create=create_charge):
    receipt = await create(customer, cents, booking)
    if customer == "cus_fatal":
        os.kill(os.getpid(), signal.SIGKILL)
    return receipt
"""


class Server(contextlib.ExitStack):
    """A process of the example, which runs until `close`."""

    def __init__(self, *arguments: str) -> None:
        super().__init__()
        port = free_port()
        self.log = Path(f"{port}.log")
        self.client = self.enter_context(
            httpx.Client(base_url=f"http://127.0.0.1:{port}", headers={"Connection": "close"}, timeout=TIMEOUT_SECONDS)
        )
        with self.log.open("w") as log:
            self.process = self.enter_context(subprocess.Popen([sys.executable, *arguments, str(port)], stdout=log))
        self.callback(self.process.terminate)

    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def is_ready(self) -> bool:
        assert not self.has_exited(), self.log.read_text()
        return "Uvicorn running" in self.log.read_text()

    def book(self, booking: str, customer: str = "cus_ann") -> Any:
        """Hold the seat that has the booking's name, and check out."""
        path = f"/seats/{booking}/bookings/{booking}"
        assert self.client.put(path).raise_for_status().json()["status"] == "held"
        return self.client.put(f"{path}/checkout", json={"customer": customer}).raise_for_status().json()

    def wait_until_paid(self, *bookings: str) -> None:
        wait_until(lambda: all(self.get(booking)["status"] == "paid" for booking in bookings))

    def get(self, booking: str) -> Any:
        return self.client.get(f"/seats/{booking}/bookings/{booking}").raise_for_status().json()


@pytest.fixture(autouse=True)
def _copy_example(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(
        shutil.copytree(EXAMPLE, tmp_path / "tickets", ignore=shutil.ignore_patterns("*.sqlite", "*.journal"))
    )
    monkeypatch.delenv("DATABASE_URL", raising=False)


@pytest.fixture
def stripe(monkeypatch: pytest.MonkeyPatch) -> Iterator[Stripe]:
    stripe = Stripe(lambda *_: None)
    with stripe.running() as environment:
        monkeypatch.setenv("STRIPE_URL", environment["STRIPE_URL"])
        stripe.add_customer("ann", "good")
        stripe.add_customer("fatal", "good")
        yield stripe


@pytest.fixture
def start() -> Iterator[Callable[..., Server]]:
    with contextlib.ExitStack() as stack:

        def start_server(*arguments: str) -> Server:
            server = stack.enter_context(Server(*arguments))
            wait_until(server.is_ready)
            return server

        yield start_server


def run_module(*arguments: str) -> None:
    subprocess.run([sys.executable, "-m", *arguments], check=True)


def edit(name: str, old: str, new: str) -> None:
    text = Path(name).read_text()
    assert old in text
    Path(name).write_text(text.replace(old, new))


def book_32_at_once(*servers: Server) -> list[str]:
    def book(number: int) -> str:
        servers[number % len(servers)].book(str(number))
        return str(number)

    with ThreadPoolExecutor(32) as threads:
        return list(threads.map(book, range(1, 33)))


def test_own_tests_pass_without_using_the_real_database(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DATABASE_URL", "postgresql://127.0.0.1:1/production")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")

    run_module("pytest", "-q", "-p", "anyio", "-W", "error", "--basetemp", "temporary")


def test_one_command_serves_concurrent_bookings_with_complete_json_logs(
    stripe: Stripe, start: Callable[..., Server]
) -> None:
    assert cli.run("init", "tickets.journal").exit_code == 0
    with start("run.py") as server:
        server.wait_until_paid(*book_32_at_once(server))
        added = subprocess.check_output([sys.executable, "add_customer.py", "4000000000000341"], text=True)
        server.book("declined", added.strip())
        server.book("unknown", "cus_nobody")
        wait_until(lambda: server.get("declined")["status"] == server.get("unknown")["status"] == "declined")

    assert [charge.paid for charge in stripe.records("charge")] == [True] * 32 + [False]
    lines = [json.loads(line) for line in server.log.read_text().splitlines()]
    warnings = [line["message"].split()[0] for line in lines if line["levelname"] != "INFO"]
    assert warnings == ["effect_failed"] * 2
    audit = cli.run("audit", "logs", "tickets.journal", str(server.log))
    assert audit.exit_code == 0, audit.output


@pytest.mark.slow(nightly=True)
def test_two_processes_without_create_survive_a_kill_and_a_migration(
    stripe: Stripe, start: Callable[..., Server], new_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = new_cluster()
    service_url = f"postgresql://tickets:secret@127.0.0.1:{cluster.port}/postgres"
    monkeypatch.setenv("DATABASE_URL", service_url)

    def alembic(*arguments: str) -> None:
        with monkeypatch.context() as patch:
            patch.setenv("DATABASE_URL", cluster.url)
            run_module("alembic", *arguments)

    assert cli.run("init", cluster.url).exit_code == 0
    alembic("upgrade", "0001")
    create_role(cluster.url)
    check_sql_once_works_without_create(service_url)
    write_first_release()
    old = [start(*UVICORN), start(*UVICORN)]
    began = datetime.now(UTC)
    bookings = book_32_at_once(*old)
    old[0].wait_until_paid(*bookings)
    ended = datetime.now(UTC)

    with contextlib.suppress(httpx.TransportError):  # Either process can run the charge.
        old[0].book("killed", "cus_fatal")
    wait_until(lambda: any(server.has_exited() for server in old))
    survivor, victim = sorted(old, key=Server.has_exited)
    assert victim.process.returncode == -signal.SIGKILL
    survivor.wait_until_paid("killed")

    alembic("upgrade", "head")
    assert "booked_at" not in survivor.book("migrated")
    for source in EXAMPLE.glob("*.py"):
        shutil.copy(source, ".")
    new = start(*UVICORN)
    for booking in bookings:
        assert began <= datetime.fromisoformat(new.get(booking)["booked_at"]) <= ended
    survivor.book("mixed")
    survivor.close()
    new.wait_until_paid(*bookings, "killed", "migrated", "mixed")
    assert new.get("mixed")["booked_at"]
    new.close()
    assert len(stripe.records("charge")) == 35

    # With this option, autogenerate sees the journal's schema as well as the default one.
    edit("migrations/env.py", "include_name=include_name", "include_name=include_name, include_schemas=True")
    alembic("check")


@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
@pytest.mark.slow(nightly=True)
def test_sales_match_stripe_after_kills(
    store: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = request.getfixturevalue("new_cluster")().url if store == "postgres" else ""
    monkeypatch.setenv("DATABASE_URL", url)
    monkeypatch.syspath_prepend(Path.cwd())
    edit("domain.py", "minutes=15", f"seconds={HOLD_SECONDS}")
    edit("domain.py", "minutes=10", f"seconds={PAYMENT_SECONDS}")
    run_module("alembic", "upgrade", "head")

    with BoxOffice(url) as office:
        office.serve(CUSTOMERS)

        print(office.summary())
        assert office.kills >= 10
        office.check_money_matches_stripe()
        office.check_no_seat_is_sold_twice()
        office.check_no_late_checkout_wins()
        office.check_only_overdue_buyers_lose_their_seats()
        office.check_nothing_is_left_to_do()


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_restore_checklist_repeats_no_effect_and_accounts_for_every_charge(
    store: str,
    stripe: Stripe,
    start: Callable[..., Server],
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    url = request.getfixturevalue("new_cluster")().url if store == "postgres" else ""
    location = url or "tickets.journal"
    monkeypatch.setenv("DATABASE_URL", url)
    requests_to_stripe: list[str] = []
    stripe.on_event = lambda event, *_: requests_to_stripe.append(event)
    journal.open(location, create=True).close()
    edit("server.py", "state=seats", "state=seats, clock=clock")
    extend("server.py", CLOCK_IN_THE_PAST)
    customers = Customers(stripe)
    with start("run.py") as server:
        customers.serve_before_backup(server.client)
        assert cli.run("store", "backup", location, "backup").exit_code == 0
        customers.serve_after_backup(server.client, CUSTOMERS_AFTER_BACKUP)
    assert requests_to_stripe
    requests_to_stripe.clear()
    lose_journal(url)
    customers.lose_requests_of_buyers(2)

    operator = Operator(location, server.log, customers.requests, stripe)
    operator.restore()
    run_module("rebuild")
    operator.confirm()
    lost_count, held_count = len(operator.list_lost()), operator.count_held()
    customers.set_hours_ago(1)
    with start(*UVICORN) as server:
        assert not operator.is_all_clear()
        assert server.client.put("/seats/0/bookings/newcomer").status_code == 503  # Its buyer's order is lost.
        assert server.client.put("/seats/unsold/bookings/newcomer").status_code == 200

        operator.resubmit(server.client)
        customers.pass_an_hour()  # No timer that a lost request had cancelled or replaced may fire.
        wait_until(lambda: server.client.get("/seats/unsold/bookings/newcomer").json()["status"] == "expired")
        operator.release()

        # Each of the two buyers had held a seat, checked out and paid.
        assert [loss["name"] for loss in operator.list_lost()] == ["seat-0"] * 3 + ["seat-1"] * 3
        assert operator.count_held() == 2
        operator.release("--give-up")
        operator.wait_for_consumers()

        customers.check_bookings(server.client)
        unaccounted = operator.unaccounted_charges()
        assert len(unaccounted) == 2
        assert operator.list_missing() == unaccounted

        operator.acknowledge_missing()
        assert operator.is_all_clear(), cli.run("status", location).output

    assert requests_to_stripe == []
    charge_count = len(stripe.records("charge"))
    print(f"{lost_count} lost events in {held_count} held streams, {charge_count} charges")


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def office(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[WatchedOffice]:
    url = request.getfixturevalue("new_cluster")().url if request.param == "postgres" else ""
    monkeypatch.setenv("DATABASE_URL", url)
    monkeypatch.syspath_prepend(Path.cwd())
    edit("domain.py", "minutes=15", "seconds=20")
    run_module("alembic", "upgrade", "head")
    with WatchedOffice(url) as office:
        for _ in range(8):
            office.visit()
        office.watch_until(lambda: office.outcomes()["paid"] + office.outcomes()["declined"] == 5)
        yield office


def test_outage_of_a_minute_needs_no_operator(office: WatchedOffice) -> None:
    office.providers.failing_methods = ("GET", "POST")
    ends_at = time.monotonic() + OUTAGE_REAL_SECONDS
    while len(office.visits) < 64 or time.monotonic() < ends_at:
        office.visit()
        office.read_status()
        time.sleep(OUTAGE_REAL_SECONDS / 300)  # In real time, about five customers arrive each second.
    office.watch_until(lambda: office.most_blocked >= 16)
    if not OUTAGE_REAL_SECONDS:
        office.skip_ahead(60)
        office.read_status()

    office.providers.failing_methods = ()
    if not OUTAGE_REAL_SECONDS:
        office.skip_ahead(60)  # This ends the grace period of the last attempts.
    office.watch_until(lambda: office.outcomes().total() == len(office.visits))

    print(office.summary())
    assert office.alarms == set()
    buyers, declines, leavers = map(office.visits.count, ("buys", "is declined", "leaves"))
    assert office.outcomes() == {"paid": buyers, "declined": declines, "expired": leavers}
    assert sum(charge.paid for charge in office.providers.records("charge")) == buyers


@pytest.mark.parametrize("error", ["Stripe is down", "Stripe can't list charges"])
def test_lasting_outage_needs_an_operator_and_names_the_error(office: WatchedOffice, error: str) -> None:
    is_lookup_down = "list" in error
    office.providers.makes_some_charges = is_lookup_down  # Otherwise the lookups would end the outage.
    office.providers.failing_methods = ("GET", "POST") if is_lookup_down else ("POST",)
    for _ in range(3):
        office.visit()
    office.watch_until(lambda: office.most_blocked)
    assert office.alarms == set()

    def has_alarm_after_more_retries() -> bool:
        office.skip_ahead(10)
        return bool(office.alarms)

    office.watch_until(has_alarm_after_more_retries)

    (alarm,) = office.alarms
    assert alarm.startswith("Action required: 1 stuck consumer. 'payments': ")
    assert error in alarm


def lose_journal(url: str) -> None:
    if url:
        with psycopg.connect(url) as db:
            db.execute("DROP SCHEMA journal CASCADE")
    else:
        shutil.rmtree("tickets.journal")


def create_role(url: str) -> None:
    statements = (EXAMPLE / "grants.sql").read_text(encoding="utf-8")
    with psycopg.connect(url) as db:
        db.execute("CREATE ROLE tickets LOGIN PASSWORD 'secret'")
        db.execute(statements)


def check_sql_once_works_without_create(url: str) -> None:
    with psycopg.connect(url, autocommit=True) as db, journal.open(":memory:") as j:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            db.execute("CREATE TABLE forbidden ()")

        sql.install(db)
        assert j.run_effect("reserve", lambda: sql.once(db, lambda: 7), idempotent="forever") == 7
        assert sql.prune(db, datetime.now(UTC)) == 1


def write_first_release() -> None:
    """Remove the column `booked_at` from the copy, and add a customer whose charge kills the process."""
    edit("database.py", "booked_at:", "# booked_at:")
    edit("server.py", "booked_at:", "# booked_at:")
    edit("read_model.py", "sale.booked_at", "# sale.booked_at")
    edit("read_model.py", "version=2", "version=1")
    with Path("payments.py").open("a") as file:
        file.write(DIE_AFTER_CHARGE)

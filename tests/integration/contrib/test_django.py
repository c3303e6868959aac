"""Django's connections in `enqueue`, `sql.once` and projections.

Django's settings are global, so each test runs its program in another process.
"""

import json
import sys
from pathlib import Path

import pytest

import journal
from tests.support import django_project, postgres
from tests.support.django_project import postgres_database

SETUP = """
import contextlib, json, os, sys, django, journal
from django.conf import settings
from django.db import connection, transaction

settings.configure(DATABASES={"default": json.loads(sys.argv[1])})
django.setup()
errors = []
j = journal.open(sys.argv[2], create=True, on_error=errors.append)
"""
TRANSACTIONS = """
with contextlib.suppress(ValueError):
    j.enqueue(connection, "orders", 1, op_id="outside a transaction")
with contextlib.suppress(journal.errors.InvalidOperationError), transaction.atomic():
    j.enqueue(connection, "orders", 1, op_id="before an invalid event")
    j.enqueue(connection, "orders", object(), op_id="invalid")
with transaction.atomic():
    j.enqueue(connection, "orders", 2, op_id="committed")
    with transaction.atomic():
        j.enqueue(connection, "orders", 3, op_id="rolled-back")
        transaction.set_rollback(True)
with transaction.atomic():
    transaction.on_commit(lambda: os._exit(0))
    j.enqueue(connection, "orders", 4, op_id="crashed")
"""


ONCE = """
from django.test import TestCase
from journal.contrib import sql

def run_sql(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else cursor.rowcount

def pay(order: int, fails: str = "") -> int:
    def add():
        return run_sql(f"INSERT INTO payments VALUES ({order})") // (fails != "before the commit")
    def run():
        return sql.once(connection, add) // (fails != "after the commit")
    return j.run_effect(("pay", order), run, idempotent="forever")

run_sql("CREATE TABLE payments (id INTEGER)")
sql.install(connection)
for order in (1, 2):
    for fails in ("before the commit", "after the commit"):
        with contextlib.suppress(ZeroDivisionError):
            pay(order, fails)
    assert pay(order) == 1

with contextlib.suppress(RuntimeError), transaction.atomic():  # as with ATOMIC_REQUESTS
    pay(3)
transaction.set_autocommit(False)
with contextlib.suppress(RuntimeError):
    pay(4)
transaction.commit()
transaction.set_autocommit(True)
print(run_sql("SELECT * FROM payments"), j.get_effect(("pay", 3)).phase)

class Payments(TestCase):
    def test(self):
        with self.assertRaisesMessage(RuntimeError, "already in one"), transaction.atomic():
            pay(5)
        print(pay(5))
Payments.setUpClass()
Payments("test").debug()
"""

COMMIT_FAILURES = """
from django.db import IntegrityError
from journal.contrib import sql

def run_sql(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None

def send_receipt():
    raise IntegrityError("the receipt exists")

def intents(event):
    def pay():
        run_sql(f"INSERT INTO payments VALUES ({event.data})")
        transaction.on_commit(send_receipt)
    yield journal.Intent(
        event.op_id,
        lambda: sql.once(connection, pay),
        idempotent="forever",
        permanent=IntegrityError,
        on_permanent_failure=lambda error: print("called off", event.op_id) or [],
    )

run_sql("CREATE TABLE orders (id INTEGER PRIMARY KEY)")
run_sql("CREATE TABLE payments (id INTEGER REFERENCES orders DEFERRABLE INITIALLY DEFERRED)")
run_sql("INSERT INTO orders VALUES (1)")
sql.install(connection)
j.append_all("orders", [("paid", 1), ("unknown", 2)])
for _ in range(2):
    j.recover(0, intents=intents)
print(run_sql("SELECT * FROM payments"), j.get_effect("paid").phase)
"""


def run(program: str, database: object, location: str = ":memory:") -> str:
    return django_project.run(sys.executable, "-c", SETUP + program, json.dumps(database), location)


def test_enqueued_event_is_stored_with_the_commit(postgres_server: str, postgres_url: str) -> None:
    run(TRANSACTIONS, postgres_database(postgres_server), postgres_url)

    with journal.open(postgres_url, create=True) as j:
        j.drain()
        assert [event.op_id for event in j.read("orders")] == ["committed", "crashed"]


def test_sql_once_on_sqlite(tmp_path: Path) -> None:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": str(tmp_path / "db")}

    assert run(ONCE, database).splitlines() == ["[(1,), (2,)] failed", "1"]


def test_sql_once_on_postgres(postgres_server: str, postgres_url: str) -> None:
    database, schema = postgres_database(postgres_server), postgres_url.rpartition("=")[2]
    database["OPTIONS"]["options"] = f"-c search_path={schema}"
    postgres.sql(postgres_server, f"CREATE SCHEMA {schema}")

    assert run(ONCE, database).splitlines() == ["[(1,), (2,)] failed", "1"]


@pytest.mark.parametrize("vendor", ["sqlite", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_on_commit_hook_cannot_call_off_a_payment_but_a_deferred_constraint_can(
    request: pytest.FixtureRequest, tmp_path: Path, vendor: str
) -> None:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": str(tmp_path / "db")}
    if vendor == "postgres":
        server, url = map(request.getfixturevalue, ["postgres_server", "postgres_url"])
        database, schema = postgres_database(server), url.rpartition("=")[2]
        database["OPTIONS"]["options"] = f"-c search_path={schema}"
        postgres.sql(server, f"CREATE SCHEMA {schema}")

    assert run(COMMIT_FAILURES, database).splitlines() == ["called off unknown", "[(1,)] accepted"]


def test_read_model_continues_after_its_connection_is_lost(postgres_server: str) -> None:
    program = """
positions, statements = [0], ["SELECT pg_terminate_backend(pg_backend_pid())"]

def apply(events):
    with connection.cursor() as cursor:
        cursor.execute(statements.pop() if statements else "SELECT 1")
    positions.append(events[-1].position)

with j, j.projection("view", apply=apply, checkpoint=lambda: positions[-1], retry=journal.Retry(initial=0.01)):
    j.wait_for_cursor("view", j.append("events", 1, op_id="1").position)
print(*[type(error).__name__ for error in errors])
"""
    assert run(program, postgres_database(postgres_server)).splitlines()[-1] == "OperationalError"

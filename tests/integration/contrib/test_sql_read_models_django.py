"""`sql.ReadModel` with Django. Its settings are global, so each test runs a project in its own process."""

import os
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support import django_project, postgres
from tests.support.django_project import configure, postgres_database

MODELS = """
from django.db import models

class Visit(models.Model):
    carts = models.ManyToManyField("Cart")

class Cart(models.Model):
    id = models.TextField(primary_key=True)
    total = models.IntegerField(default=0)

class Item(models.Model):
    id = models.TextField(primary_key=True)
    cart = models.ForeignKey(Cart, models.CASCADE, related_name="items")
    cents = models.IntegerField()

class Call(Visit):
    class Meta:
        proxy = True

class Payment(models.Model):
    cents = models.IntegerField()

class CardPayment(Payment):
    pass

class RefundManager(models.Manager):
    def get_queryset(self):
        return super().get_queryset().filter(cents__lt=0)

class Refund(Payment):
    objects = RefundManager()

    class Meta:
        proxy = True
"""
SETUP = """
import asyncio, contextlib, django, journal, unittest
django.setup()
from django.db import connection, transaction
from journal.contrib import sql
from shop.models import *
from tests.support.read_models import catch_up, running, wait_for_error

raises = unittest.TestCase().assertRaisesRegex
with connection.schema_editor() as editor:
    for model in (Cart, Item, Visit, Payment, CardPayment):
        editor.create_model(model)
errors = []
j = journal.open(":memory:", on_error=errors.append)
sales = sql.ReadModel("sales", lambda: connection, lambda db, event: Visit.objects.create(), reset=[Visit])

def fetch(query):
    with connection.cursor() as cursor:
        cursor.execute(query)
        return cursor.description and cursor.fetchall()
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]), prepend=os.pathsep)
    django_project.write({"shop/models.py": MODELS})
    configure()


@pytest.fixture
def on_postgres(project: None, postgres_server: str, postgres_url: str) -> dict[str, Any]:
    database, schema = postgres_database(postgres_server), postgres_url.rpartition("=")[2]
    database["OPTIONS"]["options"] = f"-c search_path={schema}"
    postgres.sql(postgres_server, f"CREATE SCHEMA {schema}")
    configure(database)
    return database


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.postgres)])
def each_database(request: pytest.FixtureRequest) -> None:
    if request.param == "postgres":
        request.getfixturevalue("on_postgres")


def run(program: str) -> None:
    django_project.run(sys.executable, "-c", SETUP + program)


def test_tables_do_not_depend_on_the_transactions(each_database: None) -> None:
    run("""
from tests.support.carts import DOUBLE, check_divisions

def apply(db, event):
    cart, _ = Cart.objects.get_or_create(id=event.stream)
    cart.total += sum(item.cents for item in cart.items.all())
    cart.save()
    match event.data:
        case "add": cart.items.create(id=event.op_id, cents=5)
        case "empty": cart.items.all().delete()
        case "delete": cart.delete()
        case "double": fetch(DOUBLE)

check_divisions(journal.open, lambda: connection, apply, fetch)
""")


def test_rebuild_leaves_the_connection_and_the_transaction_of_its_caller_alone(each_database: None) -> None:
    run("""
Visit.objects.create().carts.create(id="a")
opened = connection.connection
with transaction.atomic(), raises(RuntimeError, "already in one"):
    sales.rebuild(j)
assert Visit.objects.count() == 1

sales.rebuild(j)
assert connection.connection is opened
assert (Visit.objects.count(), Visit.carts.through.objects.count(), Cart.objects.count()) == (0, 0, 1)

connection.close()
sales.rebuild(j)
assert connection.connection is None
""")


def test_model_that_lacks_its_migration_or_its_connection_keeps_its_rows(each_database: None) -> None:
    run("""
import sqlite3
Cart.objects.create(id="a")
fetch("ALTER TABLE shop_cart RENAME COLUMN total TO amount")
with raises(ValueError, "migrate the table"):
    catch_up(sql.ReadModel("sales", lambda: connection, print, reset=[Cart]), j)
with raises(TypeError, "Django model Cart"):
    catch_up(sql.ReadModel("sales", lambda: sqlite3.connect("other.db"), print, reset=[Cart]), j)
assert Cart.objects.count() == 1
""")


def test_reset_empties_exactly_the_listed_models_or_is_refused(each_database: None) -> None:
    run("""
def reset(*entries):
    sql.ReadModel("sales", lambda: connection, print, reset=entries).rebuild(j)

Visit.objects.create().carts.create(id="a")
with raises(ValueError, "shop_visit_carts.? is not in reset"):
    reset(Cart)
reset(Cart, Visit.carts.through)
Visit.objects.get().carts.create(id="b")
reset(Call)
assert (Visit.objects.count(), Visit.carts.through.objects.count(), Cart.objects.count()) == (0, 0, 1)

CardPayment.objects.create(cents=300)
with raises(ValueError, "list Payment too"):
    reset(CardPayment)
with raises(ValueError, "shop_cardpayment.? is not in reset"):
    reset(Payment)
reset(Payment, CardPayment)
assert Payment.objects.count() == 0

Refund.objects.create(cents=-5)
reset(Refund)
Payment.objects.create(cents=300)
with raises(ValueError, "also has other rows"):
    reset(Refund)
assert Payment.objects.get().cents == 300
""")


def test_async_journal_returns_its_connections_to_a_pool_of_one(on_postgres: dict[str, Any]) -> None:
    on_postgres["OPTIONS"]["pool"] = {"min_size": 1, "max_size": 1}
    configure(on_postgres)
    run("""
async def serve():
    async with journal.open_async(":memory:") as j, sales.running(j):
        for op_id in "ab":
            await sales.rebuild_async(j)
            event = await j.append("door", 1, op_id=op_id)
            await j.wait_for_cursor("sales", event.position)

connection.close()
asyncio.run(serve())
assert Visit.objects.count() == 2
connection.close_pool()
""")


def test_transaction_that_the_function_breaks_counts_no_event_twice(on_postgres: dict[str, Any]) -> None:
    configure({**on_postgres, "CONN_MAX_AGE": None})
    run("""
statements = []

def apply(db, event):
    with contextlib.suppress(django.db.DataError):
        fetch(statements.pop() if statements else "SELECT 1")
    Visit.objects.create()

def break_with(statement):
    statements.append(statement)
    return j.append("door", 1, op_id=statement).position

sales = sql.ReadModel("sales", lambda: connection, apply, reset=[Visit])
with running(sales, j):
    for statement in ("SELECT 1 / 0", "SELECT pg_terminate_backend(pg_backend_pid())"):
        j.wait_for_cursor("sales", break_with(statement))
    assert (Visit.objects.count(), len(errors)) == (2, 2), errors

    for statement in ("ROLLBACK", "COMMIT"):  # After these, each write commits by itself.
        position = break_with(statement)
        wait_for_error(j, "may not match their checkpoint")
        sales.rebuild(j)
        j.wait_for_cursor("sales", position)
assert Visit.objects.count() == 4
""")


def test_lost_connection_of_the_caller_is_replaced(on_postgres: dict[str, Any]) -> None:
    run("""
Visit.objects.create()
connection.connection.close()
with raises(django.db.Error, "closed"):
    sales.rebuild(j)

sales.rebuild(j)
assert Visit.objects.count() == 0
""")

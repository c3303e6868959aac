"""Read models share Django's connections with their callers. Each test runs a project in its own process."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support import django_project, postgres
from tests.support.django_project import configure, postgres_database

MODELS = """
from django.db import models

class Visit(models.Model):
    pass

class Cart(models.Model):
    id = models.TextField(primary_key=True)
    total = models.IntegerField(default=0)

class Item(models.Model):
    id = models.TextField(primary_key=True)
    cart = models.ForeignKey(Cart, models.CASCADE, related_name="items")
    cents = models.IntegerField()
"""
JOBS = """
from django.db import connection, transaction
from journal.contrib.django import get_app
from shop.models import *

app = get_app()

@app.read_model(lambda: connection, reset=[Cart])
def carts(db, event):
    Cart.objects.create(id=event.stream)

def fetch(query):
    with connection.cursor() as cursor:
        cursor.execute(query)
        return cursor.description and cursor.fetchall()
"""
SETUP = """
import asyncio, contextlib, django, threading, unittest.mock
from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
django.setup()
from shop.jobs import *
from journal._support import django_connections
django_connections.ORM_THREAD_SECONDS = 60  # A busy machine must not look like a blocked thread.
raises = unittest.TestCase().assertRaisesRegex
with connection.schema_editor() as editor:
    for model in (Visit, Cart, Item):
        editor.create_model(model)
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]), prepend=os.pathsep)
    django_project.write({"shop/jobs.py": JOBS, "shop/models.py": MODELS})
    configure({"LOCATION": "shop.journal"})


@pytest.fixture
def on_postgres(project: None, postgres_server: str, postgres_url: str) -> dict[str, Any]:
    database, schema = postgres_database(postgres_server), postgres_url.rpartition("=")[2]
    database["OPTIONS"]["options"] = f"-c search_path={schema}"
    postgres.sql(postgres_server, f"CREATE SCHEMA {schema}")
    configure({"LOCATION": "shop.journal"}, database)
    return database


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.postgres)])
def each_database(request: pytest.FixtureRequest) -> None:
    if request.param == "postgres":
        request.getfixturevalue("on_postgres")


def run(program: str) -> None:
    django_project.run(sys.executable, "-c", SETUP + program)


def test_connection_and_transaction_of_the_caller_stay_open(each_database: None) -> None:
    run("""
def write_and_call():
    opened = connection.connection
    Visit.objects.create()
    for call in (app.recover, carts.wait, async_to_sync(carts.wait_async), app.check, carts.rebuild):
        call()
        assert connection.connection is opened, call
        assert (Visit.objects.count(), Cart.objects.count()) == (1, 1), call
    if connection.vendor == "postgresql":
        assert fetch("SHOW idle_in_transaction_session_timeout") == [("0",)]

app.journal.append("cart", 1, op_id="1")
with transaction.atomic():
    write_and_call()
    transaction.set_rollback(True)

transaction.set_autocommit(False)
write_and_call()
transaction.rollback()
transaction.set_autocommit(True)

write_and_call()

connection.close()
carts.wait()
assert connection.connection is None
""")


def test_wait_fails_at_once_if_its_transaction_cannot_see_new_commits(each_database: None) -> None:
    run("""
app.recover()
with transaction.atomic():
    if connection.vendor == "postgresql":
        fetch("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    Visit.objects.create()
    carts.wait()
    with raises(RuntimeError, "transaction cannot see new commits"):
        carts.wait(app.journal.append("cart", 1, op_id="1").position)
    with raises(RuntimeError, "transaction cannot see new commits"):
        async_to_sync(carts.wait_async)()
assert Visit.objects.count() == 1
""")


def test_wait_in_a_transaction_sees_the_first_run_of_a_read_model(on_postgres: object) -> None:
    run("""
app.journal.append("cart", 1, op_id="1")
with transaction.atomic():
    with raises(TimeoutError, "check that a worker"):
        carts.wait(timeout=0.01)
    worker = threading.Thread(target=app.recover)
    worker.start()
    worker.join()
    carts.wait(timeout=0.01)
""")


def test_wait_async_neither_holds_nor_depends_on_the_thread_of_the_async_orm() -> None:
    run("""
app.recover()

@sync_to_async
def wait_while_blocking_the_thread():
    asyncio.run(carts.wait_async())

def impatient():
    return unittest.mock.patch.object(django_connections, "ORM_THREAD_SECONDS", 0.1)

async def block_thread(until):
    with impatient():  # The other task has already begun to ask whether the thread answers.
        await sync_to_async(until.wait)(60)

async def main():
    with impatient():
        await wait_while_blocking_the_thread()
        async with ThreadSensitiveContext():
            await wait_while_blocking_the_thread()

    await Visit.objects.acreate()
    get_connection = sync_to_async(lambda: connection.connection)
    opened = await get_connection()
    await app.journal_async.append("cart", 1, op_id="1")
    may_end = threading.Event()
    blocker = asyncio.create_task(block_thread(until=may_end))
    with raises(TimeoutError, "has not answered"):
        await carts.wait_async(timeout=0)
    may_end.set()
    await blocker

    await asyncio.gather(carts.wait_async(), sync_to_async(app.recover)())
    assert await get_connection() is opened

asyncio.run(main())
""")


def test_async_forms_refuse_to_write_beside_the_transaction_of_the_caller(each_database: None) -> None:
    run("""
app.journal.append("cart", 1, op_id="1")
with transaction.atomic():  # As in a TestCase.
    carts.rebuild()
    for call in (carts.rebuild_async, app.recover_async):
        with raises(RuntimeError, "sync_to_async"):
            async_to_sync(call)()
    async_to_sync(sync_to_async(app.recover))()
async_to_sync(carts.rebuild_async)()
assert Cart.objects.count() == 1
""")


def test_read_model_in_another_database_ignores_the_transaction_of_the_caller() -> None:
    run("""
import sqlite3
other = app.read_model(lambda: sqlite3.connect("other.db"), reset=["SELECT 1"], name="other")(lambda db, event: None)
with transaction.atomic():
    async_to_sync(other.rebuild_async)()
""")


def test_lost_connection_of_the_caller_is_replaced(on_postgres: object) -> None:
    run("""
with contextlib.suppress(django.db.OperationalError):
    fetch("SELECT pg_terminate_backend(pg_backend_pid())")
app.recover()
""")


@pytest.mark.parametrize("is_local", [True, False])
def test_32_requests_write_and_wait_with_a_pool_of_four(
    on_postgres: dict[str, Any], empty_postgres_journal: str, is_local: bool
) -> None:
    on_postgres["OPTIONS"]["pool"] = {"min_size": 4, "max_size": 4}
    location = "shop.journal" if is_local else empty_postgres_journal
    configure({"LOCATION": location}, on_postgres, ALLOWED_HOSTS=["*"], SECRET_KEY="test")
    program = """
from concurrent.futures import ThreadPoolExecutor
from django.http import JsonResponse
from django.test import Client
from django.urls import path
connection.close()
pool_is_empty = threading.Barrier(4, timeout=60)

def view(request, number):
    with transaction.atomic() if number % 2 else contextlib.nullcontext():
        Visit.objects.create()
        pool_is_empty.wait()
        carts.wait(app.journal.append(str(number), 1, op_id="1").position)
        return JsonResponse({"found": Cart.objects.filter(id=number).exists()})

def post(number):
    with contextlib.closing(connection):  # A server does this, but the test client does not.
        return Client().post(f"/{number}").json()

django.conf.settings.ROOT_URLCONF = "__main__"
urlpatterns = [path("<int:number>", view)]
with ThreadPoolExecutor(32) as threads:
    assert list(threads.map(post, range(32))) == [{"found": True}] * 32
assert Visit.objects.count() == 32
connection.close()
async_pool_is_empty = asyncio.Barrier(4)

async def async_view(number):
    async with ThreadSensitiveContext():  # As in Django's ASGI handler.
        await Visit.objects.acreate()
        await async_pool_is_empty.wait()
        event = await app.journal_async.append(str(number), 1, op_id="1")
        await carts.wait_async(event.position)
        assert await Cart.objects.filter(id=number).aexists()
        await sync_to_async(django.db.close_old_connections)()

async def serve():
    await asyncio.gather(*map(async_view, range(32, 64)))

asyncio.run(serve())
"""
    with subprocess.Popen([sys.executable, "-m", "django", "journal_worker"]) as worker:
        try:
            run(program)
        finally:
            worker.terminate()


def test_later_transaction_that_the_function_breaks_is_detected(on_postgres: dict[str, Any]) -> None:
    run("""
from django.db import DatabaseError
from journal import Retry
from tests.support.threads import wait_until

# After the first and the last of these, the connection is in autocommit mode.
statements = {1: "ROLLBACK", 3: "SELECT 1 / 0", 5: "COMMIT"}
errors = []
app.on_error(lambda error, job: errors.append(str(error)))

@app.read_model(lambda: connection, reset=[Visit], retry=Retry(initial=0.01))
def visits(db, event):
    Visit.objects.create()
    with contextlib.suppress(DatabaseError):
        fetch(statements.pop(event.data, "SELECT 1"))

with app.worker(handlers=[visits]):
    for number in range(5):
        visits.wait(app.journal.append("door", number, op_id=str(number)).position)
    assert (Visit.objects.count(), len(errors)) == (5, 2), errors

    fetch("DROP TABLE journal_read_models")
    visits.wait(app.journal.append("door", 0, op_id="refill").position)
    assert (Visit.objects.count(), len(errors)) == (6, 2), errors

    app.journal.append("door", 5, op_id="5")
    wait_until(lambda: len(errors) > 3)
assert "must not commit" in errors[2] and "after its checkpoint" in errors[3], errors
assert Visit.objects.count() == 7
""")


def test_later_transactions_do_not_limit_the_idle_time_of_the_caller(on_postgres: dict[str, Any]) -> None:
    run("""
import journal._store
journal._store.PAGE_RECORDS = 1
for name in "abc":
    app.journal.append(name, 1, op_id="1")
with transaction.atomic():
    app.recover()
    assert (Cart.objects.count(), fetch("SHOW idle_in_transaction_session_timeout")) == (3, [("0",)])
""")

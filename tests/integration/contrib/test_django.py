"""Django's settings are global, so each test runs a project in its own process."""

import subprocess
import sys
from pathlib import Path

import pytest

from journal import App
from tests.support import django_project, postgres
from tests.support.django_project import configure, postgres_database
from tests.support.platforms import needs_signals

JOBS = """
from asgiref.sync import sync_to_async
from django.db import connection
from journal.contrib.django import get_app

app, used = get_app(), []

def query(order: int) -> int:
    with connection.cursor() as cursor:
        used.append(cursor.db)
        return cursor.execute("SELECT %s", [order]).fetchone()[0]

fulfil = app.handler(name="fulfil")(query)

@app.handler
async def fulfil_async(order: int) -> int:
    return await sync_to_async(query)(order)

@app.effect(once_per=lambda order: order)
def charge(order: int) -> int:
    raise TimeoutError

charge.reconcile(query)
"""
TRANSACTIONS = """
submit(fulfil, 1, id="autocommit")
with transaction.atomic():
    submit(fulfil, 2, id="committed")
    with transaction.atomic():
        submit(fulfil, 3, id="rolled-back")
        transaction.set_rollback(True)
with transaction.atomic():
    transaction.on_commit(lambda: os._exit(0))
    submit(fulfil, 4, id="crashed")
"""
REFUSALS = """
import shop.models
with connection.schema_editor() as editor:
    editor.create_model(shop.models.Order)
submit(fulfil, 1, id="taken")
cases = [("1", lambda order: order, None), ("taken", lambda _: 2, None), ("1", lambda _: 1, -1)]
for id, make_operation, delay in cases:
    try:
        with transaction.atomic():
            submit(fulfil, make_operation(shop.models.Order.objects.create()), id=id, delay=delay)
    except Exception as error:
        print(type(error).__name__, shop.models.Order.objects.count())
"""
MODELS = """
from django.db import models

class Order(models.Model):
    name = models.TextField()
"""
ONCE = """
from django.test import TestCase
from journal.contrib import sql

def run_sql(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else cursor.rowcount

@app.effect(once_per=lambda order: order, idempotent="forever", exclude=["fails"])
def pay(order: int, fails: str = "") -> int:
    def add():
        return run_sql(f"INSERT INTO payments VALUES ({order})") // (fails != "before the commit")
    count = sql.once(connection, add)
    return count // (fails != "after the commit")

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
print(run_sql("SELECT * FROM payments"), app.journal.record(("pay", 3)).phase)

class Payments(TestCase):
    def test(self):
        with self.assertRaisesMessage(RuntimeError, "already in one"), transaction.atomic():
            pay(5)
        print(pay(5))
Payments.setUpClass()
Payments("test").debug()
"""
READ_MODEL = """
import signal, threading
from django.core.management import call_command
from shop.models import Order
with connection.schema_editor() as editor:
    editor.create_model(Order)
Order.objects.create(name="stale")
outages = [lambda db: db.connection.close()]

@app.read_model(lambda: connection, reset=[Order], retry=journal.Retry(initial=0.01))
def orders(db, event):
    if event.data == "bob" and outages:
        outages.pop()(db)
    Order.objects.create(name=event.data)

def wait_and_stop():
    try:
        orders.wait()
    finally:
        os.kill(os.getpid(), signal.SIGTERM)

app.journal.append_all("names", [("1", "ann"), ("2", "bob")])
threading.Thread(target=wait_and_stop).start()
call_command("journal_worker")

# A model whose migration has not run keeps its rows.
connection.cursor().execute("ALTER TABLE shop_order RENAME COLUMN name TO title")
unmigrated = journal.App(":memory:")
names = unmigrated.read_model(lambda: connection, reset=[Order], name="names")(lambda db, event: None)
assert "migrate the table" in next(unmigrated.check()).problem
with contextlib.suppress(ValueError):
    names.rebuild()
unmigrated.close()
connection.cursor().execute("ALTER TABLE shop_order RENAME COLUMN title TO name")

from django.test.utils import setup_test_environment
setup_test_environment()
with contextlib.suppress(ValueError):
    orders.rebuild()
print(*Order.objects.values_list("name", flat=True))
"""
CONNECTIONS = """
fulfil.submit(1, id="1")
app.recover()
print(used.pop().connection)

with contextlib.suppress(journal.EffectUnresolvedError):
    charge(1)
app.recover()
print(used.pop().connection)

fulfil_async.submit(1, id="1")
app.recover()
print(asyncio.run(sync_to_async(lambda: used.pop().connection)()))

with app.override(":memory:", concurrency=1), transaction.atomic():
    fulfil.submit(1, id="1")
    print(app.recover().completed, query(2))
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    django_project.write({"shop/jobs.py": JOBS})
    configure({"LOCATION": "shop.journal"})


def run(program: str, status: int = 0) -> str:
    setup = """
import asyncio, contextlib, os, django, journal
django.setup()
from django.db import transaction
from journal.contrib.django import submit
from shop.jobs import *
"""
    return django_project.run(sys.executable, "-c", setup + program, status=status)


def submitted(app: App, location: str) -> list[str]:
    with app.override(location):
        app.recover()
        return [operation.op_id for operation in app.journal.read("fulfil")]


def test_local_journal_submits_after_the_commit(app: App) -> None:
    run(TRANSACTIONS)
    assert submitted(app, "shop.journal") == ["autocommit", "committed"]


def test_postgres_journal_submits_with_the_commit(app: App, postgres_server: str, postgres_url: str) -> None:
    configure({"LOCATION": postgres_url}, postgres_database(postgres_server))
    run(TRANSACTIONS)
    assert submitted(app, postgres_url) == ["autocommit", "committed", "crashed"]


def test_refused_submission_rolls_the_transaction_back() -> None:
    django_project.write({"shop/models.py": MODELS})
    assert run(REFUSALS).splitlines() == ["InvalidOperationError 0", "IdentityConflictError 0", "ValueError 0"]


def test_other_operation_for_an_expired_id_is_refused_before_the_commit() -> None:
    configure({"LOCATION": "shop.journal", "OPTIONS": {"retention": 0}})
    program = """
submit(fulfil, 1, id="expired")
app.recover()
app.recover()
with transaction.atomic():
    try:
        submit(fulfil, 2, id="expired")
    except journal.IdentityConflictError:
        print("refused", list(app.jobs()))
"""
    assert run(program) == "refused []\n"


def test_operation_is_submitted_as_it_was_at_the_call() -> None:
    program = """
keep = app.handler(name="keep")(lambda operation: operation)
with transaction.atomic():
    job = submit(keep, operation := [1], id="now")
    later = submit(keep, operation, id="later", delay=3600)
    operation.append(2)
app.recover()
print(job.result(0), later.info().reason)
"""
    assert run(program) == "[1] delay\n"


def test_sql_once_on_sqlite() -> None:
    assert run(ONCE).splitlines() == ["[(1,), (2,)] failed", "1"]


def test_sql_once_on_postgres(postgres_server: str, postgres_url: str) -> None:
    database, schema = postgres_database(postgres_server), postgres_url.rpartition("=")[2]
    database["OPTIONS"]["options"] = f"-c search_path={schema}"
    configure({"LOCATION": "shop.journal"}, database)
    postgres.sql(postgres_server, f"CREATE SCHEMA {schema}")

    assert run(ONCE).splitlines() == ["[(1,), (2,)] failed", "1"]


@needs_signals
def test_worker_command_runs_a_read_model_on_sqlite() -> None:
    django_project.write({"shop/models.py": MODELS})
    assert run(READ_MODEL).splitlines()[-1] == "ann bob"


@needs_signals
def test_worker_command_runs_a_read_model_on_postgres(postgres_server: str, postgres_url: str) -> None:
    database, schema = postgres_database(postgres_server), postgres_url.rpartition("=")[2]
    database["OPTIONS"]["options"] = f"-c search_path={schema}"
    configure({"LOCATION": "shop.journal"}, {**database, "CONN_MAX_AGE": None})
    postgres.sql(postgres_server, f"CREATE SCHEMA {schema}")
    django_project.write({"shop/models.py": MODELS})
    assert run(READ_MODEL).splitlines()[-1] == "ann bob"


def test_connections_close_after_jobs_and_lookups_except_in_a_transaction() -> None:
    assert run(CONNECTIONS).splitlines() == ["None", "None", "None", "1 2"]


@pytest.mark.parametrize("setting, message", [(None, "no location"), ({"LOCATION": "j", "GRACE": 1}, "['GRACE']")])
def test_invalid_setting_is_rejected_at_startup(setting: object, message: str) -> None:
    configure(setting)
    assert message in run("", status=1).splitlines()[-1]


@needs_signals
def test_worker_command_runs_discovered_handlers_until_sigterm() -> None:
    with subprocess.Popen([sys.executable, "-m", "django", "journal_worker"], stdout=subprocess.PIPE) as worker:
        try:
            assert worker.stdout is not None
            assert b"running the jobs" in worker.stdout.readline()
            assert run("print(fulfil.submit(7, id='1').result(60))") == "7\n"
        finally:
            worker.terminate()
    assert worker.returncode == 0


def test_read_model_continues_after_its_connection_is_lost(postgres_server: str) -> None:
    configure({"LOCATION": "shop.journal"}, postgres_database(postgres_server))
    program = """
import threading
positions, statements = [0], ["SELECT pg_terminate_backend(pg_backend_pid())"]

def apply(events):
    with connection.cursor() as cursor:
        cursor.execute(statements.pop() if statements else "SELECT 1")
    positions.append(events[-1].position)

errors = []
app.on_error(lambda error, job: errors.append(type(error).__name__))
options = dict(apply=apply, checkpoint=lambda: positions[-1], retry=journal.Retry(initial=0.01))
threading.Thread(target=app.journal.project, args=["view"], kwargs=options, daemon=True).start()
app.journal.wait_for_cursor("view", app.journal.append("events", 1, op_id="1").position)
app.close()
print(*errors)
"""
    assert run(program).splitlines()[-1] == "OperationalError"

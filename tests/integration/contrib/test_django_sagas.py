"""Sagas and Django's transactions. Django's settings are global, so the program runs in another process."""

import json
import sys

import pytest

from tests.support import django_project

PROGRAM = """
import json, re, sys, unittest
import django, journal
from django.conf import settings
from django.db import connection, transaction
from django.http import HttpResponse
from django.test import Client, TestCase
from django.urls import path
from journal import Saga, Step, Wait

database, location = json.loads(sys.argv[1]) | {"ATOMIC_REQUESTS": True}, sys.argv[2]
settings.configure(DATABASES={"default": database}, ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], SECRET_KEY="test")
django.setup()
saga = Saga("order", dict, [Step("reserve", lambda _: "held", undo=None), Wait("review", timeout=None)])
j = journal.open(location, create=True, state=saga.reducer)
has_outbox = location == ":memory:" or "://" in location
urlpatterns = [path("", lambda request: HttpResponse(saga.start(j, "view", {})))]


class Transactions(unittest.TestCase):
    def test_each_advice_starts_the_saga_only_with_the_commit(self):
        for method in (saga.start, saga.run):
            with self.assertRaises(ValueError) as raised, transaction.atomic():
                method(j, "refused", {})
            self.assertIsNone(saga.get(j, "refused"))
            calls = re.findall(r"[Cc]all ([\\w.]+\\(.*?\\))[,.] ?(?:and|In|$)", str(raised.exception))
            self.assertEqual(len(calls), 1 + has_outbox, raised.exception)
            for call in calls:
                for commits in (False, True):
                    id = f"{method.__name__} {calls.index(call)} {commits}"
                    with transaction.atomic():
                        eval(call, globals() | {"id": id, "input": {}})
                        transaction.set_rollback(not commits)
                    self.assertEqual(saga.get(j, id) is not None, commits, call)

    def test_atomic_requests_count_as_a_transaction(self):
        with self.assertRaisesRegex(ValueError, "inside transaction.atomic"):
            Client().get("/")

    def test_answer_and_cancel_outlast_a_rollback(self):
        saga.run(j, "answered", {})
        saga.run(j, "cancelled", {})
        with transaction.atomic():
            saga.answer(j, "answered", "review")
            saga.cancel(j, "cancelled")
            transaction.set_rollback(True)
        saga.recover(j)
        self.assertEqual([saga.get(j, id).status for id in ("answered", "cancelled")], ["done", "undone"])

    def test_connection_follows_savepoints(self):
        if not has_outbox:
            with self.assertRaisesRegex(TypeError, "cannot join"), transaction.atomic():
                saga.start(j, "kept", {}, connection=connection)
            return
        with self.assertRaisesRegex(ValueError, "autocommit"):
            saga.start(j, "outside", {}, connection=connection)
        with transaction.atomic():
            for id in ("dropped", "kept"):
                with transaction.atomic():
                    saga.start(j, id, {}, connection=connection)
                    transaction.set_rollback(id == "dropped")
            self.assertIsNone(saga.get(j, "kept"))
        self.assertEqual([id for id in ("outside", "dropped", "kept") if saga.get(j, id)], ["kept"])


class OwnBlocks(TestCase):
    def test_only_the_blocks_of_the_application_count(self):
        self.assertEqual(saga.run(j, "test", {}).status, "waiting")
        with self.assertRaises(ValueError), transaction.atomic():
            saga.start(j, "test", {})


with j:
    unittest.main(argv=["test"])
"""


def test_lazy_journal_on_sqlite_names_the_alternatives() -> None:
    program = """
import django.conf
from journal.contrib.django import LazyJournal

django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
try:
    LazyJournal()()
except ValueError as error:
    print(error)
"""
    assert "needs PostgreSQL with psycopg 3. On another" in django_project.run(sys.executable, "-c", program)


@pytest.mark.parametrize("store", [pytest.param("postgres", marks=pytest.mark.postgres), "lmdb", "memory"])
def test_saga_never_outlasts_a_rollback_of_its_start(request, tmp_path, store) -> None:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": str(tmp_path / "db")}
    location = str(tmp_path / "journal") if store == "lmdb" else ":memory:"
    if store == "postgres":
        server, location = map(request.getfixturevalue, ["postgres_server", "postgres_url"])
        database = django_project.postgres_database(server)

    django_project.run(sys.executable, "-c", PROGRAM, json.dumps(database), location)

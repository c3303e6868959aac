"""Run the project of the guide to Django on PostgreSQL. Its settings are global, so it has its own processes."""

import secrets
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.listings import extend, listings, terminate_during_delivery
from tests.integration.docs.pages import edit
from tests.support.platforms import needs_fork, needs_signals

pytestmark = pytest.mark.postgres

PLACE_ORDER = """
import contextlib, os
from django.core.management import call_command
from django.db import transaction
from shop.checkout import *

call_command("migrate", run_syncdb=True, verbosity=0)
tea = Basket([Line(1, "tea")], 900)
place(7, tea)
"""
FOUR_ORDERS = """
place(7, tea)
with contextlib.suppress(LookupError), transaction.atomic():
    place(8, tea)
    raise LookupError
place(9, Basket([Line(1, "tea"), Line(2, "unicorn")], 900))
place(10, Basket([Line(1, "piano")], 90_000))
orders.recover(get_journal())
cancel(10)
orders.recover(get_journal())

statuses = dict(Order.objects.values_list("number", "status"))
assert statuses == {7: "done", 9: "undone", 10: "undone"}, statuses
"""
ADD_NOTES = """
from shop.notes import add_note

add_note(7, "ring twice", "a")
add_note(7, "ring twice", "a")
with transaction.atomic():
    add_note(7, "rolled back", "b")
    transaction.set_rollback(True)
add_note(7, "beware of the dog", "c")
"""
ADMIN_SETTINGS = """
INSTALLED_APPS += [f"django.contrib.{name}" for name in ("admin", "auth", "contenttypes", "messages", "sessions")]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
DATABASES["default"]["ATOMIC_REQUESTS"] = True
ROOT_URLCONF, SECRET_KEY, ALLOWED_HOSTS, STATIC_URL = "urls", "test", ["*"], "static/"
SILENCED_SYSTEM_CHECKS = ["admin.E402", "admin.E404"]
"""
ADMIN_URLS = """
from django.contrib import admin
from django.urls import path

urlpatterns = [path("", admin.site.urls)]
"""
APPROVE_IN_THE_ADMIN = """
from django.contrib.auth.models import User
from django.contrib.messages import get_messages
from django.test import Client

for number in (8, 9):
    place(number, Basket([Line(1, "piano")], 90_000))
orders.recover(get_journal())
client = Client()
client.force_login(User.objects.create_superuser("ann"))

def listed():
    rows = client.get("/shop/order/").context_data["cl"].result_list
    return sorted((order.number, order.status, order.step) for order in rows)

assert listed() == [(8, "waiting", "review"), (9, "waiting", "review")], listed()
cancel(9)
response = client.post("/shop/order/", {"action": "approve", "_selected_action": [8, 9]})
assert ["order/9" in str(message) for message in get_messages(response.wsgi_request)] == [True]
orders.recover(get_journal())
assert (listed(), Order.objects.get(number=8).status) == ([], "done")
"""
SHARE_AND_FORK = """
import os
from concurrent.futures import ThreadPoolExecutor
from journal.contrib.django import LazyJournal

lazy = LazyJournal()
with ThreadPoolExecutor(4) as threads:
    (parents,) = set(threads.map(lambda _: lazy(), range(4)))
with lazy.in_memory() as stand_in:
    assert lazy() is stand_in is not parents
assert lazy() is parents

if os.fork() == 0:
    try:
        lazy().append("child", 1, op_id="1")
    finally:
        os._exit(0)
os.wait()
lazy().append("parent", 1, op_id="1")
"""
STOP_AT_THREE_PARALLEL_REQUESTS = """
import os, signal, threading

together = threading.Barrier(3, timeout=60)

def deliver_together(key, deliver=api.deliver):
    try:
        if key.startswith("reserve"):
            together.wait()
    finally:
        os.kill(os.getpid(), signal.SIGTERM)
    return deliver(key)

api.deliver = deliver_together
"""
CARELESS_TEST = """
import django.test
from shop.checkout import get_journal

class Careless(django.test.{base}):
    def test_orders(self):
        with mock.patch("shop.providers.api", FakeProvider()):
            orders.recover(get_journal())
"""


@pytest.fixture
def j(postgres_server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[journal.Journal]:
    """Provide the project's real journal, in a new database."""
    name = f"shop_{secrets.token_hex(6)}"
    url = f"{postgres_server}{'&' if urlsplit(postgres_server).query else '?'}dbname={name}"
    monkeypatch.setenv("DATABASE_URL", url)
    with psycopg.connect(postgres_server, autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}")
        with listings("integrations/django.md", tmp_path), journal.open(url, create=True) as opened:
            yield opened
        server.execute(f"DROP DATABASE {name} WITH (FORCE)")


def manage(*arguments: str, status: int = 0) -> str:
    """Run a management command, and return its error output."""
    command = [sys.executable, "-m", "django", *arguments, "--settings", "settings"]
    done = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)
    assert done.returncode == status, done.stderr
    return done.stderr


@pytest.mark.usefixtures("j")
def test_only_committed_orders_reach_the_providers_and_each_gets_its_status() -> None:
    manage("shell", "-c", PLACE_ORDER + FOUR_ORDERS)

    undone = [f"{action} {number}/1" for number in (9, 10) for action in ("reserve", "release")]
    assert FakeProvider("api.db").deliveries() == dict.fromkeys(["reserve 7/1", "charge 7", "ship 7", *undone], 1)


def test_notes_follow_the_order_of_the_committed_transactions(j: journal.Journal) -> None:
    edit("shop/checkout.py", "LazyJournal(state", "LazyJournal(events=str | orders.reducer.events, state")

    manage("shell", "-c", PLACE_ORDER + ADD_NOTES)
    j.drain()

    assert [event.data for event in j.read("notes-7")] == ["ring twice", "beware of the dog"]


@pytest.mark.usefixtures("j")
def test_admin_lists_and_approves_the_open_orders() -> None:
    extend("settings.py", ADMIN_SETTINGS)
    extend("urls.py", ADMIN_URLS)

    manage("shell", "-c", PLACE_ORDER + APPROVE_IN_THE_ADMIN)

    assert {key for key in FakeProvider("api.db").deliveries() if "ship" in key} == {"ship 7", "ship 8"}


@needs_fork
def test_threads_share_a_lazy_journal_and_a_forked_child_opens_its_own(j: journal.Journal) -> None:
    manage("shell", "-c", SHARE_AND_FORK)

    assert [event.stream for event in j.read()] == ["child", "parent"]


@needs_signals
def test_command_finishes_its_running_step_on_sigterm(j: journal.Journal) -> None:
    manage("shell", "-c", PLACE_ORDER)
    terminate_during_delivery("shop/providers.py", "api")

    manage("run_orders")

    assert {effect.phase for effect in j.effects()} == {"accepted"}
    assert FakeProvider("api.db").deliveries()["reserve 7/1"] == 1


@needs_signals
@pytest.mark.usefixtures("j")
def test_command_runs_more_orders_at_once_than_the_pool_has_connections() -> None:
    extend("settings.py", "database['pool'] = {'min_size': 2}\n")
    manage("shell", "-c", f"{PLACE_ORDER}place(8, tea); place(9, tea)")
    extend("shop/providers.py", STOP_AT_THREE_PARALLEL_REQUESTS)
    edit(
        "shop/providers.py", "        return api.deliver(", "        Order.objects.count()\n        return api.deliver("
    )
    extend("shop/providers.py", "from shop.models import Order\n")

    manage("run_orders")

    assert FakeProvider("api.db").deliveries().items() >= {(f"reserve {number}/1", 1) for number in (7, 8, 9)}


@pytest.mark.parametrize(
    "base, on_import, error",
    [
        ("TestCase", "", "LazyJournal.in_memory()"),
        ("TestCase", "get_journal()", "LazyJournal.in_memory()"),
        ("SimpleTestCase", "", "DatabaseOperationForbidden"),
    ],
    ids=["TestCase", "opened on import", "SimpleTestCase"],
)
def test_careless_test_cannot_reach_the_real_journal(j: journal.Journal, base: str, on_import: str, error: str) -> None:
    manage("shell", "-c", PLACE_ORDER)
    extend("shop/tests.py", CARELESS_TEST.format(base=base) + on_import)

    assert error in manage("test", "shop.tests.Careless", status=1)
    assert list(j.effects()) == []


def test_careless_test_settles_real_orders_if_the_journal_is_opened_by_url(j: journal.Journal) -> None:
    manage("shell", "-c", PLACE_ORDER)
    extend("shop/tests.py", CARELESS_TEST.format(base="TestCase"))
    by_url = "get_journal = lambda: journal.open(os.environ['DATABASE_URL'], state=orders.reducer)"
    extend("shop/checkout.py", f"import journal, os\n{by_url}\n")

    manage("test", "shop.tests.Careless")

    assert [effect.phase for effect in j.effects()] == ["accepted"] * 3
    assert FakeProvider("api.db").deliveries() == {}

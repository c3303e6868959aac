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
from tests.support.platforms import needs_signals

pytestmark = pytest.mark.postgres

PLACE_ORDER = """
import contextlib
from django.core.management import call_command
from django.db import transaction
from shop import orders

call_command("migrate", run_syncdb=True)
orders.place(7, "ann@example.org")
"""
ROLL_BACK_ANOTHER = """
with contextlib.suppress(LookupError), transaction.atomic():
    orders.place(8, "bob@example.org")
    raise LookupError
"""
STOP_AT_THREE_PARALLEL_MAILS = """
import os, signal, threading

together = threading.Barrier(3, timeout=60)

def deliver_together(key, deliver=mailer.deliver):
    try:
        together.wait()
    finally:
        os.kill(os.getpid(), signal.SIGTERM)
    return deliver(key)

mailer.deliver = deliver_together
"""
CARELESS_TEST = """
import django.test
from shop.events import get_journal

class Careless(django.test.{base}):
    def test_mails(self):
        with mock.patch("shop.mails.mailer", FakeProvider()), mock.patch("shop.mails.Order"):
            get_journal().recover("mails", intents=mails)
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


def test_events_follow_the_order_of_the_committed_transactions(j: journal.Journal) -> None:
    manage("shell", "-c", f"{PLACE_ORDER}{ROLL_BACK_ANOTHER}orders.cancel(7)")
    j.drain()

    assert [(event.stream, event.data) for event in j.read()] == [("order-7", "placed"), ("order-7", "cancelled")]


def test_append_goes_after_an_enqueued_event(j: journal.Journal) -> None:
    event = 'f"order-{number}", "cancelled"'
    edit("shop/orders.py", f"enqueue(connection, {event}", f"append({event}")

    manage("shell", "-c", f"{PLACE_ORDER}orders.cancel(7)")
    j.drain()

    assert [event.data for event in j.read()] == ["placed", "cancelled"]


@needs_signals
def test_command_finishes_its_running_effect_on_sigterm(j: journal.Journal) -> None:
    manage("shell", "-c", PLACE_ORDER)
    terminate_during_delivery("shop/mails.py", "mailer")

    manage("send_mails")

    assert [effect.phase for effect in j.effects()] == ["accepted"]
    assert FakeProvider("mail.db").deliveries() == {"order-7/placed": 1}


@needs_signals
@pytest.mark.usefixtures("j")
def test_command_runs_more_effects_at_once_than_the_pool_has_connections() -> None:
    extend("settings.py", "database['pool'] = {'min_size': 2}\n")
    manage("shell", "-c", f"{PLACE_ORDER}orders.place(8, 'bob@example.org'); orders.place(9, 'eve@example.org')")
    extend("shop/mails.py", STOP_AT_THREE_PARALLEL_MAILS)

    manage("send_mails")

    assert FakeProvider("mail.db").deliveries() == {f"order-{number}/placed": 1 for number in (7, 8, 9)}


@pytest.mark.parametrize(
    "base, error", [("TestCase", "FileNotFoundError"), ("SimpleTestCase", "DatabaseOperationForbidden")]
)
def test_careless_test_cannot_reach_the_real_journal(j: journal.Journal, base: str, error: str) -> None:
    j.append("order-7", "placed", op_id="placed")
    extend("shop/tests.py", CARELESS_TEST.format(base=base))

    assert error in manage("test", "shop.tests.Careless", status=1)
    assert list(j.effects()) == []


def test_careless_test_settles_real_orders_if_the_journal_is_opened_by_url(j: journal.Journal) -> None:
    j.append("order-7", "placed", op_id="placed")
    extend("shop/tests.py", CARELESS_TEST.format(base="TestCase"))
    extend("shop/events.py", "import os\n_open = lambda: journal.open(os.environ['DATABASE_URL'])\n")

    manage("test", "shop.tests.Careless")

    assert [effect.phase for effect in j.effects()] == ["accepted"]
    assert FakeProvider("mail.db").deliveries() == {}

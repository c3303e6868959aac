"""The changelog's steps for moving from `App` run as printed, starting on the real version 1.0.0rc6."""

import contextlib
import os
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent
from journal.contrib import sql
from journal.errors import IdentityConflictError, StateErasedError
from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, write_files
from tests.support.interpreter import Interpreter

pytestmark = pytest.mark.needs("git history")

RESET = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (customer)"]
OLD_SERVICE = """
import os, sqlite3
from dataclasses import dataclass
from journal.testing import FakeProvider

os.chdir({directory!r})
provider = FakeProvider("provider.db")

@dataclass
class Placed:
    cents: int

@dataclass
class ReminderDue:
    pass

app = journal.App({location!r}, events=Placed | ReminderDue)

@app.effect
def send(what: str) -> str:
    return provider.deliver(what)

@app.reaction(Placed, name="charge", start="beginning")
def charge(event: journal.Committed[Placed]) -> None:
    send("Placed " + event.stream)

@app.handler
def remind(customer: str) -> None:
    app.sleep("pause", 86400)
    send("ReminderDue " + customer)

@app.read_model(lambda: sqlite3.connect("sales.db"), reset={reset!r})
def sales(db, event):
    db.execute("INSERT INTO sales VALUES (?)", [event.stream])

app.journal.append("ann", Placed(1), op_id="placed", actor="clerk", metadata=dict(via="web"))
app.recover()
"""
ERASE_CUSTOMERS = """
from journal.admin import Admin

app.journal.append("bob", Placed(1), op_id="placed")
app.recover()
for customer in ("ann", "bob"):
    Admin(app.journal).erase_stream(customer, actor="clerk", reason="asked")
app.journal.reset("bob")
app.journal.append("bob", Placed(2), op_id="returned")
app.recover()
app.close()
"""


@dataclass
class Placed:
    cents: int


@dataclass
class ReminderDue:
    pass


def run_script(library: Path, name: str, *arguments: str) -> str:
    """Run a script with the library in a directory, and return what it prints."""
    environment = os.environ | {"PYTHONPATH": str(library)}
    done = subprocess.run(
        [sys.executable, name, *arguments], env=environment, capture_output=True, text=True, check=False
    )
    return done.stdout + done.stderr


def add_sale(db: sqlite3.Connection, event: Committed) -> None:
    if isinstance(event.data, Placed):
        db.execute("INSERT INTO sales VALUES (?)", [event.stream])


def intents(event: Committed) -> Iterator[Intent]:
    what = f"{type(event.data).__name__} {event.stream}"
    yield Intent(event.effect_key("send"), lambda: FakeProvider("provider.db").deliver(what), idempotent=False)


def test_moved_service_neither_repeats_nor_loses_an_effect(
    rc6_source: Path, new_journal_location: Callable[[], str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "CHANGELOG.md")
    old, new = new_journal_location(), new_journal_location()

    with contextlib.closing(Interpreter(rc6_source)) as service:
        service.run(OLD_SERVICE.format(directory=str(tmp_path), location=old, reset=RESET))
        service.run("app.journal.append('bob', Placed(2), op_id='placed')")  # This event doesn't have its job yet.
        assert "work is unfinished" in run_script(rc6_source, "export_events.py", old)
        service.run("sleeper = remind.submit('ann', id='ann'); app.recover()")
        assert "work is unfinished" in run_script(rc6_source, "export_events.py", old)
        service.run("sleeper.cancel('moved', force=True); app.recover(); app.close()")
    assert "add --accept-repeats" in run_script(rc6_source, "export_events.py", old)
    assert not Path("events.jsonl").exists()
    assert run_script(rc6_source, "export_events.py", old, "--accept-repeats") == ""
    assert "2 events imported" in run_script(ROOT, "import_events.py", new)

    sales = sql.ReadModel("sales", lambda: sqlite3.connect("sales.db"), add_sale, reset=RESET)
    with journal.open(new, create=False, events=Placed | ReminderDue) as j:
        (imported,) = j.read("ann")
        assert (imported.data, imported.actor, imported.metadata["via"]) == (Placed(1), "clerk", "web")
        j.schedule("ann", ReminderDue(), op_id="reminder", after=timedelta(0))
        j.fire_timers()
        with j.consumer("send", intents=intents, start="beginning", concurrency=4), sales.running(j):
            assert j.append("bob", Placed(2), op_id="placed").repeated
            last = j.append("eve", Placed(3), op_id="placed")
            j.wait_for_cursor("send", last.position, timeout=60)
            j.wait_for_cursor("sales", last.position, timeout=60)

    expected = ["Placed ann", "Placed bob", "Placed eve", "ReminderDue ann"]
    assert FakeProvider("provider.db").deliveries() == dict.fromkeys(expected, 1)
    with contextlib.closing(sqlite3.connect("sales.db")) as db:
        assert db.execute("SELECT * FROM sales").fetchall() == [("ann",), ("bob",), ("eve",)]


def test_erased_events_stay_erased_after_the_move(
    rc6_source: Path, new_journal_location: Callable[[], str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "CHANGELOG.md")
    old, new = new_journal_location(), new_journal_location()
    with contextlib.closing(Interpreter(rc6_source)) as service:
        service.run(OLD_SERVICE.format(directory=str(tmp_path), location=old, reset=RESET))
        service.run(ERASE_CUSTOMERS)

    assert run_script(rc6_source, "export_events.py", old, "--accept-repeats") == ""
    assert "1 events imported" in run_script(ROOT, "import_events.py", new)
    assert "already has events" in run_script(ROOT, "import_events.py", new)  # It would erase Bob's new order.

    with journal.open(new, events=Placed | ReminderDue) as j:
        for customer in ("ann", "bob"):
            with pytest.raises(IdentityConflictError):
                j.append(customer, Placed(1), op_id="placed")
        assert [event.op_id for event in j.read()] == ["returned"]
        assert j.recover("send", intents=intents, start="beginning").ran == 0

    orders = journal.Reducer(int, lambda count, _: count + 1, int)
    with journal.open(new, events=Placed | ReminderDue, state=orders) as j:
        assert j.load("bob").state == 1
        with pytest.raises(StateErasedError):
            j.load("ann")

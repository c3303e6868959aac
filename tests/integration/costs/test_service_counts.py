"""What a live service on PostgreSQL pays for one command, its reaction with one effect, and its row in a read model."""

import contextlib
import threading
from collections import Counter
from dataclasses import dataclass
from typing import Any
from unittest import mock

import pytest

import journal
from journal.app.worker.projection_thread import ProjectionThread
from tests.support.threads import wait_until

SEATS = journal.Reducer(initial=int, apply=lambda taken, _: taken + 1, type=int)


@dataclass
class Booked:
    number: int


def book(tx: journal.Transaction, number: int) -> None:
    if tx.load(f"show-{number}") < 100:
        tx.append(f"show-{number}", Booked(number))


@pytest.fixture(autouse=True)
def no_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave out the reads that depend on the elapsed time. So the work also hangs if it waits for a poll."""
    for name in ("POLL_SECONDS", "SWEEP_SECONDS", "_OVERDUE_SECONDS"):
        monkeypatch.setattr(f"journal.app.worker.services.{name}", 3600)
    monkeypatch.setattr("journal.app.worker.projection_thread._IDLE_SECONDS", 3600)


@pytest.fixture
def read_model_waits(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """Return an event that is set while the read model waits for the signal."""
    is_waiting = threading.Event()
    wait_for_events = ProjectionThread._wait_for_events

    def wait(*arguments: Any) -> None:
        is_waiting.set()
        wait_for_events(*arguments)
        is_waiting.clear()

    monkeypatch.setattr(ProjectionThread, "_wait_for_events", wait)
    return is_waiting


def test_statements_and_commits_of_a_booking(
    postgres_server: str, postgres_url: str, counts: Counter[str], read_model_waits: threading.Event
) -> None:
    psycopg = pytest.importorskip("psycopg")
    app = journal.App(postgres_url, events=Booked, state=SEATS)
    mailed: list[int] = []
    stored: list[int] = []

    @app.effect
    def mail(number: int) -> None:
        mailed.append(number)

    @app.reaction(Booked)
    def confirm(event: journal.Committed[Booked]) -> None:
        mail(event.data.number)

    @app.read_model(lambda: contextlib.nullcontext(connection), reset=["CREATE TABLE guests (number int)"])
    def guests(db: Any, event: journal.Committed[Booked]) -> None:
        db.execute("INSERT INTO guests VALUES (%s)", [event.data.number])
        stored.append(event.data.number)

    def is_idle() -> bool:
        return read_model_waits.is_set() and not app._opener.get().executing

    def serve(number: int) -> None:
        app.journal.execute(book, number, key=str(number))
        wait_until(lambda: number in mailed and number in stored and is_idle())

    # The tables are temporary, because other tests share the database.
    connection = psycopg.connect(postgres_server, options="-c search_path=pg_temp")
    with connection, contextlib.closing(app), app.worker():
        wait_until(is_idle)
        serve(0)
        serve(1)
        counts.clear()
        bookings = range(2, 12)
        with mock.patch.object(psycopg.Cursor, "execute", autospec=True, side_effect=psycopg.Cursor.execute) as execute:
            for number in bookings:
                serve(number)

        # Threads can share a round trip or a commit, which only lowers the counts.
        assert counts["commits"] <= 7 * len(bookings)
        reads = counts["trips"] - counts["commits"]
        assert round(reads / len(bookings)) <= 8
        assert execute.call_count == 3 * len(bookings)  # in the read model's transaction

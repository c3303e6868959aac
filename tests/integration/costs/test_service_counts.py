"""What a live service on PostgreSQL pays for one command, its reaction with one effect, and its row in a read model.

Threads that overlap by chance share a round trip or a commit. To get exact counts, the test runs the parts of a unit
one after another, and decides whether a write that may wait for another commit does so.
"""

import contextlib
import queue
from collections import Counter
from dataclasses import dataclass
from typing import Any
from unittest import mock

import pytest

import journal
from journal._runtime.handle import import_postgres
from journal.app._engine.services import read_models
from journal.app.worker import dispatcher
from journal.app.worker.projection_thread import ProjectionThread
from tests.support.threads import TIMEOUT_SECONDS, wait_until

SEATS = journal.Reducer(initial=int, apply=lambda taken, _: taken + 1, type=int)
NEVER_SECONDS = 3600
WARM_UP = range(3)
MEASURED = range(3, 8)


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
        monkeypatch.setattr(f"journal.app.worker.services.{name}", NEVER_SECONDS)
    monkeypatch.setattr("journal.app.worker.projection_thread._IDLE_SECONDS", NEVER_SECONDS)


class ReadModelTurns:
    """Holds back a read model that has had a signal, until it is given a turn."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.is_waiting = False
        self._turns: queue.Queue[None] = queue.Queue()
        wait_for_events = ProjectionThread._wait_for_events

        def wait(thread: ProjectionThread, projection: Any) -> None:
            self.is_waiting = True
            wait_for_events(thread, projection)
            if not thread._stopping.is_set():
                self._turns.get(timeout=TIMEOUT_SECONDS)
            self.is_waiting = False

        monkeypatch.setattr(ProjectionThread, "_wait_for_events", wait)

    def give(self) -> None:
        self._turns.put(None)


@pytest.mark.parametrize("has_separate_worker", [False, True], ids=["same handle", "separate worker"])
@pytest.mark.parametrize(
    "completion_seconds, commits",
    [pytest.param(NEVER_SECONDS, 4, id="back to back"), pytest.param(0, 5, id="with pauses")],
)
def test_statements_and_commits_of_a_booking(
    postgres_server: str,
    postgres_url: str,
    counts: Counter[str],
    monkeypatch: pytest.MonkeyPatch,
    *,
    has_separate_worker: bool,
    completion_seconds: int,
    commits: int,
) -> None:
    """The commits are the command, the relay's claim, the intent, and the outcome with the read model's cursor.

    The job's completion joins the next claim, unless that comes after a pause.
    """
    psycopg = pytest.importorskip("psycopg")
    monkeypatch.setattr(read_models, "LINGER_SECONDS", NEVER_SECONDS)
    monkeypatch.setattr(dispatcher, "LINGER_SECONDS", completion_seconds)
    listener = import_postgres("listener")
    wait_for_notice = mock.Mock(side_effect=listener.wait_for_notice)
    monkeypatch.setattr(listener, "wait_for_notice", wait_for_notice)
    read_model = ReadModelTurns(monkeypatch)
    app = journal.App(postgres_url, events=Booked, state=SEATS)
    mailed: list[int] = []
    stored: list[int] = []

    def is_cursor_lingering() -> bool:
        return any(waiter.linger_seconds for waiter in app.journal._handle.group._queue)

    @app.effect
    def mail(number: int) -> None:
        read_model.give()
        wait_until(lambda: number in stored and (is_cursor_lingering() or read_model.is_waiting))
        mailed.append(number)

    @app.reaction(Booked)
    def confirm(event: journal.Committed[Booked]) -> None:
        mail(event.data.number)

    @app.read_model(lambda: contextlib.nullcontext(connection), reset=["CREATE TABLE guests (number int)"])
    def guests(db: Any, event: journal.Committed[Booked]) -> None:
        db.execute("INSERT INTO guests VALUES (%s)", [event.data.number])
        stored.append(event.data.number)

    def is_idle() -> bool:
        worker: Any = next(iter(app._opener.workers))
        is_completion_lingering = completion_seconds > 0 and bool(worker._lingering)
        has_job_ended = is_completion_lingering or not app._opener.get().executing
        return has_job_ended and read_model.is_waiting

    def serve(numbers: range) -> None:
        for number in numbers:
            commands.execute(book, number, key=str(number))
            wait_until(lambda: len(mailed) > number and is_idle())  # noqa: B023 - called at once

    with contextlib.ExitStack() as stack:
        # The tables are temporary, because other tests share the database.
        connection = stack.enter_context(psycopg.connect(postgres_server, options="-c search_path=pg_temp"))
        stack.callback(app.close)
        commands = app.journal
        if has_separate_worker:
            commands = stack.enter_context(journal.open(postgres_url, events=Booked, state=SEATS))
        stack.enter_context(app.worker())
        wait_until(lambda: wait_for_notice.called and is_idle())
        serve(WARM_UP)

        counts.clear()
        with mock.patch.object(psycopg.Cursor, "execute", autospec=True, side_effect=psycopg.Cursor.execute) as execute:
            serve(MEASURED)
        per_unit = {
            "commits": counts["commits"] / len(MEASURED),
            "reads": (counts["trips"] - counts["commits"]) / len(MEASURED),
            "statements in the read model's transaction": execute.call_count / len(MEASURED),
        }

    assert per_unit == {"commits": commits, "reads": 3, "statements in the read model's transaction": 3}
    assert mailed == stored == [*WARM_UP, *MEASURED]

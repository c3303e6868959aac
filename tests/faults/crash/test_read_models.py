"""Kill a worker around each statement of a read model's later transactions, and around each save of its cursor."""

import contextlib
import itertools
import threading
from dataclasses import dataclass
from typing import Any

import psycopg
import pytest

from journal import App, Committed
from journal._runtime.group_commit import GroupCommit
from journal.app.read_models import ReadModel
from tests.faults.crash.support.injection import CrashInjector, around
from tests.support import postgres
from tests.support.processes import KILLED, Processes
from tests.support.threads import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.postgres]


@dataclass
class Sold:
    cents: int


class ReadModelInjector(CrashInjector):
    """Counts only the points in the read model's thread, which come in the same order in each run."""

    last_point = ""

    def reach(self, point: str) -> None:
        if threading.current_thread().name == "journal-read-model":
            super().reach(point)
            self.last_point = point


def open_shop(url: str, server: str) -> tuple[App, ReadModel]:
    app = App(url, events=Sold)
    options = f"-c search_path={url.rpartition('=')[2]}"

    @app.reaction(Sold)  # With a reaction, the cursor waits for another commit.
    def thank(event: Committed[Sold]) -> None: ...

    @app.read_model(lambda: psycopg.connect(server, options=options), reset=["CREATE TABLE sales (cents int)"])
    def sales(db: Any, event: Committed[Sold]) -> None:
        db.execute("INSERT INTO sales VALUES (%s)", [event.data.cents])

    return app, sales


def sell(app: App, cents: int) -> None:
    position = app.journal.append("till", Sold(cents), op_id=str(cents)).position
    wait_until(lambda: app.journal.cursor("sales") >= position)


def sell_and_crash(url: str, server: str, crash_at: int) -> None:
    injector = ReadModelInjector(crash_at)
    around(psycopg.Cursor, "execute", injector, lambda *_, **__: "statement")
    around(psycopg.Transaction, "__exit__", injector, lambda *_: "end of the transaction")
    around(GroupCommit, "commit", injector, lambda *_: "save")
    around(GroupCommit, "_take", injector, lambda *_: "end of the wait")
    app, sales = open_shop(url, server)
    with contextlib.closing(app), app.worker(handlers=[sales]):
        sell(app, 2 * crash_at - 1)
        wait_until(lambda: injector.last_point == "after save")  # The cursor is visible before its save returns.
        with injector.armed():
            sell(app, 2 * crash_at)


def test_kill_loses_and_repeats_no_event(processes: Processes, postgres_url: str, postgres_server: str) -> None:
    app, _ = open_shop(postgres_url, postgres_server)
    with contextlib.closing(app):
        app.recover()
        for crash_at in itertools.count(1):
            child = processes.start(sell_and_crash, postgres_url, postgres_server, crash_at)
            if child.wait() != KILLED:
                child.value()
                break
            [(scanned,)] = postgres.sql(postgres_url, "SELECT scanned FROM journal_read_models")
            assert app.journal.cursor("sales") <= scanned

            app.recover()

            rows = postgres.sql(postgres_url, "SELECT cents FROM sales ORDER BY cents")
            assert [cents for (cents,) in rows] == list(range(1, 2 * crash_at + 1))
            assert app.journal.cursor("sales") >= list(app.journal.read("till"))[-1].position
    assert crash_at > 10

"""`sql.ReadModel` in several processes, which are killed or replaced by a new release."""

import contextlib
import itertools
import sqlite3
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest

import journal
from journal import Committed
from journal._base.support import databases
from journal._engine.runtime.group_commit import GroupCommit
from journal.contrib import sql
from tests.faults.crash.support.injection import CrashInjector, around
from tests.support.processes import KILLED, Process, Processes, receive_from_parent, send_to_parent
from tests.support.read_models import catch_up, running

pytestmark = pytest.mark.slow

RESET = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (version int, position bigint)"]


@dataclass
class Shop:
    """A journal on LMDB with tables in SQLite, or both on PostgreSQL."""

    location: str
    server: str | None = None

    def connect(self) -> Any:
        if self.server is None:
            return sqlite3.connect(f"{self.location}.db", timeout=60)
        return psycopg.connect(self.server, options=f"-c search_path={self.location.rpartition('=')[2]}")

    def model(self, version: int) -> sql.ReadModel:
        def apply(db: Any, event: Committed) -> None:
            db.execute(f"INSERT INTO sales VALUES ({version}, {event.position})")

        return sql.ReadModel("sales", self.connect, apply, reset=RESET, version=version)

    def rows(self, table: str = "sales") -> list[tuple[int, int]]:
        with contextlib.closing(self.connect()) as db:
            return sorted(db.execute(f"SELECT version, position FROM {table}"))


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Shop:
    if request.param == "lmdb":
        return Shop(str(tmp_path / "shop"))
    return Shop(request.getfixturevalue("postgres_url"), request.getfixturevalue("postgres_server"))


class ProjectionInjector(CrashInjector):
    """Counts the end of each step in the projection's thread. These points have the same order in each run."""

    def reach(self, point: str) -> None:
        if threading.current_thread().name == "journal-consumer" and point.startswith("after"):
            super().reach(point)


def install_injector(crash_at: int) -> CrashInjector:
    injector = ProjectionInjector(crash_at)
    around(databases._Sqlite, "execute", injector, lambda *_, **__: "statement")
    around(databases._Psycopg, "execute", injector, lambda *_, **__: "statement")
    around(psycopg.Transaction, "__exit__", injector, lambda *_: "commit")
    around(GroupCommit, "commit", injector, lambda *_: "change of the cursor")
    return injector


def deploy_and_crash(shop: Shop, version: int, crash_at: int) -> None:
    injector = install_injector(crash_at)
    with journal.open(shop.location, create=True) as j, injector.armed():
        catch_up(shop.model(version), j)


def test_kill_during_a_reset_or_a_page_loses_and_repeats_no_event(processes: Processes, shop: Shop) -> None:
    with journal.open(shop.location, create=True) as j:
        positions = [event.position for event in j.append_all("till", [("a", 1), ("b", 2)])]
        catch_up(shop.model(1), j)
        for crash_at in itertools.count(1):
            version = crash_at + 1
            child = processes.start(deploy_and_crash, shop, version, crash_at)
            if child.wait() != KILLED:
                child.value()
                break
            [(built, checkpoint)] = shop.rows("journal_projections")
            assert shop.rows() == [(built, position) for position in positions if position <= checkpoint]
            assert j.cursor("sales") <= checkpoint

            catch_up(shop.model(version), j)

            assert shop.rows() == [(version, position) for position in positions]
    assert crash_at > 25


def continue_and_crash(shop: Shop, crash_at: int) -> None:
    injector = install_injector(crash_at)
    with journal.open(shop.location, create=True) as j, running(shop.model(1), j):
        j.wait_for_cursor("sales", j.append("till", 1, op_id=f"first-{crash_at}").position)
        with injector.armed():
            j.wait_for_cursor("sales", j.append("till", 1, op_id=f"second-{crash_at}").position)


def test_kill_loses_and_repeats_no_event(processes: Processes, shop: Shop) -> None:
    """Here the read model is already running, and its table has rows."""
    with journal.open(shop.location, create=True) as j:
        for crash_at in itertools.count(1):
            child = processes.start(continue_and_crash, shop, crash_at)
            if child.wait() != KILLED:
                child.value()
                break
            [(_, checkpoint)] = shop.rows("journal_projections")
            assert j.cursor("sales") <= checkpoint

            catch_up(shop.model(1), j)

            assert shop.rows() == [(1, event.position) for event in j.read()]
    assert crash_at > 3


def serve(shop: Shop, version: int) -> None:
    with journal.open(shop.location, create=True) as j, shop.model(version).running(j):
        send_to_parent("started")
        receive_from_parent()


def test_new_version_takes_the_projection_from_old_processes_that_keep_running(
    processes: Processes, shop: Shop
) -> None:
    def start(count: int, version: int) -> list[Process[None]]:
        children = [processes.start(serve, shop, version) for _ in range(count)]
        assert [child.receive() for child in children] == ["started"] * count
        return children

    def sell_and_check(op_id: str, version: int) -> None:
        j.wait_for_cursor("sales", j.append("till", 1, op_id=op_id).position)
        assert shop.rows() == [(version, event.position) for event in j.read()]

    with journal.open(shop.location, create=True) as j:
        old = start(2, version=1)
        sell_and_check("before", version=1)

        (new,) = start(1, version=2)
        sell_and_check("during", version=2)

        start(1, version=2)
        new.kill()
        sell_and_check("after a kill", version=2)

        for child in old:
            child.send("stop")
            child.value()

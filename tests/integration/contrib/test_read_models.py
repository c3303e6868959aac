"""Read models through each database library. Django's tests are in `test_django.py`."""

import asyncio
import contextlib
import itertools
import os
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg_pool import ConnectionPool
from sqlalchemy import Column, Integer, MetaData, NullPool, Table, create_engine, insert, select, text
from sqlalchemy.event import listens_for
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, scoped_session, sessionmaker

from journal import App, Committed, Retry
from journal.errors import InvalidOperationError
from tests.support import postgres
from tests.support.platforms import needs_signals
from tests.support.threads import wait_until

STATEMENTS = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents INTEGER, note TEXT DEFAULT '5% :off')"]
QUICK = Retry(initial=0.01)
PROGRAM = """
import sqlite3, journal

app = journal.App("shop.journal")

@app.read_model(lambda: sqlite3.connect("db"), reset=["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents)"])
def sales(db, event):
    db.execute("INSERT INTO sales VALUES (?)", (event.data,))
"""


class Model(DeclarativeBase):
    pass


class Sale(Model):
    __tablename__ = "sales"
    id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int]


class Database:
    def __init__(self, url: str, **options: Any) -> None:
        self.engine = create_engine(url, connect_args=options, poolclass=NullPool)
        self.async_engine = create_async_engine(
            url.replace("sqlite:", "sqlite+aiosqlite:"), connect_args=options, poolclass=NullPool
        )
        self.options = options

    def rows(self) -> list[int]:
        with self.engine.connect() as db:
            return sorted(db.scalars(select(Sale.cents)))


@pytest.fixture
def app() -> Iterator[App]:
    with contextlib.closing(App(":memory:")) as app:
        yield app


@pytest.fixture
def on_sqlite(tmp_path: Path) -> Database:
    return Database(f"sqlite:///{tmp_path / 'db'}")


@pytest.fixture
def on_postgres(postgres_server: str, postgres_url: str) -> Database:
    schema = postgres_url.rpartition("=")[2]
    postgres.sql(postgres_url, f"CREATE SCHEMA {schema}")
    return Database(
        "postgresql+psycopg://",
        **psycopg.conninfo.conninfo_to_dict(postgres_server),
        options=f"-c search_path={schema}",
    )


def add_with_sql(db: Any, cents: int) -> Any:
    return db.execute(f"INSERT INTO sales (cents) VALUES ({cents})")


def add_with_core(db: Any, cents: int) -> Any:
    return db.execute(insert(Sale).values(cents=cents).inline())


def add_with_orm(db: Any, cents: int) -> None:
    db.add(Sale(cents=cents))


def used_session(database: Database) -> Any:
    session = sessionmaker(database.engine)()
    session.execute(select(1))
    return session


def scoped(database: Database) -> Any:
    return scoped_session(sessionmaker(database.engine))


def async_scoped(database: Database) -> Any:
    return async_scoped_session(async_sessionmaker(database.async_engine), asyncio.current_task)


CLIENTS: dict[str, Any] = {
    "sqlite3": (lambda each: sqlite3.connect(each.engine.url.database), add_with_sql, STATEMENTS),
    "psycopg": (lambda each: psycopg.connect(**each.options), add_with_sql, STATEMENTS),
    "async-psycopg": (lambda each: psycopg.AsyncConnection.connect(**each.options), add_with_sql, STATEMENTS),
    "connect": (lambda each: each.engine.connect(), add_with_core, STATEMENTS),
    "begin": (lambda each: each.engine.begin(), add_with_core, [Sale.__table__]),
    "session": (lambda each: sessionmaker(each.engine)(), add_with_orm, [Sale]),
    "scoped": (scoped, add_with_orm, [Sale]),
    "async-scoped": (async_scoped, add_with_orm, [Sale]),
    "used-session": (used_session, add_with_orm, [Sale]),
    "async-connect": (lambda each: each.async_engine.connect(), add_with_core, [Sale]),
    "async-session": (lambda each: async_sessionmaker(each.async_engine)(), add_with_orm, [Sale]),
}


def check_client(app: App, database: Database, client: str) -> None:
    connect, add, reset = CLIENTS[client]
    failures = [asyncio.CancelledError()]
    errors: list[BaseException] = []
    app.on_error(lambda error, job: errors.append(error))

    def apply(db: Any, event: Committed) -> Any:
        if event.data == 2 and failures:
            raise failures.pop()
        return add(db, event.data)

    async def apply_async(db: Any, event: Committed) -> None:
        if awaitable := apply(db, event):
            await awaitable

    declare = app.read_model(partial(connect, database), reset=reset, retry=QUICK)
    sales = declare(apply_async if client.startswith("async") else apply)

    async def serve() -> None:
        async with app.lifespan(), app.lifespan():
            await sales.wait_async()
            await app.journal_async.append_all("till", [("a", 1), ("b", 2)])
            await sales.wait_async()
            assert await asyncio.to_thread(database.rows) == [1, 2]
            await sales.rebuild_async()
            with pytest.raises(RuntimeError, match="wait_async"):
                sales.wait()

    asyncio.run(serve())
    app.journal.append("till", 3, op_id="c")
    app.recover()
    assert database.rows() == [1, 2, 3]
    assert [type(error).__name__ for error in errors] == ["CancelledError"]


@pytest.mark.parametrize("client", [name for name in CLIENTS if "psycopg" not in name])
def test_each_event_counts_once_on_sqlite(app: App, on_sqlite: Database, client: str) -> None:
    check_client(app, on_sqlite, client)


@pytest.mark.parametrize("client", [name for name in CLIENTS if name != "sqlite3"])
def test_each_event_counts_once_on_postgres(empty_postgres_journal: str, on_postgres: Database, client: str) -> None:
    with contextlib.closing(App(empty_postgres_journal)) as app:
        check_client(app, on_postgres, client)


def break_a_later_transaction(app: App, database: Database, client: str, statement: str) -> Any:
    """Declare a read model that runs a statement once, after it has stored the event 2, and ignores its error."""
    connect, add, reset = CLIENTS[client]
    statements = [statement if add is add_with_sql else text(statement)]

    def apply(db: Any, event: Committed) -> None:
        (add_with_sql if add is add_with_sql else add_with_core)(db, event.data)
        if event.data == 2 and statements:
            with contextlib.suppress(psycopg.Error, DBAPIError):
                db.execute(statements.pop())

    async def apply_async(db: Any, event: Committed) -> None:
        await (add_with_sql if add is add_with_sql else add_with_core)(db, event.data)
        if event.data == 2 and statements:
            with contextlib.suppress(psycopg.Error, DBAPIError):
                await db.execute(statements.pop())

    declare = app.read_model(partial(connect, database), reset=reset, name="sales", retry=QUICK)
    return declare(apply_async if client.startswith("async") else apply)


BREAKABLE = ["psycopg", "async-psycopg", "begin", "session", "async-connect", "async-session"]


@pytest.mark.parametrize(
    "client, statement",
    [
        *itertools.product(BREAKABLE, ["ROLLBACK AND CHAIN", "SELECT 1 / 0"]),
        ("connect", "ROLLBACK TO sa_savepoint_1"),  # This keeps the transaction's ID.
    ],
)
def test_event_is_applied_again_after_a_rollback_or_an_ignored_error(
    app: App, on_postgres: Database, client: str, statement: str
) -> None:
    sales = break_a_later_transaction(app, on_postgres, client, statement)
    errors: list[BaseException] = []
    app.on_error(lambda error, job: errors.append(error))

    with app.worker():
        for cents in (1, 2):
            sales.wait(app.journal.append("till", cents, op_id=str(cents)).position)

    assert (on_postgres.rows(), len(errors)) == ([1, 2], 1)


@pytest.mark.parametrize("client", BREAKABLE)
def test_commit_in_a_later_transaction_stops_the_read_model(app: App, on_postgres: Database, client: str) -> None:
    sales = break_a_later_transaction(app, on_postgres, client, "COMMIT AND CHAIN")
    errors: list[BaseException] = []
    app.on_error(lambda error, job: errors.append(error))

    with app.worker():
        sales.wait(app.journal.append("till", 1, op_id="a").position)
        app.journal.append("till", 2, op_id="b")
        wait_until(lambda: len(errors) > 1)

    assert "may have events after its checkpoint" in str(errors[1])
    assert on_postgres.rows() == [1, 2]


@pytest.mark.parametrize("client", ["psycopg", "begin", "async-session"])
@pytest.mark.parametrize(
    "change",
    ["DROP TABLE journal_read_models", "DELETE FROM journal_read_models", "UPDATE journal_read_models SET version = 0"],
)
def test_running_worker_refills_the_tables_after_their_checkpoint_is_lost(
    app: App, on_postgres: Database, client: str, change: str
) -> None:
    sales = break_a_later_transaction(app, on_postgres, client, "SELECT 1")
    errors: list[BaseException] = []
    app.on_error(lambda error, job: errors.append(error))

    with app.worker():
        sales.wait(app.journal.append("till", 1, op_id="a").position)
        with on_postgres.engine.begin() as db:
            db.execute(text(change))
            add_with_core(db, 99)
        sales.wait(app.journal.append("till", 2, op_id="b").position)

    assert (on_postgres.rows(), errors) == ([1, 2], [])


@pytest.mark.parametrize(
    "change, problem",
    [
        ("journal = 'other'", "another journal"),
        ("version = 2", "version 2"),
        ("unfinished = 1", "after its checkpoint"),
    ],
)
def test_running_worker_refuses_a_checkpoint_that_has_become_unusable(
    app: App, on_postgres: Database, change: str, problem: str
) -> None:
    sales = break_a_later_transaction(app, on_postgres, "psycopg", "SELECT 1")
    errors: list[BaseException] = []
    app.on_error(lambda error, job: errors.append(error))

    with app.worker():
        sales.wait(app.journal.append("till", 1, op_id="a").position)
        with on_postgres.engine.begin() as db:
            db.execute(text(f"UPDATE journal_read_models SET {change}"))
        app.journal.append("till", 2, op_id="b")
        wait_until(lambda: errors)

    assert problem in str(errors[0])
    assert on_postgres.rows() == [1]


def test_worker_of_a_test_stops_once_a_real_journal_uses_its_database(app: App, on_postgres: Database) -> None:
    sales = break_a_later_transaction(app, on_postgres, "psycopg", "SELECT 1")
    errors: list[BaseException] = []
    app.on_error(lambda error, job: errors.append(error))

    with app.override(":memory:"):
        sales.rebuild()
        with app.worker():
            sales.wait(app.journal.append("till", 1, op_id="a").position)
            with on_postgres.engine.begin() as db:
                db.execute(text("INSERT INTO journal_read_models VALUES ('other', 'real', 1, 0, 0, 0)"))
            app.journal.append("till", 2, op_id="b")
            wait_until(lambda: errors)

    assert "real journal" in str(errors[0])


def test_frozen_worker_loses_its_lock(app: App, on_postgres: Database) -> None:
    limits: list[str] = []
    may_continue = threading.Event()

    @app.read_model(lambda: psycopg.connect(**on_postgres.options), reset=STATEMENTS)
    def sales(db: Any, event: Committed) -> None:
        add_with_sql(db, event.data)
        if not limits:
            limits.extend(db.execute("SHOW idle_in_transaction_session_timeout").fetchone())
            db.execute("SET LOCAL idle_in_transaction_session_timeout = 50")
            may_continue.wait()

    with app.worker(), app.worker():
        sales.wait(app.journal.append("till", 1, op_id="a").position)
        may_continue.set()
    assert (limits, on_postgres.rows()) == (["30s"], [1])


@pytest.mark.parametrize("option, limit", [(0, "30s"), (60_000, "1min")])
def test_each_transaction_has_a_limit_of_the_idle_time(
    app: App, on_postgres: Database, option: int, limit: str
) -> None:
    options = f"{on_postgres.options['options']} -c idle_in_transaction_session_timeout={option}"
    limits: list[str] = []

    @app.read_model(lambda: psycopg.connect(**on_postgres.options | {"options": options}), reset=STATEMENTS)
    def sales(db: Any, event: Committed) -> None:
        limits.extend(db.execute("SHOW idle_in_transaction_session_timeout").fetchone())

    with app.worker():
        for op_id in "ab":
            sales.wait(app.journal.append("till", 1, op_id=op_id).position)

    assert limits == [limit, limit]


@needs_signals
def test_commands_rebuild_and_run_a_read_model(on_sqlite: Database, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "journal"]
    run = partial(subprocess.run, cwd=tmp_path, capture_output=True, text=True)
    with contextlib.closing(App(tmp_path / "shop.journal")) as app:
        app.journal.append("till", 1, op_id="a")
        assert "it has ['sales']" in run([*command, "rebuild", "shop:app", "sails"]).stderr
        assert "rebuilt read model 'sales'" in run([*command, "rebuild", "shop:app", "sales"]).stdout
        run([*command, "rebuild", "shop:app", "sales"], env=os.environ | {"JOURNAL_LOG": "operator.log"})
        assert "read_model_reset" in (tmp_path / "operator.log").read_text()
        assert on_sqlite.rows() == [1]
        with subprocess.Popen([*command, "worker", "shop:app", "--handler", "sales"], cwd=tmp_path) as worker:
            try:
                app.journal.append("till", 2, op_id="b")
                wait_until(lambda: on_sqlite.rows() == [1, 2])
            finally:
                worker.terminate()


def test_connection_returns_to_its_pool(app: App, on_postgres: Database) -> None:
    with ConnectionPool(kwargs=on_postgres.options, min_size=1, open=True) as pool:
        declare = app.read_model(pool.connection, reset=STATEMENTS, name="sales")
        declare(lambda db, event: add_with_sql(db, event.data))
        for cents in (1, 2):
            app.journal.append("till", cents, op_id=str(cents))
            app.recover()
        assert pool.get_stats()["connections_num"] == 1
    assert on_postgres.rows() == [1, 2]


def test_rebuild_command_names_the_failing_event(on_sqlite: Database, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(PROGRAM)
    with contextlib.closing(App(tmp_path / "shop.journal")) as app:
        app.journal.append("till", {"not": "a number"}, op_id="a")
    command = [sys.executable, "-m", "journal", "rebuild", "shop:app", "sales"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    (line,) = result.stderr.splitlines()
    assert result.returncode == 2
    assert "event 'a' of stream 'till'" in line


def check_migration(database: Database, client: str, location: Any) -> None:
    table = Table("sales", MetaData(), Column("cents", Integer))

    def apply(db: Any, event: Committed) -> Any:
        return db.execute(table.insert().values(cents=event.data))

    async def apply_async(db: Any, event: Committed) -> None:
        await apply(db, event)

    def deploy(version: int, *statements: str) -> contextlib.closing[App]:
        app = App(location)
        connect = partial(CLIENTS[client][0], database)
        declare = app.read_model(
            connect, reset=[*statements, table], name="sales", version=version, past_compacted=["click"]
        )
        declare(apply_async if client.startswith("async") else apply)
        return contextlib.closing(app)

    with deploy(1) as app:
        app.journal.compact("click", app.journal.append("click", 0, op_id="a").position)
        last = app.journal.append("till", 1, op_id="a").position
        assert list(app.check()) == []
        app.recover()

    table = Table("sales", MetaData(), Column("cents", Integer), Column("Tax", Integer))
    with deploy(2) as app:
        assert "migrate the table" in next(app.check()).problem
        with pytest.raises(ValueError, match=r"'sales'.*Tax.*migrate"):
            app.recover()
        assert app.journal.cursor("sales") == last
    with deploy(2, "DELETE FROM sales") as app, pytest.raises(ValueError, match="migrate"):
        app.recover()
    assert database.rows() == [1]

    with deploy(2, "DROP TABLE sales") as app:
        assert list(app.check()) == []
        app.recover()
    assert database.rows() == [1]


@pytest.mark.parametrize("client", ["connect", "async-session"])
def test_table_that_lacks_a_column_keeps_its_rows_on_sqlite(on_sqlite: Database, tmp_path: Path, client: str) -> None:
    check_migration(on_sqlite, client, tmp_path / "journal")


@pytest.mark.parametrize("client", ["session", "async-connect"])
def test_table_that_lacks_a_column_keeps_its_rows_on_postgres(
    empty_postgres_journal: str, on_postgres: Database, client: str
) -> None:
    check_migration(on_postgres, client, empty_postgres_journal)


def test_checkpoint_table_that_cannot_be_created_is_named(app: App, postgres_server: str) -> None:
    connect = partial(psycopg.connect, postgres_server, options="-c search_path=missing")
    sales = app.read_model(connect, reset=STATEMENTS, name="sales")(lambda db, event: None)
    with pytest.raises(ValueError, match="journal_read_models is missing"):
        sales.rebuild()


def test_changes_of_a_flush_listener_are_stored_for_each_event(app: App, on_sqlite: Database) -> None:
    sessions = sessionmaker(on_sqlite.engine)

    @listens_for(sessions, "after_flush_postexec")
    def add_fee(db: Any, context: object) -> None:
        if fee := db.info.pop("fee", None):
            db.add(Sale(cents=fee))

    @app.read_model(sessions, reset=[Sale])
    def sales(db: Any, event: Committed) -> None:
        db.add(Sale(cents=event.data))
        db.info["fee"] = 9

    app.journal.append_all("till", [("a", 1), ("b", 2)])
    app.recover()
    assert on_sqlite.rows() == [1, 2, 9, 9]


@pytest.mark.parametrize("form", ["itself", "returned", "yielded"])
def test_scoped_session_of_the_caller_is_left_alone(app: App, on_postgres: Database, form: str) -> None:
    session = scoped(on_postgres)
    connect = {"itself": session, "returned": lambda: session, "yielded": lambda: contextlib.nullcontext(session)}[form]

    @app.read_model(connect, reset=[Sale])
    def sales(db: Any, event: Committed) -> None:
        session.add(Sale(cents=event.data))  # Like `Sale.query`, this does not mention `db`.

    Model.metadata.create_all(on_postgres.engine)
    app.journal.append("till", 1, op_id="a")
    with session():
        session.add(Sale(cents=99))
        session.flush()
        for call in (app.recover, sales.wait, app.check, sales.rebuild):
            call()
            assert on_postgres.rows() == [1]
        session.commit()
    assert on_postgres.rows() == [1, 99]


@pytest.mark.parametrize("is_returned", [False, True])
def test_async_scoped_session_of_the_caller_is_left_alone(app: App, on_sqlite: Database, is_returned: bool) -> None:
    session = async_scoped(on_sqlite)

    @app.read_model((lambda: session) if is_returned else session, reset=[Sale])
    async def sales(db: Any, event: Committed) -> None:
        session.add(Sale(cents=event.data))

    async def request() -> None:
        async with session():
            session.add(Sale(cents=99))
            for call in (app.recover_async, sales.wait_async, sales.rebuild_async):
                await call()
                assert on_sqlite.rows() == [1]
            await session.commit()

    app.journal.append("till", 1, op_id="a")
    asyncio.run(request())
    assert on_sqlite.rows() == [1, 99]


def test_transaction_to_which_a_scoped_session_is_bound_stays_open(app: App, on_postgres: Database) -> None:
    with on_postgres.engine.begin() as connection:
        declare = app.read_model(scoped_session(sessionmaker(connection)), reset=[Sale], name="sales")
        declare(lambda db, event: add_with_orm(db, event.data))
        app.journal.append("till", 1, op_id="a")
        app.recover()
        app.recover()  # This finds nothing to do, and rolls back its own work.
    assert on_postgres.rows() == [1]


def test_higher_async_version_deletes_nothing_if_an_event_is_unreadable(tmp_path: Path) -> None:
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/db", poolclass=NullPool)
    reset = ["DROP TABLE IF EXISTS seen", "CREATE TABLE seen (id)"]

    async def seen(db: Any, event: Committed) -> None:
        await db.exec_driver_sql("INSERT INTO seen VALUES (?)", (event.op_id,))

    with contextlib.closing(App(tmp_path / "journal")) as app:
        app.journal.append("till", 1, op_id="number")
        app.journal.append("till", "one", op_id="text")
        app.read_model(engine.connect, reset=reset)(seen).rebuild()

    with contextlib.closing(App(tmp_path / "journal", events=int)) as app:
        app.read_model(engine.connect, reset=reset, version=2)(seen)
        with pytest.raises(InvalidOperationError, match="'seen' is unchanged"):
            asyncio.run(app.recover_async())

    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as db:
        assert db.execute("SELECT id FROM seen").fetchall() == [("number",), ("text",)]

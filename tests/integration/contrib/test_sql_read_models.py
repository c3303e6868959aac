"""`sql.ReadModel` through each database library. Django's tests are in `test_sql_read_models_django.py`."""

import asyncio
import contextlib
import inspect
import sqlite3
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import Column, ForeignKey, Integer, MetaData, NullPool, Table, create_engine, insert, select, text
from sqlalchemy.event import listens_for
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship, scoped_session, sessionmaker

import journal
from journal import Committed, Journal
from journal.contrib import sql
from tests.integration.docs.pages import ROOT, read_blocks
from tests.support import carts, postgres
from tests.support.async_adapter import AsyncFacade
from tests.support.read_models import catch_up, rebuild, running, wait_for_error
from tests.support.threads import BlockingStub

STATEMENTS = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents INTEGER, note TEXT DEFAULT '5% :off')"]


class Model(DeclarativeBase):
    pass


class Sale(Model):
    __tablename__ = "sales"
    id: Mapped[int] = mapped_column(primary_key=True)
    cents: Mapped[int]


class Cart(Model):
    __tablename__ = "shop_cart"
    id: Mapped[str] = mapped_column(primary_key=True)
    total: Mapped[int]
    items: Mapped[list["Item"]] = relationship(back_populates="cart", cascade="all")


class Item(Model):
    __tablename__ = "shop_item"
    id: Mapped[str] = mapped_column(primary_key=True)
    cart_id: Mapped[str] = mapped_column(ForeignKey("shop_cart.id"))
    cents: Mapped[int]
    cart: Mapped[Cart] = relationship(back_populates="items")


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


def asyncpg_session(database: Database) -> Any:
    options = {name: database.options.get(name) for name in ("host", "port", "user", "password")}
    options["database"] = database.options["dbname"]
    options["server_settings"] = {"search_path": database.options["options"].rpartition("=")[2]}
    return async_sessionmaker(create_async_engine("postgresql+asyncpg://", connect_args=options, poolclass=NullPool))()


CLIENTS: dict[str, Any] = {
    "sqlite3": (lambda each: sqlite3.connect(each.engine.url.database), add_with_sql, STATEMENTS),
    "psycopg": (lambda each: psycopg.connect(**each.options), add_with_sql, STATEMENTS),
    "psycopg-autocommit": (
        lambda each: psycopg.connect(**each.options, autocommit=True, row_factory=dict_row),
        add_with_sql,
        STATEMENTS,
    ),
    "async-psycopg": (lambda each: psycopg.AsyncConnection.connect(**each.options), add_with_sql, STATEMENTS),
    "connect": (lambda each: each.engine.connect(), add_with_core, STATEMENTS),
    "begin": (lambda each: each.engine.begin(), add_with_core, [Sale.__table__]),
    "session": (lambda each: sessionmaker(each.engine)(), add_with_orm, [Sale]),
    "scoped": (scoped, add_with_orm, [Sale]),
    "async-scoped": (async_scoped, add_with_orm, [Sale]),
    "used-session": (used_session, add_with_orm, [Sale]),
    "async-connect": (lambda each: each.async_engine.connect(), add_with_core, [Sale]),
    "async-awaited": (lambda each: each.async_engine.connect().start(), add_with_core, [Sale]),
    "asyncpg": (asyncpg_session, add_with_orm, [Sale]),
    "async-session": (lambda each: async_sessionmaker(each.async_engine)(), add_with_orm, [Sale]),
}


@dataclass(frozen=True)
class FrozenError(Exception):
    code: int


class Client:
    """One way to connect to a database, and a journal with the API that suits it."""

    def __init__(self, name: str, database: Database, facade: AsyncFacade) -> None:
        connect, self.add, self.reset = CLIENTS[name]
        self.connect = partial(connect, database)
        self.database = database
        self.is_async = name.startswith("async")
        self.open: Any = facade.open if self.is_async else journal.open
        self.errors: list[BaseException] = []
        self.j = self.open(":memory:", on_error=self.errors.append)

    def model(self, after_two: Callable[[Any], object] = lambda db: None, **options: Any) -> sql.ReadModel:
        """Return a read model that calls `after_two` the first time that it has added the sale 2.

        Its function carelessly ignores some errors of the database.
        """
        pending = [after_two]

        def calls(db: Any, event: Committed) -> Iterator[object]:
            yield self.add(db, event.data)
            if event.data == 2 and pending:
                yield pending.pop()(db)

        def apply(db: Any, event: Committed) -> None:
            with contextlib.suppress(psycopg.DataError, DBAPIError):
                list(calls(db, event))

        async def apply_async(db: Any, event: Committed) -> None:
            with contextlib.suppress(psycopg.DataError, DBAPIError):
                for coroutine in filter(inspect.iscoroutine, calls(db, event)):
                    await coroutine

        function = apply_async if self.is_async else apply
        return sql.ReadModel("sales", self.connect, function, **{"reset": self.reset, **options})

    def executing(self, statement: str) -> Callable[[Any], object]:
        return lambda db: db.execute(statement if self.add is add_with_sql else text(statement))


@pytest.fixture
def client(request: pytest.FixtureRequest) -> Iterator[Client]:
    name, vendor = request.param.split("@")
    with contextlib.closing(AsyncFacade()) as facade:
        client = Client(name, request.getfixturevalue(f"on_{vendor}"), facade)
        with client.j:
            yield client


def clients(*names: str, with_sqlite: bool = True) -> pytest.MarkDecorator:
    """Run a test with some of `CLIENTS`, on each database that they support."""
    cases = [pytest.param(f"{name}@postgres", marks=pytest.mark.postgres) for name in names if name != "sqlite3"]
    if with_sqlite:
        cases += [pytest.param(f"{name}@sqlite") for name in names if "pg" not in name]
    return pytest.mark.parametrize("client", cases, indirect=True)


@pytest.fixture
def j() -> Iterator[Journal]:
    with journal.open(":memory:") as j:
        yield j


def sell_three(j: Journal) -> int:
    return j.append_all("till", [("a", 1), ("b", 2), ("c", 3)])[-1].position


def raising(error: BaseException) -> Callable[[Any], None]:
    def fail(db: Any) -> None:
        raise error

    return fail


@clients(*CLIENTS)
def test_each_event_counts_once_despite_a_frozen_exception_and_a_rebuild(client: Client) -> None:
    j = client.j
    sales = client.model(raising(FrozenError(7)))

    with running(sales, j):
        j.wait_for_cursor("sales", sell_three(j))
        assert client.database.rows() == [1, 2, 3]
        rebuild(sales, j)
        j.wait_for_cursor("sales", j.append("till", 4, op_id="d").position)

    assert (client.database.rows(), client.errors) == ([1, 2, 3, 4], [FrozenError(7)])


@clients("psycopg", "async-session")
@pytest.mark.parametrize("error", [asyncio.CancelledError, psycopg.Rollback])
def test_exception_with_a_special_meaning_is_an_ordinary_failure(client: Client, error: type[BaseException]) -> None:
    sell_three(client.j)

    catch_up(client.model(raising(error())), client.j)

    assert client.database.rows() == [1, 2, 3]
    assert [type(each).__name__ for each in client.errors] == [error.__name__]


@clients("psycopg", "async-session")
def test_frozen_exception_of_reset_reaches_the_caller(client: Client) -> None:
    with pytest.raises(FrozenError):
        rebuild(client.model(reset=raising(FrozenError(7))), client.j)


@clients("sqlite3", "connect", "session", "async-session")
@pytest.mark.parametrize("method", ["commit", "rollback"])
def test_commit_or_rollback_in_the_function_loses_no_row(client: Client, method: str) -> None:
    sales = client.model(lambda db: getattr(db, method)())
    j = client.j
    position = sell_three(j)
    with running(sales, j):
        failed = wait_for_error(j, "may not match their checkpoint")
        assert (failed.cursor, failed.is_stuck) == (0, True)
        assert "must not commit" in str(client.errors[0])
        rebuild(sales, j)
        j.wait_for_cursor("sales", position)
    assert client.database.rows() == [1, 2, 3]


@clients("psycopg", "psycopg-autocommit", "async-psycopg", "begin", "async-session", with_sqlite=False)
@pytest.mark.parametrize("statement", ["COMMIT AND CHAIN", "ROLLBACK AND CHAIN", "ROLLBACK"])
def test_statement_that_ends_the_transaction_stops_the_read_model(client: Client, statement: str) -> None:
    sales = client.model(client.executing(statement))
    j = client.j
    sell_three(j)

    with running(sales, j):
        assert wait_for_error(j, "may not match their checkpoint").cursor == 0


@clients("psycopg", "async-psycopg", "begin", "session", "async-connect", with_sqlite=False)
def test_page_is_applied_again_after_an_error_that_the_function_ignored(client: Client) -> None:
    sell_three(client.j)

    catch_up(client.model(client.executing("SELECT 1 / 0")), client.j)

    assert (client.database.rows(), len(client.errors)) == ([1, 2, 3], 1)


@clients("psycopg", "async-psycopg")
def test_page_is_applied_again_after_its_connection_is_lost(client: Client) -> None:
    sell_three(client.j)

    catch_up(client.model(client.executing("SELECT pg_terminate_backend(pg_backend_pid())")), client.j)

    assert (client.database.rows(), len(client.errors)) == ([1, 2, 3], 1)


@clients("sqlite3", "async-psycopg", "session", "scoped", "async-connect", "async-session", "async-scoped")
def test_function_of_the_wrong_kind_for_its_connection_raises(client: Client) -> None:
    client.is_async = not client.is_async

    async def start() -> None:
        async with journal.open_async(":memory:") as j, client.model().running(j):
            pass

    with pytest.raises(TypeError, match="connect returned"):
        asyncio.run(start())


def test_journal_of_the_wrong_kind_raises() -> None:
    sales: Any = sql.ReadModel("sales", lambda: None, lambda db, event: None, reset=STATEMENTS)

    async def misuse() -> None:
        async with journal.open_async(":memory:") as j:
            with pytest.raises(TypeError, match="await rebuild_async"):
                sales.rebuild(j)
            with pytest.raises(TypeError, match="call rebuild"):
                await sales.rebuild_async(j.sync)
            with pytest.raises(RuntimeError, match="would block"):
                sales.running(j.sync)
            with pytest.raises(TypeError, match="not str"):
                sales.running("shop.journal")

    asyncio.run(misuse())


@clients("sqlite3")
def test_reset_with_the_tables_of_another_library_raises(client: Client) -> None:
    with pytest.raises(TypeError, match="doesn't use SQLAlchemy"):
        rebuild(client.model(reset=[Sale]), client.j)


@clients("begin", "async-session")
def test_table_that_lacks_a_column_keeps_its_rows(client: Client) -> None:
    position = sell_three(client.j)
    catch_up(client.model(), client.j)
    columns = Column("id", Integer, primary_key=True), Column("cents", Integer), Column("Tax", Integer)
    table = Table("sales", MetaData(), *columns)

    with pytest.raises(ValueError, match=r"'sales'.*Tax.*migrate"):
        catch_up(client.model(reset=["DELETE FROM sales", table], version=2), client.j)
    assert (client.database.rows(), client.j.cursor("sales")) == ([1, 2, 3], position)

    catch_up(client.model(reset=["DROP TABLE sales", table], version=2), client.j)
    assert client.database.rows() == [1, 2, 3]


@clients("sqlite3", "psycopg", "session")
def test_first_resets_can_race(client: Client) -> None:
    sell_three(client.j)
    together = threading.Barrier(4)

    def start(_: int) -> None:
        together.wait()
        client.model().rebuild(client.j)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(start, range(4)))

    catch_up(client.model(), client.j)
    assert client.database.rows() == [1, 2, 3]


@clients("psycopg")
def test_frozen_process_loses_its_lock_and_its_page(client: Client) -> None:
    frozen = BlockingStub()

    def freeze(db: Any) -> None:
        db.execute("SET LOCAL idle_in_transaction_session_timeout = 50")
        frozen()

    position = sell_three(client.j)
    with client.model(freeze).running(client.j):
        frozen.wait_until_entered()
        client.model().rebuild(client.j)
        frozen.open()
        client.j.wait_for_cursor("sales", position)
    assert client.database.rows() == [1, 2, 3]


@clients("psycopg")
@pytest.mark.parametrize("option, limit", [(0, "30s"), (60_000, "1min")])
def test_transactions_have_timeouts_unless_the_connection_has_its_own(client: Client, option: int, limit: str) -> None:
    client.database.options["options"] += f" -c idle_in_transaction_session_timeout={option} -c lock_timeout={option}"
    limits: list[str] = []

    def note_idle_limit(db: Any) -> None:
        limits.extend(db.execute("SHOW idle_in_transaction_session_timeout").fetchone())

    def reset(db: Any) -> None:
        db.execute(STATEMENTS[-1])
        note_idle_limit(db)
        limits.extend(db.execute("SHOW lock_timeout").fetchone())

    sell_three(client.j)
    catch_up(client.model(note_idle_limit, reset=reset), client.j)

    assert limits == [limit] * 3


def test_role_that_cannot_create_tables_needs_only_the_documented_migration(
    j: Journal, new_cluster: Callable[..., postgres.Cluster]
) -> None:
    url = new_cluster().url
    connect = partial(psycopg.connect, url, options="-c role=shop")
    sales = sql.ReadModel("sales", connect, lambda db, event: None, reset=["SELECT 1"])
    (create,) = [each.text for each in read_blocks(ROOT / "docs/guides/read-models.md") if each.language == "sql"]
    sell_three(j)

    with psycopg.connect(url, autocommit=True) as owner:
        owner.execute("CREATE ROLE shop")
        with pytest.raises(ValueError, match="journal_projections is missing"):
            catch_up(sales, j)
        owner.execute(create.encode())
        owner.execute("GRANT SELECT, INSERT, UPDATE ON journal_projections TO shop")

    catch_up(sales, j)


def test_each_new_event_borrows_one_connection_from_the_pool(
    j: Journal, on_postgres: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.consumers.project.Projection._idle_seconds", 3600)
    with ConnectionPool(kwargs=on_postgres.options, min_size=1, open=True) as pool:
        sales = sql.ReadModel(
            "sales", pool.connection, lambda db, event: add_with_sql(db, event.data), reset=STATEMENTS
        )
        with sales.running(j):
            j.wait_for_cursor("sales", sell_three(j))
            assert pool.pop_stats()["connections_num"] == 1
            j.wait_for_cursor("sales", j.append("till", 4, op_id="d").position)
        assert pool.get_stats()["requests_num"] == 1
    assert on_postgres.rows() == [1, 2, 3, 4]


def test_async_pool_works_with_a_journal_on_the_same_server(on_postgres: Database, empty_postgres_journal: str) -> None:
    async def reset(db: Any) -> None:
        await db.execute(STATEMENTS[-1])

    async def apply(db: Any, event: Committed) -> None:
        await add_with_sql(db, event.data)

    async def serve() -> None:
        async with (
            AsyncConnectionPool(kwargs=on_postgres.options, min_size=1, open=False) as pool,
            journal.open_async(empty_postgres_journal) as j,
            sql.ReadModel("sales", pool.connection, apply, reset=reset).running(j),
        ):
            event = await j.append("till", 1, op_id="a")
            await j.wait_for_cursor("sales", event.position)

    asyncio.run(serve())
    assert on_postgres.rows() == [1]


@clients("sqlite3")
def test_page_does_not_count_if_connect_suppresses_its_error(client: Client) -> None:
    connect = client.connect

    @contextlib.contextmanager
    def careless() -> Iterator[Any]:
        with contextlib.suppress(Exception), contextlib.closing(connect()) as db:
            yield db

    client.connect = partial(careless)
    sell_three(client.j)

    catch_up(client.model(raising(FrozenError(7))), client.j)

    assert (client.database.rows(), client.errors) == ([1, 2, 3], [FrozenError(7)])


def change_cart_with_orm(db: Any, event: Committed) -> None:
    cart = db.get(Cart, event.stream) or Cart(id=event.stream, total=0)
    db.add(cart)
    cart.total += sum(item.cents for item in cart.items)
    match event.data:
        case "add":
            cart.items.append(Item(id=event.op_id, cents=5))
        case "empty":
            for item in cart.items:
                db.delete(item)
        case "delete":
            db.flush()
            db.delete(cart)
        case "double":
            db.execute(text(carts.DOUBLE))


@clients("sqlite3", "psycopg", "async-psycopg", "connect", "session", "scoped", "async-session", "async-scoped")
def test_tables_do_not_depend_on_the_transactions(client: Client) -> None:
    database, add = client.database, client.add
    prepare = text if add is add_with_core else str

    def apply(db: Any, event: Committed) -> None:
        if add is add_with_orm:
            change_cart_with_orm(db, event)
            return
        for statement in carts.statements(event):
            db.execute(prepare(statement))

    async def apply_async(db: Any, event: Committed) -> None:
        if add is not add_with_sql:
            await db.run_sync(apply, event)
            return
        for statement in carts.statements(event):
            await db.execute(statement)

    Model.metadata.create_all(database.engine)
    function = apply_async if client.is_async else apply
    with database.engine.connect() as db:
        carts.check_divisions(client.open, client.connect, function, lambda query: db.execute(text(query)).all())


def test_changes_of_a_flush_listener_are_stored_for_each_event(j: Journal, on_sqlite: Database) -> None:
    sessions = sessionmaker(on_sqlite.engine)

    @listens_for(sessions, "after_flush_postexec")
    def add_fee(db: Any, context: object) -> None:
        if fee := db.info.pop("fee", None):
            db.add(Sale(cents=fee))

    def apply(db: Any, event: Committed) -> None:
        db.add(Sale(cents=event.data))
        db.info["fee"] = 9

    sell_three(j)
    catch_up(sql.ReadModel("sales", sessions, apply, reset=[Sale]), j)
    assert on_sqlite.rows() == [1, 2, 3, 9, 9, 9]


@pytest.mark.parametrize("form", ["itself", "returned", "yielded"])
def test_scoped_session_of_the_caller_is_left_alone(j: Journal, on_postgres: Database, form: str) -> None:
    session = scoped(on_postgres)
    connect = {"itself": session, "returned": lambda: session, "yielded": lambda: contextlib.nullcontext(session)}[form]
    # Like `Sale.query`, these don't mention `db`.
    sales = sql.ReadModel(
        "sales",
        connect,
        lambda db, event: session.add(Sale(cents=event.data)),
        reset=lambda db: session.query(Sale).delete(),
    )
    Model.metadata.create_all(on_postgres.engine)
    sell_three(j)

    with session():
        session.add(Sale(cents=99))
        session.flush()
        sales.rebuild(j)
        catch_up(sales, j)
        assert on_postgres.rows() == [1, 2, 3]
        session.commit()
    assert on_postgres.rows() == [1, 2, 3, 99]


def test_async_scoped_session_of_the_caller_is_left_alone(on_sqlite: Database) -> None:
    session = async_scoped(on_sqlite)

    async def apply(db: Any, event: Committed) -> None:
        session.add(Sale(cents=event.data))

    sales = sql.ReadModel("sales", session, apply, reset=[Sale])

    async def request() -> None:
        async with journal.open_async(":memory:") as j, sales.running(j), session():
            session.add(Sale(cents=99))
            await sales.rebuild_async(j)
            event = await j.append("till", 1, op_id="a")
            await j.wait_for_cursor("sales", event.position)
            assert on_sqlite.rows() == [1]
            await session.commit()

    asyncio.run(request())
    assert on_sqlite.rows() == [1, 99]


def test_transaction_to_which_a_scoped_session_is_bound_survives_a_failure(j: Journal, on_postgres: Database) -> None:
    errors = [ValueError()]

    def apply(db: Any, event: Committed) -> None:
        add_with_orm(db, event.data)
        if errors:
            raise errors.pop()

    sell_three(j)
    with on_postgres.engine.begin() as connection:
        catch_up(sql.ReadModel("sales", scoped_session(sessionmaker(connection)), apply, reset=[Sale]), j)
    assert on_postgres.rows() == [1, 2, 3]

"""`journal.contrib.sql` with each library, on PostgreSQL behind a proxy that cuts connections, and on SQLite."""

import asyncio
import contextlib
import dataclasses
import inspect
import itertools
import socket
import sqlite3
import threading
from collections.abc import Callable, Iterator
from datetime import UTC, date, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import aiosqlite
import psycopg
import pytest
import sqlalchemy
from psycopg.conninfo import conninfo_to_dict
from psycopg.rows import dict_row
from sqlalchemy import NullPool, text
from sqlalchemy.ext.asyncio import AsyncEngine, AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

import journal
from journal import EffectFailedError, Journal
from journal.contrib import sql
from journal.testing import ManualClock
from tests.support import postgres
from tests.support.stubs import Boom, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

ADD = "INSERT INTO payments VALUES (1)"


class Model(DeclarativeBase):
    pass


class Payment(Model):
    __tablename__ = "payments"
    cents: Mapped[int] = mapped_column(primary_key=True)


class Proxy:
    """Forwards connections. It cuts them instead of forwarding packet number `cut_at`, in either direction."""

    def __init__(self, address: tuple[str, int]) -> None:
        self.cut_at: int | None = None
        self.packets = 0
        self._address = address
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._acceptor = BackgroundCall(self._accept)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._acceptor.join()
        self._listener.close()

    def _accept(self) -> None:
        while True:
            threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(self._address) as server:
            replies = BackgroundCall(lambda: self._forward(server, client))
            self._forward(client, server)
            replies.join()

    def _forward(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65_536):
                if data != b"X\0\0\0\4":  # The client does not wait for this goodbye, so it could be counted late.
                    self.packets += 1
                    if self.packets == self.cut_at:
                        break
                target.sendall(data)
        for one in (source, target):
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)


class Database(NamedTuple):
    """The arguments with which to connect, and a function that runs a statement without the proxy."""

    options: dict[str, Any]
    query: Callable[[str], list[Any]]
    proxy: Any = None

    def payments(self) -> int:
        return len(self.query("SELECT * FROM payments"))

    def engine(self, **options: Any) -> sqlalchemy.Engine:
        url = "postgresql+psycopg://" if self.proxy else "sqlite://"
        connect: Any = psycopg.connect if self.proxy else sqlite3.connect
        return sqlalchemy.create_engine(url, creator=lambda: connect(**self.options), poolclass=NullPool, **options)

    def async_engine(self, **options: Any) -> AsyncEngine:
        if self.proxy:
            return create_async_engine(
                "postgresql+psycopg://", connect_args=self.options, poolclass=NullPool, **options
            )
        return create_async_engine(f"sqlite+aiosqlite:///{self.options['database']}", poolclass=NullPool)


@pytest.fixture
def on_postgres(postgres_server: str, postgres_url: str) -> Iterator[Database]:
    options: dict[str, Any] = conninfo_to_dict(postgres_server)
    schema, proxy = postgres_url.rpartition("=")[2], Proxy((options["host"], int(options.get("port", 5432))))
    options |= {"host": "127.0.0.1", "port": proxy.port, "sslmode": "disable", "options": f"-c search_path={schema}"}
    postgres.sql(postgres_url, f"CREATE SCHEMA {schema}; CREATE TABLE payments (cents INTEGER)")
    with psycopg.connect(**options) as connection:
        sql.install(connection)
    yield Database(options, lambda statement: postgres.sql(postgres_url, statement), proxy)
    proxy.close()


@pytest.fixture
def on_sqlite(tmp_path: Path) -> Database:
    def query(statement: str) -> list[Any]:
        with contextlib.closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as connection:
            return connection.execute(statement).fetchall()

    query("CREATE TABLE payments (cents INTEGER)")
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as connection:
        sql.install(connection)
    return Database({"database": str(tmp_path / "db"), "timeout": 60}, query)


# Each client connects, begins a transaction if `begins`, and calls `once` to add a payment and return `then()`.

Then = Callable[[], Any]


def with_psycopg(database: Database, begins: bool, then: Then) -> Any:
    connection = psycopg.connect(**database.options, autocommit=True, row_factory=dict_row)
    with contextlib.closing(connection), connection.transaction() if begins else contextlib.nullcontext():
        return sql.once(connection, lambda: (connection.execute(ADD), then())[1])


def with_sqlite3(database: Database, begins: bool, then: Then) -> Any:
    with contextlib.closing(sqlite3.connect(**database.options)) as connection:
        connection.row_factory = lambda _, row: {"row": row}
        if begins:
            connection.execute("BEGIN")
        return sql.once(connection, lambda: (connection.execute(ADD), then())[1])


def with_connection(database: Database, begins: bool, then: Then) -> Any:
    with database.engine().connect() as connection, connection.begin() if begins else contextlib.nullcontext():
        return sql.once(connection, lambda: (connection.execute(text(ADD)), then())[1])


def with_session(database: Database, begins: bool, then: Then) -> Any:
    def add(session: Session) -> Any:
        session.add(Payment(cents=1))
        return then()

    with Session(database.engine()) as session, session.begin() if begins else contextlib.nullcontext():
        return sql.once(session, lambda: add(session))


async def pay_async(connection: Any, transaction: Any, statement: Any, then: Then) -> Any:
    async def add() -> Any:
        await connection.execute(statement)
        return then()

    async with transaction() if transaction else contextlib.nullcontext():
        return await sql.once_async(connection, add)


async def with_async_psycopg(database: Database, begins: bool, then: Then) -> Any:
    connection = await psycopg.AsyncConnection.connect(**database.options)
    try:
        return await pay_async(connection, begins and connection.transaction, ADD, then)
    finally:
        await connection.close()


async def with_async_connection(database: Database, begins: bool, then: Then) -> Any:
    async with database.async_engine().connect() as connection:
        return await pay_async(connection, begins and connection.begin, text(ADD), then)


async def with_async_session(database: Database, begins: bool, then: Then) -> Any:
    async with AsyncSession(database.async_engine()) as session:
        return await pay_async(session, begins and session.begin, text(ADD), then)


SQLALCHEMY = [with_connection, with_session, with_async_connection, with_async_session]
POSTGRES_CLIENTS = [with_psycopg, with_async_psycopg, *SQLALCHEMY]
each_client = pytest.mark.parametrize(
    "database, client",
    [
        *(pytest.param("on_postgres", client, marks=pytest.mark.postgres) for client in POSTGRES_CLIENTS),
        *(("on_sqlite", client) for client in [with_sqlite3, *SQLALCHEMY]),
    ],
    indirect=["database"],
)


@pytest.fixture
def database(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


def payer(path: Path, client: Any, database: Database, *, begins: bool = False) -> Callable[..., Any]:
    """Return a function that opens a journal and makes one attempt of a payment. `afterwards` runs after the commit."""

    def pay(number: int, then: Then, afterwards: Then = lambda: None) -> Any:
        def run() -> Any:
            result = client(database, begins, then)
            afterwards()
            return result

        with journal.open(path, create=True) as j:
            return j.run_effect(("pay", number), run, idempotent="forever")

    async def pay_async(number: int, then: Then, afterwards: Then = lambda: None) -> Any:
        async def run() -> Any:
            result = await client(database, begins, then)
            afterwards()
            return result

        async with journal.open_async(path, create=True) as j:
            return await j.run_effect(("pay", number), run, idempotent="forever")

    if inspect.iscoroutinefunction(client):
        return lambda *arguments: asyncio.run(pay_async(*arguments))
    return pay


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "journal"


@pytest.fixture
def restored_path(path: Path, tmp_path: Path) -> Path:
    """Provide a restored copy of the empty journal at `path`, whose effects have the same idempotency keys."""
    with journal.open(path, create=True) as j:
        j.store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", tmp_path / "restored")
    with journal.open(tmp_path / "restored") as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    return tmp_path / "restored"


@dataclasses.dataclass(frozen=True)
class OverdrawnError(Exception):
    """`contextlib.contextmanager` would replace a frozen exception."""


@each_client
def test_failure_before_or_after_the_commit_leaves_one_change(path: Path, client: Any, database: Database) -> None:
    pay = payer(path, client, database)

    with pytest.raises(OverdrawnError):
        pay(1, Stub(OverdrawnError()))
    assert database.payments() == 0
    with pytest.raises(Boom):
        pay(1, lambda: {"first": None}, Stub(Boom()))
    assert pay(1, unused) == {"first": None}
    assert database.payments() == 1
    assert pay(2, lambda: None) is None
    assert database.payments() == 2


class DeclinedError(Exception):
    pass


class HookedShop:
    """Pays through a SQLAlchemy session with a listener, in an effect for which `DeclinedError` is permanent."""

    def __init__(self, path: Path, database: Database, is_async: bool) -> None:
        self.path, self.database, self.is_async = path, database, is_async

    def pay(self, event: str, hook: Callable[[Session], None], afterwards: Then = lambda: None, **options: Any) -> Any:
        options = {"idempotent": "forever", "permanent": DeclinedError} | options
        if self.is_async:
            return asyncio.run(self._pay_async(event, hook, afterwards, options))

        def run() -> Any:
            try:
                with Session(self.database.engine()) as session:
                    sqlalchemy.event.listen(session, event, hook)
                    return sql.once(session, lambda: session.execute(text(ADD)) and "paid")
            finally:
                afterwards()

        with journal.open(self.path, create=True) as j:
            return j.run_effect("pay", run, **options)

    async def _pay_async(self, event: str, hook: Any, afterwards: Then, options: dict[str, Any]) -> Any:
        async def run() -> Any:
            try:
                async with AsyncSession(self.database.async_engine()) as session:
                    sqlalchemy.event.listen(session.sync_session, event, hook)
                    return await pay_async(session, None, text(ADD), lambda: "paid")
            finally:
                afterwards()

        async with journal.open_async(self.path, create=True) as j:
            return await j.run_effect("pay", run, **options)

    def may_have_paid(self) -> bool:
        with journal.open(self.path) as j:
            return j.admin.describe_effect("pay").may_have_happened


@pytest.fixture(params=[False, True], ids=["once", "once_async"])
def shop(request: pytest.FixtureRequest, path: Path, database: Database) -> HookedShop:
    return HookedShop(path, database, is_async=request.param)


each_database = pytest.mark.parametrize(
    "database", [pytest.param("on_postgres", marks=pytest.mark.postgres), "on_sqlite"], indirect=True
)


def raising(error: type[Exception]) -> Callable[[Session], None]:
    def hook(session: Session) -> None:
        if not session.in_nested_transaction():  # SQLAlchemy also calls it for savepoints.
            raise error

    return hook


@each_database
@pytest.mark.parametrize("error", [DeclinedError, journal.NotPerformed])
def test_exception_from_a_hook_after_the_commit_proves_nothing(shop: HookedShop, error: type[Exception]) -> None:
    for _ in range(2):  # The hook also runs when a retry has only read the stored result.
        with pytest.raises(error):
            shop.pay("after_commit", raising(error))
        assert shop.may_have_paid()

    assert shop.pay("after_commit", lambda _: None) == "paid"
    assert shop.database.payments() == 1


@each_database
def test_exception_that_replaces_that_of_a_hook_proves_nothing(shop: HookedShop) -> None:
    with pytest.raises(DeclinedError):
        shop.pay("after_commit", raising(Boom), Stub(DeclinedError()))

    assert shop.pay("after_commit", lambda _: None) == "paid"
    assert shop.database.payments() == 1


@pytest.mark.parametrize("database", ["on_sqlite"], indirect=True)
def test_before_commit_hook_proves_nothing_if_the_savepoint_has_already_committed(shop: HookedShop) -> None:
    """The sqlite3 module begins no transaction for a savepoint, so its release is the real commit."""
    with pytest.raises(DeclinedError):
        shop.pay("before_commit", raising(DeclinedError))

    assert (shop.may_have_paid(), shop.database.payments()) == (True, 1)


@pytest.mark.postgres
@pytest.mark.parametrize("database", ["on_postgres"], indirect=True)
def test_hook_that_prevents_the_commit_can_fail_the_effect_permanently(shop: HookedShop) -> None:
    with pytest.raises(EffectFailedError):
        shop.pay("before_commit", raising(DeclinedError))

    assert (shop.may_have_paid(), shop.database.payments()) == (False, 0)


@each_database
def test_not_performed_type_after_once_has_returned_is_an_unknown_outcome(shop: HookedShop) -> None:
    with pytest.raises(Boom):
        shop.pay("after_commit", lambda _: None, Stub(Boom()), not_performed=Boom)

    assert shop.may_have_paid()


@each_database
def test_effect_may_fail_permanently_after_once_has_returned(shop: HookedShop) -> None:
    """For example, the function has stored a decline, and the effect raises when it reads that result."""
    with pytest.raises(EffectFailedError):
        shop.pay("after_commit", lambda _: None, Stub(DeclinedError()))


@each_client
def test_transaction_of_the_effect_is_refused(path: Path, client: Any, database: Database) -> None:
    with pytest.raises(RuntimeError, match="already in one"):
        payer(path, client, database, begins=True)(1, unused)

    assert (database.payments(), database.query("SELECT * FROM journal_once")) == (0, [])


@pytest.mark.parametrize("client", [with_psycopg, with_async_psycopg, with_connection, with_async_session])
def test_connection_cut_at_any_packet_leaves_one_change(path: Path, client: Any, on_postgres: Database) -> None:
    pay, proxy, retries = payer(path, client, on_postgres), on_postgres.proxy, set()
    for number in itertools.count(1):
        proxy.packets, proxy.cut_at = 0, number
        with contextlib.suppress(psycopg.OperationalError, sqlalchemy.exc.DBAPIError):
            pay(number, lambda: "first")
        is_cut, proxy.cut_at = proxy.packets >= number, None
        if not is_cut:
            break

        retries.add(pay(number, lambda: "second"))
        assert on_postgres.payments() == number

    assert retries == {"first", "second"}


@pytest.mark.parametrize("commits", [True, False], ids=["committed", "rolled-back"])
@pytest.mark.parametrize("client", [with_psycopg, with_async_session])
def test_concurrent_attempt_waits_for_the_first(
    path: Path, restored_path: Path, client: Any, on_postgres: Database, commits: bool
) -> None:
    """The second journal stands for a process that wrongly takes the first one for dead."""
    pay, pay_elsewhere = payer(path, client, on_postgres), payer(restored_path, client, on_postgres)
    slow = BlockingStub("first" if commits else Boom())
    first = BackgroundCall(lambda: pay(1, slow))
    slow.wait_until_entered()
    second = BackgroundCall(lambda: pay_elsewhere(1, lambda: "second"))
    blocked = "SELECT 1 FROM pg_locks WHERE pg_blocking_pids(pid) <> '{}' AND relation = 'journal_once'::regclass"
    wait_until(lambda: on_postgres.query(blocked))
    slow.open()
    first.join()

    assert second.result() == ("first" if commits else "second")
    assert on_postgres.payments() == 1


def test_result_keeps_its_declared_type_in_a_later_attempt(j: Journal, on_sqlite: Database) -> None:
    results: list[date] = []

    def book() -> None:
        with on_sqlite.engine().connect() as db:
            results.append(sql.once(db, lambda: date(2027, 1, len(results) + 1), returns=date))
        raise Boom

    for _ in range(2):
        with pytest.raises(Boom):
            j.run_effect("book", book, idempotent="forever")

    assert results == [date(2027, 1, 1)] * 2


def test_result_that_cannot_be_stored_undoes_the_change(path: Path, on_sqlite: Database) -> None:
    with pytest.raises(TypeError, match=r"sql\.once\(\) in effect \('pay', 1\).*returns="):
        payer(path, with_sqlite3, on_sqlite)(1, object)

    assert on_sqlite.payments() == 0


def test_caught_failure_undoes_the_function(j: Journal, on_sqlite: Database) -> None:
    def pay() -> None:
        with contextlib.closing(sqlite3.connect(**on_sqlite.options)) as db, db:
            with contextlib.suppress(Boom):
                sql.once(db, lambda: (db.execute(ADD), Stub(Boom())()))
            db.execute(ADD)

    j.run_effect("pay", pay, idempotent="forever")

    assert (on_sqlite.payments(), on_sqlite.query("SELECT * FROM journal_once")) == (1, [])


@pytest.fixture
def pay_on(j: Journal) -> Callable[..., Any]:
    """Return an effect that uses its caller's connection."""

    def pay(connection: Any, function: Then = lambda: None, number: int = 1) -> Any:
        return j.run_effect(("pay", number), lambda: sql.once(connection, function), idempotent="forever")

    return pay


@pytest.mark.parametrize("library", ["sqlite3", "connection", "session", "bound session"])
def test_transaction_of_the_caller_is_refused(pay_on: Callable[..., Any], on_sqlite: Database, library: str) -> None:
    connection: Any
    with contextlib.ExitStack() as stack:
        if library == "sqlite3":
            connection = stack.enter_context(contextlib.closing(sqlite3.connect(**on_sqlite.options)))
            connection.execute(ADD)
        elif library == "session":
            connection = stack.enter_context(Session(on_sqlite.engine()))
            connection.execute(text(ADD))
        else:
            connection = stack.enter_context(on_sqlite.engine().begin())
            if library == "bound session":
                connection = stack.enter_context(Session(connection))

        with pytest.raises(RuntimeError, match="already in one"):
            pay_on(connection, unused)


def test_psycopg_transaction_of_the_caller_is_refused(pay_on: Callable[..., Any], on_postgres: Database) -> None:
    async def view() -> None:
        async with (
            journal.open_async(":memory:") as j,
            await psycopg.AsyncConnection.connect(**on_postgres.options) as db,
        ):
            await db.execute("SELECT 1")
            await j.run_effect("pay", partial(pay_async, db, None, ADD, unused))

    with psycopg.connect(**on_postgres.options) as connection:
        connection.execute("SELECT 1")
        with pytest.raises(RuntimeError, match="already in one"):
            pay_on(connection, unused)
    with pytest.raises(RuntimeError, match="already in one"):
        asyncio.run(view())


def test_open_transaction_is_a_failure_and_not_an_unknown_outcome(on_postgres: Database) -> None:
    async def view() -> None:
        async with journal.open_async(":memory:") as j, AsyncSession(on_postgres.async_engine()) as session:
            await session.execute(text("SELECT 1"))
            await j.effect("pay", run=partial(pay_async, session, None, text(ADD), unused))

    with pytest.raises(EffectFailedError, match="already in one"):
        asyncio.run(view())

    assert on_postgres.payments() == 0


def test_autocommit_engine_is_refused(pay_on: Callable[..., Any], on_postgres: Database) -> None:
    engine = on_postgres.engine(isolation_level="AUTOCOMMIT")
    with engine.connect() as connection, pytest.raises(ValueError, match="AUTOCOMMIT"):
        pay_on(connection, unused)


def test_session_with_two_databases_is_refused(pay_on: Callable[..., Any], on_sqlite: Database) -> None:
    archive = sqlalchemy.Table("archive", sqlalchemy.MetaData())
    session = Session(on_sqlite.engine(), binds={archive: sqlalchemy.create_engine("sqlite://")})
    with session, pytest.raises(ValueError, match="several databases"):
        pay_on(session, unused)


def test_autocommit_engine_for_sqlite_is_still_atomic(pay_on: Callable[..., Any], on_sqlite: Database) -> None:
    with on_sqlite.engine(isolation_level="AUTOCOMMIT").connect() as connection, pytest.raises(Boom):
        pay_on(connection, lambda: (connection.execute(text(ADD)), Stub(Boom())()))

    assert on_sqlite.payments() == 0


def test_function_that_commits_is_not_run_again(pay_on: Callable[..., Any], on_sqlite: Database) -> None:
    with contextlib.closing(sqlite3.connect(**on_sqlite.options)) as db:
        with pytest.raises(Boom):
            pay_on(db, lambda: (db.execute(ADD), db.commit(), Stub(Boom())()))
        with pytest.raises(RuntimeError, match="committed in an earlier attempt"):
            pay_on(db, unused)


def test_function_that_rolls_back_commits_nothing(pay_on: Callable[..., Any], on_sqlite: Database) -> None:
    with (
        contextlib.closing(sqlite3.connect(**on_sqlite.options)) as db,
        pytest.raises(RuntimeError, match="rolled back"),
    ):
        pay_on(db, lambda: (db.rollback(), db.execute(ADD).rowcount)[1])

    assert on_sqlite.payments() == 0


def test_connection_that_another_effect_is_using_is_refused(pay_on: Callable[..., Any], on_postgres: Database) -> None:
    with psycopg.connect(**on_postgres.options) as connection:
        slow = BlockingStub()
        first = BackgroundCall(lambda: pay_on(connection, slow, 1))
        slow.wait_until_entered()
        with pytest.raises(RuntimeError, match="another effect is using this connection"):
            pay_on(connection, unused, 2)
        slow.open()
        first.result()

        assert pay_on(connection, lambda: "later", 2) == "later"


def test_unsupported_connection_is_refused(pay_on: Callable[..., Any], on_sqlite: Database) -> None:
    with pytest.raises(TypeError, match="not Engine"):
        pay_on(on_sqlite.engine())
    with Session(on_sqlite.engine()) as session, pytest.raises(TypeError, match="without _async"):
        asyncio.run(sql.install_async(session))


def test_concurrent_installs_succeed(on_postgres: Database) -> None:
    async def install() -> None:
        async with await psycopg.AsyncConnection.connect(**on_postgres.options) as connection:
            await sql.install_async(connection)

    async def install_together() -> None:
        await asyncio.gather(*(install() for _ in range(6)))

    on_postgres.query("DROP TABLE journal_once")
    asyncio.run(install_together())

    assert on_postgres.query("SELECT * FROM journal_once") == []


def test_prune_deletes_older_rows(path: Path, on_postgres: Database) -> None:
    async def prune_async(before: datetime) -> int:
        async with on_postgres.async_engine().connect() as connection:
            return await sql.prune_async(connection, before)

    pay = payer(path, with_psycopg, on_postgres)
    for number in range(3):
        pay(number, lambda: number)  # noqa: B023 - called at once
    on_postgres.query("UPDATE journal_once SET created_ns = created_ns - result::bigint * 86400e9")
    now = datetime.now(UTC)

    assert asyncio.run(prune_async(now - timedelta(hours=36))) == 1
    with psycopg.connect(**on_postgres.options) as connection:
        assert sql.prune(connection, now - timedelta(hours=12)) == 1
        with pytest.raises(ValueError, match="no time zone"):
            sql.prune(connection, now.replace(tzinfo=None))
    assert on_postgres.query("SELECT result FROM journal_once") == [("0",)]


@pytest.mark.parametrize("is_restored", [False, True])
def test_row_still_counts_after_a_late_retry_or_a_restore(
    path: Path, restored_path: Path, on_sqlite: Database, is_restored: bool
) -> None:
    with pytest.raises(Boom):
        payer(path, with_sqlite3, on_sqlite)(1, lambda: "first", Stub(Boom()))

    clock = ManualClock(datetime.now(UTC))
    clock.advance(timedelta(days=1_000))
    with journal.open(restored_path if is_restored else path, clock=clock) as j:
        result = j.run_effect(("pay", 1), lambda: with_sqlite3(on_sqlite, False, unused), idempotent="forever")

    assert (result, on_sqlite.payments()) == ("first", 1)


@pytest.mark.parametrize("mistake", [{"connection": "shop.db"}, {"function": 7}, {"returns": sqlite3.Cursor}], ids=repr)
def test_invalid_argument_is_not_an_unknown_outcome(j: Journal, on_sqlite: Database, mistake: dict[str, Any]) -> None:
    def pay(changes: dict[str, Any]) -> None:
        with contextlib.closing(sqlite3.connect(**on_sqlite.options)) as db:
            sql.once(**{"connection": db, "function": lambda: db.execute(ADD).rowcount, **changes})

    with pytest.raises(EffectFailedError, match="TypeError"):
        j.effect("pay", run=lambda: pay(mistake))
    j.effect("pay", run=lambda: pay({}))

    assert on_sqlite.payments() == 1


@pytest.mark.parametrize("client", [with_sqlite3, *SQLALCHEMY])
def test_old_sqlite_is_refused_with_the_version_that_is_needed(
    tmp_path: Path, on_sqlite: Database, client: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    pay = payer(tmp_path / "journal", client, on_sqlite)

    def set_version(*version: int) -> None:
        for module in (sqlite3, sqlite3.dbapi2, aiosqlite):
            monkeypatch.setattr(module, "sqlite_version_info", version)

    set_version(3, 34, 1)
    with pytest.raises(ValueError, match=r"SQLite 3\.34\.1.*needs 3\.35 or later"):
        pay(1, unused())
    set_version(3, 35, 0)

    assert (pay(1, lambda: "paid"), on_sqlite.payments()) == ("paid", 1)

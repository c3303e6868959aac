"""The outbox with each supported database library."""

import asyncio
import contextlib
import dataclasses
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

import journal
from tests.support.postgres import connect, sql
from tests.support.stubs import Stub
from tests.support.threads import wait_until

pytestmark = pytest.mark.postgres


@dataclasses.dataclass
class Order:
    cents: int


@pytest.fixture
def j(postgres_url: str) -> Iterator[journal.Journal]:
    with journal.open(postgres_url, create=True, events=Order) as opened:
        yield opened


def with_driver(url: str, driver: str) -> str:
    return f"postgresql+{driver}://{url.partition('://')[2]}"


@pytest.mark.parametrize("library", ["psycopg", "Connection", "Session", "scoped_session"])
def test_only_a_committed_entry_is_appended(j: journal.Journal, postgres_server: str, library: str) -> None:
    from psycopg.rows import dict_row
    from sqlalchemy import NullPool, create_engine, orm

    engine = create_engine(with_driver(postgres_server, "psycopg"), poolclass=NullPool)
    factories: dict[str, Any] = {
        "psycopg": lambda: connect(postgres_server, row_factory=dict_row),
        "Connection": engine.connect,
        "Session": orm.sessionmaker(engine),
        "scoped_session": lambda: orm.scoped_session(orm.sessionmaker(engine)),
    }
    with contextlib.closing(factories[library]()) as connection:
        j.enqueue(connection, "orders", Order(1), op_id="rolled-back")
        connection.rollback()
        j.enqueue(connection, "orders", Order(2), op_id="committed")
        assert j.drain() == 0
        connection.commit()
    j.drain()
    assert [event.data for event in j.read()] == [Order(2)]


@pytest.mark.parametrize("library", ["psycopg", "AsyncConnection", "AsyncSession", "asyncpg"])
def test_only_a_committed_async_entry_is_appended(
    j: journal.Journal, postgres_server: str, postgres_url: str, library: str
) -> None:
    import psycopg
    from sqlalchemy import NullPool
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    async def main() -> None:
        engine = create_async_engine(
            with_driver(postgres_server, "asyncpg" if library == "asyncpg" else "psycopg"), poolclass=NullPool
        )
        opening: Any = engine.connect() if library == "AsyncConnection" else AsyncSession(engine)
        if library == "psycopg":
            opening = await psycopg.AsyncConnection.connect(postgres_server)
        async with opening as connection, journal.open_async(postgres_url, events=Order) as a:
            await a.enqueue(connection, "orders", Order(1), op_id="rolled-back")
            await connection.rollback()
            await a.enqueue(connection, "orders", Order(2), op_id="committed")
            await connection.commit()
            await a.drain()
            with pytest.raises(TypeError, match=r"AsyncJournal\.enqueue"):
                j.enqueue(connection, "orders", Order(1), op_id="blocking")
            async with engine.execution_options(isolation_level="AUTOCOMMIT").begin() as autocommit:
                with pytest.raises(ValueError, match="autocommit"):
                    await a.enqueue(autocommit, "orders", Order(1), op_id="autocommit")

    asyncio.run(main())
    assert [event.data for event in j.read()] == [Order(2)]


@pytest.mark.parametrize("is_async", [False, True])
def test_session_has_locked_its_changed_row_by_the_time_it_enqueues(j, postgres_url, postgres_server, is_async) -> None:
    """Otherwise, a second request could change the row first and enqueue second, and the stream would contradict it."""
    import psycopg
    from sqlalchemy import NullPool, create_engine, orm
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    sql(postgres_url, "CREATE TABLE customer AS SELECT 1 AS id, 'Rome' AS city")
    ((schema,),) = sql(postgres_url, "SELECT current_schema()")
    url = with_driver(postgres_server, "psycopg")

    class Base(orm.DeclarativeBase):
        pass

    class Customer(Base):
        __tablename__, __table_args__ = "customer", {"schema": schema}
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        city: orm.Mapped[str]

    def check_second_request_waits() -> None:
        with pytest.raises(psycopg.errors.LockNotAvailable):
            sql(postgres_url, "SELECT FROM customer FOR UPDATE NOWAIT")

    async def move() -> None:
        engine = create_async_engine(url, poolclass=NullPool)
        async with AsyncSession(engine) as session, journal.open_async(postgres_url, events=Order) as a:
            customer = await session.get_one(Customer, 1)
            customer.city = "Paris"
            await a.enqueue(session, "customer-1", Order(1), op_id="moved")
            check_second_request_waits()

    if is_async:
        asyncio.run(move())
    else:
        with orm.Session(create_engine(url, poolclass=NullPool)) as session:
            customer = session.get_one(Customer, 1)
            customer.city = "Paris"
            j.enqueue(session, "customer-1", Order(1), op_id="moved")
            check_second_request_waits()


@pytest.mark.parametrize("hook", ["before_flush", "after_flush", "after_flush_postexec"])
@pytest.mark.parametrize("kind", ["Session", "scoped_session", "AsyncSession"])
def test_flush_hook_can_enqueue(j, postgres_url, postgres_server, hook, kind) -> None:
    from sqlalchemy import NullPool, create_engine, event, orm, util
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    sql(postgres_url, "CREATE TABLE customer (id int PRIMARY KEY)")
    ((schema,),) = sql(postgres_url, "SELECT current_schema()")
    url = with_driver(postgres_server, "psycopg")

    class Base(orm.DeclarativeBase):
        pass

    class Customer(Base):
        __tablename__, __table_args__ = "customer", {"schema": schema}
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)

    async def register() -> None:
        engine = create_async_engine(url, poolclass=NullPool)
        async with AsyncSession(engine) as session, journal.open_async(postgres_url, events=Order) as a:

            @event.listens_for(session.sync_session, hook)
            def announce(*_) -> None:
                util.await_only(a.enqueue(session, "customer-1", Order(1), op_id="registered"))

            session.add(Customer(id=1))
            await session.commit()

    if kind == "AsyncSession":
        asyncio.run(register())
    else:
        sessions = orm.sessionmaker(create_engine(url, poolclass=NullPool))
        event.listen(sessions, hook, lambda *_: j.enqueue(session, "customer-1", Order(1), op_id="registered"))
        session = sessions() if kind == "Session" else orm.scoped_session(sessions)
        with contextlib.closing(session):
            session.add(Customer(id=1))
            session.commit()

    j.drain()
    assert [stored.data for stored in j.read()] == [Order(1)]
    assert sql(postgres_url, "SELECT id FROM customer") == [(1,)]


DJANGO = """
import sys, journal, psycopg
from django.conf import settings
from django.db import connection, transaction

options = psycopg.conninfo.conninfo_to_dict(sys.argv[1])
database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
settings.configure(DATABASES={"default": database})
with journal.open(sys.argv[2], create=True) as j:
    with transaction.atomic():
        j.enqueue(connection, "orders", 1, op_id="committed")
        with transaction.atomic():
            j.enqueue(connection, "orders", 2, op_id="rolled-back")
            transaction.set_rollback(True)
    j.enqueue(connection, "orders", 3, op_id="autocommit")
"""


def test_django_enqueues_only_inside_atomic(postgres_server: str, postgres_url: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", DJANGO, postgres_server, postgres_url], capture_output=True, text=True, check=False
    )
    assert "outside a transaction. Use `with transaction.atomic():`" in done.stderr
    assert sql(postgres_url, "SELECT stream, op_id, data, reason FROM outbox") == [("orders", "committed", 1, None)]


def test_consumer_drains_the_outbox(j: journal.Journal, postgres_url: str) -> None:
    intents = Stub([])
    with j.consumer("mail", intents=intents), journal.open(postgres_url, readonly=True) as reader:
        with connect(postgres_url) as connection:
            reader.enqueue(connection, "orders", {"cents": 4}, op_id="a")
        wait_until(lambda: intents.calls)

    assert [event.data for (event,) in intents.calls] == [Order(4)]


def test_invalid_call_enqueues_nothing(j: journal.Journal, postgres_url: str) -> None:
    with connect(postgres_url, autocommit=True) as connection:
        with pytest.raises(ValueError, match="autocommit"):
            j.enqueue(connection, "orders", Order(1), op_id="a")
        with connection.transaction(), pytest.raises(journal.errors.InvalidOperationError):
            j.enqueue(connection, "orders", "no order", op_id="a")
        with pytest.raises(connection.DatabaseError, match="does not hold journal"), connection.transaction():
            connection.execute("UPDATE header SET journal_id = 'another'")  # Only this connection sees another journal.
            j.enqueue(connection, "orders", Order(1), op_id="a")
    assert sql(postgres_url, "SELECT 1 FROM outbox") == []


def test_new_event_for_a_stream_without_a_reducer_is_refused(postgres_server: str, postgres_url: str) -> None:
    orders = journal.Reducer(int, lambda count, _: count + 1, int, prefix="order-", events=Order)
    with (
        journal.open(postgres_url, create=True, state=orders) as j,
        journal.open(postgres_url, state=orders, events=Order) as lenient,
    ):
        lenient.append("other", Order(1), op_id="stored")
        with connect(postgres_server) as connection:
            with pytest.raises(journal.errors.InvalidOperationError, match="has no reducer"):
                j.enqueue(connection, "other", Order(2), op_id="new")
            j.enqueue(connection, "other", Order(1), op_id="stored")
            lenient.enqueue(connection, "other", Order(2), op_id="new")
            j.enqueue(connection, "order-1", Order(3), op_id="next")

        assert j.drain() == 1
        (refused,) = j.admin.outbox()
        assert refused.op_id == "new"
        assert "has no reducer" in str(refused.reason)


def test_enqueued_events_keep_their_metadata(postgres_server: str, postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        with connect(postgres_server) as connection:
            j.enqueue(connection, "orders", 1, op_id="a", metadata={"tenant": "é"})
            j.enqueue(connection, "orders", 2, op_id="b")
        assert j.drain() == 2
        assert [event.metadata for event in j.read()] == [{"tenant": "é"}, {}]
    assert sql(postgres_url, "SELECT metadata FROM operations ORDER BY position") == [({"tenant": "é"},), (None,)]

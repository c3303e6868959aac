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

pytestmark = pytest.mark.postgres


@dataclasses.dataclass
class Order:
    cents: int


@pytest.fixture
def app(postgres_url: str) -> Iterator[journal.App]:
    with contextlib.closing(journal.App(postgres_url)) as opened:
        yield opened


@pytest.fixture
def double(app: journal.App) -> Any:
    @app.handler(labels=lambda order: {"cents": str(order.cents), "note": "é\0"})
    def double(order: Order) -> int:
        return 2 * order.cents

    return double


def test_job_from_a_read_only_app_runs_once_its_handler_is_saved_with_a_reaction(postgres_url: str) -> None:
    journal.open(postgres_url).close()
    with contextlib.closing(journal.App(postgres_url, readonly=True)) as client, connect(postgres_url) as connection:
        client.handler(name="notify")(cents_of).submit(7, id="a", connection=connection)

    with contextlib.closing(journal.App(postgres_url, events=Order)) as worker:
        notify = worker.handler(name="notify")(cents_of)
        worker.reaction(Order, name="receipt")(lambda _: None)
        worker.recover()
        assert notify.job("a").result(0) == 7


def test_job_of_an_unsaved_handler_is_refused_instead_of_becoming_an_event(app: journal.App, postgres_url: str) -> None:
    j = app.journal
    with contextlib.closing(journal.App(postgres_url, readonly=True)) as client, connect(postgres_url) as connection:
        client.handler(name="notify")(cents_of).submit(7, id="a", connection=connection)

    j.drain()

    (entry,) = j.outbox()
    assert "no worker has saved a handler" in str(entry.reason)
    notify = app.handler(name="notify")(cents_of)
    app.journal.retry_refused(entry.id)
    app.recover()
    assert notify.job("a").result(0) == 7


def cents_of(cents: int) -> int:
    return cents


def with_driver(url: str, driver: str) -> str:
    return f"postgresql+{driver}://{url.partition('://')[2]}"


@pytest.mark.parametrize("library", ["psycopg", "Connection", "Session", "scoped_session"])
def test_only_a_committed_submission_runs(app: journal.App, double: Any, postgres_server: str, library: str) -> None:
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
        double.submit(Order(1), id="rolled-back", connection=connection)
        connection.rollback()
        job = double.submit(Order(2), id="committed", connection=connection)
        assert app.recover().completed == 0
        connection.commit()
    assert app.recover().completed == 1
    assert job.result(0) == 4


@pytest.mark.parametrize("library", ["psycopg", "AsyncConnection", "AsyncSession", "asyncpg"])
def test_only_a_committed_async_submission_runs(
    app: journal.App, double: Any, postgres_server: str, postgres_url: str, library: str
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
        async with opening as connection, journal.open_async(postgres_url) as j:
            await double.submit_async(Order(1), id="rolled-back", connection=connection)
            await connection.rollback()
            await double.submit_async(Order(2), id="submitted", connection=connection)
            await j.enqueue(connection, "double", {"cents": 3}, op_id="enqueued")
            await connection.commit()
            assert await j.drain() == 2
            with pytest.raises(TypeError, match="use submit_async"):
                double.submit(Order(1), id="blocking", connection=connection)
        async with engine.execution_options(isolation_level="AUTOCOMMIT").begin() as connection:
            with pytest.raises(ValueError, match="autocommit"):
                await double.submit_async(Order(1), id="autocommit", connection=connection)

    asyncio.run(main())
    assert app.recover().completed == 2


DJANGO = """
import sys, journal, psycopg
from django.conf import settings
from django.db import connection, transaction

options = psycopg.conninfo.conninfo_to_dict(sys.argv[1])
database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
settings.configure(DATABASES={"default": database})
with journal.open(sys.argv[2]) as j:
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
    assert "outside a transaction; use `with transaction.atomic():`" in done.stderr
    assert sql(postgres_url, "SELECT stream, op_id, data, reason FROM outbox") == [("orders", "committed", 1, None)]


def test_job_exists_from_the_commit_on(double: Any, postgres_url: str) -> None:
    with connect(postgres_url) as connection:
        job = double.submit(Order(1), id="a", connection=connection)
        with pytest.raises(journal.errors.JobNotFoundError, match="committed"):
            job.result()
        connection.commit()
        assert job.info().status == "pending"
        double.submit(Order(1), id="b", connection=connection)
        conflicting = double.submit(Order(2), id="a", connection=connection)
    assert double.job("b").cancel()
    with pytest.raises(journal.errors.OperationRefusedError, match="IdentityConflictError"):
        conflicting.result()


def test_worker_drains_the_outbox(app: journal.App, double: Any, postgres_url: str) -> None:
    with app.worker(), journal.open(postgres_url, readonly=True) as reader:
        with connect(postgres_url) as connection:
            reader.enqueue(connection, "double", {"cents": 4}, op_id="a")
        assert reader.wait(0, 20) > 0
        assert double.job("a").result(20) == 8


def test_invalid_submission_enqueues_nothing(double: Any, postgres_url: str) -> None:
    with connect(postgres_url, autocommit=True) as connection:
        with pytest.raises(ValueError, match="autocommit"):
            double.submit(Order(1), id="a", connection=connection)
        with connection.transaction(), pytest.raises(journal.errors.InvalidOperationError):
            double.submit("no order", id="a", connection=connection)
        with pytest.raises(connection.DatabaseError, match="does not hold journal"), connection.transaction():
            connection.execute("UPDATE header SET journal_id = 'another'")  # Only this connection sees another journal.
            double.submit(Order(1), id="a", connection=connection)
    assert sql(postgres_url, "SELECT 1 FROM outbox") == []


def test_typed_handle_drains_jobs_but_enqueues_no_event_among_them(postgres_url: str, postgres_server: str) -> None:
    def welcome(name: str) -> str:
        return f"Hello, {name}"

    journal.open(postgres_url).close()
    producer = journal.App(postgres_url, events=Order, readonly=True)
    with contextlib.closing(producer), connect(postgres_server) as connection:
        producer.handler(welcome).submit("Ann", id="1", connection=connection)  # before any process saves the handler

    app = journal.App(postgres_url, events=Order, validate=lambda order, _: order.cents > 0)
    handler = app.handler(welcome)
    with contextlib.closing(app), connect(postgres_server) as connection:
        with pytest.raises(ValueError, match="'welcome' is private"):
            app.journal.enqueue(connection, "welcome", Order(1), op_id="2")
        app.recover()
        assert handler.job("1").result() == "Hello, Ann"


def test_new_event_for_a_stream_without_a_reducer_is_refused(postgres_server: str, postgres_url: str) -> None:
    orders = journal.Reducer(int, lambda count, _: count + 1, int, prefix="order-", events=Order)
    with (
        journal.open(postgres_url, state=orders) as j,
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
        (refused,) = j.outbox()
        assert refused.op_id == "new"
        assert "has no reducer" in str(refused.reason)


def test_enqueued_events_keep_their_metadata(postgres_server: str, postgres_url: str) -> None:
    with journal.open(postgres_url) as j:
        with connect(postgres_server) as connection:
            j.enqueue(connection, "orders", 1, op_id="a", metadata={"tenant": "é"})
            j.enqueue(connection, "orders", 2, op_id="b")
        assert j.drain() == 2
        assert [event.metadata for event in j.read()] == [{"tenant": "é"}, {}]
    assert sql(postgres_url, "SELECT metadata FROM operations ORDER BY position") == [({"tenant": "é"},), (None,)]

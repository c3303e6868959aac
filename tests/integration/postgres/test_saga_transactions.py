"""`Saga.start` in a transaction of psycopg or SQLAlchemy. `contrib/test_django_sagas.py` has those of Django."""

import asyncio
import contextlib
import inspect

import pytest

import journal
from journal import Saga, Step, Undo, Wait
from journal.errors import IdentityConflictError, NotStartedError
from tests.support import cli
from tests.support.postgres import connect

pytestmark = pytest.mark.postgres

STEPS = [Step("reserve", lambda _: "held", undo=Undo(lambda *_: None)), Wait("review", timeout=None)]
orders = Saga("order", dict, STEPS)
TEA, POT = {"sku": "tea"}, {"sku": "pot"}
SESSIONS = ["Session", "scoped_session", "AsyncSession", "async_scoped_session"]
CONNECTIONS = ["psycopg", "async psycopg", "Connection", "AsyncConnection"]


@pytest.fixture
def j(postgres_url):
    with journal.open(postgres_url, create=True, state=orders.reducer) as opened:
        yield opened


def start(j, url) -> None:
    with connect(url) as connection:
        orders.start(j, "7", TEA, connection=connection)


async def finish(result):
    return await result if inspect.isawaitable(result) else result


@contextlib.asynccontextmanager
async def entered(block):
    async with contextlib.AsyncExitStack() as stack:
        yield await stack.enter_async_context(block) if hasattr(block, "__aenter__") else stack.enter_context(block)


async def open_connection(library, server):
    import psycopg
    from sqlalchemy import NullPool, create_engine, orm
    from sqlalchemy.ext import asyncio as aio

    url = f"postgresql+psycopg://{server.partition('://')[2]}"
    engine, async_engine = create_engine(url, poolclass=NullPool), aio.create_async_engine(url, poolclass=NullPool)
    factories = {
        "psycopg": lambda: psycopg.connect(server),
        "async psycopg": lambda: psycopg.AsyncConnection.connect(server),
        "Connection": engine.connect,
        "AsyncConnection": async_engine.connect,
        "Session": orm.sessionmaker(engine),
        "scoped_session": lambda: orm.scoped_session(orm.sessionmaker(engine)),
        "AsyncSession": aio.async_sessionmaker(async_engine),
        "async_scoped_session": lambda: aio.async_scoped_session(aio.async_sessionmaker(async_engine), lambda: 1),
    }
    return await finish(factories[library]())


@contextlib.asynccontextmanager
async def savepoint(connection, *, is_rolled_back=False):
    block = connection.begin_nested() if hasattr(connection, "begin_nested") else connection.transaction()
    with contextlib.suppress(ZeroDivisionError):
        async with entered(block):
            yield
            if is_rolled_back:
                raise ZeroDivisionError


@pytest.mark.parametrize(
    "store, library",
    [*(("postgres", each) for each in CONNECTIONS + SESSIONS), *(("memory", each) for each in SESSIONS)],
)
def test_only_the_starts_that_commit_have_a_saga(postgres_server, postgres_url, store, library) -> None:
    location = postgres_url if store == "postgres" else ":memory:"

    opener = journal.open_async if "async" in library.lower() else journal.open

    async def main() -> list[str]:
        async with entered(opener(location, create=True, state=orders.reducer)) as j:
            connection = await open_connection(library, postgres_server)

            async def place(name: str) -> None:
                await finish(orders.start(j, name, TEA, connection=connection))

            await place("rolled back")
            async with savepoint(connection):
                await place("released, and then rolled back")
            await finish(connection.rollback())

            await place("first")
            async with savepoint(connection, is_rolled_back=True), savepoint(connection):
                await place("inside a savepoint that is rolled back")
            async with savepoint(connection):
                await place("second")
            await place("third")
            assert await finish(orders.get(j, "second")) is None
            await finish(connection.commit())
            assert (await finish(orders.get(j, "second"))).status == "running"

            await place("never committed")
            await finish(connection.close())
            await finish(j.drain())
            return await asyncio.to_thread(lambda: [event.stream for event in getattr(j, "sync", j).read()])

    assert asyncio.run(main()) == ["order/first", "order/second", "order/third"]


@pytest.mark.parametrize("is_drained", [False, True])
def test_another_input_raises_before_the_commit(j, postgres_url, is_drained) -> None:
    start(j, postgres_url)
    if is_drained:
        j.drain()

    with connect(postgres_url) as connection, pytest.raises(IdentityConflictError):
        orders.start(j, "7", POT, connection=connection)
    with pytest.raises(IdentityConflictError):
        orders.start(j, "7", POT)

    assert orders.get(j, "7").input == TEA
    assert list(j.admin.outbox()) == []


def test_repeated_start_does_nothing(j, postgres_url) -> None:
    start(j, postgres_url)
    start(j, postgres_url)
    assert len(list(j.admin.outbox())) == 1

    orders.start(j, "7", TEA, actor="another")
    start(j, postgres_url)
    assert (j.sequence("order/7"), list(j.admin.outbox())) == (1, [])


@pytest.mark.parametrize(
    "request_, status",
    [(lambda j: orders.answer(j, "7", "review"), "done"), (lambda j: orders.cancel(j, "7"), "undone")],
    ids=["answer", "cancel"],
)
def test_saga_takes_requests_from_the_commit_on(j, postgres_url, request_, status) -> None:
    with connect(postgres_url) as connection:
        orders.start(j, "7", TEA, connection=connection)
        with pytest.raises(NotStartedError):
            request_(j)

    request_(j)
    orders.recover(j)

    assert orders.get(j, "7").status == status


@pytest.mark.parametrize(
    "options", [{}, {"state": Saga("refund", dict, STEPS).reducer}, {"events": dict}], ids=["none", "other", "dict"]
)
def test_handle_without_the_reducer_leaves_the_entry_to_the_service(j, postgres_url, options) -> None:
    start(j, postgres_url)

    with journal.open(postgres_url, **options) as other:
        assert other.drain() == 0
        other.recover("mails", intents=lambda _: [])

    assert [entry.reason for entry in j.admin.outbox()] == [None]
    assert (j.sequence("order/7"), orders.get(j, "7").status) == (0, "running")
    assert "saga's reducer. Start your service." in " ".join(cli.run("status", postgres_url).output.split())
    orders.recover(j)
    assert (orders.get(j, "7").status, list(j.admin.outbox())) == ("waiting", [])


@pytest.mark.parametrize(
    "second, value, actor, refused",
    [
        (orders, TEA, "bob", 0),
        (Saga("order", dict, STEPS[:1]), TEA, "ann", 0),
        (orders, POT, "ann", 1),
    ],
    ids=["another actor", "other steps", "another input"],
)
def test_overlapping_starts_raise_the_alarm_only_for_another_input(
    j, postgres_url, second, value, actor, refused
) -> None:
    with connect(postgres_url) as one, connect(postgres_url) as another:
        orders.start(j, "7", TEA, actor="ann", connection=one)
        second.start(j, "7", value, actor=actor, connection=another)
    j.drain()

    assert [(event.actor, event.data.input, dict(event.metadata)) for event in j.read()] == [("ann", TEA, {})]
    assert len(list(j.admin.outbox())) == j.admin.status().outbox_refused == refused

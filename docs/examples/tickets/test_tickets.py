"""Each test has its own journal, tables and payment provider.

The tests do not use DATABASE_URL, even if it is set.
"""

from collections.abc import AsyncIterator
from pathlib import Path

import database
import httpx
import payments
import pytest
from alembic import command
from alembic.config import Config
from server import api, lifespan
from service import app, sales, take_payment
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import create_async_engine

from journal.testing import FakeProvider

pytestmark = pytest.mark.anyio

ALEMBIC = Config(Path(__file__).with_name("alembic.ini"))
REQUEST = {"seats": 2, "card": "visa"}


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(autouse=True)
def _isolate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(payments, "provider", FakeProvider(proves_absence=True))
    monkeypatch.setattr(
        database, "TABLES_URL", f"sqlite+aiosqlite:///{tmp_path}/test.sqlite"
    )
    command.upgrade(ALEMBIC, "head")
    # A pooled connection would outlive the test's event loop.
    engine = create_async_engine(database.TABLES_URL, poolclass=NullPool)
    database.RequestSession.configure(bind=engine)
    database.ReadModelSession.configure(bind=engine)


@pytest.fixture
async def client() -> AsyncIterator[httpx.AsyncClient]:
    with app.override(":memory:", grace=0, replay=True):
        await sales.rebuild_async()
        transport = httpx.ASGITransport(api)
        async with (
            lifespan(api),
            httpx.AsyncClient(
                transport=transport, base_url="http://test"
            ) as client,
        ):
            yield client


async def status_after_payment(client: httpx.AsyncClient) -> str:
    events = [
        event async for event in app.journal_async.read(stream="booking-7")
    ]
    await take_payment.job(events[0]).result_async(timeout=30)
    response = await client.get("/bookings/7")
    return str(response.json()["status"])


async def test_repeated_request_is_charged_once(
    client: httpx.AsyncClient,
) -> None:
    for _ in range(2):
        response = await client.put("/bookings/7", json=REQUEST)
        assert response.json()["seats"] == 2

    assert await status_after_payment(client) == "paid"
    assert sum(payments.provider.deliveries().values()) == 1


async def test_charge_without_a_response_is_looked_up(
    client: httpx.AsyncClient,
) -> None:
    payments.provider.fail_next(TimeoutError)

    await client.put("/bookings/7", json=REQUEST)

    assert await status_after_payment(client) == "paid"
    assert sum(payments.provider.deliveries().values()) == 1


async def test_declined_card_ends_the_booking(
    client: httpx.AsyncClient,
) -> None:
    await client.put("/bookings/7", json=REQUEST | {"card": "declined"})

    assert await status_after_payment(client) == "declined"


async def test_other_request_with_the_same_id_is_refused(
    client: httpx.AsyncClient,
) -> None:
    await client.put("/bookings/7", json=REQUEST)

    response = await client.put("/bookings/7", json=REQUEST | {"seats": 3})

    assert response.status_code == 409


def test_migrations_match_the_models() -> None:
    command.check(ALEMBIC)

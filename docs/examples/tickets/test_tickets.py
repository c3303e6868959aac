"""Each test has its own journal, clock, tables and payment provider.

The tests don't use DATABASE_URL or STRIPE_URL, even if those are set.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock

import database
import payments
import pytest
import service
import stripe
from alembic import command
from alembic.config import Config
from domain import HOLD_TIME, PAYMENT_TIME, RECHECK_DELAYS, seats
from httpx import ASGITransport, AsyncClient
from server import api
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import create_async_engine

import journal
from journal.testing import FakeProvider, ManualClock

pytestmark = pytest.mark.anyio

ALEMBIC = Config(Path(__file__).with_name("alembic.ini"))
ANN = "/seats/A1/bookings/ann"
BEN = "/seats/A1/bookings/ben"
CHECKOUT = {"customer": "cus_1"}


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture(autouse=True)
def provider(monkeypatch: pytest.MonkeyPatch) -> FakeProvider:
    fake = FakeProvider(proves_absence=True)

    async def create(*_arguments: object) -> str:
        return fake.deliver(journal.current_attempt().key)

    async def find(*_arguments: object) -> str | None:
        return fake.find(journal.current_attempt().key)

    monkeypatch.setattr(payments, "create_charge", create)
    monkeypatch.setattr(payments, "create_refund", create)
    monkeypatch.setattr(payments, "find_charge", find)
    monkeypatch.setattr(payments, "find_refund", find)
    no_charge = AsyncMock(return_value=None)
    monkeypatch.setattr(payments, "find_late_charge", no_charge)
    return fake


@pytest.fixture(autouse=True)
def tables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    url = f"sqlite+aiosqlite:///{tmp_path}/test.sqlite"
    monkeypatch.setattr(database, "TABLES_URL", url)
    command.upgrade(ALEMBIC, "head")
    # A pooled connection would outlive the test's event loop.
    engine = create_async_engine(url, poolclass=NullPool)
    database.RequestSession.configure(bind=engine)
    database.ReadModelSession.configure(bind=engine)


@pytest.fixture
async def client(clock: ManualClock) -> AsyncIterator[AsyncClient]:
    transport = ASGITransport(api)
    async with (
        journal.open_async(":memory:", state=seats, clock=clock) as j,
        service.running(j),
        AsyncClient(transport=transport, base_url="http://test") as client,
    ):
        api.state.journal = j
        yield client


async def final_status(client: AsyncClient, booking: str) -> str:
    """Wait for the charges and refunds, and return the booking's status."""
    j: journal.AsyncJournal = api.state.journal
    await j.wait_for_cursor("payments", await j.head())
    response = await client.get(booking)
    return str(response.json()["status"])


async def buy(client: AsyncClient, booking: str) -> str:
    await client.put(booking)
    await client.put(f"{booking}/checkout", json=CHECKOUT)
    return await final_status(client, booking)


@asynccontextmanager
async def outage(client: AsyncClient, booking: str) -> AsyncGenerator[None]:
    """Check out. The charge's lookup gets no answer until the block ends."""
    is_waiting, is_over = asyncio.Event(), asyncio.Event()
    find_charge = payments.find_charge

    async def hang(customer: str) -> str:
        is_waiting.set()
        await is_over.wait()
        return await find_charge(customer)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(payments, "find_charge", hang)
        await client.put(booking)
        await client.put(f"{booking}/checkout", json=CHECKOUT)
        await is_waiting.wait()
        try:
            yield
        finally:
            is_over.set()


async def test_repeated_requests_are_charged_once(
    client: AsyncClient, provider: FakeProvider
) -> None:
    assert await buy(client, ANN) == "paid"
    assert await buy(client, ANN) == "paid"

    assert provider.deliveries() == {("charge", "ann"): 1}


async def test_charge_without_a_response_is_looked_up(
    client: AsyncClient, provider: FakeProvider
) -> None:
    provider.fail_next(TimeoutError)

    assert await buy(client, ANN) == "paid"
    assert provider.deliveries() == {("charge", "ann"): 1}


async def test_held_seat_is_refused_to_others(client: AsyncClient) -> None:
    await client.put(ANN)

    hold = await client.put(BEN)
    checkout = await client.put(f"{BEN}/checkout", json=CHECKOUT)

    assert (hold.status_code, checkout.status_code) == (409, 409)


async def test_late_checkout_loses_the_seat(
    client: AsyncClient, clock: ManualClock, provider: FakeProvider
) -> None:
    await client.put(ANN)
    clock.advance(HOLD_TIME)

    assert await buy(client, ANN) == "expired"
    assert await buy(client, BEN) == "paid"
    assert provider.deliveries() == {("charge", "ben"): 1}


async def test_payment_cancels_the_deadline(client: AsyncClient) -> None:
    await buy(client, ANN)

    assert await api.state.journal.timers() == []


async def test_declined_card_releases_the_seat(client: AsyncClient) -> None:
    error = stripe.CardError("declined", None, None)  # type: ignore[no-untyped-call]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(payments, "create_charge", AsyncMock(side_effect=error))
        assert await buy(client, ANN) == "declined"

    assert await buy(client, BEN) == "paid"


async def test_booking_that_becomes_overdue_in_an_outage_is_not_retried(
    client: AsyncClient, clock: ManualClock, provider: FakeProvider
) -> None:
    provider.fail_next(TimeoutError, is_done=False)
    async with outage(client, ANN):
        clock.advance(PAYMENT_TIME)

    assert await final_status(client, ANN) == "declined"
    assert await buy(client, BEN) == "paid"
    assert provider.deliveries() == {("charge", "ben"): 1}


async def test_charge_that_appears_after_the_decline_is_refunded(
    client: AsyncClient,
    clock: ManualClock,
    provider: FakeProvider,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    provider.fail_next(TimeoutError, is_done=False)
    async with outage(client, ANN):
        clock.advance(PAYMENT_TIME)
    assert await final_status(client, ANN) == "declined"

    late_charge = AsyncMock(return_value="ch_late")
    monkeypatch.setattr(payments, "find_late_charge", late_charge)
    clock.advance(RECHECK_DELAYS[0])
    await asyncio.to_thread(api.state.journal.admin.fire_timers)

    assert await final_status(client, ANN) == "refunded"
    assert provider.deliveries() == {("refund", "ann"): 1}


async def test_overdue_charge_is_refunded_if_the_seat_is_taken(
    client: AsyncClient, clock: ManualClock, provider: FakeProvider
) -> None:
    provider.fail_next(TimeoutError, is_done=True)
    async with outage(client, ANN):
        clock.advance(PAYMENT_TIME)
        await client.put(BEN)

    assert await final_status(client, ANN) == "refunded"
    assert provider.deliveries() == {("charge", "ann"): 1, ("refund", "ann"): 1}
    # Ben's hold is untouched, and so is its expiry.
    assert len(await api.state.journal.timers()) == 1
    assert await buy(client, BEN) == "paid"


async def test_overdue_charge_buys_the_seat_if_it_is_still_free(
    client: AsyncClient, clock: ManualClock, provider: FakeProvider
) -> None:
    provider.fail_next(TimeoutError, is_done=True)
    async with outage(client, ANN):
        clock.advance(PAYMENT_TIME)
        await asyncio.to_thread(api.state.journal.admin.fire_timers)
        assert (await client.get(ANN)).json()["status"] == "overdue"

    assert await final_status(client, ANN) == "paid"
    assert (await client.put(BEN)).status_code == 409
    assert provider.deliveries() == {("charge", "ann"): 1}


async def test_refund_is_paid_once_and_releases_the_seat(
    client: AsyncClient, provider: FakeProvider
) -> None:
    await buy(client, ANN)

    await client.put(f"{ANN}/refund")
    await client.put(f"{ANN}/refund")

    assert await final_status(client, ANN) == "refunded"
    assert provider.deliveries()["refund", "ann"] == 1
    assert await buy(client, BEN) == "paid"


async def test_booking_cannot_take_a_second_seat(client: AsyncClient) -> None:
    await client.put("/seats/A1/bookings/ann")

    response = await client.put("/seats/A2/bookings/ann")

    assert response.status_code == 409


def test_migrations_match_the_models() -> None:
    command.check(ALEMBIC)

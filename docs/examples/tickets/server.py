"""The HTTP API. A client can safely repeat any of its requests."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from datetime import datetime
from typing import Annotated

import database
import payments
import service
from domain import cancel, check_out, hold, seats
from fastapi import FastAPI, HTTPException, Path, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field

import journal
from journal import AsyncJournal, IdentityConflictError, Refused
from journal.errors import (
    InvalidOperationError,
    JournalBusyError,
    JournalUnavailableError,
)

# A read model must apply every event, so accept only what it can store.
Id = Annotated[str, Path(pattern=r"^[A-Za-z0-9_-]{1,50}$")]


class Checkout(BaseModel):
    # A real service would take this from the user's session.
    customer: str = Field(pattern=r"^cus_[A-Za-z0-9]{1,50}$")


class Booking(BaseModel, from_attributes=True):
    status: str
    booked_at: datetime | None


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncGenerator[None]:
    payments.configure()
    location = database.JOURNAL_LOCATION
    try:
        async with (
            journal.open_async(location, state=seats) as j,
            service.running(j),
        ):
            api.state.journal = j
            yield
    finally:
        await database.request_engine.dispose()
        await database.read_model_engine.dispose()


api = FastAPI(lifespan=lifespan)


@api.put("/seats/{seat}/bookings/{booking}")
async def put_booking(seat: Id, booking: Id) -> Booking:
    j: AsyncJournal = api.state.journal
    # The key also keeps a booking's ID from being used for a second seat.
    await j.execute(hold, seats.stream(seat), booking, key=f"{booking}/hold")
    return await get_booking(seat, booking)


@api.put("/seats/{seat}/bookings/{booking}/checkout", status_code=202)
async def put_checkout(seat: Id, booking: Id, checkout: Checkout) -> Booking:
    j: AsyncJournal = api.state.journal
    await j.execute(
        check_out,
        seats.stream(seat),
        booking,
        checkout.customer,
        key=f"{booking}/checkout",
    )
    return await get_booking(seat, booking)


@api.put("/seats/{seat}/bookings/{booking}/refund", status_code=202)
async def put_refund(seat: Id, booking: Id) -> Booking:
    j: AsyncJournal = api.state.journal
    await j.execute(
        cancel, seats.stream(seat), booking, key=f"{booking}/cancel"
    )
    return await get_booking(seat, booking)


@api.get("/seats/{seat}/bookings/{booking}")
async def get_booking(seat: Id, booking: Id) -> Booking:
    j: AsyncJournal = api.state.journal
    # Let the table catch up, so that clients can read their own writes.
    await j.wait_for_cursor("sales", await j.head(), timeout=20)
    async with database.RequestSession() as db:
        sale = await db.get(database.Sale, booking)
    if sale is None or sale.seat != seat:
        raise HTTPException(404, "no such booking")
    return Booking.model_validate(sale)


@api.exception_handler(Refused)
async def refuse(_request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 409)


@api.exception_handler(IdentityConflictError)
async def refuse_reused_id(
    _request: Request, _error: Exception
) -> JSONResponse:
    return JSONResponse({"detail": "another request has used this ID"}, 409)


# During a deployment, old code cannot read a new event.
@api.exception_handler(InvalidOperationError)
@api.exception_handler(JournalBusyError)  # A restore may be holding the seat.
@api.exception_handler(JournalUnavailableError)
@api.exception_handler(TimeoutError)
async def ask_to_retry(_request: Request, _error: Exception) -> JSONResponse:
    return JSONResponse({"detail": "send the same request again later"}, 503)

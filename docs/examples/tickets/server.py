"""The HTTP API. Each process also runs a worker."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from datetime import datetime
from typing import Annotated

from database import RequestSession, Sale, read_model_engine, request_engine
from domain import book, bookings
from fastapi import FastAPI, HTTPException, Path, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field
from service import app, sales

from journal import IdentityConflictError, Refused
from journal.errors import InvalidOperationError, JournalUnavailableError

# A read model never skips an event, so accept only what it can store.
ID_PATTERN = r"^[A-Za-z0-9_-]{1,50}$"
BookingId = Annotated[str, Path(pattern=ID_PATTERN)]


class BookingRequest(BaseModel):
    seats: int = Field(ge=1, le=100)
    card: str = Field(pattern=ID_PATTERN)


class BookingResponse(BaseModel, from_attributes=True):
    seats: int
    status: str
    booked_at: datetime | None


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncGenerator[None]:
    try:
        # Open the journal before the server reports that it is ready.
        await app.journal_async.head()
        # The worker also continues the jobs that a crash has interrupted.
        async with app.lifespan(api):
            yield
    finally:
        await app.close_async()
        await request_engine.dispose()
        await read_model_engine.dispose()


api = FastAPI(lifespan=lifespan)


@api.put("/bookings/{booking_id}")
async def put_booking(
    booking_id: BookingId, request: BookingRequest
) -> BookingResponse:
    booking = bookings.stream(booking_id)
    events = await app.journal_async.execute(
        book, booking, request.seats, request.card, key=f"book:{booking_id}"
    )
    await sales.wait_async(events[-1].position, timeout=20)
    return await read_booking(booking)


@api.get("/bookings/{booking_id}")
async def get_booking(booking_id: BookingId) -> BookingResponse:
    # During a rebuild, the row may not be back yet.
    await sales.wait_async(timeout=20)
    return await read_booking(bookings.stream(booking_id))


async def read_booking(booking: str) -> BookingResponse:
    async with RequestSession() as db:
        sale = await db.get(Sale, booking)
    if sale is None:
        raise HTTPException(404, "no such booking")
    return BookingResponse.model_validate(sale)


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
@api.exception_handler(JournalUnavailableError)
@api.exception_handler(TimeoutError)
async def ask_to_retry(_request: Request, _error: Exception) -> JSONResponse:
    return JSONResponse({"detail": "send the same request again later"}, 503)

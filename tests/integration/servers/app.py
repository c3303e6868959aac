"""A FastAPI application that opens an `AsyncJournal` in its lifespan."""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from typing import Annotated, Any

import httpx
from fastapi import Body, FastAPI, Response
from fastapi.responses import StreamingResponse

import journal
from journal import Accepted, AsyncJournal, Committed, Intent

from . import payments
from .payments import Payment, key_of, record_event

Cents = Annotated[int, Body(embed=True)]


@contextlib.asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    global a, provider
    # The client must outlive the journal, which waits for running effects when it closes.
    async with httpx.AsyncClient(base_url=payments.PROVIDER, timeout=None, verify=False) as provider:
        async with journal.open_async(
            payments.JOURNAL, create=True, events=Payment, wait_timeout=payments.WAIT_TIMEOUT
        ) as a:
            payments.record_recovery(await a.recover(0, intents=intents))
            yield
            record_event("closing")
        record_event("closed")


a: AsyncJournal
provider: httpx.AsyncClient
app = FastAPI(lifespan=lifespan)


def intents(committed: Committed) -> list[Intent]:
    """Return the charge, with an asynchronous `run` and a synchronous `reconcile`."""
    payment = committed.data

    async def run() -> Any:
        record_event("running", name=payment.name)
        response = await provider.post(f"/deliveries/{payment.name}", json={"cents": payment.cents})
        return response.raise_for_status().json()["id"]

    [charge] = payments.intents(committed)
    return [Intent(charge.key, run, reconcile=charge.reconcile)]


async def pay(name: str, cents: int, within: float | None = None) -> dict[str, Any]:
    committed = await a.append(payments.STREAM, Payment(name, cents), op_id=name)
    assert isinstance(committed, Committed)
    record_event("appended", name=name)
    [charge] = intents(committed)
    assert charge.reconcile is not None
    try:
        async with asyncio.timeout(within):
            assert charge.reconcile != "repeat"
            outcome = await a.effect(charge.key, run=charge.run, reconcile=charge.reconcile)
    except asyncio.CancelledError:
        record_event("cancelled", name=name)
        raise
    assert isinstance(outcome, Accepted)
    return {"pid": os.getpid(), "position": committed.position, "proof": outcome.proof, "via": outcome.via}


@app.post("/payments/{name}")
async def post_payment(name: str, cents: Cents, response: Response, within: float | None = None) -> dict[str, Any]:
    try:
        return await pay(name, cents, within)
    except TimeoutError:
        response.status_code = 202
        return {"pid": os.getpid()}


@app.post("/streams/{name}")
async def stream_payment(name: str, cents: Cents) -> StreamingResponse:
    """Pay in a streaming response, which Starlette cancels if the client disconnects."""

    async def lines() -> AsyncIterator[str]:
        yield "pending\n"
        yield (await pay(name, cents))["proof"]

    return StreamingResponse(lines())


@app.post("/threads/{name}")
def post_payment_in_thread(name: str, cents: Cents) -> dict[str, Any]:
    return payments.pay(a.sync, name, cents)


@app.get("/payments/{name}")
async def get_payment(name: str) -> dict[str, Any]:
    record = await a.get_effect(key_of(name))
    return {"phase": record.phase if record else None, "via": record.via if record else None}


@app.get("/health")
async def health() -> dict[str, Any]:
    return {"pid": os.getpid()}


@app.get("/gates/{gate}")
async def block_event_loop(gate: str) -> dict[str, Any]:
    """Block the event loop until the gate is released, so that new requests go to another worker."""
    payments.call_provider(f"/gates/{gate}")
    return {"pid": os.getpid()}

"""A server that sends the values that a job publishes as server-sent events."""

import json
from collections.abc import AsyncIterator
from typing import Annotated

from fastapi import FastAPI, Header
from sse_starlette import EventSourceResponse

from journal import App

app = App("shop.journal")
api = FastAPI(lifespan=app.lifespan)


@app.effect
def create_link(order: str) -> str:
    return f"https://pay.example/{order}"


@app.handler
def checkout(order: str) -> None:
    app.publish("link", create_link(order))
    app.publish("status", "awaiting payment")
    app.wait_for("payment")
    app.publish("status", "paid")


async def messages(order: str, count: int) -> AsyncIterator[dict[str, str]]:
    async for value in checkout.job(order).follow_async("status", start=count):
        count += 1
        yield {"id": str(count), "data": json.dumps(value)}
    yield {"event": "end", "data": "completed"}


@api.post("/orders/{order}")
async def place(order: str) -> dict[str, str]:
    job = await checkout.submit_async(order, id=order)
    return {"link": await anext(job.follow_async("link", timeout=30))}


@api.post("/orders/{order}/payment")
async def pay(order: str) -> None:
    await checkout.job(order).deliver_async("payment")


@api.get("/orders/{order}/status")
async def feed(order: str, last_event_id: Annotated[int, Header(ge=0)] = 0) -> EventSourceResponse:
    return EventSourceResponse(messages(order, last_event_id))

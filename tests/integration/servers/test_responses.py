"""Result types as the responses of FastAPI routes."""

import asyncio
import contextlib
from typing import Any

import httpx
import msgspec
import pydantic
import pytest
from fastapi import FastAPI

from journal import App
from journal.admin import Admin
from journal.values import JobInfo


class Card(pydantic.BaseModel):
    brand: str


class Receipt(msgspec.Struct):
    card: Card


def pay(brand: str) -> Receipt:
    return Receipt(Card(brand=brand))


async def respond(value: Any, is_typed: bool) -> Any:
    api = FastAPI()
    api.get("/", response_model=type(value) if is_typed else None)(lambda: value)
    async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://shop") as client:
        assert "/" in (await client.get("/openapi.json")).json()["paths"]
        return (await client.get("/")).json()


@pytest.mark.parametrize("is_typed", [False, True])
def test_route_returns_result_types_as_objects(is_typed: bool) -> None:
    with contextlib.closing(App(":memory:")) as app:
        job = app.handler(pay).submit("visa", id="7")
        values = [app.recover(), job.info(), Admin(app.journal).status(), next(app.journal.read("pay"))]
    recovered, info, status, committed = (asyncio.run(respond(value, is_typed)) for value in values)
    assert (recovered["completed"], info["result"]) == (1, {"card": {"brand": "visa"}})
    assert (status["handlers"][0]["name"], committed["op_id"]) == ("pay", "7")


def test_result_type_is_still_stored_as_a_struct() -> None:
    with contextlib.closing(App(":memory:")) as app:
        job = app.handler(pay).submit("visa", id="7")
        assert app.journal.step("status", job.info, returns=JobInfo) == job.info()

"""Result types as the responses of FastAPI routes."""

import asyncio
from typing import Any

import httpx
import msgspec
import pydantic
import pytest
from fastapi import FastAPI

import journal
from journal.values import Stats


class Card(pydantic.BaseModel):
    brand: str


class Receipt(msgspec.Struct):
    card: Card


async def respond(value: Any, is_typed: bool) -> Any:
    api = FastAPI()
    api.get("/", response_model=type(value) if is_typed else None)(lambda: value)
    async with httpx.AsyncClient(transport=httpx.ASGITransport(api), base_url="http://shop") as client:
        assert "/" in (await client.get("/openapi.json")).json()["paths"]
        return (await client.get("/")).json()


@pytest.mark.parametrize("is_typed", [False, True])
def test_route_returns_result_types_as_objects(is_typed: bool) -> None:
    with journal.open(":memory:", events=Receipt) as j:
        j.append("receipts", Receipt(Card(brand="visa")), op_id="7")
        j.run_effect("mail", lambda: "sent")
        j.save_cursor("mails", 0)
        values = [j.get_effect("mail"), j.admin.status(), next(j.read())]
    record, status, committed = (asyncio.run(respond(value, is_typed)) for value in values)
    assert (record["proof"], status["cursors"][0]["name"]) == ("sent", "mails")
    assert (committed["op_id"], committed["data"]) == ("7", {"card": {"brand": "visa"}})


@pytest.mark.parametrize("is_typed", [False, True])
def test_route_returns_the_result_of_load_although_it_has_no_truth_value(is_typed: bool) -> None:
    count = journal.Reducer(initial=lambda: 0, apply=lambda total, _event: total + 1, type=int)
    with journal.open(":memory:", state=count) as j:
        loaded = j.load("receipts")
    assert asyncio.run(respond(loaded, is_typed)) == {"state": 0, "cursor": 0, "sequence": 0}


def test_result_type_is_still_stored_as_a_struct() -> None:
    with journal.open(":memory:") as j:
        stats = j.store.stats()
        assert j.step("stats", lambda: stats, returns=Stats) == stats

"""A generator that returns intents instead of yielding them. Python would silently drop them."""

from collections.abc import AsyncIterator
from functools import partial
from typing import Any

import pytest

from journal import Committed, Execute, Intent, Journal, Refused, Transaction
from tests.support.stubs import Stub, unused

ADVICE = "Replace `return items` with `yield from items`, or `return intent` with `yield intent`"
CHARGE = Intent("charge", unused())


class DeclinedError(Exception):
    pass


def refuse(_: Transaction) -> None:
    raise Refused("sold out")


def returning(value: object, _: object) -> Any:
    yield from ()
    return value


async def async_steps() -> AsyncIterator[Intent]:
    yield CHARGE


@pytest.mark.parametrize("concurrency", [1, 4])
def test_returned_charges_stay_unsettled_until_they_are_yielded(j: Journal, concurrency: int) -> None:
    sent: list[tuple[str, str]] = []
    j.append_all("orders", [(str(number), "by card" if number else "on account") for number in range(5)])

    def step(event: Committed, name: str) -> Intent:
        return Intent(event.effect_key(name), partial(sent.append, (event.op_id, name)))

    def mistaken(event: Committed) -> Any:
        yield step(event, "confirm")
        if event.data == "by card":
            return [step(event, "charge")]
        yield step(event, "invoice")

    def corrected(event: Committed) -> Any:
        yield step(event, "confirm")
        if event.data == "by card":
            yield from [step(event, "charge")]
            return
        yield step(event, "invoice")

    for _ in range(2):
        with pytest.raises(TypeError, match=ADVICE):
            j.recover("orders", intents=mistaken, concurrency=concurrency)
    assert sent == [("0", "confirm"), ("0", "invoice"), ("1", "confirm")]

    assert j.recover("orders", intents=corrected, concurrency=concurrency).stopped is None
    assert sent[2:] == [(number, name) for number in "1234" for name in ("confirm", "charge")]


RETURNED = {
    "intent": lambda: CHARGE,
    "command": lambda: Execute(refuse, name="reserve"),
    "tuple": lambda: ("receipt", CHARGE),
    "dict": lambda: {"charge": CHARGE},
    "nested": lambda: ("receipt", [CHARGE]),
    "generator": lambda: (each for each in [CHARGE]),
    "async generator": async_steps,
}


@pytest.mark.parametrize("kind", RETURNED)
def test_intent_in_any_returned_value_raises(j: Journal, kind: str) -> None:
    j.append("order", "placed", op_id="request")
    with pytest.raises(TypeError, match=ADVICE):
        j.recover("orders", intents=partial(returning, RETURNED[kind]()))
    assert j.cursor("orders") == 0


@pytest.mark.parametrize("option", ["on_permanent_failure", "on_refused"])
def test_handler_that_returns_an_intent_raises_until_it_yields_it(j: Journal, option: str) -> None:
    j.append("order", "placed", op_id="request")
    notify, release = Stub("sent"), Stub("released")

    def mistaken(_: Exception) -> Any:
        yield Intent("notify", notify)
        return Intent("release", release)

    def corrected(_: Exception) -> Any:
        yield Intent("notify", notify)
        yield Intent("release", release)

    def intents(handler: Any, _: Committed) -> list[Intent | Execute]:
        if option == "on_refused":
            return [Execute(refuse, name="reserve", on_refused=handler)]
        return [Intent("charge", Stub(DeclinedError()), permanent=DeclinedError, on_permanent_failure=handler)]

    with pytest.raises(TypeError, match=f"raised for the {option} of event 'request'"):
        j.recover("orders", intents=partial(intents, mistaken))
    assert j.recover("orders", intents=partial(intents, corrected)).stopped is None
    assert (notify.count, release.count) == (1, 1)


def test_generator_may_return_values_without_intents(j: Journal) -> None:
    j.append("order", "placed", op_id="request")
    cycle: list[object] = []
    cycle.append(cycle)
    for value in ([], (), True, "receipt", {"receipts": ["r-1"]}, cycle):
        assert j.recover(0, intents=partial(returning, value)).stopped is None


def test_generator_may_return_an_intent_to_yield_from(j: Journal) -> None:
    j.append("order", "placed", op_id="request")

    def intents(event: Committed) -> Any:
        last_step = yield from returning(Intent("charge", Stub("paid")), event)
        yield last_step

    assert j.recover("orders", intents=intents).ran == 1

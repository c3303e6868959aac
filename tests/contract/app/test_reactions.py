"""Handlers with `on=`, which get a job for each event of some types."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from journal import App, Committed
from tests.support.stubs import Clock

NewApp = Callable[..., App]


@dataclass
class Placed:
    cents: int


class Closed:
    pass


@dataclass
class Paid(Closed):
    pass


@dataclass
class Expired(Closed):
    pass


@pytest.fixture
def new_app(path: Any, clock: Clock) -> Iterator[NewApp]:
    """Return a function that closes the previous app and creates the next, as a deployment does."""
    apps: list[App] = []

    def create(location: Any = path, **options: Any) -> App:
        if apps:
            apps[-1].close()
        apps.append(App(location, **{"operation": Placed | Paid | Expired, "clock": clock, **options}))
        return apps[-1]

    yield create
    for app in apps:
        app.close()


def record(app: App, on: Any, name: str = "mail", **options: Any) -> list[str]:
    """Declare a reaction, and return the list to which it adds the ID of each event."""
    seen: list[str] = []
    app.handler(on=on, name=name, **options)(lambda event: seen.append(event.op_id))
    return seen


@pytest.mark.parametrize("options", [{}, {"location": ":memory:"}], ids=["durable", "memory"])
def test_recover_runs_a_chain_of_reactions_once_for_each_event(new_app: NewApp, options: dict[str, str]) -> None:
    app = new_app(**options)
    placed = []
    closed = record(app, Closed)

    @app.step
    async def close(stream: str) -> None:
        await app.journal_async.append(stream, Paid(), op_id="paid")

    @app.handler(on=Placed)
    async def pay(event: Committed[Placed]) -> None:
        placed.append(event)
        await close(event.stream)

    event = app.journal.append("order-1", Placed(5), op_id="placed", actor="ann", metadata={"source": "web"})
    app.journal.append("order-2", Expired(), op_id="expired")

    assert app.recover().completed == 3
    assert app.recover().completed == 0
    assert placed == [event]
    assert sorted(closed) == ["expired", "paid"]
    assert app.journal.streams() == ["order-1", "order-2"]

import contextlib
import inspect
import threading
from datetime import timedelta
from pathlib import Path
from typing import Any

import pydantic
import pytest

from journal import (
    App,
    Retry,
    current_attempt,
)
from journal.testing import ManualClock
from tests.support.apps import by_order
from tests.support.stubs import Boom


class Order(pydantic.BaseModel):
    cents: int


def unstorable(order: threading.Thread) -> None: ...


async def look_up() -> None: ...


@pytest.mark.parametrize(
    "declare,error",
    [
        (lambda app: [app.effect(by_order), app.step(by_order)], ValueError),
        (lambda app: [app.handler(by_order), app.handler(by_order)], ValueError),
        (lambda app: app.effect(unstorable), TypeError),
        (lambda app: app.handler(unstorable), TypeError),
        (lambda app: app.effect("name"), TypeError),
        (lambda app: app.effect(once_per=lambda other: 1)(by_order), TypeError),
        (lambda app: app.effect(once_per="order")(by_order), TypeError),
        (lambda app: app.effect(exclude=["other"])(by_order), TypeError),
        (lambda app: app.effect(by_order).reconcile(lambda signal: 1), TypeError),
        (lambda app: app.effect(by_order).reconcile(look_up), TypeError),
        (lambda app: app.effect(grace=-1)(by_order), ValueError),
        (lambda app: app.effect(idempotent=timedelta(0))(by_order), ValueError),
        (lambda app: app.effect(retry=3)(by_order), TypeError),
        (lambda app: app.effect(permanent=Boom()), TypeError),
        (lambda app: app.effect(on_uncertain="skip"), ValueError),
        (lambda app: app.reaction(Order, start="end"), ValueError),
        (lambda app: app.reaction(Order, name="a", start="now"), ValueError),
        (lambda app: app.handler(lambda *, order: None), TypeError),
        (lambda app: app.jobs(status="done"), ValueError),
        (lambda app: App("unused", concurrency=0), ValueError),
        (lambda app: App("unused", colour=1), TypeError),
    ],
)
def test_bad_input_is_rejected_without_io(tmp_path: Path, declare: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        declare(App(tmp_path / "journal"))
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("argument", ["orders", Order, Order | None])
def test_handler_refuses_a_stream_or_a_class(app: App, argument: Any) -> None:
    with pytest.raises(TypeError, match=r"pass name=; to handle events, use @app\.reaction"):
        app.handler(argument)


def test_forward_reference_is_resolved_at_first_use(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    def fulfil(order: Any) -> Any:
        return order.cents

    fulfil.__annotations__["order"] = "Later"
    handler = app.handler(fulfil)
    with pytest.raises(TypeError, match="Later"):
        app.recover()
    monkeypatch.setitem(globals(), "Later", Order)
    job = handler.submit(Order(cents=5), id="a")
    app.recover()
    assert job.result(0) == 5


def test_types_come_from_annotations_and_callbacks_share_the_thread(app: App) -> None:
    threads = []

    @app.effect(retry=Retry(initial=0))
    def charge(*orders: Order, **extra: Order) -> Order:
        threads.append(threading.get_ident())
        raise Boom

    @charge.reconcile
    def find(orders: tuple[Order, ...]) -> Order:
        threads.append(threading.get_ident())
        return orders[current_attempt().attempt - 1]

    @app.handler
    def fulfil(order: Order) -> Order:
        threads.append(threading.get_ident())
        return charge(order, tip=order)

    job = fulfil.submit(Order(cents=5), id="a")
    app.recover()
    assert job.result(0) == job.info().result == Order(cents=5)
    assert threads[::2] == threads[1::2]


def test_unreadable_result_is_hidden_from_the_handler(app: App) -> None:
    @app.effect(once_per=lambda: 1)
    def charge() -> int:
        return 1

    @app.handler
    def fulfil(order: Any) -> Any:
        with contextlib.suppress(Exception):
            charge()

    app.journal.effect(("charge", 1), run=lambda: "text")
    job = fulfil.submit(1, id="a")
    assert app.recover().parked == 1
    assert job.info().reason == "code-changed"
    assert "cannot be read" in str(job.info().error)


@pytest.mark.parametrize("kind", ["effect", "step", "handler"])
def test_decorated_functions_keep_their_signature(app: App, kind: str) -> None:
    def plain(order: Order, note: str = "") -> None:
        """Refund an order."""

    async def awaited(order: Order, note: str = "") -> None:
        """Refund an order."""

    decorate: Any = app.handler if kind == "handler" else getattr(app, kind)
    for function in (plain, awaited):
        decorated = decorate(function)
        for read in (inspect.signature, inspect.iscoroutinefunction, inspect.getdoc):
            assert read(decorated) == read(function)


def test_override_uses_another_journal_and_clock(app: App) -> None:
    handler = app.handler(by_order)
    handler.submit(1, id="a")
    with app.override(":memory:", clock=ManualClock(5)):
        assert handler.submit(2, id="a").info().submitted_at == 5
    app.recover()
    assert handler.job("a").result(0) == 1


@pytest.mark.parametrize("options", [{"create": False}, {"schema": "shop", "failover": "lossless"}])
def test_override_omits_the_options_of_the_usual_location(tmp_path: Path, options: dict[str, Any]) -> None:
    app = App("postgresql://db.example/shop", **options)

    with app.override(tmp_path / "test.journal"):
        assert app.journal.append("orders", 1, op_id="1").position == 1

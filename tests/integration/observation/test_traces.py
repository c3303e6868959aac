"""One trace follows a request to the effects of its event. These tests use the real OpenTelemetry SDK."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from opentelemetry import context, propagate
from opentelemetry.trace import Span

import journal
from journal import Committed, Intent, Journal, Retry, Transaction
from journal._base.support.sizes import METADATA_BYTES_MAX
from tests.integration.observation.telemetry import Telemetry
from tests.support.async_adapter import AsyncFacade
from tests.support.interpreter import Interpreter
from tests.support.postgres import connect
from tests.support.stubs import Clock

FOREIGN = f"00-{1:032x}-{7:016x}-01"

StartSpan = Callable[[str], contextlib.AbstractContextManager[Span]]


@pytest.fixture
def telemetry() -> Iterator[Telemetry]:
    with contextlib.closing(Telemetry()) as providers:
        yield providers


@pytest.fixture
def span(telemetry: Telemetry) -> StartSpan:
    return telemetry.tracers.get_tracer("shop").start_as_current_span


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return request.getfixturevalue("empty_postgres_journal") if request.param == "postgres" else tmp_path / "journal"


@pytest.fixture(params=["sync", "async"])
def j(request: pytest.FixtureRequest, location: Any, telemetry: Telemetry) -> Iterator[Journal]:
    with contextlib.closing(AsyncFacade()) as facade:
        api: Any = facade if request.param == "async" else journal
        with api.open(location, create=True, logger=telemetry.logger()) as opened:
            yield opened


def traceparent(span: Span) -> str:
    ids = span.get_span_context()
    return f"00-{ids.trace_id:032x}-{ids.span_id:016x}-{ids.trace_flags:02x}"


def children(telemetry: Telemetry, parent: Span) -> list[str]:
    ids = parent.get_span_context()
    in_trace = [each for each in telemetry.spans if each.context.trace_id == ids.trace_id]
    return [each.name for each in in_trace if each.parent and each.parent.span_id == ids.span_id]


def receipt(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("receipt"), lambda: "sent", idempotent=False)]


def place(tx: Transaction) -> None:
    tx.append("orders", "placed")


def test_each_write_stores_the_span_of_its_first_request(j: Journal, span: StartSpan) -> None:
    def write() -> None:
        j.append("orders", "placed", op_id="one")
        j.append_all("orders", [("many", "placed")])
        j.append_across([("orders", "across", "placed")])
        j.execute(place, key="command")

    with span("request") as request:
        write()
    with span("repeated request"):
        write()
    j.append("orders", "placed", op_id="untraced")

    assert [event.metadata for event in j.read()] == [{"traceparent": traceparent(request)}] * 4 + [{}]


@pytest.mark.parametrize("concurrency", [1, 4])
def test_each_event_is_handled_in_the_trace_of_its_request(
    j: Journal, telemetry: Telemetry, span: StartSpan, concurrency: int
) -> None:
    def charge() -> None:
        with span("charge"):
            raise TimeoutError

    def find() -> str:
        with span("find"):
            return "paid"

    def intents(event: Committed) -> list[Intent]:
        with span("plan"):
            return [Intent(event.effect_key("charge"), charge, reconcile=find), *receipt(event)]

    with span("Ann's request") as ann:
        j.append("ann", "placed", op_id="1")
    with span("Bob's request") as bob:
        j.append("bob", "placed", op_id="1")
    untraced = j.append("cy", "placed", op_id="1")
    consumer = j.consumer(
        "shop", intents=intents, start="beginning", concurrency=concurrency, retry=Retry(initial=0.001)
    )
    with span("worker") as worker, consumer:
        j.wait_for_cursor("shop", untraced.position)

    expected = ["plan", "charge", "journal.effect", "plan", "find", "journal.effect", "journal.effect"]
    assert [children(telemetry, parent) for parent in (ann, bob, worker)] == [expected] * 3


def test_work_inside_an_effect_stays_under_that_effects_span(j: Journal, telemetry: Telemetry, span: StartSpan) -> None:
    spans = []

    def ship() -> None:
        with span("ship") as shipping:
            spans.append(shipping)
            j.run_effect("label", lambda: j.append("parcels", "labelled", op_id="1").position)

    with span("request"):
        j.append("orders", "placed", op_id="1", metadata={"correlation_id": "7"})
    j.recover(0, intents=lambda _: [Intent("ship", ship, idempotent=False)])

    (shipping,) = spans
    assert children(telemetry, shipping) == ["journal.effect"]
    assert next(j.read("parcels")).metadata == {"correlation_id": "7", "traceparent": traceparent(shipping)}


def test_trace_continues_from_another_process(j: Journal, location: Any, telemetry: Telemetry) -> None:
    with contextlib.closing(Interpreter()) as web:
        web.run(f"""
from tests.integration.observation.telemetry import Telemetry
telemetry = Telemetry()
with journal.open({str(location)!r}, create=True, logger=telemetry.logger()) as j:
    with telemetry.tracers.get_tracer("web").start_as_current_span("request") as request:
        j.append("orders", "placed", op_id="1")
""")
        trace_id = web.evaluate("request.get_span_context().trace_id")

    j.recover(0, intents=receipt)

    assert [each.context.trace_id for each in telemetry.spans] == [trace_id]


def test_enqueued_event_has_the_span_of_its_request(postgres_url: str, telemetry: Telemetry, span: StartSpan) -> None:
    with journal.open(postgres_url, create=True, logger=telemetry.logger()) as j:
        with connect(postgres_url) as connection:
            with span("request") as request:
                j.enqueue(connection, "orders", "placed", op_id="traced")
            j.enqueue(connection, "orders", "placed", op_id="untraced")
        with span("another request"):
            j.drain()

        assert [event.metadata for event in j.read()] == [{"traceparent": traceparent(request)}, {}]


def test_async_generator_and_coroutine_join_the_trace(location: Any, telemetry: Telemetry, span: StartSpan) -> None:
    async def call(name: str) -> None:
        with span(name):
            await asyncio.sleep(0)

    async def intents(_: Committed) -> AsyncIterator[Intent]:
        await call("before")
        yield Intent("mail", partial(call, "send"), idempotent=False)
        await call("after")

    async def main() -> Span:
        async with journal.open_async(location, create=True, logger=telemetry.logger()) as j:
            with span("request") as request:
                await j.append("orders", "placed", op_id="1")
            await j.recover(0, intents=intents)
        return request

    assert children(telemetry, asyncio.run(main())) == ["before", "send", "journal.effect", "after"]


def test_explicit_traceparent_wins(j: Journal, telemetry: Telemetry, span: StartSpan) -> None:
    with span("request"):
        j.append("orders", "placed", op_id="1", metadata={"traceparent": FOREIGN})
    j.recover(0, intents=receipt)

    assert telemetry.spans[-1].context.trace_id == 1


def test_baggage_and_tracestate_are_not_stored(j: Journal) -> None:
    headers = {"traceparent": FOREIGN, "tracestate": "user=ann", "baggage": "email=ann@example.com"}
    token = context.attach(propagate.extract(headers))
    try:
        j.append("orders", "placed", op_id="1")
    finally:
        context.detach(token)

    assert next(j.read()).metadata == {"traceparent": FOREIGN}


def test_malformed_traceparent_is_ignored(j: Journal, telemetry: Telemetry, span: StartSpan) -> None:
    values = ["", "nonsense", "é\n\0", f"00-{0:032x}-{0:016x}-01", f"ff{FOREIGN[2:]}", FOREIGN + "-x" * 300]
    for number, value in enumerate(values):
        j.append("orders", "placed", op_id=str(number), metadata={"traceparent": value})

    with span("worker") as worker:
        assert j.recover(0, intents=receipt).ran == len(values)

    assert children(telemetry, worker) == ["journal.effect"] * len(values)


def test_span_is_left_out_of_metadata_that_is_full(j: Journal, span: StartSpan) -> None:
    metadata = {"note": "x" * (METADATA_BYTES_MAX - 20)}

    with span("request"):
        j.append("orders", "placed", op_id="1", metadata=metadata)

    assert next(j.read()).metadata == metadata


def test_timers_event_gets_a_new_trace_that_links_to_its_request(
    j: Journal, telemetry: Telemetry, span: StartSpan
) -> None:
    with span("request") as request:
        j.schedule("orders", "expired", op_id="expiry", after=timedelta(0), metadata={"correlation_id": "7"})
    with span("worker"):
        j.recover(0, intents=receipt)

    _, timer, effect, _ = telemetry.spans
    assert (timer.name, timer.parent) == ("journal.timer", None)
    assert timer.attributes == {"journal.stream": "orders", "journal.event.id": "expiry"}
    assert [link.context.span_id for link in timer.links] == [request.get_span_context().span_id]
    assert effect.context.trace_id == timer.context.trace_id != request.get_span_context().trace_id
    assert next(j.read()).metadata["correlation_id"] == "7"


def test_each_tick_of_a_cron_timer_gets_its_own_trace(location: Any, telemetry: Telemetry, span: StartSpan) -> None:
    clock = Clock()
    with journal.open(location, create=True, logger=telemetry.logger(), clock=clock) as j, span("worker"):
        j.cron("reports", "send", "* * * * *", "UTC", name="report")
        for _ in range(2):
            clock.advance(60 * 10**9)
            j.recover(0, intents=receipt)

    assert len({each.context.trace_id for each in telemetry.spans if each.name == "journal.effect"}) == 2


def test_timer_fires_although_a_span_processor_raises(j: Journal, telemetry: Telemetry) -> None:
    telemetry.tracers.add_span_processor(mock.Mock(on_start=mock.Mock(side_effect=OSError)))
    j.schedule("orders", "expired", op_id="expiry", after=timedelta(0))

    assert j.admin.fire_timers() == 1

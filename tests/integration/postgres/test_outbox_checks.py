"""A process without `validate` or `authorize` leaves enqueued events to one that has them."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import journal
from tests.integration.ui.support import mounted
from tests.support.async_adapter import Loop
from tests.support.cli import run
from tests.support.postgres import connect
from tests.support.races import Races

pytestmark = pytest.mark.postgres

OpenService = Callable[..., contextlib.AbstractContextManager[journal.Journal]]


@pytest.fixture
def postgres_url(empty_postgres_journal: str) -> str:
    """Reuse one schema, which none of these tests changes."""
    return empty_postgres_journal


@pytest.fixture(params=["open", "open_async"])
def open_service(request: pytest.FixtureRequest, postgres_url: str) -> Iterator[OpenService]:
    """Return a function that opens the journal in one of the ways that a service can."""
    loop = Loop()

    @contextlib.contextmanager
    def opened(**checks: Any) -> Iterator[journal.Journal]:
        if request.param == "open":
            with journal.open(postgres_url, create=True, **checks) as j:
                yield j
        else:
            with loop.run(lambda: journal.open_async(postgres_url, **checks)).sync as j:
                yield j

    yield opened
    loop.close()


def no_debt(_actor: str, amount: int, _state: None) -> bool:
    return amount >= 0


def enqueue(j: journal.Journal, server: str, *amounts: int) -> None:
    with connect(server) as connection, connection.transaction():
        for amount in amounts:
            j.enqueue(connection, "ann", amount, op_id=str(amount), metadata={"via": "web"})


def test_event_that_validate_refuses_is_not_admitted_by_another_handle(
    open_service: OpenService, postgres_url: str, postgres_server: str
) -> None:
    def refuse(_amount: int, _state: None) -> None:
        raise ValueError("the shop is closed")

    with open_service(validate=refuse), journal.open(postgres_url, create=True) as script:
        enqueue(script, postgres_server, 1)
        script.recover(0, intents=lambda _: [])
        assert list(script.read()) == []


@pytest.mark.parametrize("way", ["follow", "recover", "consumer", "projection"])
@pytest.mark.parametrize("api", ["sync", "async"])
def test_reader_leaves_events_to_the_service(
    open_service: OpenService, postgres_url: str, postgres_server: str, way: str, api: str
) -> None:
    done = [0]
    read: Any = {
        "follow": lambda j: next(j.follow(after=0)) if api == "sync" else anext(j.follow(after=0)),
        "recover": lambda j: j.recover(0, intents=lambda _: []),
        "consumer": lambda j: j.consumer("c", intents=lambda _: [], start="beginning"),
        "projection": lambda j: j.projection(
            "c", apply=lambda page: done.append(page[-1].position), checkpoint=lambda: done[-1]
        ),
    }[way]
    is_block = way in ("consumer", "projection")
    with open_service(authorize=no_debt) as service:
        position = service.append("ann", 0, op_id="0").position
        enqueue(service, postgres_server, 1, -9, 2)

    async def read_async() -> None:
        async with journal.open_async(postgres_url) as j:
            if is_block:
                async with read(j):
                    await j.wait_for_cursor("c", position, timeout=30)
            else:
                await read(j)

    if api == "async":
        asyncio.run(read_async())
    else:
        with journal.open(postgres_url) as reader:
            if is_block:
                with read(reader):
                    reader.wait_for_cursor("c", position, timeout=30)
            else:
                read(reader)

    with journal.open(postgres_url) as reader:
        assert reader.admin.status().unchecked == 3
        enqueue(reader, postgres_server, 3)
    with open_service(authorize=no_debt) as service:
        service.recover(0, intents=lambda _: [])
        assert [each.data for each in service.read()] == [0, 1, 2, 3]
        assert [(each.data, each.metadata) for each in service.admin.outbox() if each.reason] == [(-9, {"via": "web"})]


def test_idle_service_takes_unchecked_events_in_order(
    open_service: OpenService, postgres_url: str, postgres_server: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._backends.postgres.owners.HEARTBEAT_SECONDS", 0.05)
    with journal.open(postgres_url, create=True) as reader, open_service(authorize=no_debt):
        events = reader.follow(after=0)
        for amounts in (range(300), range(300, 310)):
            enqueue(reader, postgres_server, -amounts.stop, *amounts)
            assert [next(events).data for _ in amounts] == list(amounts)


@pytest.mark.parametrize("checks", [{}, {"validate": lambda _event, _state: None}], ids=["none", "another"])
@pytest.mark.usefixtures("long_reply_timeout")
def test_removed_check_needs_an_operator_until_it_is_replaced(
    open_service: OpenService, postgres_url: str, postgres_server: str, checks: dict[str, Any]
) -> None:
    now = time.time_ns()
    with open_service(authorize=no_debt):
        pass
    with journal.open(postgres_url, create=True, clock=lambda: now, **checks) as j:
        enqueue(j, postgres_server, -1)
        assert j.recover(0, intents=lambda _: []) == 0
        assert not j.admin.status().needs_operator
        now += 300 * 10**9
        status = j.admin.status()
        assert (status.needs_operator, status.unchecked, status.outbox, status.outbox_seconds) == (True, 1, 1, 300)
        assert j.store.stats().outbox_waiting == len(j.admin.outbox()) == 1
        assert list(j.store.verify()) == []
        assert "drain(replace_checks=True)" in run("status", postgres_url).output
        with mounted(j) as client:
            assert "can append 1 of them" in client.get("").text

        assert j.drain(replace_checks=True) == 1
        enqueue(j, postgres_server, -2)
        assert next(j.follow(after=1)).data == -2
        assert not j.admin.status().needs_operator


def test_entry_that_was_just_admitted_is_not_deferred(postgres_url: str, postgres_server: str, races: Races) -> None:
    journal.open(postgres_url, create=True, authorize=no_debt).close()
    with journal.open(postgres_url) as reader:
        enqueue(reader, postgres_server, 1)
        races.before_commit(reader, reader.drain)

        reader.recover(0, intents=lambda _: [])

        assert list(reader.admin.outbox()) == []


def test_entry_is_not_deferred_for_a_check_that_has_just_been_removed(
    postgres_url: str, postgres_server: str, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    journal.open(postgres_url, create=True, authorize=no_debt).close()
    with journal.open(postgres_url) as reader, journal.open(postgres_url) as operator:
        # The operator's process ends before it has drained anything.
        monkeypatch.setattr(operator._ctx, "drains_outbox", False)
        enqueue(reader, postgres_server, 1)
        races.before_commit(reader, lambda: operator.drain(replace_checks=True))

        reader.recover(0, intents=lambda _: [])

        assert [event.data for event in reader.read()] == [1]


def test_stream_is_not_erased_while_one_of_its_entries_is_unchecked(postgres_url: str, postgres_server: str) -> None:
    journal.open(postgres_url, create=True, authorize=no_debt).close()
    with journal.open(postgres_url) as reader:
        reader.append("ann", 0, op_id="0")
        enqueue(reader, postgres_server, 1)
        reader.recover(0, intents=lambda _: [])

        with pytest.raises(journal.errors.InvalidCompactionError, match="waits in the outbox"):
            reader.admin.erase_stream("ann", actor="eve", reason="asked")

"""A cancellation that waits in the outbox comes before the next `Execute` or `give_up_if` of its order."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from typing import Any

import pytest

import journal
from journal import Committed, Execute, Intent, Journal, Reducer, Refused, Stop, Transaction
from journal.errors import JournalBusyError
from tests.support.async_adapter import AsyncFacade
from tests.support.postgres import connect

pytestmark = pytest.mark.postgres

Open = Callable[..., Journal]


def apply(status: str, event: str) -> str:
    if (status, event) in (("new", "placed"), ("placed", "confirmed"), ("placed", "cancelled")):
        return event
    raise Refused(f"the order is {status}")


ORDERS = Reducer(initial=lambda: "new", apply=apply, type=str, prefix="order-")


def confirm(tx: Transaction, order: str) -> None:
    tx.append(order, "confirmed")


class Worker:
    """Charges for the first event of a stream, and then confirms and ships order 1.

    During the charge, the application enqueues the cancellation of the order `cancelled`.
    """

    def __init__(self, j: Journal, enqueue: Callable[[str], None], stream: str = "order-1") -> None:
        self.j = j
        self.done: list[str] = []
        self.cancelled = "order-1"
        self.has_command = True
        self._enqueue = enqueue
        self._stream = stream

    def recover(self) -> Stop | None:
        return self.j.recover("orders", intents=self.intents, start="beginning").stopped

    def intents(self, event: Committed) -> Iterator[Intent | Execute]:
        if (event.stream, event.sequence) != (self._stream, 1):
            return
        yield Intent("charge", partial(self._enqueue, self.cancelled), idempotent=False)
        if self.has_command:
            yield Execute(confirm, "order-1", name="confirm", on_refused=lambda error: [self._step("refund")])
            yield self._step("ship")
        else:
            yield self._step("ship", give_up_if=lambda: self.j.load("order-1").state == "cancelled")

    def _step(self, action: str, **options: Any) -> Intent:
        return Intent(action, partial(self.done.append, action), idempotent=False, **options)


@pytest.fixture(params=["sync", "async"])
def open_journal(request: pytest.FixtureRequest, empty_postgres_journal: str) -> Iterator[Open]:
    with closing(AsyncFacade()) as facade, ExitStack() as handles:
        open_one: Any = facade.open if request.param == "async" else journal.open
        yield lambda **options: handles.enter_context(
            closing(open_one(empty_postgres_journal, state=ORDERS, **options))
        )


@pytest.fixture
def enqueue(empty_postgres_journal: str, postgres_server: str) -> Iterator[Callable[[str], None]]:
    def enqueue(order: str) -> None:
        with connect(postgres_server) as connection, connection.transaction():
            j.enqueue(connection, order, "cancelled", op_id="cancel")

    with journal.open(empty_postgres_journal, create=True, state=ORDERS) as j:
        j.append_across([("order-1", "place", "placed"), ("order-2", "place", "placed"), ("payment", "due", "due")])
        yield enqueue


def accept(_event: object, _state: object) -> None:
    pass


def test_command_sees_a_cancellation_that_was_enqueued_during_the_charge(open_journal: Open, enqueue: Any) -> None:
    worker = Worker(open_journal(), enqueue)

    assert (worker.recover(), worker.done) == (None, ["refund"])


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_sees_it_too(open_journal: Open, enqueue: Any, concurrency: int) -> None:
    worker = Worker(open_journal(), enqueue)

    with worker.j.consumer("orders", intents=worker.intents, start="beginning", concurrency=concurrency):
        worker.j.wait_for_cursor("orders", 3)

    assert worker.done == ["refund"]


@pytest.mark.parametrize(
    "stream, has_command, done",
    [("order-1", True, ["refund"]), ("payment", True, ["refund"]), ("order-1", False, [])],
    ids=["command", "command of another stream's event", "condition"],
)
def test_worker_without_validate_waits_until_the_cancellation_is_appended(
    open_journal: Open, enqueue: Any, stream: str, has_command: bool, done: list[str]
) -> None:
    open_journal(validate=accept).close()
    worker = Worker(open_journal(), enqueue, stream)
    worker.has_command = has_command

    stop = worker.recover()

    assert stop is not None
    assert isinstance(stop.error, JournalBusyError)
    assert (stop.reason, stop.error.stream, worker.done) == ("failed", "order-1", [])
    open_journal(validate=accept).drain()
    assert (worker.recover(), worker.done) == (None, done)


@pytest.mark.parametrize("has_command", [True, False])
def test_worker_without_validate_does_not_wait_for_another_order(
    open_journal: Open, enqueue: Any, has_command: bool
) -> None:
    open_journal(validate=accept).close()
    worker = Worker(open_journal(), enqueue)
    worker.cancelled = "order-2"
    worker.has_command = has_command

    assert (worker.recover(), worker.done) == (None, ["ship"])

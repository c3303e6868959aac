"""Nothing overtakes an enqueued event of its stream, even if a process doesn't know that event's type."""

from contextlib import ExitStack, closing
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import pytest

import journal
from journal import Execute, Intent, Reducer, Refused
from journal._engine.log import outbox_order
from journal.errors import JournalBusyError
from journal.testing import ManualClock
from tests.support import cli
from tests.support.async_adapter import AsyncFacade
from tests.support.postgres import connect
from tests.support.threads import wait_until

pytestmark = pytest.mark.postgres


@dataclass
class Placed:
    pass


@dataclass
class Noted:
    pass


@dataclass
class Withdrawn:
    pass


OLD = Placed | Noted
NEW = Placed | Noted | Withdrawn


def apply(count, event):
    if not count and not isinstance(event, Placed):
        raise Refused("the order hasn't been placed")
    return count + 1


ORDERS = Reducer(initial=int, apply=apply, type=int, prefix="order-")


def note(tx, stream):
    tx.append(stream, Noted())


def note_if_placed(tx, stream):
    if not tx.load(stream):
        raise Refused("there is no such order")
    tx.append(stream, Noted())


def note_and_remind(tx, stream):
    tx.append(stream, Noted())
    tx.schedule(stream, Noted(), after=timedelta(days=1))


WRITES = {
    "append": lambda j: j.append("order-1", Noted(), op_id="direct"),
    "append_all": lambda j: j.append_all("order-1", [("direct", Noted())]),
    "append_across": lambda j: j.append_across([("order-9", "other", Placed()), ("order-1", "direct", Noted())]),
    "command": lambda j: j.execute(note, "order-1", key="direct"),
    "command with a timer": lambda j: j.execute(note_and_remind, "order-1", key="direct"),
}
each_write = pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)


@pytest.fixture(params=["sync", "async"])
def open_journal(request, empty_postgres_journal):
    with closing(AsyncFacade()) as facade, ExitStack() as handles:
        open_one = facade.open if request.param == "async" else journal.open

        def open_journal(events=None, **options):
            options |= {"events": events} if events else {}
            return handles.enter_context(closing(open_one(empty_postgres_journal, **options)))

        yield open_journal


@pytest.fixture
def enqueue(empty_postgres_journal, postgres_server):
    def enqueue(stream, **events):
        with connect(postgres_server) as connection, connection.transaction():
            for op_id, event in events.items():
                web.enqueue(connection, stream, event, op_id=op_id)

    journal.open(empty_postgres_journal, create=True).close()
    with journal.open(empty_postgres_journal, events=NEW, readonly=True) as web:
        enqueue.stored = lambda stream="order-1": [event.op_id for event in web.read(stream)]
        yield enqueue


@each_write
@pytest.mark.parametrize("options", [{}, {"state": ORDERS}], ids=["plain", "reducer"])
def test_write_goes_after_the_entries_of_its_stream_and_leaves_the_others(enqueue, open_journal, write, options):
    j = open_journal(OLD, **options)
    enqueue("order-1", placed=Placed())
    enqueue("order-10", placed=Placed())

    write(j)
    enqueue("order-1", noted=Noted())
    j.execute(note, "order-1", key="command")
    enqueue("order-1", again=Noted())
    j.append("order-1", Noted(), op_id="last")

    assert enqueue.stored() == ["placed", "direct", "noted", "command", "again", "last"]
    assert [entry.stream for entry in j.admin.outbox()] == ["order-10"]


def test_command_is_not_refused_for_lack_of_an_enqueued_event(enqueue, open_journal):
    j = open_journal(OLD, state=ORDERS)
    enqueue("order-1", placed=Placed())

    j.execute(note_if_placed, "order-1", key="direct")

    assert enqueue.stored() == ["placed", "direct"]


def test_write_that_is_refused_for_lack_of_a_reducer_leaves_the_entries_waiting(enqueue, open_journal):
    j = open_journal(state=Reducer(initial=int, apply=apply, type=int, prefix="order-", events=OLD))
    enqueue("cart-1", placed=Placed())

    with pytest.raises(journal.errors.InvalidOperationError):
        j.append("cart-1", Noted(), op_id="direct")

    assert [entry.reason for entry in j.admin.outbox()] == [None]


@each_write
def test_write_waits_for_an_unknown_type_until_a_process_that_knows_it_has_drained(enqueue, open_journal, write):
    old = open_journal(OLD)
    enqueue("order-1", placed=Placed(), withdrawn=Withdrawn(), noted=Noted())

    with pytest.raises(JournalBusyError, match=r"call drain\(\) in a process that has them, and then retry") as caught:
        write(old)
    assert (caught.value.stream, enqueue.stored()) == ("order-1", ["placed"])
    assert open_journal(NEW).drain() == 2
    write(old)

    assert enqueue.stored() == ["placed", "withdrawn", "noted", "direct"]


@each_write
def test_retry_of_a_stored_write_does_not_wait(enqueue, open_journal, write):
    old = open_journal(OLD)
    write(old)
    enqueue("order-1", withdrawn=Withdrawn())

    write(old)

    assert enqueue.stored() == ["direct"]


def test_write_without_validate_waits_until_the_checks_are_replaced(enqueue, open_journal):
    open_journal(OLD, validate=lambda *_: None).close()
    j = open_journal(OLD)
    enqueue("order-1", placed=Placed())

    with pytest.raises(JournalBusyError, match=r"call drain\(replace_checks=True\)"):
        WRITES["append"](j)
    j.drain(replace_checks=True)
    WRITES["append"](j)

    assert enqueue.stored() == ["placed", "direct"]


@each_write
def test_write_without_the_reducer_leaves_an_entry_for_the_service_to_check(enqueue, open_journal, write):
    service, script = open_journal(OLD, state=ORDERS), open_journal(OLD)
    service.recover("orders", intents=lambda _: [])
    enqueue("order-1", too_early=Noted(), placed=Placed())

    with pytest.raises(JournalBusyError, match=r"reducer.*call drain\(\) in a process that has them"):
        write(script)
    service.drain()
    write(script)

    assert enqueue.stored() == ["placed", "direct"]


def test_discarding_an_unknown_type_unblocks_its_stream(enqueue, open_journal, empty_postgres_journal):
    old = open_journal(OLD)
    enqueue("order-1", withdrawn=Withdrawn(), noted=Noted())
    with pytest.raises(JournalBusyError, match="discard it"):
        WRITES["append"](old)

    entry_id = old.admin.outbox()[0].id
    assert (
        cli.run("store", "outbox", "discard", empty_postgres_journal, entry_id, "--reason", "reverted").exit_code == 0
    )
    WRITES["append"](old)

    assert (enqueue.stored(), old.admin.outbox()) == (["noted", "direct"], [])


def test_more_than_a_page_of_blocked_entries_does_not_block_other_streams(enqueue, open_journal, monkeypatch):
    monkeypatch.setattr(outbox_order, "SEARCH_ROWS", 100)
    old = open_journal(OLD)
    notes = {f"note{number}": Noted() for number in range(300)}
    enqueue("order-1", withdrawn=Withdrawn(), **notes)
    enqueue("order-2", placed=Placed())

    assert (old.drain(), enqueue.stored(), enqueue.stored("order-2")) == (1, [], ["placed"])
    WRITES["append"](open_journal(NEW))

    assert enqueue.stored() == ["withdrawn", *notes, "direct"]


@pytest.mark.parametrize("kind", ["condition", "command"])
def test_old_worker_does_not_charge_an_order_whose_withdrawal_it_cannot_read(enqueue, open_journal, kind):
    charged = []

    def recover(j):
        def intents(event):
            if isinstance(event.data, Placed):
                if kind == "command":
                    yield Execute(note, event.stream, name="note")
                yield Intent("charge", partial(charged.append, 1), give_up_if=lambda: "withdrawn" in enqueue.stored())

        return j.recover("orders", intents=intents, start="beginning").stopped

    enqueue("order-1", placed=Placed(), withdrawn=Withdrawn())

    assert isinstance(recover(open_journal(OLD)).error, JournalBusyError)
    assert enqueue.stored() == ["placed"]
    assert (recover(open_journal(NEW)), charged) == (None, [])


def test_timer_waits_behind_an_unknown_type_while_other_timers_fire(enqueue, open_journal):
    clock = ManualClock()
    old = open_journal(OLD, clock=clock)
    for stream in ("order-1", "order-2"):
        old.schedule(stream, Noted(), op_id="timer", after=timedelta(minutes=1))
    enqueue("order-1", withdrawn=Withdrawn())
    clock.advance(timedelta(minutes=2))

    assert (old.admin.fire_timers(), enqueue.stored(), enqueue.stored("order-2")) == (1, [], ["timer"])
    with pytest.raises(JournalBusyError, match="before this timer"):
        old.admin.fire_timer("order-1", "timer", actor="ann", reason="test")
    open_journal(NEW, clock=clock).admin.fire_timers()

    assert enqueue.stored() == ["withdrawn", "timer"]


def test_new_consumer_appends_what_an_old_one_has_deferred(enqueue, open_journal):
    old, new = open_journal(OLD), open_journal(NEW)
    enqueue("order-1", withdrawn=Withdrawn(), noted=Noted())
    with old.consumer("old", intents=lambda _: [], start="beginning"):
        enqueue("order-2", placed=Placed())
        wait_until(lambda: enqueue.stored("order-2"))
        assert enqueue.stored() == []

    with new.consumer("new", intents=lambda _: [], start="beginning"):
        wait_until(lambda: not new.admin.outbox())

    assert enqueue.stored() == ["withdrawn", "noted"]


def test_reset_waits_for_a_process_that_knows_the_enqueued_type(postgres_url: str, postgres_server: str) -> None:
    with journal.open(postgres_url, create=True, events=OLD) as old, journal.open(postgres_url, events=NEW) as new:
        old.append("order", Placed(), op_id="placed")
        with closing(connect(postgres_server)) as connection:
            new.enqueue(connection, "order", Withdrawn(), op_id="withdrawn")
            connection.commit()

        with pytest.raises(JournalBusyError, match="before this reset"):
            old.store.reset("order")
        assert new.store.reset("order") == 2

        assert new.drain() == 0
        assert list(new.read("order")) == []

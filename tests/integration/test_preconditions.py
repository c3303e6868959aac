"""Another process changes what has allowed an attempt, just before this process records the attempt."""

from contextlib import closing
from functools import partial

import pytest

import journal
from journal import Intent, NotPerformed, Saga, Step, Undo
from tests.support.intent_races import before_intent
from tests.support.interpreter import Interpreter
from tests.support.stubs import Stub, unused

SETUP = """
from contextlib import suppress
from journal import Intent, Saga, Step, Undo

BY = {"actor": "ann", "reason": "ticket 7"}
orders = Saga("order", int, [Step("ship", str, undo=Undo(str))])

def store_rows_and_die(j, rows):
    with suppress(SystemExit):
        j.run_rows("list", rows, intents=list, on_progress=lambda *_: sys.exit())
"""


@pytest.fixture(scope="module")
def interpreter():
    with closing(Interpreter()) as process:
        process.run(SETUP)
        yield process


@pytest.fixture
def location(new_journal_location):
    return new_journal_location()


@pytest.fixture
def elsewhere(interpreter, location):
    """Return a function that turns a statement about `j` into an action of the other process."""

    def action(statement, state="None"):
        return partial(interpreter.run, f"with journal.open({location!r}, state={state}) as j:\n    {statement}")

    return action


@pytest.fixture
def j(location):
    with journal.open(location, create=True) as handle:
        yield handle


def test_event_that_another_process_erases_gets_no_mail(j, elsewhere):
    j.append("ann", "ann@example.com", op_id="registered")
    send = unused()

    with before_intent(j, "mail", elsewhere("j.admin.erase_stream('ann', **BY)")):
        stop = j.recover(0, intents=lambda _: [Intent("mail", send)]).stopped

    assert (send.count, stop) == (0, None)


def test_event_that_another_release_charges_is_not_charged_again(j, elsewhere):
    j.append("ann", "placed", op_id="placed")
    charge = unused()

    with before_intent(j, "charge", elsewhere("j.recover('orders', intents=lambda _: [Intent('charge-v2', str)])")):
        stop = j.recover("orders", intents=lambda _: [Intent("charge", charge)], start="beginning").stopped

    assert charge.count == 0
    assert (stop.reason, stop.key) == ("orphaned", "charge-v2")


def test_event_that_another_process_charges_with_the_same_key_goes_on(j, elsewhere):
    j.append("ann", "placed", op_id="placed")
    charge, ship = unused(), Stub("shipped")
    intents = Stub([Intent("charge", charge), Intent("ship", ship)])

    with before_intent(j, "charge", elsewhere("j.recover('orders', intents=lambda _: [Intent('charge', str)])")):
        stop = j.recover("orders", intents=intents, start="beginning").stopped

    assert (charge.count, ship.count, stop) == (0, 1, None)


def test_row_that_another_process_removes_is_not_paid(j, elsewhere):
    pay = unused()

    with before_intent(j, "pay", elsewhere("store_rows_and_die(j, {'ann': None})")):
        j.run_rows("list", {"ann": 100}, intents=lambda row: [Intent("pay", pay)] if row.data else [])

    assert pay.count == 0


@pytest.mark.parametrize(
    "statement, status",
    [("orders.cancel(j, '1')", "undone"), ("j.admin.pause('order', **BY)", "running")],
    ids=["cancel", "pause"],
)
def test_step_is_not_retried_after_another_process_has_stopped_its_saga(location, elsewhere, statement, status):
    ship = Stub(NotPerformed("down"), "shipped")
    orders = Saga("order", int, [Step("ship", ship, undo=Undo(unused()))])
    with journal.open(location, create=True, state=orders.reducer) as j:
        orders.run(j, "1", 100)

        with before_intent(j, "ship", elsewhere(statement, "orders.reducer"), attempt=2):
            state = orders.run(j, "1", 100)

    assert (ship.count, state.status) == (1, status)

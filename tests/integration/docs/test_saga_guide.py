"""Run the saga guide's own test, and check that `explore` notices when one of the guide's rules is broken."""

import subprocess
import sys
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

import journal
from journal import Journal, NotPerformed, current_attempt
from journal.testing import ManualClock, Work, explore
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit

GIVE_UP_IF = """        give_up_if=lambda: j.load(order).state != "open",\n"""
ITEMS = ["lamp", "rug"]


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("guides/sagas.md", tmp_path):
        yield


def failure_of(scenario: Any, **options: Any) -> str:
    """Return what `explore` reports for a scenario that fails with at most one surprise."""
    with pytest.raises(AssertionError) as caught:
        explore(scenario, surprises=1, **options)
    return str(caught.value)


def failure_of_the_guides_test() -> str:
    return failure_of(import_module("test_order").scenario, state=import_module("orders").state)


def test_guides_own_tests_pass() -> None:
    """No other test should try two surprises for this listing, because that takes tens of seconds."""
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "test_order.py"]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert "2 passed" in done.stdout, done.stdout + done.stderr


def refund_in_the_handler(key: str) -> None:
    """Let the handler of the booking refund the charge, although the undo does that too."""
    lookup = "        reconcile=providers.find_at_courier,\n"
    handler = f"""        on_permanent_failure=lambda _: [
            Intent({key}, partial(providers.refund, "payment"), idempotent=BANK_KEYS),
            end_with(order, CalledOff("declined")),
        ],
"""
    edit("steps.py", lookup, lookup + handler)


def test_handler_that_undoes_refunds_twice() -> None:
    refund_in_the_handler('("refund-unbooked", order)')

    report = failure_of_the_guides_test()

    assert "there is no charge to undo" in report
    assert "refund-unbooked order-1 returns" in report


def test_handler_that_undoes_refunds_once_if_it_has_the_undos_key() -> None:
    refund_in_the_handler('("refund", order)')

    explore(import_module("test_order").scenario, surprises=1, state=import_module("orders").state)


def test_key_without_the_stream_loses_the_second_orders_refund() -> None:
    edit("undo.py", '("refund", order)', '"refund"')
    orders = import_module("orders")

    def scenario(j: Journal, work: Work) -> None:
        fakes = import_module("fakes").FakeProviders(work.clock)
        intents = partial(import_module("process").intents, j, fakes)
        for order in ["order-1", "order-2"]:  # Both miss their deadlines.
            j.execute(orders.place, order, "lamp", 4900, key=order)
            work(intents)
            assert not fakes.in_force, f"{order} has left {fakes.in_force}"

    assert "order-2 has left ['charge']" in failure_of(scenario, state=orders.state)


def test_cancelled_order_is_booked_without_give_up_if() -> None:
    edit("steps.py", GIVE_UP_IF, "")

    report = failure_of_the_guides_test()

    assert "the order has been cancelled" in report
    assert "* the customer cancels" in report


def test_declined_order_is_stuck_without_permanent() -> None:
    edit("steps.py", "        permanent=Declined,\n", "")

    report = failure_of_the_guides_test()

    assert "a consumer is stuck" in report
    assert "* the providers start to decline" in report


def test_undo_is_stuck_if_it_asks_about_a_step_that_never_ran() -> None:
    edit("undo.py", " if hold else None", "")

    report = failure_of_the_guides_test()

    assert "a consumer is stuck: EffectUnresolvedError" in report
    assert "* the customer cancels before `work` starts" in report


class Order:
    """An order whose charge cannot reach the bank."""

    def __init__(self, j: Journal, clock: ManualClock) -> None:
        self.j = j
        self.fakes = import_module("fakes").FakeProviders(clock)
        self.fakes.charge = Mock(side_effect=NotPerformed)
        j.execute(import_module("orders").place, "order-1", "lamp", 4900, key="place")

    def work(self) -> None:
        for _ in range(3):  # Each call may append an event for the next one.
            self.j.recover("orders", intents=partial(import_module("process").intents, self.j, self.fakes))


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def order(clock: ManualClock) -> Iterator[Order]:
    with journal.open(":memory:", state=import_module("orders").state, clock=clock) as j:
        yield Order(j, clock)


def test_declined_order_is_undone_without_waiting_for_its_deadline(order: Order) -> None:
    order.fakes.charge = Mock(side_effect=import_module("providers").Declined)

    order.work()

    assert order.fakes.in_force == []
    assert order.fakes.mails == ["Your order was called off."]


def test_undo_waits_until_the_parked_steps_are_retried(order: Order, clock: ManualClock) -> None:
    order.work()
    order.j.admin.park_event("orders", 1, actor="ann", reason="the bank is down")
    clock.advance(timedelta(hours=2))
    with pytest.raises(journal.EffectUnresolvedError):
        order.work()

    order.j.admin.retry_consumer("orders", position=1, actor="ann", reason="the bank is back")
    order.work()

    assert order.fakes.in_force == []
    assert order.j.load("order-1").state == "undone"


def test_undo_that_catches_every_error_does_not_wait_for_the_charge(clock: ManualClock) -> None:
    """`explore` can't find this mistake here, because its operator never parks an event."""
    edit("undo.py", "except EffectFailedError", "except Exception")
    with journal.open(":memory:", state=import_module("orders").state, clock=clock) as j:
        order = Order(j, clock)
        order.fakes.charge = partial(charge_and_time_out, order.fakes)
        order.work()
        j.admin.park_event("orders", 1, force=True, actor="ann", reason="the bank is slow")
        clock.advance(timedelta(hours=2))

        order.work()

        assert j.load("order-1").state == "undone"
        assert order.fakes.in_force == ["charge"]


def charge_and_time_out(fakes: Any, cents: int) -> None:
    if "charge" not in fakes.in_force:
        fakes.do("charge")
    raise TimeoutError


def test_deadline_undoes_an_order_whose_steps_were_dismissed(order: Order, clock: ManualClock) -> None:
    order.work()
    order.j.admin.dismiss_event("orders", 1, actor="ann", reason="the bank is down")
    clock.advance(timedelta(hours=2))

    order.work()

    assert order.fakes.in_force == []
    assert order.j.load("order-1").state == "undone"


def test_poll_ignores_an_order_that_is_not_booked_yet(order: Order, caplog: pytest.LogCaptureFixture) -> None:
    order.work()

    import_module("courier").poll(order.j, order.fakes)

    assert "can't poll" not in caplog.text


class Shop:
    """The provider of `returns.py`."""

    def __init__(self) -> None:
        self.declined: set[str] = set()
        self.repaid: list[str] = []
        self.credited: set[str] = set()
        self.receipts: dict[str, str] = {}
        self.summaries: list[list[str]] = []

    def refund(self, item: str) -> str:
        if item in self.declined:
            raise import_module("providers").Declined(item)
        return self.repay(item)

    def credit(self, item: str) -> str:
        self.credited.add(item)
        return self.repay(item)

    def repay(self, item: str) -> str:
        self.repaid.append(item)
        self.receipts[current_attempt().idempotency_key] = item
        return item

    def find(self) -> str:
        key = current_attempt().idempotency_key
        if key not in self.receipts:
            raise NotPerformed
        return self.receipts[key]

    def send_summary(self) -> None:
        self.summaries.append(list(self.repaid))


def return_items(j: Journal, work: Work) -> None:
    returns = import_module("returns")
    shop = Shop()
    meanwhile = {f"the {item}'s refund is declined": partial(shop.declined.add, item) for item in ITEMS}
    j.append("return-1", returns.Returned(ITEMS), op_id="return")

    assert not work(partial(returns.intents, shop), meanwhile=meanwhile)

    assert shop.repaid == ITEMS, f"only {shop.repaid} were repaid"
    assert shop.credited <= shop.declined
    assert shop.summaries in ([], [ITEMS])  # A timeout may lose the summary.


def test_each_returned_item_is_either_refunded_or_credited() -> None:
    explore(return_items, events=import_module("returns").Event)


def test_loop_drops_the_items_after_a_declined_one() -> None:
    loop = """for item in items:
                yield from intents(shop, replace(event, data=RefundDue(item)))"""
    edit("returns.py", 'yield Execute(split, stream, items, name="split")', loop)
    edit("returns.py", "from providers", "from msgspec.structs import replace\nfrom providers")

    report = failure_of(return_items, events=import_module("returns").Event)

    assert "only ['lamp'] were repaid" in report
    assert "* the lamp's refund is declined" in report

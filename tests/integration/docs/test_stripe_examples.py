"""The three examples that use Stripe, with its real SDK and a local server that misbehaves as Stripe can."""

import asyncio
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from importlib import import_module
from typing import Any
from unittest import mock

import pytest
import stripe
from aiohttp import web

import journal
from docs.examples.billing import audit, charges, domain as billing, payments
from docs.examples.billing.providers import Providers
from journal import Accepted, Journal
from journal.testing import ManualClock, pass_time
from tests.integration.docs.pages import ROOT

TICKET_MODULES = ("service", "domain", "payments", "read_model", "database")


class Stripe(Providers):
    """Replays the response that is stored under a key, as https://docs.stripe.com/error-low-level describes.

    Attributes:
        interrupts: The path whose next request gets a 500, and stays invisible until `complete` is called.
        error: If set, every request for a charge is refused with these details.
        first_status: The status in which a new record starts, by its kind, if that isn't "succeeded".
    """

    def __init__(self) -> None:
        super().__init__(lambda *_: None)
        self.interrupts: str | None = None
        self.error: dict[str, str] | None = None
        self.first_status: dict[str, str] = {}
        self._responses: dict[str, tuple[int, bytes]] = {}
        self._interrupted: list[Callable[[], Any]] = []

    def complete(self) -> None:
        asyncio.run_coroutine_threadsafe(self._interrupted.pop()(), self._loop).result()

    def expire_keys(self) -> None:
        self._responses.clear()

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        if request.method != "POST":
            return await handler(request)
        if self.error is not None:
            return web.json_response({"error": {"type": "invalid_request_error", **self.error}}, status=400)
        key = request.headers["Idempotency-Key"]
        if key not in self._responses:
            response = await self._execute(request, handler)
            self._responses[key] = (response.status, response.body)
        status, body = self._responses[key]
        return web.json_response(body=body, status=status)

    async def _execute(self, request: Any, handler: Any) -> Any:
        if request.path == self.interrupts:
            self.interrupts = None
            await request.post()
            self._interrupted.append(partial(handler, request))
            return web.json_response({"error": {"type": "api_error", "message": "internal error"}}, status=500)
        response = await handler(request)
        kind = request.path.removeprefix("/v1/").removesuffix("s")
        if kind not in self.first_status:
            return response
        [record] = self.records(kind)
        record.status = self.first_status[kind]
        return web.json_response(record._export())


class Example:
    """An example's consumer, for one customer who is about to be charged."""

    def __init__(self, j: Journal, clock: ManualClock, recover: Callable[[], object]) -> None:
        self.j = j
        self.cancel: Callable[[], object]
        self._clock = clock
        self._recover = recover

    def wait(self, **duration: float) -> None:
        """Let time pass in enough steps for the lookups, the grace periods and the retries."""
        for _ in range(4):
            self._recover()
            pass_time(self.j, self._clock, timedelta(**duration) / 4, each=self._recover)

    def accepted(self, kind: str) -> list[str]:
        return [record.proof for record in self.j.effects(prefix=(kind,), phase="accepted")]

    def story(self) -> list[str]:
        return [type(event.data).__name__ for event in self.j.read()]


@pytest.fixture
def server() -> Iterator[Stripe]:
    server = Stripe()
    with (
        server.running() as environment,
        mock.patch.dict(os.environ, environment),
        mock.patch.dict(vars(stripe)),  # The SDK's settings are global.
    ):
        server.add_customer("ann", "good")
        yield server


@pytest.fixture
def shop(server: Stripe) -> Iterator[Example]:
    module = import_module("docs.examples.shop.shop")
    del sys.modules[module.__name__]  # Each import points the SDK at the current server.
    clock = ManualClock()
    with journal.open(":memory:", events=module.Event, clock=clock) as j:
        j.append("order-7", module.Order(id="7", customer="cus_ann", email="ann@example.org", cents=1200), op_id="7")
        yield Example(j, clock, partial(j.recover, "orders", intents=partial(module.intents, j), start="beginning"))


@pytest.fixture
def subscription(server: Stripe) -> Iterator[Example]:
    payments.configure_stripe()
    clock = ManualClock()
    with journal.open(
        ":memory:", state=billing.subscriptions, events=billing.Event | payments.RecheckDue, clock=clock
    ) as j:
        j.execute(billing.subscribe, "cus_ann", "ann@example.org", clock.now, key="subscribe")
        example = Example(j, clock, partial(j.recover, "bill", intents=partial(charges.intents, j), start="beginning"))
        example.cancel = partial(j.execute, billing.cancel, "cus_ann", key="cancel")
        yield example


@pytest.fixture
def tickets(server: Stripe, monkeypatch: pytest.MonkeyPatch) -> Iterator[Example]:
    for name in TICKET_MODULES:
        monkeypatch.delitem(sys.modules, name, raising=False)
    monkeypatch.delenv("DATABASE_URL", raising=False)
    monkeypatch.syspath_prepend(ROOT / "docs/examples/tickets")
    service, domain = import_module("service"), import_module("domain")
    service.payments.configure()
    client: Any = stripe.default_http_client
    clock = ManualClock()
    with asyncio.Runner() as runner, ExitStack() as stack:
        for name in TICKET_MODULES:  # Their names are common, so no other test may find them.
            stack.callback(sys.modules.pop, name)
        stack.callback(client.close)
        stack.callback(lambda: runner.run(client.close_async()))
        opening = journal.open_async(":memory:", state=domain.seats, clock=clock)
        j = runner.run(opening.__aenter__())
        stack.callback(lambda: runner.run(opening.__aexit__(None, None, None)))
        j.sync.execute(domain.hold, "seat-A1", "ann", key="hold")
        j.sync.execute(domain.check_out, "seat-A1", "ann", "cus_ann", key="checkout")
        intents = partial(service.intents, j)
        example = Example(j.sync, clock, lambda: runner.run(j.recover("payments", intents=intents, start="beginning")))
        example.cancel = partial(j.sync.execute, domain.cancel, "seat-A1", "ann", key="cancel")
        yield example


@pytest.fixture
def example(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


def reach_refund(example: Example, server: Stripe) -> None:
    """Cancel when that leads to a refund: during the charge for a subscription, and after it for a ticket."""
    server.first_status["charge"] = "pending"
    example.wait(seconds=4)
    is_subscription = "ChargeDue" in example.story()
    if is_subscription:
        example.cancel()
    server.records("charge")[0].status = "succeeded"
    if not is_subscription:
        example.wait(seconds=4)
        example.cancel()


in_each_example = pytest.mark.parametrize("example", ["shop", "subscription", "tickets"], indirect=True)
in_shop_and_billing = pytest.mark.parametrize("example", ["shop", "subscription"], indirect=True)
in_each_example_with_refunds = pytest.mark.parametrize("example", ["subscription", "tickets"], indirect=True)


@in_each_example
def test_charge_that_is_completed_after_a_500_is_the_only_one(example: Example, server: Stripe) -> None:
    server.interrupts = "/v1/charges"
    example.wait(minutes=5)
    assert [record.attempts > 1 for record in example.j.effects(prefix=("charge",))] == [True]

    server.complete()
    example.wait(minutes=4)

    [charge] = server.records("charge")
    assert example.accepted("charge") == [charge.id]


def charge_again_after_the_key_expires(example: Example, server: Stripe) -> None:
    server.interrupts = "/v1/charges"
    example.wait(minutes=1)
    server.expire_keys()
    example.wait(minutes=4)


@in_shop_and_billing
@pytest.mark.parametrize("days", [0.1, 5])
def test_charge_that_is_completed_after_its_key_has_expired_is_refunded(
    example: Example, server: Stripe, days: float
) -> None:
    charge_again_after_the_key_expires(example, server)
    example.wait(days=days)
    server.complete()
    other_order = stripe.Charge.create(customer="cus_ann", amount=1200, currency="eur")
    example.wait(days=8)

    [kept, late, _], [refund] = server.records("charge"), server.records("refund")
    assert (example.accepted("charge"), refund.charge) == ([kept.id], late.id)
    assert audit.find_differences(example.j) == [f"{other_order.id} is missing in the journal"]


@in_shop_and_billing
def test_charge_that_is_completed_after_its_retry_was_declined_is_refunded(example: Example, server: Stripe) -> None:
    [customer] = server.records("customer")
    customer.default_source = "card_ann_declined"
    charge_again_after_the_key_expires(example, server)
    assert "Declined" in example.story()

    customer.default_source = "card_ann_good"
    server.complete()
    late = server.records("charge")[-1]
    example.wait(days=8)

    assert [refund.charge for refund in server.records("refund")] == [late.id]


def test_charge_that_is_completed_after_its_invoice_was_voided_is_refunded(
    subscription: Example, server: Stripe
) -> None:
    server.interrupts = "/v1/charges"
    subscription.wait(seconds=4)
    subscription.cancel()
    subscription.wait(minutes=5)
    assert subscription.story()[-1] == "Voided"

    server.complete()
    subscription.wait(days=8)

    [charge], [refund] = server.records("charge"), server.records("refund")
    assert (refund.charge, subscription.j.timers()) == (charge.id, [])


def test_recheck_keeps_a_charge_that_an_operator_has_accepted_in_other_words(shop: Example, server: Stripe) -> None:
    server.interrupts = "/v1/charges"
    shop.wait(minutes=1)
    server.complete()
    [record] = shop.j.effects(prefix=("charge",))
    shop.j.admin.resolve(record.key, Accepted("seen"), expected_position=record.position, actor="bob", reason="paid")
    shop.wait(days=8)

    assert "RecheckDue" in shop.story()
    assert server.records("refund") == []


@in_each_example
def test_pending_charge_only_counts_once_it_has_succeeded(example: Example, server: Stripe) -> None:
    server.first_status["charge"] = "pending"
    example.wait(minutes=5)
    assert example.accepted("charge") == []

    [charge] = server.records("charge")
    charge.status = "succeeded"
    example.wait(minutes=1)

    assert example.accepted("charge") == [charge.id]


@in_each_example_with_refunds
def test_refund_that_is_completed_after_a_500_is_the_only_one(example: Example, server: Stripe) -> None:
    server.interrupts = "/v1/refunds"
    reach_refund(example, server)
    example.wait(minutes=5)
    server.complete()
    example.wait(minutes=5)

    [refund] = server.records("refund")
    assert example.accepted("refund") == [refund.id]


@in_each_example_with_refunds
def test_pending_refund_only_counts_once_it_has_succeeded(example: Example, server: Stripe) -> None:
    server.first_status["refund"] = "pending"
    reach_refund(example, server)
    example.wait(minutes=5)
    assert "Refunded" not in example.story()

    [refund] = server.records("refund")
    refund.status = "succeeded"
    example.wait(minutes=5)

    assert (example.accepted("refund"), example.story()[-1]) == ([refund.id], "Refunded")


@in_each_example_with_refunds
@pytest.mark.parametrize("status", ["failed", "canceled"])
def test_unsuccessful_refund_waits_for_an_operator(example: Example, server: Stripe, status: str) -> None:
    server.first_status["refund"] = status
    reach_refund(example, server)
    example.wait(minutes=5)

    [record] = example.j.effects(phase="uncertain")
    assert "Refunded" not in example.story()
    assert example.j.admin.status().needs_operator

    outcome = Accepted("bank transfer 12")
    example.j.admin.resolve(record.key, outcome, expected_position=record.position, actor="bob", reason="paid")
    example.wait(minutes=1)
    assert example.story()[-1] == "Refunded"


@pytest.mark.parametrize("hours", [0.5, 12, 100])
def test_ticket_charge_that_is_completed_after_its_decline_is_refunded(
    tickets: Example, server: Stripe, hours: float
) -> None:
    server.interrupts = "/v1/charges"
    tickets.wait(minutes=20)
    assert tickets.story()[-2:] == ["Overdue", "Declined"]

    tickets.wait(hours=hours)
    server.complete()
    tickets.wait(days=8)

    [charge], [refund] = server.records("charge"), server.records("refund")
    assert (refund.charge, tickets.story()[-1]) == (charge.id, "Refunded")
    assert tickets.j.timers() == []


def test_ticket_rechecks_end_if_no_charge_appears(tickets: Example, server: Stripe) -> None:
    server.interrupts = "/v1/charges"
    tickets.wait(minutes=20)
    tickets.wait(days=8)

    assert tickets.story()[-4:] == ["Declined", "RecheckDue", "RecheckDue", "RecheckDue"]
    assert (tickets.j.timers(), server.records("charge")) == ([], [])


@in_each_example
def test_error_with_the_account_declines_nobody(example: Example, server: Stripe) -> None:
    server.error = {"code": "testmode_charges_only", "message": "This account can't make live charges."}
    example.wait(minutes=3)
    server.error = None
    example.wait(minutes=5)

    assert "Declined" not in example.story()
    assert len(example.accepted("charge")) == 1


def test_unknown_customer_is_declined_a_ticket_at_once(tickets: Example, server: Stripe) -> None:
    server.error = {"code": "resource_missing", "param": "customer", "message": "No such customer."}
    tickets.wait(seconds=4)

    assert tickets.story() == ["Held", "CheckedOut", "Declined"]
    assert tickets.j.timers() == []

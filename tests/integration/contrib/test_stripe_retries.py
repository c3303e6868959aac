"""`reconcile="repeat"` with the real `stripe` SDK.

localstripe makes the charges and refunds, declines cards and checks the API key. It ignores `Idempotency-Key`, though,
so these tests add the keys as https://docs.stripe.com/api/idempotent_requests describes them.
"""

import asyncio
import threading
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import pytest
import requests
import stripe
from aiohttp import web

import journal
from docs.examples.shop.providers import Providers
from journal import Committed, EffectFailedError, Intent, Journal, current_attempt
from journal.testing import ManualClock
from tests.support.threads import wait_until

UNSTORED_STATUSES = (400, 401, 429)
"""Stripe sends these before it begins to execute a request."""


class StripeWithKeys(Providers):
    """Answers a repeated charge with the first response, or with a 409 while the first request is still running.

    It loses the response to the first charge by resetting the connection.

    Attributes:
        may_finish: Clear this to keep the first charge running after its connection has been reset.
        responses: The status and body that are stored under each key.
    """

    def __init__(self) -> None:
        super().__init__(on_event=lambda *_: None)
        self.may_finish = threading.Event()
        self.may_finish.set()
        self.responses: dict[str, tuple[int, bytes]] = {}
        self._running: set[str] = set()
        self._has_lost_response = False

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        is_charge = (request.method, request.path) == ("POST", "/v1/charges")
        is_authorized = request.headers["Authorization"].startswith("Bearer sk_")
        if not (is_charge and is_authorized):
            return await handler(request)
        key = request.headers["Idempotency-Key"]
        if key in self._running:
            error = {"type": "invalid_request_error", "code": "idempotency_key_in_use"}
            return web.json_response({"error": error}, status=409)
        if key in self.responses:
            status, body = self.responses[key]
            return web.json_response(body=body, status=status)

        self._running.add(key)
        response = await handler(request)
        if not self._has_lost_response:
            await self._lose_response(request)
        self._running.remove(key)
        if response.status not in UNSTORED_STATUSES:
            self.responses[key] = response.status, response.body
        return response

    async def _lose_response(self, request: Any) -> None:
        self._has_lost_response = True
        request.transport.abort()
        if not self.may_finish.is_set():  # Otherwise, store the response before a repeat can arrive.
            await asyncio.to_thread(self.may_finish.wait)


class Shop:
    """Charges for an order and ships it. A cancellation refunds the charge, and a failed charge releases the stock.

    Attributes:
        errors: The type and HTTP status of each error that the SDK has raised for a charge.
        permanent: The errors that count as a decline.
    """

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.done: list[str] = []
        self.errors: list[tuple[type[Exception], int | None]] = []
        self.permanent: tuple[type[Exception], ...] = (stripe.CardError,)

    def place(self, customer: str) -> None:
        self.j.append("order-7", customer, op_id="place")

    def cancel(self) -> None:
        self.j.append("order-7", "cancelled", op_id="cancel")

    def work(self) -> str | None:
        """Call `recover`, and return why it stopped."""
        stopped = self.j.recover("orders", intents=self._intents).stopped
        return stopped.reason if stopped else None

    def _intents(self, event: Committed) -> Iterator[Intent]:
        if event.data == "cancelled":
            try:
                charge_id = self.j.result("charge")
            except EffectFailedError:
                return
            yield Intent("refund", lambda: stripe.Refund.create(charge=charge_id).id, idempotent=False)
            return
        yield Intent(
            "charge",
            lambda: self._charge(event.data),
            reconcile="repeat",
            idempotent=timedelta(hours=23),
            permanent=self.permanent,
            give_up_if=self._is_cancelled,
            on_permanent_failure=lambda error: [self._step("release")],
        )
        yield self._step("ship", give_up_if=self._is_cancelled)

    def _charge(self, customer: str) -> str:
        key = current_attempt().idempotency_key
        try:
            return stripe.Charge.create(customer=customer, amount=1200, currency="eur", idempotency_key=key).id
        except stripe.StripeError as error:
            self.errors.append((type(error), error.http_status))
            raise

    def _step(self, name: str, **options: Any) -> Intent:
        return Intent(name, lambda: self.done.append(name), idempotent=False, **options)

    def _is_cancelled(self) -> bool:
        return any(event.data == "cancelled" for event in self.j.read("order-7"))


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[StripeWithKeys]:
    server = StripeWithKeys()
    with server.running() as environment, requests.Session() as session:
        session.trust_env = False
        monkeypatch.setattr(stripe, "api_key", environment["STRIPE_KEY"])
        monkeypatch.setattr(stripe, "api_base", environment["STRIPE_URL"])
        monkeypatch.setattr(stripe, "max_network_retries", 0)
        monkeypatch.setattr(stripe, "default_http_client", stripe.RequestsClient(session=session))
        yield server
        server.may_finish.set()


@pytest.fixture
def shop(new_journal_location: Callable[[], str], clock: ManualClock, server: StripeWithKeys) -> Iterator[Shop]:
    with journal.open(new_journal_location(), clock=clock) as j:
        yield Shop(j)


def charges() -> list[tuple[str, int]]:
    """Return the status and the refunded amount of each charge that localstripe has made."""
    return [(charge.status, charge.amount_refunded) for charge in stripe.Charge.list()]


def test_charge_that_was_lost_before_a_cancellation_is_refunded(shop: Shop) -> None:
    shop.place("cus_good")
    assert shop.work() == "failed"
    shop.cancel()

    assert shop.work() is None

    assert shop.errors == [(stripe.APIConnectionError, None)]
    assert (charges(), shop.done) == ([("succeeded", 1200)], [])
    assert not shop.j.admin.status().needs_operator


def test_lost_decline_is_final_once_it_is_repeated(shop: Shop) -> None:
    shop.place("cus_declined")
    assert shop.work() == "failed"

    assert shop.work() is None

    assert shop.errors == [(stripe.APIConnectionError, None), (stripe.CardError, 402)]
    assert (charges(), shop.done) == ([("failed", 0)], ["release"])
    assert not shop.j.admin.status().needs_operator


@pytest.mark.parametrize("also_permanent", [(), (stripe.AuthenticationError,)], ids=["declines", "too broad"])
def test_repeat_with_a_revoked_api_key_does_not_undo_a_paid_order(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, also_permanent: tuple[type[Exception], ...]
) -> None:
    shop.permanent += also_permanent
    shop.place("cus_good")
    assert shop.work() == "failed"

    with monkeypatch.context() as patch:
        patch.setattr(stripe, "api_key", "revoked")
        assert shop.work() == "failed"
    assert shop.work() is None

    assert shop.errors == [(stripe.APIConnectionError, None), (stripe.AuthenticationError, 401)]
    assert (charges(), shop.done) == ([("succeeded", 0)], ["ship"])


def test_cancellation_waits_for_a_charge_that_is_still_running(shop: Shop, server: StripeWithKeys) -> None:
    server.may_finish.clear()
    shop.place("cus_good")
    assert shop.work() == "failed"
    shop.cancel()
    assert shop.work() == "failed"

    server.may_finish.set()
    wait_until(lambda: server.responses)
    assert shop.work() is None

    assert shop.errors == [(stripe.APIConnectionError, None), (stripe.APIError, 409)]
    assert (charges(), shop.done) == ([("succeeded", 1200)], [])

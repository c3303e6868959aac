"""A refusal does not hide a charge that the real `stripe` SDK has made. The server is localstripe."""

from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import pytest
import requests
import stripe

import journal
from docs.examples.shop.providers import Providers
from journal import Accepted, Intent, NotPerformed, current_attempt
from journal.testing import ManualClock

CUSTOMER = "cus_good"
WINDOW = timedelta(hours=23)


class LossyClient(stripe.RequestsClient):
    """Loses the response to the first charge, after the server has carried it out."""

    has_lost_response = False

    def request(self, method: str, url: str, *arguments: Any, **options: Any) -> Any:
        response = super().request(method, url, *arguments, **options)
        if method == "post" and not self.has_lost_response:
            self.has_lost_response = True
            raise stripe.APIConnectionError("the connection was reset")
        return response


@pytest.fixture
def received() -> list[str]:
    """Provide the order of each request for a charge that has reached the server."""
    return []


@pytest.fixture
def providers(monkeypatch: pytest.MonkeyPatch, received: list[str]) -> Iterator[Providers]:
    providers = Providers(on_event=lambda _event, order, _port: received.append(order))
    with providers.running() as environment, requests.Session() as session:
        session.trust_env = False
        monkeypatch.setattr(stripe, "api_key", environment["STRIPE_KEY"])
        monkeypatch.setattr(stripe, "api_base", environment["STRIPE_URL"])
        monkeypatch.setattr(stripe, "max_network_retries", 0)
        monkeypatch.setattr(stripe, "default_http_client", LossyClient(session=session))
        yield providers


def charge(order: str) -> str:
    key = current_attempt().idempotency_key
    return stripe.Charge.create(
        customer=CUSTOMER, amount=1200, currency="eur", description=order, idempotency_key=key
    ).id


def find_charge(order: str) -> str:
    for found in stripe.Charge.list().auto_paging_iter():
        if found.description == order and found.paid:
            return found.id
    raise NotPerformed("Stripe has no such charge")


def leave() -> None:
    stripe.Customer.delete(CUSTOMER)


def accept_found_charge(j: journal.Journal) -> None:
    """Check that the journal shows the charge to an operator, and give the operator's answer."""
    (record,) = j.effects(phase="uncertain")
    charge_id = find_charge("7")
    assert (record.reason, record.proof) == ("refused", charge_id)
    j.admin.resolve(record.key, Accepted(charge_id), actor="ann", reason="it is paid")


def test_recover_stops_at_a_lost_charge_whose_customer_has_left(
    new_journal_location: Callable[[], str], clock: ManualClock, providers: Providers, received: list[str]
) -> None:
    shipped: list[str] = []

    def intents(event: journal.Committed) -> list[Intent]:
        return [
            Intent(
                event.effect_key("charge"),
                run=lambda: charge(event.op_id),
                reconcile=lambda: find_charge(event.op_id),
                idempotent=WINDOW,
                permanent=stripe.InvalidRequestError,
                on_uncertain="continue",
            ),
            Intent(event.effect_key("ship"), run=lambda: shipped.append(event.op_id), idempotent=False),
        ]

    def recover() -> str | None:
        stopped = j.recover(0, intents=intents).stopped
        return stopped.reason if stopped else None

    with journal.open(new_journal_location(), create=True, clock=clock) as j:
        j.append("orders", "placed", op_id="7")
        assert recover() == "failed"
        leave()

        assert [recover(), recover(), recover()] == ["unresolved", "uncertain", "uncertain"]
        assert shipped == []
        accept_found_charge(j)
        assert recover() is None

    assert (providers.charges(), received, shipped) == (["7"], ["7", "7"], ["7"])

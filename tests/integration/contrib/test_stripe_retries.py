"""Retries of a charge with the real `stripe` SDK: both the SDK's own, and the journal's."""

import itertools
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any, NamedTuple

import pytest
import requests
import stripe

import journal
from journal import Journal, NotPerformed, RetryAfter, current_attempt
from journal.testing import ManualClock
from tests.integration.contrib.orders import Order
from tests.integration.contrib.stripe_server import CUSTOMER, StripeServer
from tests.support.threads import wait_until


def charge() -> str:
    key = current_attempt().idempotency_key
    try:
        return stripe.Charge.create(
            customer=CUSTOMER, amount=1200, currency="eur", description=key, idempotency_key=key
        ).id
    except stripe.RateLimitError as error:
        raise RetryAfter(30) from error


def find_charge() -> str:
    for found in stripe.Charge.list().auto_paging_iter():
        if found.paid and found.description == current_attempt().idempotency_key:
            return found.id
    raise NotPerformed("Stripe has no such charge")


def refund(charge_id: str) -> str:
    return stripe.Refund.create(charge=charge_id).id


def place_order(j: Journal, **options: Any) -> Order:
    return Order(j, charge, refund, **{"permanent": stripe.CardError} | options)


with_each_reconcile = pytest.mark.parametrize("reconcile", ["repeat", find_charge], ids=["repeat", "lookup"])


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[StripeServer]:
    """Provide the server. The SDK retries as it does by default, except that it doesn't wait."""
    server = StripeServer()
    with server.running() as environment, requests.Session() as session:
        session.trust_env = False
        monkeypatch.setattr(stripe, "api_key", environment["STRIPE_KEY"])
        monkeypatch.setattr(stripe, "api_base", environment["STRIPE_URL"])
        monkeypatch.setattr(stripe, "default_http_client", stripe.RequestsClient(session=session))
        monkeypatch.setattr(stripe.HTTPClient, "INITIAL_DELAY", 0)
        yield server
        server.may_finish.set()


# With the SDK's default retries


@pytest.mark.parametrize(
    "answers, error_type",
    [
        (["lost", "504", "503"], "APIError"),
        (["lost", "429"], "RetryAfter"),
        (["lock timeout", "lock timeout", "lock timeout"], "RetryAfter"),
        (["lost", "499"], "APIError"),
        (["500"], "APIError"),
        (["lost decline", "normal"], "CardError"),
    ],
    ids=str,
)
def test_sdk_retries_within_one_attempt_and_only_reports_the_last_answer(
    j: Journal, server: StripeServer, answers: list[str], error_type: str
) -> None:
    """The tests below would prove little if a new release of the SDK stopped retrying."""
    server.start_with(answers)

    place_order(j).work()

    record = j.get_effect("pay")
    assert record is not None
    assert (server.answered, record.attempts) == (answers, 1)
    assert error_type in str(record.error)


class Ending(NamedTuple):
    payments: list[str]
    done: list[str]
    is_settled: bool = True
    needs_operator: bool = False


def play(server: StripeServer, answers: tuple[str, ...], *, cancels: bool, **options: Any) -> Ending:
    """Take an order as far as it goes. If the customer `cancels`, that happens after the first attempt."""
    server.start_with(answers)
    clock = ManualClock()
    with journal.open(":memory:", clock=clock) as j:
        order = place_order(j, **options)
        order.work()
        if cancels:
            order.cancel()
        is_settled = order.finish(clock) is None
        return Ending(server.payments(), order.done, is_settled, j.admin.status().needs_operator)


SEQUENCES = list(itertools.product(["lost", "429", "503", "504", "decline"], repeat=3))
SHIPPED = Ending(["paid"], ["ship"])
DECLINED = Ending(["declined"], ["release"])
REFUNDED = Ending(["refunded"], [])
REFUNDED_AFTER_SHIPPING = Ending(["refunded"], ["ship"])
NEVER_CHARGED = Ending([], ["release"])


def is_declined(answers: tuple[str, ...]) -> bool:
    """Return whether the first request that Stripe executes is declined."""
    executed = [answer for answer in answers if answer not in ("429", "503")]
    return executed[:1] == ["decline"]


@with_each_reconcile
def test_order_is_paid_once_or_declined_after_any_three_answers(server: StripeServer, reconcile: object) -> None:
    for answers in SEQUENCES:
        ending = play(server, answers, cancels=False, reconcile=reconcile)

        assert ending == (DECLINED if is_declined(answers) else SHIPPED), answers


@with_each_reconcile
def test_cancelled_order_costs_nothing_after_any_three_answers(server: StripeServer, reconcile: object) -> None:
    for answers in SEQUENCES:
        ending = play(server, answers, cancels=True, reconcile=reconcile)

        assert ending in (REFUNDED, REFUNDED_AFTER_SHIPPING, DECLINED, NEVER_CHARGED), answers


@with_each_reconcile
@pytest.mark.parametrize(
    "answers",
    [("lost", "429"), ("lost", "lock timeout", "lock timeout"), ("499",)],
    ids=["rate limit", "lock timeout", "499"],
)
def test_error_that_hides_a_charge_does_not_cost_its_refund(
    server: StripeServer, reconcile: object, answers: tuple[str, ...]
) -> None:
    assert play(server, answers, cancels=True, reconcile=reconcile) == REFUNDED


@with_each_reconcile
def test_false_declaration_that_a_throttle_did_nothing_keeps_the_money_silently(
    server: StripeServer, reconcile: object
) -> None:
    """This is the hazard "An exception does not prove that nothing happened"."""
    ending = play(server, ("lost", "429"), cancels=True, reconcile=reconcile, not_performed=RetryAfter)

    assert ending == Ending(["paid"], ["release"], needs_operator=False)


@pytest.mark.parametrize("reconcile, reason, done", [("repeat", "uncertain", []), (find_charge, None, ["ship"])])
def test_stored_internal_error_needs_a_lookup_or_an_operator_once_the_key_has_expired(
    j: Journal, clock: ManualClock, server: StripeServer, reconcile: object, reason: str | None, done: list[str]
) -> None:
    server.start_with(["500"])
    order = place_order(j, reconcile=reconcile)
    assert order.finish(clock) == "failed"

    clock.advance(timedelta(hours=23))

    assert (order.finish(clock), order.done, server.payments()) == (reason, done, ["paid"])


# With `reconcile="repeat"`, and the SDK's retries turned off


@pytest.fixture
def order(
    new_journal_location: Callable[[], str], clock: ManualClock, server: StripeServer, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Order]:
    monkeypatch.setattr(stripe, "max_network_retries", 0)
    with journal.open(new_journal_location(), create=True, clock=clock) as j:
        yield place_order(j)


def last_error(order: Order) -> str:
    record = order.j.get_effect("pay")
    assert record is not None
    return str(record.error)


def test_charge_that_was_lost_before_a_cancellation_is_refunded(order: Order, server: StripeServer) -> None:
    server.start_with(["lost"])
    assert order.work() == "failed"
    order.cancel()

    assert order.work() is None

    assert (server.payments(), order.done) == (["refunded"], [])
    assert not order.j.admin.status().needs_operator


def test_lost_decline_is_final_once_it_is_repeated(order: Order, server: StripeServer) -> None:
    server.start_with(["lost decline"])
    assert order.work() == "failed"

    assert order.work() is None

    assert (server.payments(), order.done) == (["declined"], ["release"])
    assert not order.j.admin.status().needs_operator


@pytest.mark.parametrize("also_permanent", [(), (stripe.AuthenticationError,)], ids=["declines", "too broad"])
def test_repeat_with_a_revoked_api_key_does_not_undo_a_paid_order(
    order: Order, server: StripeServer, monkeypatch: pytest.MonkeyPatch, also_permanent: tuple[type[Exception], ...]
) -> None:
    order.options["permanent"] = (stripe.CardError, *also_permanent)
    server.start_with(["lost"])
    assert order.work() == "failed"

    with monkeypatch.context() as patch:
        patch.setattr(stripe, "api_key", "revoked")
        assert order.work() == "failed"
    assert "AuthenticationError" in last_error(order)
    assert order.work() is None

    assert (server.payments(), order.done) == (["paid"], ["ship"])


def test_cancellation_waits_for_a_charge_that_is_still_running(order: Order, server: StripeServer) -> None:
    server.start_with(["lost"])
    server.may_finish.clear()
    assert order.work() == "failed"
    order.cancel()
    assert order.work() == "failed"
    assert "APIError" in last_error(order)

    server.may_finish.set()
    wait_until(lambda: server.responses)
    assert order.work() is None

    assert (server.payments(), order.done) == (["refunded"], [])

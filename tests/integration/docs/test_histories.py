"""Run `explore` on the examples and listings that have several steps, a deadline or a compensation.

Only their providers are replaced. The other listings of the guides to sagas and testing have their own tests.
"""

import asyncio
import shutil
import sys
from collections.abc import Iterator, Mapping
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
import stripe

from docs.examples.billing import charges, domain as billing, mails, payments
from journal import AsyncJournal, Journal, Key
from journal.testing import AsyncWork, Work, explore
from tests.integration.docs.fake_providers import FakeSmtp, FakeStripe, Recorder
from tests.integration.docs.listings import listings, run_until_defined
from tests.integration.docs.pages import ROOT


def stored(j: Journal, stream: str, kind: type[Any]) -> list[Any]:
    return [event.data for event in j.read(stream) if isinstance(event.data, kind)]


def has_event(j: Journal, stream: str, data: str) -> bool:
    return any(event.data == data for event in j.read(stream))


def assert_sent_once(j: Journal, sent: list[str], due: Mapping[str, Key]) -> None:
    """Check that exactly the messages in `due` were sent, in order, unless the journal lists one as unsuccessful."""
    listed = [record.key for phase in ("intent", "uncertain", "failed") for record in j.effects(phase=phase)]
    assert sent == [subject for subject, key in due.items() if subject in sent or key not in listed]


# The examples


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    for name in ("STRIPE_KEY", "STRIPE_URL", "SMTP_HOST"):
        monkeypatch.setenv(name, "unused")
    for name in (
        "api_key",
        "api_base",
        "max_network_retries",
        "default_http_client",
    ):  # Importing the shop changes these.
        monkeypatch.setattr(stripe, name, getattr(stripe, name))
    yield import_module("docs.examples.shop.shop")
    del sys.modules["docs.examples.shop.shop"]


@pytest.mark.slow(nightly=True)
def test_shop_charges_once_and_sends_the_mails_that_match(shop: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def scenario(j: Journal, work: Work) -> None:
        shop.stripe = bank = FakeStripe()
        monkeypatch.setattr(shop.payments, "stripe", bank)
        shop.smtp = mailer = FakeSmtp()
        order = shop.Order(id="7", customer="cus_ann", email="ann@example.org", cents=1200)
        j.append("order-7", order, op_id="placed")

        meanwhile = {"the card is blocked": bank.start_declining, "the mailbox is closed": mailer.start_refusing}
        assert not work(partial(shop.intents, j), meanwhile=meanwhile)

        is_paid = bool(bank.payments())
        assert bank.payments() == ["ch_1"] or (bank.is_declining and not is_paid)
        subjects = ["receipt", "reminder"] if is_paid else ["declined"]
        assert_sent_once(j, mailer.subjects, {subject: (subject, "order-7") for subject in subjects})

    explore(scenario, events=shop.Event)


@pytest.fixture
def tickets(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """Provide the module `service`, and forget the example's modules afterwards, because their names are common."""
    names = ("service", "domain", "payments", "read_model", "database")
    for name in names:
        monkeypatch.delitem(sys.modules, name, raising=False)
    monkeypatch.delenv("DATABASE_URL", raising=False)
    monkeypatch.syspath_prepend(ROOT / "docs/examples/tickets")
    yield import_module("service")
    for name in names:
        del sys.modules[name]


@pytest.mark.parametrize(
    "surprises, has_only_ben",
    [
        (2, False),
        # It takes three surprises for a charge that timed out to be found after Ben has got the seat.
        pytest.param(
            3, True, marks=[pytest.mark.slow(nightly=True), pytest.mark.filterwarnings("ignore:no history declined")]
        ),
        pytest.param(3, False, marks=[pytest.mark.slow(nightly=True), pytest.mark.timeout(900)]),
    ],
    ids=["two surprises", "three with only Ben", "three surprises"],
)
def test_ticket_customer_ends_with_either_the_seat_or_the_money(
    tickets: Any, surprises: int, has_only_ben: bool
) -> None:
    domain = import_module("domain")

    async def scenario(j: AsyncJournal, work: AsyncWork) -> None:
        tickets.payments.stripe = bank = FakeStripe()
        await j.execute(domain.hold, "seat-A1", "ann", key="ann/hold")
        await j.execute(domain.check_out, "seat-A1", "ann", "cus_ann", key="ann/checkout")

        async def hold_for_ben() -> None:
            await j.execute(domain.hold, "seat-A1", "ben", key="ben/hold")
            bank.gone.add("cus_ann")

        others = {
            "the card is blocked": bank.start_declining,
            "Ann returns the ticket": partial(j.execute, domain.cancel, "seat-A1", "ann", key="ann/cancel"),
        }
        meanwhile = ({} if has_only_ben else others) | {"Ben holds the seat": hold_for_ben}
        assert not await work(partial(tickets.intents, j), meanwhile=meanwhile)

        events = [event.data async for event in j.read("seat-A1")]
        story = [event.type for event in events if event.booking == "ann"]
        outcome = [kind for kind in story if kind not in ("held", "checked_out", "overdue", "recheck_due")]
        has_seat = outcome == ["paid"]
        assert outcome in (["paid"], ["declined"], ["refunded"], ["paid", "cancelled", "refunded"])
        assert outcome[0] == "paid" or "overdue" in story or bank.is_declining
        assert bank.payments() == (["ch_1"] if has_seat else [])
        assert len(bank.refunds) == outcome.count("refunded")
        seat = (await j.load("seat-A1")).state
        assert (seat.status, seat.booking) == (("sold", "ann") if has_seat else ("free", None))

    explore(scenario, surprises=surprises, state=domain.seats)


def subscribe(j: Journal, work: Work, key: str) -> None:
    j.execute(billing.subscribe, "cus_ann", "ann@example.org", work.clock.now, key=key)


@pytest.mark.slow(nightly=True)
def test_subscriber_pays_for_exactly_the_periods_that_are_credited(monkeypatch: pytest.MonkeyPatch) -> None:
    def scenario(j: Journal, work: Work) -> None:
        bank = FakeStripe()
        monkeypatch.setattr(charges, "stripe", bank)
        monkeypatch.setattr(payments, "stripe", bank)
        start = work.clock.now
        subscribe(j, work, "subscribe")

        def cancel() -> None:
            j.execute(billing.cancel, "cus_ann", key="cancel")
            bank.gone.add("cus_ann")

        def prepay() -> None:
            j.execute(billing.prepay, "cus_ann", 365, key="prepay")
            bank.gone.add("cus_ann")

        def come_back() -> None:
            subscribe(j, work, "come-back")
            bank.gone.clear()

        def change_card() -> None:
            j.execute(billing.change_card, "cus_ann", "card_2", key="change-card")
            bank.is_declining = False

        meanwhile = {
            "the card is blocked": bank.start_declining,
            "Ann changes her card": change_card,
            "Ann prepays": prepay,
            "Ann cancels": cancel,
            "Ann subscribes again": come_back,
        }
        # That is long enough for one renewal and all of its retries.
        duration = timedelta(days=45)
        assert not work(partial(charges.intents, j), meanwhile=meanwhile, duration=duration)

        paid = stored(j, "cus_ann", billing.Paid)
        assert bank.payments() == [payment.charge for payment in paid]
        assert len({payment.invoice for payment in paid}) == len(paid)
        refunded = stored(j, "cus_ann", billing.Refunded)
        assert [refund.id for refund in bank.refunds] == [each.refund for each in refunded]
        # If a decline is lost, the same attempt is sent again with the same key.
        declined = {charge.metadata.key for charge in bank.charges if charge.status == "failed"}
        failed_attempts = [each.attempt for each in stored(j, "cus_ann", billing.Declined)]
        assert len(failed_attempts) <= len(declined)  # An outage isn't a decline.

        plan = j.load("cus_ann").state
        assert not plan.is_charging
        assert len(j.timers("cus_ann")) == (1 if plan.is_active else 0)
        is_in_dunning = plan.is_invoice_open and bank.is_declining
        assert plan.paid_until > start + duration or is_in_dunning or not plan.is_active
        endings = [ending.reason for ending in stored(j, "cus_ann", billing.Ended)]
        assert "cancelled" in endings or not bank.refunds
        assert endings.count("unpaid") == failed_attempts.count(4)

    explore(scenario, state=billing.subscriptions, events=billing.Event | payments.RecheckDue)


def test_billing_sends_each_notice_once_or_lists_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def scenario(j: Journal, work: Work) -> None:
        mailer = FakeSmtp()
        monkeypatch.setattr(mails, "smtp", mailer)
        subscribe(j, work, "subscribe")
        [paid] = j.execute(billing.record_payment, "cus_ann", billing.Paid(1, "ch_1"), key="pay")
        [ended] = j.execute(billing.cancel, "cus_ann", key="cancel")

        assert not work(partial(mails.intents, j), meanwhile={"the mailbox is closed": mailer.start_refusing})

        due = {
            "Invoice cus_ann/1 is paid": paid.effect_key("mail"),
            "Subscription cus_ann ended: cancelled": ended.effect_key("mail"),
        }
        assert_sent_once(j, mailer.subjects, due)

    explore(scenario, state=billing.subscriptions)


# The guides


@pytest.fixture
def badges(tmp_path: Path) -> Iterator[Any]:
    shutil.copy(ROOT / "docs/examples/badges.py", tmp_path)
    with listings("guides/processes.md", tmp_path):
        yield import_module("badges")


def test_badge_is_revoked_last_and_gets_nothing_else_after_its_expiry(badges: Any) -> None:
    def scenario(j: Journal, work: Work) -> None:
        def is_too_late(reference: str) -> bool:
            return reference != "revoke end" and has_event(j, "badge-7", "expired")

        badges.doors = Recorder(is_too_late)
        badges.insurer = Recorder(is_too_late)
        badges.mailer = Recorder(is_too_late, proves_absence=False)
        issued = j.append("badge-7", "issued", op_id="issue")
        j.schedule("badge-7", "expired", op_id="end", after=timedelta(hours=8))

        assert not work(partial(badges.access, j), partial(badges.paperwork, j))

        def unless_given_up(action: str) -> list[str]:
            record = j.get_effect(issued.effect_key(action))
            assert record is not None
            return [] if record.gave_up else [f"{action} issue"]

        assert badges.doors.done == [*unless_given_up("grant"), "revoke end"]
        assert badges.insurer.done == unless_given_up("insure")
        welcome = {"welcome issue": issued.effect_key("welcome")}
        assert_sent_once(j, badges.mailer.done, welcome if badges.insurer.done else {})

    explore(scenario)


def test_renewal_is_charged_once_unless_the_customer_has_left() -> None:
    guide = run_until_defined("guides/failures.md", "renewals")

    def scenario(j: Journal, work: Work) -> None:
        bank = Recorder(is_too_late=lambda customer: has_event(j, customer, "cancelled"))
        guide.j = j
        guide.charge = partial(bank.deliver, "ann")
        guide.find_charge = partial(bank.find, "ann")
        due = j.append("ann", "due", op_id="2026-01")
        cancel = partial(j.append, "ann", "cancelled", op_id="cancellation")

        assert not work(guide.renewals, meanwhile={"Ann cancels": cancel})

        renewal = j.get_effect(due.effect_key("renew"))
        assert renewal is not None
        assert bank.done == ([] if renewal.gave_up else ["ann"])
        assert bank.done or has_event(j, "ann", "cancelled")

    explore(scenario)


@pytest.fixture
def deliveries(tmp_path: Path) -> Iterator[Any]:
    with listings("integrations/webhooks.md", tmp_path):
        Path("tenants").mkdir()
        Path("tenants/acme").write_text("https://acme.example c2VjcmV0", encoding="utf-8")
        yield import_module("deliveries")


@pytest.mark.slow(nightly=True)
def test_webhooks_arrive_in_order_or_are_listed(deliveries: Any) -> None:
    async def scenario(j: AsyncJournal, work: AsyncWork) -> None:
        received: list[str] = []
        next_statuses: list[int] = []

        def endpoint(request: httpx.Request) -> httpx.Response:
            if next_statuses:
                return httpx.Response(next_statuses.pop())
            body = request.content.decode().strip('"')
            if received[-1:] != [body]:  # A receiver has to ignore repeats.
                received.append(body)
            return httpx.Response(200)

        client = partial(httpx.AsyncClient, transport=httpx.MockTransport(endpoint))
        deliveries.httpx = SimpleNamespace(AsyncClient=client)
        events = [await j.append("hooks/acme", name, op_id=name) for name in ("created", "paid")]
        meanwhile = {
            f"the next answer is {status}": partial(next_statuses.append, status) for status in (404, 422, 503)
        }

        assert not await work(deliveries.deliveries, meanwhile=meanwhile)

        due = {event.op_id: event.effect_key("post") for event in events}
        await asyncio.to_thread(assert_sent_once, j.sync, received, due)

    explore(scenario)

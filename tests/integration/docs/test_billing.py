"""The billing example, judged by the records of localstripe and aiosmtpd."""

import contextlib
import hmac
import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import httpx
import pytest
import stripe
from starlette.testclient import TestClient

import journal
from docs.examples.billing import audit, charges, domain, mails, payments, server
from docs.examples.billing.providers import WEBHOOK_SECRET, Fault, Providers
from journal import Journal
from journal.testing import ManualClock, pass_time
from tests.conftest import ROOT
from tests.support.postgres import free_port
from tests.support.restores import Shop
from tests.support.threads import wait_until
from tests.support.workers import EVENTS, Kill, SharedClock, Workers

CUSTOMERS, KILLS = (150, 21) if os.environ.get("JOURNAL_TEST_FULL_SIZE") else (12, 3)


def as_datetime(nanoseconds: int) -> datetime:
    return datetime.fromtimestamp(nanoseconds / 1e9, UTC)


def signup(now: int) -> dict[str, str]:
    return {"email": "ann@example.org", "start": as_datetime(now).isoformat()}


def new_key() -> dict[str, str]:
    return {"Idempotency-Key": str(uuid.uuid4())}


def change_card(providers: Providers, name: str, card: str) -> dict[str, Any]:
    """Change a customer's card at Stripe, and return the webhook's request."""
    [customer] = [each for each in providers.records("customer") if each.id == f"cus_{name}"]
    customer.default_source = f"card_{name}_{card}"
    data = {"object": {"object": "customer", "id": customer.id, "default_source": customer.default_source}}
    body = json.dumps({"object": "event", "id": f"evt_{uuid.uuid4()}", "type": "customer.updated", "data": data})
    now = int(time.time())
    signature = hmac.new(WEBHOOK_SECRET.encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
    return {"content": body, "headers": {"Stripe-Signature": f"t={now},v1={signature}"}}


class Billing:
    """The service in this process, with one customer. It only charges and sends mail during `wait`.

    Attributes:
        attempt_days: The day of each request for a charge, counted from the start.
        during_next_charge: Functions to call once Stripe has a request, and before it answers.
    """

    def __init__(self, j: Journal, clock: ManualClock) -> None:
        self.journal = j
        self.clock = clock
        self.providers = Providers(self._on_event)
        self.client = TestClient(server.api)
        self.attempt_days: list[int] = []
        self.during_next_charge: list[Callable[[], object]] = []
        self._start = as_datetime(clock())

    def post(self, action: str, **body: object) -> int:
        return int(self.client.post(f"/customers/cus_ann/{action}", json=body, headers=new_key()).status_code)

    def subscribe(self, card: str) -> None:
        change_card(self.providers, "ann", card)
        assert self.post("subscribe", **signup(self.clock())) == 204

    def change_card(self, card: str) -> None:
        self.client.post("/stripe", **change_card(self.providers, "ann", card)).raise_for_status()

    def wait(self, **duration: float) -> None:
        pass_time(self.journal, self.clock, timedelta(**duration), each=self._recover)

    def _recover(self) -> None:
        self.journal.recover("charges", intents=partial(charges.intents, self.journal), start="beginning")
        self.journal.recover("mails", intents=partial(mails.intents, self.journal), start="beginning")

    def _on_event(self, event: str, _description: str, _port: int) -> None:
        if event == "charge-received":
            self.attempt_days.append((as_datetime(self.clock()) - self._start).days)
            while self.during_next_charge:
                self.during_next_charge.pop()()


@pytest.fixture
def billing(new_journal_location: Callable[[], str]) -> Iterator[Billing]:
    clock = ManualClock()
    events = domain.Event | audit.AuditDue | payments.RecheckDue
    with journal.open(new_journal_location(), create=True, state=domain.subscriptions, events=events, clock=clock) as j:
        server.api.state.journal = j
        billing = Billing(j, clock)
        with (
            billing.providers.running() as environment,
            mock.patch.dict(os.environ, environment),
            mock.patch.dict(vars(stripe)),  # The SDK's settings are global.
        ):
            payments.configure_stripe()
            billing.providers.add_customer("ann", "good")
            yield billing


def test_subscription_renews_until_it_is_cancelled(billing: Billing) -> None:
    billing.subscribe("good")
    billing.wait(days=340)
    billing.post("cancel")
    billing.wait(days=100)

    invoices = [f"cus_ann/{number}" for number in range(1, 13)]
    receipts = [f"Invoice {invoice} is paid" for invoice in invoices]
    assert billing.attempt_days == list(range(0, 340, 30))
    assert billing.providers.charges() == invoices
    assert billing.providers.mails == [*receipts, "Subscription cus_ann ended: cancelled"]


def test_fourth_decline_ends_the_subscription(billing: Billing) -> None:
    billing.subscribe("declined")
    billing.wait(days=100)

    notices = [f"Attempt {attempt} for cus_ann/1 was declined" for attempt in (1, 2, 3, 4)]
    assert billing.attempt_days == [0, 1, 4, 11]
    assert billing.providers.mails == [*notices, "Subscription cus_ann ended: unpaid"]


def test_card_changed_during_dunning_is_charged_at_once_and_renews_on_time(billing: Billing) -> None:
    billing.subscribe("declined")
    billing.wait(days=2)
    billing.change_card("good")
    billing.wait(days=60)

    assert billing.attempt_days == [0, 1, 2, 30, 60]
    assert billing.providers.charges() == ["cus_ann/1", "cus_ann/2", "cus_ann/3"]


@pytest.mark.parametrize("card, days", [("good", [0, 30]), ("declined", [0, 0, 3, 10])])
def test_card_changed_during_a_charge_waits_for_its_outcome(billing: Billing, card: str, days: list[int]) -> None:
    billing.subscribe(card)
    billing.during_next_charge.append(lambda: billing.change_card(card))
    billing.wait(days=40)

    assert billing.attempt_days == days


def test_late_webhook_neither_restores_the_old_card_nor_uses_up_an_attempt(billing: Billing) -> None:
    late = change_card(billing.providers, "ann", "good")
    billing.change_card("declined")
    billing.subscribe("declined")
    billing.wait(hours=1)
    attempts = list(billing.attempt_days)

    for _ in range(2):
        billing.client.post("/stripe", **late).raise_for_status()
    billing.wait(hours=1)

    assert billing.journal.load("cus_ann").state.card == "card_ann_declined"
    assert billing.attempt_days == attempts


def test_webhooks_for_the_same_card_cut_only_one_wait_short(billing: Billing) -> None:
    billing.subscribe("declined")
    billing.wait(hours=1)
    for _ in range(3):
        billing.change_card("declined")
        billing.wait(days=1)
    billing.wait(days=40)

    assert billing.attempt_days == [0, 0, 3, 10]


@pytest.mark.parametrize("card, days", [("good", [0, 395]), ("declined", [0, 365, 366, 369, 376])])
@pytest.mark.parametrize("moment", ["during the charge", "after the charge"])
def test_prepaid_year_postpones_the_next_charge(billing: Billing, moment: str, card: str, days: list[int]) -> None:
    billing.subscribe(card)
    if moment == "during the charge":
        billing.during_next_charge.append(lambda: billing.post("prepay", days=365))
    else:
        billing.wait(hours=1)
        billing.post("prepay", days=365)
    billing.wait(days=400)

    assert billing.attempt_days == days


def test_prepayment_must_cover_the_overdue_days(billing: Billing) -> None:
    billing.subscribe("declined")
    billing.wait(days=10)

    statuses = [billing.post("prepay", days=days) for days in (1, 20)]
    billing.wait(days=10)

    assert statuses == [409, 204]
    assert billing.attempt_days == [0, 1, 4, 20]


@pytest.mark.parametrize("card, days_away, days", [("declined", 100, [0, 100, 130]), ("good", 10, [0, 30])])
def test_returning_customer_pays_neither_for_the_gap_nor_twice(
    billing: Billing, card: str, days_away: int, days: list[int]
) -> None:
    billing.subscribe(card)
    billing.wait(hours=1)
    billing.post("cancel")
    billing.wait(days=days_away)
    billing.subscribe("good")
    billing.wait(days=40)

    assert billing.attempt_days == days


def test_customer_who_leaves_while_stripe_is_down_is_not_charged(billing: Billing) -> None:
    billing.providers.charge_fault = "refuse"
    billing.subscribe("good")
    billing.wait(hours=1)
    billing.post("cancel")
    billing.providers.charge_fault = None
    billing.wait(days=40)

    assert billing.providers.charges() == []
    assert billing.providers.mails == ["Subscription cus_ann ended: cancelled"]
    assert list(billing.journal.read("cus_ann"))[-1].data == domain.Voided(invoice=1)


@pytest.mark.parametrize("action", ["cancel", "prepay"])
def test_closed_invoice_is_voided_only_when_the_lookup_finds_no_charge(billing: Billing, action: str) -> None:
    providers = billing.providers
    providers.charge_fault = providers.lookup_fault = "refuse"
    billing.subscribe("good")
    billing.wait(hours=1)
    billing.post(action, days=365)
    billing.wait(hours=1)
    assert billing.journal.load("cus_ann").state.is_charging

    providers.charge_fault = providers.lookup_fault = None
    billing.wait(days=40)

    assert billing.attempt_days == [0]
    assert providers.charges() == []
    assert list(billing.journal.read("cus_ann"))[-1].data == domain.Voided(invoice=1)


@pytest.mark.parametrize("refund_fault", [None, "refuse", "lose-response"])
def test_charge_that_is_found_after_a_cancellation_is_refunded_once(billing: Billing, refund_fault: Fault) -> None:
    providers = billing.providers
    providers.charge_fault, providers.lookup_fault = "lose-response", "refuse"
    billing.subscribe("good")
    billing.wait(hours=1)
    billing.post("cancel")
    billing.wait(hours=1)
    providers.charge_fault, providers.lookup_fault, providers.refund_fault = None, None, refund_fault
    billing.wait(days=1)
    providers.refund_fault = None
    billing.wait(days=40)

    [charge] = providers.records("charge")
    [refund] = providers.records("refund")
    assert (refund.charge, refund.amount) == (charge.id, domain.PRICE_CENTS)
    assert providers.mails == ["Subscription cus_ann ended: cancelled", "Invoice cus_ann/1 is refunded"]
    assert audit.find_differences(billing.journal) == []


def test_customer_who_returns_during_a_refund_pays_once_even_after_a_replay(billing: Billing) -> None:
    providers = billing.providers
    providers.refund_fault = "refuse"
    billing.subscribe("good")
    billing.during_next_charge.append(lambda: billing.post("cancel"))
    billing.wait(hours=1)
    billing.subscribe("good")
    providers.refund_fault = None
    billing.wait(days=1)

    replay = billing.journal.recover(0, intents=partial(charges.intents, billing.journal))

    assert (replay.ran, replay.stopped) == (0, None)
    assert providers.charges() == ["cus_ann/1", "cus_ann/2"]
    assert len(providers.records("refund")) == 1
    assert [event.data.invoice for event in billing.journal.read() if isinstance(event.data, domain.Paid)] == [2]


def test_mail_that_fails_for_three_days_is_listed_and_lets_the_next_one_through(billing: Billing) -> None:
    billing.providers.mail_fault = "refuse"
    billing.subscribe("good")
    billing.wait(days=4)
    billing.providers.mail_fault = None
    billing.wait(days=30)

    assert billing.providers.mails == ["Invoice cus_ann/2 is paid"]
    assert [record.gave_up for record in billing.journal.effects(phase="failed")] == ["GivenUp"]


def test_failing_providers_cause_no_duplicate(billing: Billing) -> None:
    providers = billing.providers
    providers.charge_fault, providers.lookup_fault, providers.mail_fault = "lose-response", "refuse", "refuse"
    billing.subscribe("good")
    billing.wait(minutes=5)
    providers.lookup_fault = None
    billing.wait(minutes=5)
    assert providers.mails == []

    providers.mail_fault = "lose-response"
    billing.wait(minutes=5)

    assert providers.charges() == ["cus_ann/1"]
    assert providers.mails == ["Invoice cus_ann/1 is paid"]


def test_invalid_requests_store_nothing(billing: Billing) -> None:
    forged = change_card(billing.providers, "ann", "good") | {"headers": {"Stripe-Signature": "t=1,v1=0"}}

    assert billing.client.post("/stripe", **forged).status_code == 400
    assert billing.post("subscribe", **signup(0)) == 409
    assert billing.post("prepay", days=365) == 409
    assert list(billing.journal.read()) == []


def test_nightly_audit_reports_charges_that_only_one_side_has(billing: Billing) -> None:
    audit.schedule_audit(billing.journal)
    billing.subscribe("good")
    billing.wait(days=2)
    [dropped] = billing.providers.records("charge")
    dropped.status = "failed"
    by_hand = stripe.Charge.create(customer="cus_ann", amount=1200, currency="eur", metadata={"invoice": "?"})
    billing.wait(days=1)

    assert billing.providers.mails == ["Invoice cus_ann/1 is paid", "The journal and Stripe differ"]
    assert audit.find_differences(billing.journal) == [
        f"{dropped.id} is missing at Stripe",
        f"{by_hand.id} is missing in the journal",
    ]


def test_audit_ignores_a_charge_that_waits_for_its_lookup(billing: Billing) -> None:
    billing.providers.charge_fault, billing.providers.lookup_fault = "lose-response", "refuse"
    billing.subscribe("good")
    billing.wait(minutes=5)
    billing.providers.lookup_fault = None

    assert billing.providers.charges() == ["cus_ann/1"]
    assert audit.find_differences(billing.journal) == []


def test_restore_never_refunds_a_payment_that_preceded_a_cancellation(billing: Billing, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        shop = Shop(tmp_path, stack, [tmp_path / "restored"], state=domain.subscriptions, events=domain.Event)
        billing.clock = shop.clock
        billing.journal = server.api.state.journal = shop.j
        billing.subscribe("good")
        shop.back_up()
        billing.wait(hours=1)
        cancel = partial(billing.client.post, "/customers/cus_ann/cancel", headers=new_key())
        cancel().raise_for_status()
        [due] = [event for event in shop.j.read() if isinstance(event.data, domain.ChargeDue)]
        shop.restore()
        billing.journal = server.api.state.journal = shop.j

        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
        shop.j.admin.fire_timer(due.stream, due.op_id, actor="operator", reason="restore")
        recover = partial(shop.j.recover, "charges", intents=partial(charges.intents, shop.j), start="beginning")
        with pytest.raises(journal.errors.JournalBusyError, match="in their original order"):
            cancel()
        assert recover().stopped is None
        cancel().raise_for_status()

        assert (recover().stopped, shop.j.admin.release(actor="ann", reason="resubmitted").still_held) == (None, 0)
        assert billing.providers.charges() == ["cus_ann/1"]
        assert billing.providers.records("refund") == []


class Servers(Workers):
    """The service in two processes."""

    def __init__(self, j: Journal, location: str) -> None:
        super().__init__("docs.examples.billing.server", location, 2, SharedClock(time.time_ns(), is_running=True))
        self.providers = Providers(self._on_event)
        self._journal = j

    def wait(self, *, days: int) -> None:
        wait_until(self._is_idle)
        self.clock.advance(timedelta(days=days))
        wait_until(self._is_idle)

    def _is_idle(self) -> bool:
        self.replace_killed()
        head = self._journal.head()
        with contextlib.suppress(TimeoutError):
            self._journal.wait_for_cursor("charges", head, timeout=0.1)
            self._journal.wait_for_cursor("mails", head, timeout=0.1)
            is_any_due = self._journal.timers()[0].at <= as_datetime(self.clock())
            return not is_any_due and head == self._journal.head()
        return False


@pytest.mark.slow(nightly=True)
def test_renewals_and_dunning_survive_kills(new_journal_location: Callable[[], str]) -> None:
    names = [f"c{number}" for number in range(CUSTOMERS)]
    unpaid, late = names[0::6], names[1::6]  # A late customer gets a good card after the first decline.
    location = new_journal_location()

    with journal.open(location, create=True) as j, Servers(j, location) as servers:
        providers = servers.providers
        for name in names:
            providers.add_customer(name, "declined" if name in unpaid + late else "good")
            servers.post(
                f"/customers/cus_{name}/subscribe", json=signup(servers.clock() + 3600 * 10**9), headers=new_key()
            )
        servers.planned.extend(Kill(event, skip=2) for event in itertools.islice(itertools.cycle(EVENTS), KILLS))
        servers.wait(days=1)
        for name in late:
            webhook = change_card(providers, name, "good")
            for _ in range(2):
                servers.post("/stripe", **webhook)
                servers.wait(days=0)
        for _ in range(5):  # A jump of over a week would hold the timers.
            servers.wait(days=6)
        uncertain = list(j.effects(phase="uncertain"))

    invoices = [f"cus_{name}/{number}" for name in names if name not in unpaid for number in (1, 2)]
    expected = [f"Invoice {invoice} is paid" for invoice in invoices]
    expected += [f"Attempt 1 for cus_{name}/1 was declined" for name in late]
    expected += [f"Attempt {attempt} for cus_{name}/1 was declined" for name in unpaid for attempt in (1, 2, 3, 4)]
    expected += [f"Subscription cus_{name} ended: unpaid" for name in unpaid]
    print(f"{len(invoices)} charges, {len(providers.mails)} of {len(expected)} mails, {len(uncertain)} uncertain")
    assert servers.kills == KILLS
    assert Counter(providers.charges()) == Counter(invoices)
    assert Counter(providers.mails) <= Counter(expected)
    # A mail may be missing, but only if the journal lists it as uncertain.
    missing = Counter(re.findall(r"cus_\w+", " ".join(set(expected) - set(providers.mails))))
    assert missing < Counter(record.key[0] for record in uncertain)


def test_one_command_starts_the_service(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "docs/examples/billing", tmp_path / "billing")
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    port = free_port()
    command = [sys.executable, "-m", "billing.run", str(port)]
    with subprocess.Popen(
        command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            assert process.stdout is not None
            lines = process.stdout
            stripe_url = next(line for line in lines if line.startswith("export")).strip().partition("=")[2]
            assert any("startup complete" in line for line in lines)
            with httpx.Client(transport=httpx.HTTPTransport(retries=5), timeout=60) as client:
                url = f"http://127.0.0.1:{port}/customers/cus_ben/subscribe"
                client.post(url, json=signup(time.time_ns()), headers=new_key()).raise_for_status()
                assert any("mail-stored Attempt 1 for cus_ben/1 was declined" in line for line in lines)
                url = f"{stripe_url}/v1/customers/cus_ben"
                client.post(
                    url, data={"default_source": "card_ben_good"}, auth=("sk_test_billing", "")
                ).raise_for_status()
                assert any("mail-stored Invoice cus_ben/1 is paid" in line for line in lines)
        finally:
            process.terminate()
            process.communicate()

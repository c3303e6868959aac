"""The events of a subscription, its state, and the commands that change it.

Each subscription has a stream, named with Stripe's ID for the customer.
"""

from datetime import UTC, datetime, timedelta

from msgspec import Struct

from journal import Reducer, Refused, Transaction

PRICE_CENTS = 1200
PERIOD = timedelta(days=30)
RETRY_DELAYS = [timedelta(days=1), timedelta(days=3), timedelta(days=7)]
# An earlier start would charge for time that the customer couldn't use.
START_TOLERANCE = timedelta(days=3)


class Subscribed(Struct, frozen=True, tag="subscribed"):
    email: str
    start: datetime


class ChargeDue(Struct, frozen=True, tag="charge_due"):
    invoice: int
    attempt: int
    cents: int


class Paid(Struct, frozen=True, tag="paid"):
    invoice: int
    charge: str


class Declined(Struct, frozen=True, tag="declined"):
    invoice: int
    attempt: int


class Voided(Struct, frozen=True, tag="voided"):
    """The customer cancelled or prepaid while a charge was pending."""

    invoice: int


class Refunded(Struct, frozen=True, tag="refunded"):
    """The customer cancelled while a charge was pending, and it succeeded."""

    invoice: int
    refund: str


class CustomerUpdated(Struct, frozen=True, tag="customer_updated"):
    """Stripe has sent a webhook, whose copy of the customer may be outdated."""


class CardChanged(Struct, frozen=True, tag="card_changed"):
    card: str


class Prepaid(Struct, frozen=True, tag="prepaid"):
    days: int


class Ended(Struct, frozen=True, tag="ended"):
    reason: str


Outcome = Paid | Declined | Voided | Refunded
CardEvent = CustomerUpdated | CardChanged
Event = Subscribed | ChargeDue | Outcome | CardEvent | Prepaid | Ended


class Subscription(Struct):
    email: str = ""
    is_active: bool = False
    paid_until: datetime = datetime.fromtimestamp(0, UTC)
    invoice: int = 0  # the number of the latest invoice
    attempt: int = 0  # the number of the latest attempt to collect it
    is_invoice_open: bool = False
    is_charging: bool = False
    card: str | None = None
    is_card_untried: bool = False


def apply(plan: Subscription, event: Event) -> Subscription:
    match event:
        case Subscribed() if plan.is_active:
            raise Refused("the customer already has a subscription")
        case ChargeDue() | Prepaid() | Ended() if not plan.is_active:
            raise Refused("the customer has no subscription")
        case Subscribed(email, start):
            plan.email = email
            plan.is_active = True
            # A returning customer keeps their credit, and doesn't owe the gap.
            plan.paid_until = max(plan.paid_until, start)
        case ChargeDue(invoice, attempt):
            plan.invoice = invoice
            plan.attempt = attempt
            plan.is_invoice_open = True
            plan.is_charging = True
            plan.is_card_untried = False
        case Paid():
            # Add to the current date, which a prepayment may have moved since
            # this charge started.
            plan.paid_until += PERIOD
            plan.is_invoice_open = False
            plan.is_charging = False
        case Declined() | Voided() | Refunded():
            plan.is_charging = False
        case CardChanged(card):
            plan.card = card
            plan.is_card_untried = True
        case Prepaid(days):
            plan.paid_until += timedelta(days=days)
            plan.is_invoice_open = False
        case Ended():
            plan.is_active = False
            plan.is_invoice_open = False
    return plan


subscriptions = Reducer(
    initial=Subscription,
    apply=apply,
    type=Subscription,
    prefix="cus_",
    events=Event,
)


def schedule_next_charge(tx: Transaction, customer: str) -> None:
    """Make the customer's timer match their state. Every command ends here."""
    plan: Subscription = tx.load(customer)
    if not plan.is_active or plan.is_charging:
        tx.cancel_timers(customer, "charge")
    elif plan.is_invoice_open:
        retry = ChargeDue(plan.invoice, plan.attempt + 1, PRICE_CENTS)
        tx.schedule(customer, retry, name="charge", after=retry_delay(plan))
    else:
        renewal = ChargeDue(plan.invoice + 1, 1, PRICE_CENTS)
        tx.schedule(customer, renewal, name="charge", at=plan.paid_until)


def retry_delay(plan: Subscription) -> timedelta:
    if plan.is_card_untried:
        return timedelta(0)
    return RETRY_DELAYS[plan.attempt - 1]


def subscribe(
    tx: Transaction, customer: str, email: str, start: datetime
) -> None:
    if abs(start - tx.now) > START_TOLERANCE:
        raise Refused(f"the start must be within {START_TOLERANCE.days} days")
    tx.append(customer, Subscribed(email, start))
    schedule_next_charge(tx, customer)


def prepay(tx: Transaction, customer: str, days: int) -> None:
    tx.append(customer, Prepaid(days))
    # Otherwise the renewal could be over a week late, and the journal would
    # hold its timer until an operator has checked the clock.
    if tx.load(customer).paid_until < tx.now:
        raise Refused("the prepayment must cover the days that are overdue")
    schedule_next_charge(tx, customer)


def cancel(tx: Transaction, customer: str) -> None:
    tx.append(customer, Ended("cancelled"))
    schedule_next_charge(tx, customer)


def change_card(tx: Transaction, customer: str, card: str) -> None:
    if card != tx.load(customer).card:
        tx.append(customer, CardChanged(card))
        schedule_next_charge(tx, customer)


def record_payment(tx: Transaction, customer: str, paid: Paid) -> None:
    if not tx.load(customer).is_active:
        raise Refused("the customer has cancelled")
    tx.append(customer, paid)
    schedule_next_charge(tx, customer)


def record_refund(tx: Transaction, customer: str, refunded: Refunded) -> None:
    tx.append(customer, refunded)
    schedule_next_charge(tx, customer)


def record_failure(tx: Transaction, customer: str, due: ChargeDue) -> None:
    if tx.load(customer).is_invoice_open:
        tx.append(customer, Declined(due.invoice, due.attempt))
        if due.attempt > len(RETRY_DELAYS):
            tx.append(customer, Ended("unpaid"))
    else:
        tx.append(customer, Voided(due.invoice))
    schedule_next_charge(tx, customer)

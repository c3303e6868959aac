"""Refunds, rechecks and the settings of Stripe's SDK.

Stripe can complete a charge long after it has answered with a 500. By then the
effect may have given up, or its idempotency key may have expired, in which case
a retry has charged the card again. A *recheck* finds such a charge and refunds
it.
"""

import json
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from hashlib import sha256
from os import environ

import stripe
from msgspec import Struct

from journal import (
    Committed,
    Execute,
    Intent,
    Journal,
    NotPerformed,
    Transaction,
    current_attempt,
)

RECHECK_DAYS = (1, 2, 7)
REQUEST_SECONDS = 20
# Stripe did nothing, provided that the SDK's own retries are turned off.
TRY_AGAIN = (stripe.AuthenticationError, stripe.RateLimitError)

Key = tuple[str | int, ...]


class RecheckDue(Struct, frozen=True, tag="recheck_due"):
    customer: str
    key: Key  # of the effect that made the charge


def label_of(j: Journal, key: Key) -> str:
    """Return the value that a charge needs as "effect" in its metadata."""
    return sha256(json.dumps([j.journal_id, *key]).encode()).hexdigest()


def plan_rechecks(j: Journal, customer: str, key: Key) -> Iterator[Execute]:
    """Set the timers, if a finished effect may have left a request behind."""
    effect = j.get_effect(key)
    if effect is not None and (effect.attempts > 1 or effect.gave_up):
        # In their own stream, the rechecks can't block the customer's events.
        stream = f"recheck-{label_of(j, key)}"
        due = RecheckDue(customer, key)
        yield Execute(schedule_rechecks, stream, due, name="recheck")


def schedule_rechecks(tx: Transaction, stream: str, due: RecheckDue) -> None:
    for days in RECHECK_DAYS:
        tx.schedule(stream, due, name=f"day-{days}", after=timedelta(days=days))


def recheck(j: Journal, event: Committed[RecheckDue]) -> Iterator[Intent]:
    find = partial(find_extra_charges, j, event.data)
    for charge in j.step(event.effect_key("recheck"), find):
        yield refund(("extra-refund", charge), charge)


def find_extra_charges(j: Journal, due: RecheckDue) -> list[str]:
    label = label_of(j, due.key)
    listed = stripe.Charge.list(customer=due.customer).auto_paging_iter()
    charges = [
        charge
        for charge in listed
        if getattr(charge.metadata, "effect", None) == label
        and charge.status != "failed"
    ]
    # Read the effect after the list. An operator may run it again meanwhile,
    # and we would otherwise take its new charge for an extra one.
    effect = j.get_effect(due.key)
    if effect is None:
        return []
    is_paid = any(charge.id == effect.proof for charge in charges)
    if not is_paid and effect.phase != "failed":
        return []  # Any of these charges could be the one to keep.
    return [
        id_if_succeeded(charge)
        for charge in charges
        if charge.id != effect.proof and not charge.refunded
    ]


def refund(key: Key, charge: str) -> Intent:
    # This effect never gives up, because we owe the customer this money.
    return Intent(
        key,
        run=partial(create_refund, charge),
        reconcile=partial(find_refund, charge),
        run_timeout=60,
        not_performed=TRY_AGAIN,
    )


def create_refund(charge: str) -> str:
    check_time_remains()
    key = current_attempt().idempotency_key
    refund = stripe.Refund.create(
        charge=charge, metadata={"key": key}, idempotency_key=key
    )
    return id_if_succeeded(refund)


def find_refund(charge: str) -> str | None:
    has_failed = False
    for refund in stripe.Refund.list(charge=charge).auto_paging_iter():
        if is_from_this_effect(refund):
            if refund.status not in ("failed", "canceled"):
                return id_if_succeeded(refund)
            has_failed = True
    if has_failed:
        # A retry would only get the first response again. Leave the effect to
        # an operator, who has to return the money in another way.
        return None
    raise NotPerformed("Stripe has no such refund")


def id_if_succeeded(record: stripe.Charge | stripe.Refund) -> str:
    if record.status != "succeeded":  # The journal will look it up again.
        raise RuntimeError(f"{record.id} has the status {record.status}")
    return record.id


def is_from_this_effect(record: stripe.Charge | stripe.Refund) -> bool:
    key: str | None = getattr(record.metadata, "key", None)
    return key == current_attempt().idempotency_key


def check_time_remains() -> None:
    """Keep the promise of `run_timeout`, which is to send nothing after it."""
    seconds = current_attempt().remaining
    if seconds is not None and seconds < REQUEST_SECONDS:
        raise NotPerformed("too late to send the request")


def configure_stripe() -> None:
    stripe.api_key = environ["STRIPE_KEY"]
    stripe.api_base = environ["STRIPE_URL"]
    stripe.max_network_retries = 0  # The journal decides when a retry is safe.
    stripe.default_http_client = stripe.RequestsClient(timeout=REQUEST_SECONDS)

"""Compares the journal's charges with Stripe's own records every night."""

import stripe
from msgspec import Struct

from journal import Journal


class AuditDue(Struct, frozen=True, tag="audit_due"):
    pass


def schedule_audit(j: Journal) -> None:
    j.cron("audits", AuditDue(), "0 2 * * *", "Europe/Berlin", name="nightly")


def find_differences(j: Journal) -> list[str]:
    # The consumer keeps charging while we read Stripe's list. Read the journal
    # both before and after it, or a new charge would look like a difference.
    expected = recorded_charges(j)
    listed = stripe.Charge.list(limit=100).auto_paging_iter()
    charges = {charge.id: charge for charge in listed if charge.paid}
    in_progress = customers_being_charged(j)
    known = recorded_charges(j) | refunded_by_rechecks(j)

    missing = [
        f"{charge} is missing at Stripe"
        for charge in sorted(expected - charges.keys())
    ]
    unknown = [
        f"{charge.id} is missing in the journal"
        for charge in charges.values()
        if charge.id not in known and charge.customer not in in_progress
    ]
    return missing + unknown


def recorded_charges(j: Journal) -> set[str]:
    effects = j.effects(prefix=("charge",), phase="accepted")
    return {effect.proof for effect in effects}


def refunded_by_rechecks(j: Journal) -> set[str]:
    effects = j.effects(prefix=("extra-refund",), phase="accepted")
    return {str(effect.key[1]) for effect in effects}


def customers_being_charged(j: Journal) -> set[str]:
    effects = j.effects(prefix=("charge",), phase="intent")
    return {str(effect.key[1]) for effect in effects}

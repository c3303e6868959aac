"""Pays each seller of a batch, and sends one summary once all have reported."""

from functools import partial

import batches

from journal import Committed, Execute, Intent
from journal.testing import FakeProvider

bank = FakeProvider("bank.db", proves_absence=True)


class AccountClosedError(Exception):
    pass


def payouts(event: Committed) -> list[Intent | Execute]:
    match event.data:
        case batches.PayoutDue(batch, seller):
            key = ("payout", event.stream)
            failed = report(batch, seller, "failed")
            payout = Intent(
                key,
                run=partial(bank.deliver, key),
                reconcile=partial(bank.find, key),
                permanent=AccountClosedError,
                # Without this report, the batch would never finish.
                on_permanent_failure=lambda _: [failed],
            )
            return [payout, report(batch, seller, "paid")]
        case batches.Finished(outcomes):
            summary = Intent(
                ("summary", event.stream),
                run=partial(print, "summary:", outcomes),
                on_uncertain="continue",
            )
            return [summary]
    return []


def report(batch: str, seller: str, outcome: str) -> Execute:
    return Execute(batches.report, batch, seller, outcome, name=outcome)

"""Providers in memory, which are fast enough for the thousands of histories in `test_histories.py`."""

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from email.message import Message
from smtplib import SMTPRecipientsRefused
from types import SimpleNamespace
from typing import Any

import stripe

from journal import NotPerformed


class FakeStripe:
    """Takes the place of the module `stripe`, so that an example's own requests and lookups run."""

    CardError = stripe.CardError
    InvalidRequestError = stripe.InvalidRequestError

    def __init__(self) -> None:
        self.charges: list[SimpleNamespace] = []
        self.refunds: list[SimpleNamespace] = []
        self.is_declining = False
        self.gone: set[str] = set()  # the customers who must not be charged any more
        self.Charge = Resource(self._charge, self.charges)
        self.Refund = Resource(self._refund, self.refunds)

    def start_declining(self) -> None:
        self.is_declining = True

    def payments(self) -> list[str]:
        """Return the IDs of the charges that have succeeded and haven't been refunded."""
        refunded = [refund.charge for refund in self.refunds]
        return [charge.id for charge in self.charges if charge.status == "succeeded" and charge.id not in refunded]

    def _charge(self, record: SimpleNamespace) -> None:
        assert record.customer not in self.gone, f"{record.customer} must not be charged any more"
        record.id = f"ch_{len(self.charges) + 1}"
        record.status = "failed" if self.is_declining else "succeeded"
        record.refunded = False
        self.charges.append(record)  # Stripe lists declined charges too.
        if self.is_declining:
            raise stripe.CardError("declined", param=None, code="card_declined")

    def _refund(self, record: SimpleNamespace) -> None:
        assert record.charge in self.payments(), f"there is nothing to refund for {record.charge}"
        record.id = f"re_{len(self.refunds) + 1}"
        record.status = "succeeded"
        self.refunds.append(record)


@dataclass
class Resource:
    """The part of `stripe.Charge` and `stripe.Refund` that the examples use."""

    store: Callable[[SimpleNamespace], None]
    records: list[SimpleNamespace]

    def create(self, metadata: dict[str, str] | None = None, **fields: object) -> SimpleNamespace:
        record = SimpleNamespace(metadata=SimpleNamespace(**metadata or {}), **fields)
        self.store(record)
        return record

    async def create_async(self, **fields: Any) -> SimpleNamespace:
        return self.create(**fields)

    def list(self, **wanted: str) -> SimpleNamespace:
        found = [record for record in self.records if wanted.items() <= vars(record).items()]
        return SimpleNamespace(auto_paging_iter=lambda: found)

    async def list_async(self, **wanted: str) -> SimpleNamespace:
        async def records() -> AsyncIterator[SimpleNamespace]:
            for record in self.list(**wanted).auto_paging_iter():
                yield record

        return SimpleNamespace(auto_paging_iter=records)


@dataclass
class FakeSmtp:
    """Takes the place of the module `journal.contrib.smtp`."""

    subjects: list[str] = field(default_factory=list)
    is_refusing: bool = False

    def start_refusing(self) -> None:
        self.is_refusing = True

    def send(self, _connect: object, message: Message) -> None:
        if self.is_refusing:
            raise SMTPRecipientsRefused({})
        self.subjects.append(str(message["Subject"]))


@dataclass
class Recorder:
    """A `FakeProvider` that needs no file, and that objects to a request if `is_too_late` says so."""

    is_too_late: Callable[[str], bool]
    proves_absence: bool = True
    done: list[str] = field(default_factory=list)

    def deliver(self, reference: str) -> str:
        assert not self.is_too_late(reference), f"it's too late for {reference}"
        self.done.append(reference)
        return reference

    def find(self, reference: str) -> str | None:
        if reference in self.done:
            return reference
        if self.proves_absence:
            raise NotPerformed("no such request")
        return None

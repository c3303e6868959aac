"""A consumer that has reached its bound on events in doubt continues once an operator has answered them."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from journal import Accepted, Committed, Intent, Journal, NotPerformed, Retry
from tests.support.stubs import RecordingLogger
from tests.support.threads import TIMEOUT_SECONDS, wait_until

BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}
CUSTOMERS = ("ann", "bob", "cat", "dan")
"""With two workers, one event in doubt for each of these reaches the bound."""


class DeclinedError(Exception):
    pass


class Bank:
    """Sends one request for each event, such as "ann charge". The customer is the event's stream."""

    def __init__(self, j: Journal, log: RecordingLogger) -> None:
        self.j = j
        self.admin = j.admin
        self.sent: list[str] = []
        self.errors: dict[str, Exception] = {}
        self._log = log

    def append(self, request: str, error: Exception | None = None) -> int:
        if error is not None:
            self.errors[request] = error
        return self.j.append(request[:3], {}, op_id=request).position

    def lose_reply(self, request: str) -> None:
        """Let a request fail in doubt, after another one has shown that the provider is up."""
        self.append(f"web mail about {request}")
        wait_until(lambda: f"web mail about {request}" in self.sent)
        self.append(request, TimeoutError())
        wait_until(lambda: any(line.values.get("op_id") == request for line in self._log.named("consumer_failed")))

    def consumer(self, **options: Any) -> Any:
        defaults: dict[str, Any] = {"concurrency": 2, "retry": Retry(initial=3600)}
        return self.j.consumer("bank", intents=self._intents, start="beginning", **defaults | options)

    def recover(self) -> None:
        self.j.recover("bank", intents=self._intents, start="beginning")

    def are_charges_uncertain(self) -> bool:
        records = [self.j.get_effect(f"{customer} charge") for customer in CUSTOMERS]
        return all(record is not None and record.phase == "uncertain" for record in records)

    def accept_charges(self) -> None:
        for customer in CUSTOMERS:
            self.admin.resolve(f"{customer} charge", Accepted(None), **BY)

    def wait_for(self, position: int) -> None:
        self.j.wait_for_cursor("bank", position, timeout=TIMEOUT_SECONDS)

    def _intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.op_id, partial(self._send, event.op_id), idempotent=False, permanent=DeclinedError)]

    def _send(self, request: str) -> None:
        if error := self.errors.pop(request, None):
            raise error
        self.sent.append(request)


@pytest.fixture
def bank(open_journal: Callable[..., Journal]) -> Bank:
    log = RecordingLogger()
    return Bank(open_journal(logger=log), log)


@pytest.mark.slow  # Retries that keep failing start a second apart.
def test_resend_starts_at_the_bound_if_an_event_in_doubt_waits_for_it(bank: Bank) -> None:
    with bank.consumer():
        for customer in CUSTOMERS:
            bank.append(f"{customer} deposit", DeclinedError())
            bank.lose_reply(f"{customer} charge")
    for customer in CUSTOMERS:
        bank.admin.resolve(f"{customer} deposit", NotPerformed("declined"), resend=True, **BY)
    last = bank.append("fay charge")

    with bank.consumer():
        wait_until(lambda: {f"{customer} deposit" for customer in CUSTOMERS} <= set(bank.sent))
        wait_until(bank.are_charges_uncertain)  # Until then, an answer would race with the consumer's record.
        assert "fay charge" not in bank.sent
        bank.accept_charges()
        bank.wait_for(last)


@pytest.mark.slow
def test_events_in_doubt_are_reached_after_their_groups_were_merged(bank: Bank) -> None:
    with bank.consumer(concurrency=4):
        bank.append("eve charge", NotPerformed("frozen"))
        bank.append("eve refund")
        for customer in CUSTOMERS:
            bank.lose_reply(f"{customer} charge")
    bank.accept_charges()

    with bank.consumer(ordered_by=lambda _: "all"):
        bank.wait_for(bank.append("fay charge"))

    assert bank.sent[-3:] == ["eve charge", "eve refund", "fay charge"]


@pytest.mark.slow
def test_other_resends_wait_at_the_bound(bank: Bank) -> None:
    with bank.consumer():
        bank.wait_for(bank.append("eve deposit", DeclinedError()))
        for customer in CUSTOMERS:
            bank.lose_reply(f"{customer} charge")

        bank.admin.resolve("eve deposit", NotPerformed("declined"), resend=True, **BY)
        wait_until(lambda: bank.admin.status().cursors[0].deferred_events == len(CUSTOMERS) + 1)

    assert "eve deposit" not in bank.sent


@pytest.mark.slow
@pytest.mark.parametrize("state", ["interrupted", "uncertain", "not performed"])
def test_retry_that_was_marked_as_failed_counts_if_it_is_in_doubt(bank: Bank, state: str) -> None:
    positions = [bank.append(f"{customer} charge", NotPerformed("frozen")) for customer in CUSTOMERS]
    for position in positions:
        bank.recover()
        bank.admin.park_event("bank", position, **BY)
    for customer, position in reversed(list(zip(CUSTOMERS, positions, strict=True))):  # None waits for an earlier one.
        bank.errors[f"{customer} charge"] = NotPerformed("frozen") if state == "not performed" else TimeoutError()
        for _ in range(2 if state == "uncertain" else 1):
            bank.admin.retry_consumer("bank", position=position, **BY)
            bank.recover()

    with bank.consumer():
        wait_until(lambda: len(bank.admin.status().cursors[0].waiting) == len(CUSTOMERS))
        assert bank.admin.status().cursors[0].is_at_limit == (state != "not performed")

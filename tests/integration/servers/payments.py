"""The payment service that the servers run. It is configured through environment variables."""

import json
import os
import pathlib
import urllib.request
from typing import Any
from urllib.parse import quote

import msgspec

import journal
from journal import Accepted, Committed, Intent, Settled
from tests.support.lines import append_line

JOURNAL = os.environ.get("PAYMENTS_JOURNAL", "")
PROVIDER = os.environ.get("PAYMENTS_PROVIDER", "")
WAIT_TIMEOUT = float(os.environ.get("PAYMENTS_WAIT_TIMEOUT", "60"))
STREAM = "payments"


class Payment(msgspec.Struct, frozen=True):
    name: str
    cents: int


def record_event(event_type: str, **fields: Any) -> None:
    """Record an event and the current process ID for the test to read."""
    append_line(pathlib.Path(os.environ["PAYMENTS_EVENTS"]), {"type": event_type, "pid": os.getpid(), **fields})


def key_of(name: str) -> tuple[str, str]:
    return ("charge", name)


def open_journal() -> journal.Journal:
    return journal.open(JOURNAL, create=True, events=Payment, wait_timeout=WAIT_TIMEOUT)


def call_provider(path: str, body: Any = None) -> Any:
    """Send a POST request if there is a body, otherwise a GET request. Return the decoded response."""
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(PROVIDER + quote(path), data)) as response:
        return json.load(response)


def intents(committed: Committed) -> list[Intent]:
    payment = committed.data

    def run() -> Any:
        record_event("running", name=payment.name)
        return call_provider(f"/deliveries/{payment.name}", {"cents": payment.cents})["id"]

    def reconcile() -> Any:
        return next(iter(call_provider(f"/deliveries/{payment.name}")["ids"]), None)

    return [Intent(key_of(payment.name), run, reconcile=reconcile)]


def record_recovery(settled: Settled) -> None:
    reason = settled.stopped.reason if settled.stopped else None
    record_event("recovered", ran=settled.ran, reused=settled.reused, reconciled=settled.reconciled, stopped=reason)


def pay(j: journal.Journal, name: str, cents: int) -> dict[str, Any]:
    committed = j.append(STREAM, Payment(name, cents), op_id=name)
    assert isinstance(committed, Committed)
    [charge] = intents(committed)
    assert callable(charge.reconcile)
    outcome = j.effect(charge.key, run=charge.run, reconcile=charge.reconcile)
    assert isinstance(outcome, Accepted)
    return {"pid": os.getpid(), "position": committed.position, "proof": outcome.proof, "via": outcome.via}

"""The charge as an `Intent` of `recover`."""

import time
from pathlib import Path
from typing import Any

import msgspec

import journal
from benchmarks.kill.bank import ORDER, Bank, Case

GRACE_SECONDS = 1
"""How long the journal waits before it trusts a `NotPerformed`. The default is a minute."""


class Placed(msgspec.Struct, tag=True):
    """The event of a new order."""


def _declaration(case: Case) -> dict[str, Any]:
    """Return the options that tell the journal when it may repeat a charge."""
    if case.has_key:
        return {"idempotent": case.key_seconds}
    if case.proves_absence:
        return {"grace": GRACE_SECONDS}
    return {}


def serve(directory: Path, bank: Bank, *, is_restart: bool) -> str:
    """Place the order or recover it, and return the state of its charge."""

    def payments(event: journal.Committed[Placed]) -> list[journal.Intent]:
        def charge() -> str:
            return bank.charge(event.stream, idempotency_key=journal.current_attempt().idempotency_key)

        def find_charge() -> str | None:
            receipt = bank.find(event.stream)
            if receipt is None and bank.case.proves_absence:
                raise journal.NotPerformed("the bank has no such charge")
            return receipt

        lookup = find_charge if bank.case.has_lookup else None
        return [journal.Intent(event.effect_key("charge"), run=charge, reconcile=lookup, **_declaration(bank.case))]

    with journal.open(directory / "journal", events=Placed, create=not is_restart) as j:
        if not is_restart:
            j.append(ORDER, Placed(), op_id="request-1")
        settled = j.recover("payments", intents=payments)
        if settled.stopped and bank.case.proves_absence:
            time.sleep(GRACE_SECONDS)  # A consumer would wait and try again by itself.
            settled = j.recover("payments", intents=payments)
    return settled.stopped.reason if settled.stopped else "done"

"""The charge as an `Intent` of `recover`."""

from pathlib import Path

import journal
from benchmarks.kill.bank import ORDER, Bank
from benchmarks.kill.with_app import Placed, declaration


def serve(directory: Path, bank: Bank, *, is_restart: bool) -> str:
    """Place the order or recover it, and return the state of its charge."""

    def payments(event: journal.Committed[Placed]) -> list[journal.Intent]:
        def charge() -> str:
            return bank.charge(event.stream, idempotency_key=journal.current_attempt().idempotency_key)

        def find_charge() -> str | None:
            return bank.find(event.stream)

        lookup = find_charge if bank.case.has_lookup else None
        return [journal.Intent(event.effect_key("charge"), run=charge, reconcile=lookup, **declaration(bank.case))]

    with journal.open(directory / "journal", events=Placed) as j:
        if not is_restart:
            j.append(ORDER, Placed(), op_id="request-1")
        settled = j.recover("payments", intents=payments)
    return settled.stopped.reason if settled.stopped else "done"

"""The charge as an effect in a reaction of `App`."""

from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec

from benchmarks.kill.bank import ORDER, Bank, Case
from journal import App, Committed, current_attempt


class Placed(msgspec.Struct, tag=True):
    """The event of a new order."""


def declaration(case: Case) -> dict[str, Any]:
    """Return the options that tell the journal whether the bank ignores duplicates."""
    if case.has_key:
        return {"idempotent": case.key_seconds}
    if case.forbids_repeat:
        return {"idempotent": False}
    return {}


def serve(directory: Path, bank: Bank, *, is_restart: bool) -> str:
    """Place the order or recover it, and return the state of its charge."""
    app = App(directory / "journal", events=Placed)
    receipts = []

    @app.effect(**declaration(bank.case))
    def charge(order: str) -> str:
        return bank.charge(order, idempotency_key=current_attempt().idempotency_key)

    if bank.case.has_lookup:
        charge.reconcile(bank.find)

    @app.reaction(Placed)
    def take_payment(event: Committed[Placed]) -> None:
        receipts.append(charge(event.stream))

    with closing(app):
        if not is_restart:
            app.journal.append(ORDER, Placed(), op_id="request-1")
        app.recover()
        if list(app.journal.effects(phase="uncertain")):
            return "uncertain"
    return "done" if receipts else "unfinished"

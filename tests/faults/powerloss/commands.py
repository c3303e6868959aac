"""The commands of the workload, and their check."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from typing import Any, Final

from journal import Journal, Transaction

WALLETS: Final = ("payer", "payee")
KEYS: Final = ("first payment", "concurrent payment")


def _pay(tx: Transaction) -> None:
    """Append events that each need a page. They differ in every run, so only the key can identify a retry."""
    for wallet in WALLETS:
        tx.append(wallet, uuid.uuid4().hex * 80)


def pay(j: Journal, key: str) -> list[Any]:
    return j.execute(_pay, key=key, metadata={"correlation_id": key})


def separated_commands(j: Journal) -> Iterator[str]:
    """Retry each command, and yield a violation unless it was stored either completely or not at all.

    If the events were stored without their key, the retry raises `IdentityConflictError`.
    """
    for key in KEYS:
        was_stored = any(j.find(wallet, key) for wallet in WALLETS)
        results = [(event.stream, event.repeated, event.metadata) for event in pay(j, key)]
        if results != [(wallet, was_stored, {"correlation_id": key}) for wallet in WALLETS]:
            yield f"the retry of command {key!r} returned {results}"

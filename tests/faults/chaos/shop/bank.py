"""Accounts between which commands move money, and the checks that none of it appears or disappears."""

import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from journal import Committed, Journal, Reducer, Transaction

ACCOUNTS: Final = ("account-ann", "account-bob", "account-cat")
DEPOSIT_CENTS: Final = 100
"""The opening balance of each account. It's low enough for a transfer to empty the account."""


@dataclass
class Moved:
    """A change of a balance. `before` is the balance on which the command has decided."""

    id: str
    before: int
    cents: int


def _add(balance: int, event: Moved) -> int:
    return balance + event.cents


BALANCES: Final = Reducer(int, _add, int, prefix="account-", snapshot_every=3)


def open_accounts(tx: Transaction) -> None:
    for account in ACCOUNTS:
        tx.append(account, Moved("opening", 0, DEPOSIT_CENTS))


def transfer(tx: Transaction, name: str) -> None:
    """Move a random amount, or all that is left. The transfer's name determines the amount and the accounts."""
    rng = random.Random(name)
    source, target = rng.sample(ACCOUNTS, 2)
    balance = tx.load(source)
    cents = min(balance, rng.randint(1, DEPOSIT_CENTS))
    tx.append(source, Moved(name, balance, -cents))
    tx.append(target, Moved(name, tx.load(target), cents))


def violations(journal: Journal, events: list[Committed], *, is_final: bool) -> Iterator[str]:
    balances: Counter[str] = Counter()
    for event in events:
        if not isinstance(event.data, Moved):
            continue
        if event.data.before != balances[event.stream]:
            yield f"{event.data} was decided on an old state"
        balances[event.stream] += event.data.cents
        if balances[event.stream] < 0:
            yield f"{event.data} has overdrawn {event.stream}"
    if balances.total() != len(ACCOUNTS) * DEPOSIT_CENTS:
        yield f"money has appeared or disappeared: {balances}"
    if is_final:
        loaded = {account: journal.load(account).state for account in ACCOUNTS}
        if loaded != balances:
            yield f"the accounts load as {loaded} instead of {balances}"

"""The events of an account, and the state that they lead to.

`cents` is always the change in the balance.
"""

from msgspec import Struct


class Opened(Struct, tag=True, frozen=True):
    cents: int
    email: str


class Debited(Struct, tag=True, frozen=True):
    cents: int
    target: str
    receipt_to: str


class Credited(Struct, tag=True, frozen=True):
    cents: int
    source: str


Event = Opened | Debited | Credited


class Account(Struct, frozen=True):
    balance: int = 0
    email: str = ""


def evolve(account: Account, event: Event) -> Account:
    email = event.email if isinstance(event, Opened) else account.email
    return Account(account.balance + event.cents, email)

"""Tracks the payouts of a batch, and finishes it after the last one.

Use a batch's name only once, because it's part of each payout's key. The batch
waits for a payout that is uncertain or still being retried. If you dismiss that
payout's event, run the `report` command for it yourself.
"""

from dataclasses import dataclass

from journal import Reducer, Refused, Transaction


@dataclass
class Started:
    sellers: list[str]


@dataclass
class PayoutDue:
    batch: str
    seller: str


@dataclass
class Reported:
    seller: str
    outcome: str


@dataclass
class Finished:
    outcomes: dict[str, str]


Event = Started | PayoutDue | Reported | Finished


@dataclass
class Batch:
    outcomes: dict[str, str]
    is_new: bool = False


def apply(batch: Batch, event: Event) -> Batch:
    match event:
        case Started() if not batch.is_new:
            raise Refused("this batch has already been started")
        case Started(sellers):
            return Batch(dict.fromkeys(sellers, "pending"))
        case Reported(seller, outcome):
            return Batch(batch.outcomes | {seller: outcome})
    return batch


state = Reducer(
    initial=lambda: Batch({}, is_new=True),
    apply=apply,
    type=Batch,
    prefix="batch-",
)


def start(tx: Transaction, batch: str, sellers: list[str]) -> None:
    tx.append(batch, Started(sellers))
    for seller in sellers:
        tx.append(f"payout/{batch}/{seller}", PayoutDue(batch, seller))
    finish_if_complete(tx, batch)  # The batch may be empty.


def report(tx: Transaction, batch: str, seller: str, outcome: str) -> None:
    if tx.load(batch).outcomes[seller] == "pending":
        tx.append(batch, Reported(seller, outcome))
        finish_if_complete(tx, batch)


def finish_if_complete(tx: Transaction, batch: str) -> None:
    outcomes = tx.load(batch).outcomes
    if "pending" not in outcomes.values():
        tx.append(batch, Finished(outcomes))

"""Effects with `key=`, whose fingerprints cover the function's name and its arguments.

A reaction has continued the effects of a cursor, and was killed during one of its own.
"""

from dataclasses import dataclass

import journal
from common import *
from journal.testing import fast_forward


@dataclass
class Due:
    cents: int


app = journal.App(LOCATION, events=Due, grace=0, concurrency=1, **OPTIONS)


def key_of(seller, cents):
    return ("transfer", seller)


@app.effect(key=key_of)
def transfer(seller: str, cents: int) -> str:
    return perform(f"transfer {seller}")


@transfer.reconcile
def find_transfer(seller: str, cents: int) -> str:
    return find()


@app.effect(key=key_of)
def refund(seller: str, cents: int) -> str:
    return send(f"refund {seller}")


@app.reaction(Due, name="pay", start="beginning")
def pay(event: journal.Committed[Due]) -> str:
    return transfer(event.op_id, event.data.cents)


def intents(event):
    key = key_of(event.op_id, event.data.cents)
    return [journal.Intent(key, lambda: perform(f"transfer {event.op_id}"), reconcile=as_lookup(find), request=event.data)]


def add_payout(seller):
    app.journal.append("payouts", Due(5), op_id=seller)


def start():
    add_payout("by-cursor")
    app.journal.recover("payouts", intents=intents, start="beginning")
    add_payout("by-reaction")
    app.recover()
    add_payout("killed-after")
    run_until_it_hangs(app.recover)
    add_payout("backlog")
    kill()


def finish():
    seen = {
        "same_call": transfer("by-reaction", 5),
        "other_argument": error_of(lambda: transfer("by-reaction", 6)),
        "other_function": error_of(lambda: refund("by-reaction", 5)),
    }
    fast_forward(app, clock, until=HOUR)
    seen["reused_after_rollback"] = app.journal.recover("payouts", intents=intents).reused
    app.close()
    return seen

"""Rejected payouts whose requests later events have corrected. Bob's correction still has to be retried.

Ann's second correction has gone back to her first account. Only `corrected_by` tells a replay that the payout doesn't
belong to her first event, which would otherwise get a statement too.
"""

import journal
from common import *

ACCOUNTS = {"ann": ("first", "second", "first"), "bob": ("first", "refused")}


class Rejected(Exception):
    pass


def pay(event):
    what = f"pay {event.stream} in row {event.op_id} to {event.data}"
    if event.sequence < len(ACCOUNTS[event.stream]):
        send(what, "lost")
        raise Rejected
    return perform(what)


def intents(event):
    key = ("pay", event.stream)
    yield journal.Intent(key, lambda: pay(event), request=event.data, reconcile=find, permanent=Rejected)
    statement = f"statement for {event.stream} in row {event.op_id}"
    yield journal.Intent(event.effect_key("statement"), lambda: send(statement), reconcile=find)


def recover(j):
    return j.recover("payouts", intents=intents, start="beginning")


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for stream, accounts in ACCOUNTS.items():
        for row, account in enumerate(accounts, 1):
            j.append(stream, account, op_id=str(row))
    assert recover(j).stopped.reason == "failed"
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        settled, replayed = recover(j), j.recover(0, intents=intents)
        assert settled.stopped is None, settled.stopped
        assert replayed.stopped is None, replayed.stopped
        return {"ran": settled.ran, "ran_in_replay": replayed.ran, "unfinished": len(list(j.unfinished()))}

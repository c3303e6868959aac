"""A named `recover` that has passed a permanent failure, and has stopped twice at a row that failed."""

import journal
from common import *

ROWS = ("ann", "bob declined", "cy refused", "dan", "eve")


class Declined(Exception):
    pass


def pay(row):
    if row.endswith("declined"):
        send(f"pay {row}", "lost")
        raise Declined
    return perform(f"pay {row}")


def intents(event):
    key = event.effect_key("pay")
    return [journal.Intent(key, lambda: pay(event.stream), reconcile=find, permanent=Declined, provider="bank")]


def recover(j):
    return j.recover("payouts", intents=intents, start="beginning")


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for row in ROWS:
        j.append(row, {"cents": 100}, op_id="january")
    for _ in range(2):
        assert recover(j).stopped.reason == "failed"
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"unsettled": [event.stream for event in j.read(after=j.cursor("payouts"))]}
        assert recover(j).stopped is None
        seen["unsettled_after"] = [event.stream for event in j.read(after=j.cursor("payouts"))]
    return seen

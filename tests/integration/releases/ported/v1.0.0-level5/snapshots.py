"""An edit to the reducer now replays the stream on every version of Python, whichever one has made the digest."""

from common import LOCATION, OPTIONS, find, perform

import journal


def add(balance, amount):
    return balance + amount


def add_less_fee(balance, amount):
    return balance + amount - 1


def open_journal(apply):
    accounts = journal.Reducer(int, apply, int, snapshot_every=5)
    return journal.open(LOCATION, state=accounts, grace=0, **OPTIONS)


def send_statement(j):
    def intents(event):
        if event.op_id == "6":
            yield journal.Intent(event.effect_key("mail"), lambda: perform("statement killed-after"), reconcile=find)

    return j.recover("statements", intents=intents, start="beginning")


def finish():
    with open_journal(add) as j:
        seen = {"unedited": j.load("account").state}
    with open_journal(add_less_fee) as j:
        seen["edited_is_right"] = j.load("account").state == 6 * 99
        seen["reconciled"] = send_statement(j).reconciled
    return seen

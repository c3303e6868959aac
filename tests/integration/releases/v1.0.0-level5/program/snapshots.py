"""A snapshot with a digest of the reducer's code. The reducer is edited before `finish`, but keeps its version.

A digest only shows an edit to the version of Python that has made it. That version has to replay the stream, whereas
the others trust the snapshot, so `finish` reports whether the balance is the right one for the running version.
"""

import journal
from common import *

WRITTEN_BY = (3, 11)


def add(balance, amount):
    return balance + amount


def add_less_fee(balance, amount):
    return balance + amount - 1


def open_journal(apply):
    accounts = journal.Reducer(int, apply, int, snapshot_every=5)
    return journal.open(LOCATION, create=IS_FIRST_RUN, state=accounts, grace=0, **OPTIONS)


def send_statement(j):
    def intents(event):
        if event.op_id == "6":
            yield journal.Intent(event.effect_key("mail"), lambda: perform("statement killed-after"), reconcile=find)

    return j.recover("statements", intents=intents, start="beginning")


def start():
    assert sys.version_info[:2] == WRITTEN_BY
    j = open_journal(add)
    for number in range(1, 7):
        j.append("account", 100, op_id=str(number))
    run_until_it_hangs(lambda: send_statement(j))
    kill()


def finish():
    with open_journal(add) as j:
        seen = {"unedited": j.load("account").state}
    with open_journal(add_less_fee) as j:
        replayed, trusted = 6 * 99, 5 * 100 + 99
        expected = replayed if sys.version_info[:2] == WRITTEN_BY else trusted
        seen["edited_is_right"] = j.load("account").state == expected
        seen["reconciled"] = send_statement(j).reconciled
    return seen

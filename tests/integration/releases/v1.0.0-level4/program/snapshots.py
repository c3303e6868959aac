"""Snapshots without a digest of the reducer's code, of a compacted stream and of a complete one.

If they weren't trusted, the compacted stream would have no state, and the complete one would apply all its events.
"""

import journal
from common import *

STREAMS = ("account-compacted", "account-complete")

applied = []


def add(balance, amount):
    applied.append(amount)
    return balance + amount


accounts = journal.Reducer(int, add, int, prefix="account-", snapshot_every=5)


def open_journal():
    return journal.open(LOCATION, create=IS_FIRST_RUN, state=accounts, grace=0, **OPTIONS)


def deposit(j, amounts):
    for stream in STREAMS:
        for amount in amounts:
            j.append(stream, amount, op_id=str(amount))


def fill(j):
    deposit(j, range(1, 6))
    send_statements(j)
    j.store.compact("account-compacted", j.head())
    deposit(j, range(6, 8))


def send_statements(j):
    def intents(event):
        if event.data >= 7:
            balance = j.load(event.stream, before=event.position + 1).state
            what = f"{event.stream} has {balance}"
            if what == "account-complete has 28":
                what += " killed-after"
            yield journal.Intent(event.effect_key("statement"), lambda: perform(what), reconcile=find)

    for stream in STREAMS:
        assert j.recover(stream, stream=stream, intents=intents, start="beginning").stopped is None


def balances():
    """Return each balance, and the number of events that a new handle applies to load it."""
    seen = {}
    with open_journal() as j:
        for stream in STREAMS:
            applied.clear()
            seen[stream] = [j.load(stream).state, len(applied)]
    return seen


def start():
    j = open_journal()
    fill(j)
    run_until_it_hangs(lambda: send_statements(j))
    kill()


def finish():
    seen = {"balances": balances()}
    with open_journal() as j:
        send_statements(j)
        deposit(j, [8])
        send_statements(j)
        deposit(j, range(9, 12))
        seen["findings"] = [str(finding) for finding in j.store.verify(deep=True)]
    seen["balances_after"] = balances()
    return seen

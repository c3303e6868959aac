"""A payout script that both an earlier commit and this version run. Each row's ID has leading zeros."""

from datetime import timedelta
from functools import partial

import journal
from journal.testing import ManualClock

PAID, REJECTED, MISSING, DISMISSED, REMOVED, WAITING, PAID_AND_REMOVED = (f"00041{digit}" for digit in range(7))
LAST_FILE = dict.fromkeys([PAID, REJECTED, DISMISSED, WAITING], 1200) | dict.fromkeys([REMOVED, PAID_AND_REMOVED])
BY = {"actor": "ann", "reason": "checked"}


class Rejected(Exception):
    pass


def run(j, rows, as_of, paid, errors=None):
    """Pay some rows, add their IDs to `paid`, and return the state of each row that is left."""

    def pay(row):
        if errors and row.id in errors:
            raise errors[row.id]
        paid.append(row.id)

    def intents(row):
        if row.data is not None:
            yield journal.Intent(("pay", row.id), partial(pay, row), request=row.data, permanent=Rejected)

    report = j.run_rows("payouts", rows, intents=intents, as_of=as_of, max_sleep=0)
    return {row.id: row.state for row in report.left}


def start(location):
    """Run two dated files, and return the payments, the rows that are left and the date of the second file."""
    clock, paid = ManualClock(), []
    errors = dict.fromkeys([REJECTED, DISMISSED], Rejected("402 insufficient funds"))
    errors |= dict.fromkeys([MISSING, REMOVED, WAITING], journal.NotPerformed("the bank is down"))
    with journal.open(location, create=True, clock=clock) as j:
        run(j, dict.fromkeys([*LAST_FILE, MISSING], 1200), clock() / 1e9, paid, errors)
        j.admin.dismiss_stream("payouts", DISMISSED, **BY)
        clock.advance(timedelta(hours=1))
        return paid, run(j, LAST_FILE, clock() / 1e9, paid, errors), clock() / 1e9

"""A script that calls `recover` with `keep_going`. One run has left rows, and the next was killed at a new row.

The cursor still has the killed run as its owner. Its `waiting/` rows have a deferred payout with an event behind it, and
a conflict with its error. If the cursor didn't count as a script's, the rejected payout wouldn't need an operator.
"""

import journal
from common import *


class Rejected(Exception):
    pass


def pay(event):
    what = f"pay {event.op_id} of {event.stream}"
    if event.stream == "bob rejected":
        send(what, "lost")
        raise Rejected
    return perform(what)


def intents(event):
    key = ("pay", event.stream, event.data["month"])
    return [journal.Intent(key, lambda: pay(event), request=event.data, reconcile=find, permanent=Rejected)]


def add(j, stream, op_id, month=1, cents=100):
    j.append(stream, {"month": month, "cents": cents}, op_id=op_id)


def run(j):
    settled = j.recover("payouts", intents=intents, start="beginning", keep_going=True, max_sleep=0)
    return [[each.stream, each.op_id, each.state, each.needs_operator] for each in settled.left]


def status(j):
    (cursor,) = j.admin.consumers()
    urgent = {each.reason for each in j.admin.status().problems if each.needs_operator}
    return {
        "waiting": sorted([each.stream, each.op_id, each.behind] for each in cursor.waiting),
        "needs_operator": {reason: reason in urgent for reason in ("conflict", "permanent-failure")},
    }


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for stream in ("ann", "bob rejected", "cy refused", "dan"):
        add(j, stream, "january")
    add(j, "cy refused", "february", month=2)
    add(j, "dan", "january again", cents=200)
    assert len(run(j)) == 4
    add(j, "eve killed-after", "january")
    add(j, "fay", "january")
    run_until_it_hangs(lambda: run(j))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        return {"before": status(j), "left": run(j), "after": status(j)}

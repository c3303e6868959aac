"""A provider at its in-doubt limit: four charges have timed out there, and two more are waiting for it.

After the restart, the bank hangs until a mail has been sent and a third charge is waiting. No retry can end before
then, so only the stored rows say where the four are in doubt. If `FailedRow.provider` were forgotten, they would count
towards the consumer's own limit, and stop the mail. If `WaitingCounts.open_circuits` were forgotten, the status before
the restart wouldn't name the bank.
"""

from datetime import timedelta
from functools import partial

import journal
from common import *

IN_DOUBT = ("ann response-lost", "bob request-lost", "cy response-lost", "dan request-lost")
WAITING = ("eve", "fay")
KEYS = timedelta(hours=23)

bank_is_up = threading.Event()
begun = set()


def charge(order):
    begun.add(order)
    bank_is_up.wait()
    return perform_idempotently(f"charge {order}")


def intents(event):
    key = event.effect_key(event.data)
    if event.data == "mail":
        return [journal.Intent(key, partial(perform_idempotently, "mail"), idempotent=KEYS, provider="mail")]
    return [journal.Intent(key, partial(charge, event.stream), idempotent=KEYS, provider="bank")]


def consumer(j):
    retry = journal.Retry(initial=HOUR)
    return j.consumer("orders", intents=intents, start="beginning", concurrency=2, retry=retry, stop_process=False)


def append_and_wait(j, stream, action):
    j.wait_for_cursor("orders", j.append(stream, action, op_id="1").position, only=True, timeout=60)


def circuits(j):
    (cursor,) = j.admin.consumers()
    return [[each.provider, each.waiting_groups, each.is_at_limit] for each in cursor.open_circuits]


def start():
    clock.advance(DAY - HOUR)  # The bank must still know the keys in the second run.
    bank_is_up.set()
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    with consumer(j):
        for count, order in enumerate(IN_DOUBT, 1):
            append_and_wait(j, f"paid {count}", "charge")  # This keeps the circuit breakers closed.
            j.append(order, "charge", op_id="1")
            until(lambda: j.admin.consumers()[0].blocked_groups == count)
        for order in WAITING:
            j.append(order, "charge", op_id="1")
        until(lambda: circuits(j) == [["bank", 2, True]])
        kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"circuits": circuits(j)}
        with consumer(j):
            try:
                last = j.append("gus", "charge", op_id="1")
                append_and_wait(j, "healthy", "mail")
                until(lambda: circuits(j) == [["bank", 3, True]])
                seen["begun_beyond_limit"] = sorted(begun - set(IN_DOUBT))
            finally:
                bank_is_up.set()
            j.wait_for_cursor("orders", last.position, timeout=60)
        seen["circuits_after"] = circuits(j)
    return seen

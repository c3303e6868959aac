"""Charges that timed out, and were declined when they were repeated. None may be sent again.

The lookup has confirmed the decline of "cancelled", and the kill has interrupted its handler. It hasn't answered yet
for "unpaid" and "paid", whose first request had succeeded. It has already found the first request of "found".
"""

from functools import partial

import journal
from common import *

ORDERS = ("found", "paid", "unpaid", "cancelled")


class Declined(Exception):
    pass


def charge(order):
    what = f"charge {order}"
    if any(request["what"] == what for request in requests()):
        send(what, "declined")
        raise Declined("no funds")
    send(what, "done" if order in ("found", "paid") else "lost")
    raise TimeoutError("no response")


def find_charge(order):
    if IS_FIRST_RUN and order in ("paid", "unpaid"):
        raise ConnectionError("the search is unavailable")
    return find()


def intents(event):
    order = event.stream

    def apologize(error):
        run = partial(perform, f"apologize {order} killed-after")
        return [journal.Intent(event.effect_key("apologize"), run, reconcile=find)]

    yield journal.Intent(
        event.effect_key("charge"),
        partial(charge, order),
        reconcile=partial(find_charge, order),
        idempotent="forever",
        permanent=Declined,
        on_permanent_failure=apologize,
    )
    yield journal.Intent(event.effect_key("ship"), partial(send, f"ship {order}"), idempotent=False)


def recover(j, order):
    stop = j.recover(order, intents=intents, stream=order, start="beginning").stopped
    return stop.reason if stop else None


def recover_until_declined(j, order):
    for _ in range(3):  # the timeout, the decline and the lookup
        recover(j, order)


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    for order in ORDERS:
        j.append(order, {}, op_id="1")
    for order in ORDERS[:-1]:
        recover_until_declined(j, order)
    run_until_it_hangs(partial(recover_until_declined, j, "cancelled"))
    assert [request["outcome"] for request in requests()].count("declined") == len(ORDERS)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        stops = {order: recover(j, order) for order in ORDERS}
        reasons = {order: j.get_effect((order, 1, "1", "charge")).reason for order in ORDERS}
    return {"stops": stops, "reasons": reasons}

"""Charges that timed out, and were declined when they were repeated. None may be sent again.

The lookup has confirmed the decline of "cancelled", and the kill has interrupted its handler. It hasn't answered yet
for "unpaid" and "paid", whose first request had succeeded. It has already found the first request of "found".
"""

from functools import partial

from common import LOCATION, OPTIONS, find, perform, requests, send

import journal

ORDERS = ("found", "paid", "unpaid", "cancelled")
OLD_REASONS = {"uncertain": "unresolved"}
"""What the release reported for a stop that only an operator can end."""


class Declined(Exception):
    pass


def charge(order):
    what = f"charge {order}"
    if any(request["what"] == what for request in requests()):
        send(what, "declined")
        raise Declined("no funds")
    send(what, "done" if order in ("found", "paid") else "lost")
    raise TimeoutError("no response")


def intents(event):
    order = event.stream

    def apologize(error):
        run = partial(perform, f"apologize {order} killed-after")
        return [journal.Intent(event.effect_key("apologize"), run, reconcile=find)]

    yield journal.Intent(
        event.effect_key("charge"),
        partial(charge, order),
        reconcile=find,
        idempotent="forever",
        permanent=Declined,
        on_permanent_failure=apologize,
    )
    yield journal.Intent(event.effect_key("ship"), partial(send, f"ship {order}"), idempotent=False)


def recover(j, order):
    stop = j.recover(order, intents=intents, stream=order, start="beginning").stopped
    return OLD_REASONS[stop.reason] if stop else None


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        stops = {order: recover(j, order) for order in ORDERS}
        reasons = {order: j.get_effect((order, 1, "1", "charge")).reason for order in ORDERS}
    return {"stops": stops, "reasons": reasons}

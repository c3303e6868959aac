"""Charges that timed out and were then refused permanently. None may be sent again.

The refusals of "charged" and "declined" still need their lookup. For "found", the lookup has found a result.
"""

from common import LOCATION, OPERATOR, OPTIONS, find, requests, send

import journal

ORDERS = ("found", "charged", "declined")


class CustomerLeft(Exception):
    pass


def send_charge(order):
    what = f"charge {order}"
    if any(request["what"] == what for request in requests()):
        send(what, "declined")
        raise CustomerLeft("no such customer")
    send(what, "lost" if order.endswith("declined") else "done")
    raise TimeoutError("no response")


def intents(event):
    order = f"event {event.stream}"
    return [
        journal.Intent(
            event.effect_key("charge"),
            lambda: send_charge(order),
            reconcile=find,
            idempotent="forever",
            permanent=CustomerLeft,
            on_uncertain="continue",
        ),
        journal.Intent(event.effect_key("ship"), lambda: send(f"ship {order}"), idempotent=False),
    ]


def recover(j, order):
    stop = j.recover(order, intents=intents, stream=order, start="beginning").stopped
    return stop.reason if stop else None


def finish():
    j = journal.open(LOCATION, grace=60, **OPTIONS)
    seen = {"stops": {order: recover(j, order) for order in ORDERS}}
    seen["found"] = []
    for effect in list(j.effects(phase="uncertain")):
        seen["found"].append([effect.proof, effect.reason])
        j.admin.resolve(effect.key, journal.Accepted(effect.proof), **OPERATOR)
    seen["stops_after_answers"] = {order: recover(j, order) for order in ORDERS}
    j.close()
    return seen

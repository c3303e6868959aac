"""Charges that timed out and were then refused permanently. None may be sent again.

The refusals of "charged" and "declined" still need their lookup. For "found", the lookup has found a result.
"""

import journal
from common import *
from journal.admin import Admin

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


def find_charge(order):
    if IS_FIRST_RUN and not order.endswith("found"):
        raise ConnectionError("the search is unavailable")
    return find()


def intents(event):
    order = f"event {event.stream}"
    return [
        journal.Intent(
            event.effect_key("charge"),
            lambda: send_charge(order),
            reconcile=as_lookup(lambda: find_charge(order)),
            idempotent="forever",
            permanent=CustomerLeft,
            on_uncertain="continue",
        ),
        journal.Intent(event.effect_key("ship"), lambda: send(f"ship {order}"), idempotent=False),
    ]


def recover(j, order):
    stop = j.recover(order, intents=intents, stream=order, start="beginning").stopped
    return stop.reason if stop else None


def start():
    j = journal.open(LOCATION, grace=60, **OPTIONS)
    for order in ORDERS:
        j.append(order, {}, op_id="1")
        for _ in range(3):  # the timeout, the refusal and the lookup
            recover(j, order)
    assert [request["outcome"] for request in requests()].count("declined") == 3
    kill()


def finish():
    j = journal.open(LOCATION, grace=60, **OPTIONS)
    seen = {"stops": {order: recover(j, order) for order in ORDERS}}
    seen["found"] = []
    for effect in list(j.effects(phase="uncertain")):
        seen["found"].append([effect.proof, effect.reason])
        Admin(j).resolve(effect.key, journal.Accepted(effect.proof), **OPERATOR)
    seen["stops_after_answers"] = {order: recover(j, order) for order in ORDERS}
    j.close()
    return seen

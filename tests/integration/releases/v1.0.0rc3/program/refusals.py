"""Charges that timed out and were then refused permanently, in cursors and in jobs. None may be sent again.

The refusals of "charged" and "declined" still need their lookup. For "found", the lookup has found a result.
"""

import journal
from common import *
from journal.admin import Admin
from journal.testing import fast_forward

ORDERS = ("found", "charged", "declined")
app = journal.App(LOCATION, grace=60, **OPTIONS)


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


@app.effect(idempotent="forever", permanent=CustomerLeft, retry=journal.Retry(initial=10, jitter=False))
def charge(order: str) -> str:
    return send_charge(order)


@charge.reconcile
def look_up_charge(order: str) -> str:
    return find_charge(order)


@app.effect
def ship(order: str) -> str:
    return send(f"ship {order}")


@app.handler
def fulfil(order: str) -> str:
    try:
        charge(order)
    except journal.EffectFailedError:
        return "unpaid"
    return ship(order)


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


def recover(order):
    stop = app.journal.recover(order, intents=intents, stream=order, start="beginning").stopped
    return stop.reason if stop else None


def start():
    for order in ORDERS:
        app.journal.append(order, {}, op_id="1")
        for _ in range(3):  # the timeout, the refusal and the lookup
            recover(order)
        fulfil.submit(f"job {order}", id=order)
    fast_forward(app, clock, until=15)
    assert [request["outcome"] for request in requests()].count("declined") == 6
    kill()


def finish():
    seen = {"stops": {order: recover(order) for order in ORDERS}}
    fast_forward(app, clock, until=HOUR)
    seen["parked"] = sorted(job.id for job in app.jobs(status="parked"))
    seen["found"] = []
    for effect in list(app.journal.effects(phase="uncertain")):
        seen["found"].append([effect.proof, effect.reason])
        Admin(app.journal).resolve(effect.key, journal.Accepted(effect.proof), **OPERATOR)
    seen["stops_after_answers"] = {order: recover(order) for order in ORDERS}
    fast_forward(app, clock, until=HOUR)
    app.close()
    return seen

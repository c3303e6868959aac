"""A restored journal with the digests of its lost requests, of which one may differ and another must not."""

from common import LOCATION, OPTIONS, find, send

import journal


def pay(tx, name):
    tx.append("wages", {"to": name, "cents": 100.0})


def intents(event):
    name = event.data["to"]
    return [journal.Intent(event.effect_key("pay"), lambda: send(f"pay {name}"), reconcile=find, request=name)]


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        j.execute(pay, "bob", key="equal")
        j.append("wages", {"to": "cy", "at": 2}, op_id="refused")
        settled = j.recover(0, intents=intents, stream="wages")
    return {"reconciled": settled.reconciled, "stop": [settled.stopped.op_id, settled.stopped.reason]}

"""A cursor whose failure has the reason "dismissed", because it shares a payout with a cursor that has dismissed it.

If the reason were forgotten, the status wouldn't say why "orders" is stuck. The operator has paid by hand, so the
payout may never be sent again. Once they have recorded that, the rest of the event runs.
"""

from functools import partial

from common import LOCATION, OPERATOR, OPTIONS, find, perform

import journal


def payout(event):
    run = partial(perform, "pay refused")
    return journal.Intent(event.effect_key("pay"), run, reconcile=find, request="ann", shared=True)


def recover_orders(j):
    def intents(event):
        return [payout(event), journal.Intent(event.effect_key("mail"), partial(perform, "mail"), reconcile=find)]

    stop = j.recover("orders", intents=intents, start="beginning").stopped
    return stop.reason if stop else None


def status_of_orders(j):
    (cursor,) = [each for each in j.admin.consumers() if each.name == "orders"]
    return {"reason": cursor.reason, "is_stuck": cursor.is_stuck}


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"status": status_of_orders(j), "stop": recover_orders(j)}
        key = j.find("order", "1").effect_key("pay")
        j.admin.resolve(key, journal.Accepted("paid by hand", "resolve"), **OPERATOR)
        seen["stop_after_resolution"] = recover_orders(j)
    return seen

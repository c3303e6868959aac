"""A receipt that has become uncertain with the reason "continued". The kill has interrupted the shipment after it.

If the reason were forgotten, the receipt would need an operator instead of being only a warning.
"""

from functools import partial

import journal
from common import *


def intents(event):
    receipt = partial(perform, "mail receipt response-lost")
    yield journal.Intent(event.effect_key("receipt"), receipt, idempotent=False, on_uncertain="continue")
    yield journal.Intent(event.effect_key("ship"), partial(perform, "ship killed-after"), reconcile=find)


def recover(j):
    return j.recover("orders", intents=intents, start="beginning")


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    order = j.append("order", {}, op_id="1")
    assert recover(j).stopped
    run_until_it_hangs(partial(recover, j))
    assert j.get_effect(order.effect_key("receipt")).reason == "continued"
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        assert recover(j).stopped is None
        status = j.admin.status()
    return {"uncertain": status.uncertain, "warnings": status.uncertain_passed, "needs_operator": status.needs_operator}

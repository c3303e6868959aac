"""Three orders with an `Execute` between two effects. Its command has succeeded, was refused, or hasn't run yet.

The kill interrupts an effect of each order, so each is replayed. After the restart the command would accept every
order, so a forgotten refusal would ship an order that was refunded. `finish` also reports each call of the command.
"""

from functools import partial

import journal
from common import *

INTERRUPTED_ACTIONS = {"succeeded": "ship", "refused": "refund", "not-yet-run": "charge"}
calls = []
refusals = {}


def request(action, order):
    what = send(f"{action} {order}")
    if action == INTERRUPTED_ACTIONS[order]:
        hang()
    return what


def confirm(tx, order):
    calls.append(order)
    if IS_FIRST_RUN and order == "refused":
        raise journal.Refused("out of stock")
    tx.append(order, "confirmed")


def intents(event):
    order = event.stream

    def step(action):
        return journal.Intent(event.effect_key(action), partial(request, action, order), reconcile=find)

    def refund(error):
        refusals[order] = str(error)
        return [step("refund"), step("apologize")]

    if event.data != "placed":
        return []
    confirmation = journal.Execute(confirm, order, name="confirm", on_refused=refund)
    return [step("charge"), confirmation, step("ship"), step("thank")]


def recover(j, order):
    assert j.recover(order, intents=intents, stream=order, start="beginning").stopped is None


def start():
    j = journal.open(LOCATION, **OPTIONS)
    for order in INTERRUPTED_ACTIONS:
        j.append(order, "placed", op_id="order")
        run_until_it_hangs(partial(recover, j, order))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        for order in INTERRUPTED_ACTIONS:
            recover(j, order)
        events = [[each.stream, each.op_id, each.data] for each in j.read()]
    return {"calls": calls, "refusals": refusals, "events": events}

"""Effects that two cursors, or two intents of one event, share because they have the same `request`.

The first cursor was killed in its second order. The other cursor has passed the first order, and finishes first.
"""

import journal
from common import *


def effect(event, action):
    what = f"{action} {event.op_id}"
    return journal.Intent(event.effect_key(action), lambda: perform(what), reconcile=find, request=event.data)


def billing(event):
    return [effect(event, "invoice"), effect(event, "charge")]


def shipping(event):
    label = journal.Intent(event.effect_key("label"), lambda: send(f"label {event.op_id}"), reconcile=find)
    return [effect(event, "invoice"), label]


def stock(event):
    return [effect(event, "reserve"), effect(event, "reserve")]


def recover(j, intents):
    return j.recover(intents.__name__, intents=intents, start="beginning")


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    j.append("orders", {"total": 5}, op_id="finished")
    for intents in (billing, shipping, stock):
        recover(j, intents)
    j.append("orders", {"total": 7}, op_id="killed-after")
    j.append("orders", {"total": 9}, op_id="backlog")
    run_until_it_hangs(lambda: recover(j, billing))
    run_until_it_hangs(lambda: recover(j, stock))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        return {intents.__name__: recover(j, intents).stopped is None for intents in (shipping, billing, stock)}

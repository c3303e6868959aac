"""Starts of sagas that are still in the outbox. Two transactions have started "twice", with different plans.

`finish` first drains without the saga's reducer, which must leave them there. The second start must raise no alarm.
"""

import journal
from common import *
from journal import Saga, Step


def build(*names):
    def step(name):
        return Step(name, lambda saga: perform(f"{name} {saga.id} {saga.item}"), undo=None, each="lines")

    return Saga("order", dict, [step(name) for name in names])


orders = build("reserve", "pack")
BASKET = {"lines": ["book", "knife"]}


def start():
    j = journal.open(LOCATION, create=True, state=orders.reducer, **OPTIONS)
    with transaction() as first, transaction() as second:
        orders.start(j, "once", BASKET, connection=first)
        orders.start(j, "twice", BASKET, connection=first)
        build("reserve").start(j, "twice", BASKET, connection=second)
    kill()


def finish():
    with journal.open(LOCATION, **OPTIONS) as j:
        result = {"drained without the reducer": j.drain()}
    with journal.open(LOCATION, state=orders.reducer, **OPTIONS) as j:
        result["at first"] = orders.get(j, "once").status
        orders.recover(j)
        return result | {id: [orders.get(j, id).status, orders.get(j, id).results] for id in ("once", "twice")}

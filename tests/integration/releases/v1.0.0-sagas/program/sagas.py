"""Sagas in each state. Each ID says where its saga was when the process was killed.

`finish` runs a release that has inserted a step and retired another. It repeats the requests, answers some waits, and
lets the deadlines of the others pass.
"""

import contextlib
from dataclasses import dataclass
from datetime import timedelta

import journal
from common import *
from journal import Saga, Step, Undo, Wait


@dataclass
class Order:
    declined: str = ""
    killed: str = ""
    is_large: bool = False


class Declined(Exception):
    pass


def request(name):
    def run(saga, *result):
        what = " ".join([name, saga.id, *(f"of {each}" for each in result)])
        if name == saga.input.declined:
            send(what, "declined")
            raise Declined("no")
        return perform(f"{what} killed-after" if name == saga.input.killed else what)

    return run


def look_up(saga, *result):
    return find()


def step(name, **options):
    options.setdefault("undo", Undo(request(f"un{name}"), reconcile=look_up))
    return Step(name, request(name), reconcile=look_up, **options)


def is_large(order):
    return order.is_large


orders = Saga(
    "order",
    Order,
    [
        *([] if IS_FIRST_RUN else [step("inserted")]),
        step("reserve", when=lambda _: IS_FIRST_RUN),
        step("check", undo=None),
        step("charge"),
        step("insure", optional=True),
        Wait("approval", timeout=timedelta(days=3), when=is_large),
        Wait("wrapping", timeout=timedelta(days=3), when=is_large, optional=True),
        step("ship", undo="impossible"),
    ],
    permanent=Declined,
    on_done=step("thank", undo=None),
    on_undone=step("apologize", undo=None),
)

LARGE = Order(is_large=True)
AT_REST = {
    "done": Order(),
    "undone": Order(declined="charge"),
    "skipped": Order(declined="insure", is_large=True),
    "compacted": Order(declined="insure", is_large=True),
    **dict.fromkeys(["waiting", "expiring", "answered", "answered-early", "cancelled"], LARGE),
}
KILLED = {
    "charging": Order(killed="charge"),
    "cancelled-while-charging": Order(killed="charge"),
    "committed": Order(killed="ship"),
    "undoing": Order(declined="ship", killed="uncharge"),
    "notifying": Order(killed="thank"),
}


def work(j):
    assert not orders.recover(j, max_sleep=0).left


def start():
    j = journal.open(LOCATION, create=True, grace=0, state=orders.reducer, **OPTIONS)
    for id, order in AT_REST.items():
        orders.start(j, id, order)
    for id in ("answered-early", "compacted"):
        orders.answer(j, id, "wrapping", {"paper": "red"})
    work(j)
    j.store.compact("order/compacted", j.load("order/compacted").cursor)
    orders.answer(j, "answered", "approval", "ann")
    orders.cancel(j, "cancelled", "changed my mind")
    orders.start(j, "started", Order())
    for id, order in KILLED.items():
        run_until_it_hangs(lambda: orders.run(j, id, order))
    orders.cancel(j, "cancelled-while-charging")
    kill()


def finish():
    with journal.open(LOCATION, grace=0, state=orders.reducer, **OPTIONS) as j:
        unfinished = {each.id: [each.status, each.step] for each in orders.unfinished(j)}
        for id, order in {**AT_REST, **KILLED, "new": Order()}.items():
            orders.start(j, id, order)
        for id in ("waiting", "answered", "answered-early", "skipped", "compacted"):
            orders.answer(j, id, "approval", "ann")
        for id in ("cancelled", "committed"):
            with contextlib.suppress(journal.Refused):
                orders.cancel(j, id, "too late")
        work(j)
        clock.advance(4 * DAY)
        work(j)
        ended = [orders.get(j, id) for id in [*AT_REST, *KILLED, "started", "new"]]
        return {
            "unfinished": unfinished,
            "ended": {each.id: [each.status, each.step, each.reason, each.results] for each in ended},
        }

"""Sagas in each state, including polled waits and failures. Each ID says where its saga was at the kill.

`finish` repeats the requests, answers some waits, lets one customer pay, and lets the other deadlines pass.
"""

import contextlib
from dataclasses import dataclass
from datetime import timedelta

import journal
from common import *
from journal import RetryAfter, Saga, Step, Undo, Wait


@dataclass
class Order:
    declined: tuple[str, ...] = ()
    faulty: str = ""
    fault: str = ""
    waits: tuple[str, ...] = ()


class Declined(Exception):
    pass


def request(name):
    def run(saga, *result):
        what = " ".join([name, saga.id, *(f"of {each}" for each in result)])
        if name in saga.input.declined and (IS_FIRST_RUN or name not in ("uncharge", "invoice")):
            send(what, "declined")
            raise Declined("no")
        return perform(f"{what} {saga.input.fault}" if name == saga.input.faulty else what)

    return run


def look_up(saga, *result):
    return find()


def step(name, **options):
    options.setdefault("undo", Undo(request(f"un{name}"), reconcile=look_up))
    return Step(name, request(name), reconcile=look_up, **options)


def wait(name, **options):
    return Wait(name, timeout=timedelta(days=3), when=lambda order: name in order.waits, **options)


def find_payment(saga):
    return {"cents": 100} if not IS_FIRST_RUN and saga.id.endswith("paid") else None


orders = Saga(
    "order",
    Order,
    [
        step("reserve"),
        step("charge"),
        step("insure", optional=True),
        wait("payment", poll=find_payment),
        wait("approval"),
        wait("wrapping", optional=True),
        step("ship", undo="impossible"),
        step("invoice", undo=None),
    ],
    permanent=Declined,
    on_done=step("thank", undo=None),
    on_undone=step("apologize", undo=None),
)

POLLED = Order(waits=("payment",))
LARGE = Order(waits=("approval", "wrapping"))
SKIPPED = Order(declined=("insure",), waits=("approval", "wrapping"))
AT_REST = {
    "done": Order(),
    "undone": Order(declined=("charge",)),
    "failing": Order(faulty="charge", fault="refused"),
    "timed-out-step": Order(faulty="charge", fault="response-lost"),
    "skipped": SKIPPED,
    "compacted": SKIPPED,
    **dict.fromkeys(["waiting", "expiring", "answered-early"], LARGE),
    **dict.fromkeys(["polling-paid", "polling-expiring", "polling-answered", "polling-cancelled"], POLLED),
    "committed-failing": Order(faulty="ship", fault="refused"),
    "declined-after-commitment": Order(declined=("invoice",)),
    "declined-undo": Order(declined=("ship", "uncharge")),
    "done-failing-notice": Order(faulty="thank", fault="refused"),
    "undone-failing-notice": Order(declined=("charge",), faulty="apologize", fault="refused"),
    "done-before-notice": Order(),
    "undone-before-notice": Order(declined=("charge",)),
}
KILLED = {
    "charging": Order(faulty="charge", fault="killed-after"),
    "about-to-charge": Order(faulty="charge", fault="killed-before"),
    "committed": Order(faulty="ship", fault="killed-after"),
    "undoing": Order(declined=("ship",), faulty="uncharge", fault="killed-after"),
    "done-notifying": Order(faulty="thank", fault="killed-after"),
    "undone-notifying": Order(declined=("charge",), faulty="apologize", fault="killed-before"),
}


def work_before_the_kill(j):
    def intents(event):
        if event.stream.endswith("before-notice") and event.data.kind in ("done", "undone"):
            raise RetryAfter(HOUR)
        return orders.intents(j)(event)

    j.recover("order", intents=intents, keep_going=True, max_sleep=0)


def start():
    j = journal.open(LOCATION, create=True, grace=0, state=orders.reducer, **OPTIONS)
    orders.start(j, "compacted", SKIPPED)
    orders.answer(j, "compacted", "wrapping", {"paper": "red"})
    work_before_the_kill(j)
    j.store.compact("order/compacted", j.load("order/compacted").cursor)
    for id, order in AT_REST.items():
        orders.start(j, id, order)
    orders.answer(j, "answered-early", "wrapping", {"paper": "blue"})
    work_before_the_kill(j)
    orders.start(j, "new", Order())
    for id, order in KILLED.items():
        run_until_it_hangs(lambda: orders.run(j, id, order))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, state=orders.reducer, **OPTIONS) as j:

        def unfinished():
            return {each.id: [each.status, each.step] for each in orders.unfinished(j)}

        result = {"at first": unfinished()}
        for id, order in {**AT_REST, **KILLED}.items():
            orders.start(j, id, order)
        for id in ("waiting", "answered-early", "skipped", "compacted"):
            orders.answer(j, id, "approval", "ann")
        orders.answer(j, "polling-answered", "payment", {"cents": 99})
        for id in ("polling-cancelled", "committed"):
            with contextlib.suppress(journal.Refused):
                orders.cancel(j, id, "changed my mind")
        orders.recover(j, max_sleep=0)
        result["before the deadlines"] = unfinished()
        clock.advance(4 * DAY)
        assert not orders.recover(j, max_sleep=0).left
        ended = [orders.get(j, id) for id in [*AT_REST, *KILLED, "new"]]
        return result | {"ended": {each.id: [each.status, each.step, each.reason, each.results] for each in ended}}

"""Sagas with items, conditions, named undos, polled waits and declined undos. Each ID says what its saga has stored.

In `finish`, each condition gives the opposite answer, and the timeout is much longer. Neither may affect these sagas.
"""

from dataclasses import dataclass
from datetime import timedelta

import journal
from common import *
from journal import Saga, Step, Undo, Wait

TIMEOUTS = {"short": timedelta(days=6), "long": timedelta(days=9)}


@dataclass
class Order:
    lines: tuple[str, ...] = ("book", "knife")
    declined: tuple[str, ...] = ()
    killed: str = ""
    timeout: str = ""


class Declined(Exception):
    pass


declines = {"refund"}


def request(name):
    def run(saga, *result):
        action = f"{name} {saga.item}" if name in ("reserve", "release", "check") else name
        what = " ".join([action, saga.id, *(f"of {each}" for each in result)])
        if action in saga.input.declined and (action != "refund" or action in declines):
            send(what, "declined")
            raise Declined("no")
        return perform(f"{what} killed-after" if action == saga.input.killed else what)

    return run


def look_up(saga, *result):
    return find()


def undo(name):
    return Undo(request(name), reconcile=look_up)


def step(name, undo=None, **options):
    return Step(name, request(name), reconcile=look_up, undo=undo, **options)


def is_restricted(saga):
    return (saga.item == "knife") == IS_FIRST_RUN


def find_payment(saga):
    if saga.id.endswith("overdue") and saga.deadline <= clock.now:
        raise ConnectionError("no connection")
    return {"cents": 100} if saga.id.endswith("paid") and not IS_FIRST_RUN else None


def wait(name):
    timeout = TIMEOUTS[name] if IS_FIRST_RUN else timedelta(days=365)
    return Wait(name, timeout=timeout, poll=find_payment, every=DAY, when=lambda order: order.timeout == name)


orders = Saga(
    "order",
    Order,
    [
        step("reserve", undo("release"), each="lines"),
        step("check", each="lines", only_if=is_restricted),
        step("link", {"close": undo("close"), "refund": undo("refund")}),
        wait("short"),
        wait("long"),
        step("wrap", only_if=lambda _: True),
        step("ship", "impossible"),
    ],
    permanent=Declined,
    on_done=step("thank"),
    on_undone=step("apologize"),
)

WAITING = {
    "renewed-paid": Order(timeout="long"),
    "renewed-expiring": Order(timeout="long"),
    "overdue": Order(timeout="short"),
}
DECLINED = Order(declined=("ship", "refund"))
KILLED = {
    "reserving": Order(killed="reserve book"),
    "chosen": Order(lines=("knife", "book"), killed="check knife"),
    "closing": Order(declined=("ship",), killed="close"),
    "releasing": Order(declined=("ship",), killed="release knife"),
}


def work(j, after=0):
    clock.advance(after)
    orders.recover(j, max_sleep=0)


def count_declined_refunds():
    return sum(each["what"].startswith("refund") and each["outcome"] == "declined" for each in requests())


def start():
    j = journal.open(LOCATION, create=True, grace=0, state=orders.reducer, **OPTIONS)
    orders.start(j, "compacted", Order(timeout="long"))
    for id, order in WAITING.items():
        orders.start(j, id, order)
    work(j)
    work(j, 5 * DAY + 2 * HOUR)
    *_, last_but_one, last = [event for event in j.read() if event.stream == "order/compacted"]
    assert last.data.kind == "renewed"
    orders.start(j, "declined-twice", DECLINED)
    work(j)
    work(j, 23 * HOUR)
    assert count_declined_refunds() == 2
    assert "overdue" in [event.data.kind for event in j.read()]
    j.store.compact("order/compacted", last_but_one.position)  # The last event still has to poll.
    for id, order in KILLED.items():
        run_until_it_hangs(lambda: orders.run(j, id, order))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, state=orders.reducer, **OPTIONS) as j:

        def unfinished():
            return {each.id: [each.status, each.step, each.item, str(each.deadline)] for each in orders.unfinished(j)}

        result = {"at first": unfinished()}
        work(j)
        result["after one turn"] = unfinished()  # The overdue poll has had its extra hour.
        work(j, 2 * HOUR)
        result["declines"] = count_declined_refunds()  # After the third, it waits for a day.
        declines.clear()
        work(j, 3 * DAY)
        ended = [orders.get(j, id) for id in [*WAITING, *KILLED, "compacted", "declined-twice"]]
        return result | {"ended": {each.id: [each.status, each.step, each.reason, each.results] for each in ended}}

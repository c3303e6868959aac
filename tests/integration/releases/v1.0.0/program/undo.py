"""Orders in the style of the guide to sagas, three of which were killed in the middle of their undo.

The customer has cancelled one order, the bank has declined another, and the third has passed its deadline. Each undo
names the stored results of the steps in its requests. After the restart the bank would accept every charge, so a
forgotten decline would show up in its record. The deadline of the last order passes between the two runs.
"""

from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import journal
from common import *
from journal import EffectFailedError, Execute, Intent, Reducer, Refused

INTERRUPTED_ACTIONS = {"order-cancelled": "refund", "order-declined": "release", "order-expired": "recall"}
ORDERS = (*INTERRUPTED_ACTIONS, "order-open")
BANK_KEYS = timedelta(hours=23)


class Declined(Exception):
    pass


@dataclass
class Placed:
    item: str


@dataclass
class CalledOff:
    reason: str


@dataclass
class Undone:
    pass


def apply(status, event):
    match status, event:
        case "new", Placed():
            return "open"
        case "open", CalledOff():
            return "undoing"
        case "undoing", Undone():
            return "undone"
    raise Refused(f"the order is {status}")


STATE = Reducer(initial=lambda: "new", apply=apply, type=str, prefix="order-", events=Placed | CalledOff | Undone)


def place(tx, order):
    tx.append(order, Placed("lamp"))
    tx.schedule(order, CalledOff("expired"), name="deadline", after=timedelta(hours=2))


def end(tx, order, ending):
    tx.append(order, ending)
    tx.cancel_timers(order)


def end_with(order, ending):
    return Execute(end, order, ending, name=type(ending).__name__, on_refused=lambda _: [])


def request(action, order, subject):
    what = f"{action} {subject}"
    if IS_FIRST_RUN and what == "charge order-declined":
        send(what, "declined")
        raise Declined("no funds")
    perform_idempotently(what)
    if action == INTERRUPTED_ACTIONS.get(order):
        hang()
    return f"the result of {what}"


def intent(action, order, subject, **options):
    return Intent((action, order), partial(request, action, order, subject), **options)


def fulfil(j, order):
    step = partial(
        intent,
        give_up_if=lambda: j.load(order).state != "open",
        permanent=Declined,
        on_permanent_failure=lambda _: [end_with(order, CalledOff("declined"))],
    )
    yield step("reserve", order, order, reconcile=find)
    yield step("charge", order, order, idempotent=BANK_KEYS, reconcile="repeat")
    yield step("book", order, order, reconcile=find)


def result_of(j, step, order):
    try:
        return j.result((step, order), returns=str)
    except EffectFailedError:
        return None


def undo(j, order):
    hold = result_of(j, "reserve", order)
    payment = result_of(j, "charge", order) if hold else None
    parcel = result_of(j, "book", order) if payment else None
    if parcel:
        yield intent("recall", order, parcel, reconcile=find)
    if payment:
        yield intent("refund", order, payment, idempotent=BANK_KEYS)
    if hold:
        yield intent("release", order, hold, reconcile=find)
    yield end_with(order, Undone())


def recover(j, order):
    """Let the order's own consumer run until it has also handled the events that it has appended."""

    def intents(event):
        match event.data:
            case Placed():
                yield from fulfil(j, order)
            case CalledOff():
                yield from undo(j, order)
            case Undone():
                yield intent("mail", order, order, idempotent=False, on_uncertain="continue")

    for _ in range(2):
        stop = j.recover(order, intents=intents, stream=order, start="beginning").stopped
        assert stop is None, stop


def open_journal():
    return journal.open(LOCATION, state=STATE, grace=0, **OPTIONS)


def take_order(j, order):
    j.execute(place, order, key=f"place {order}")
    recover(j, order)


def start():
    clock.advance(DAY - 6 * HOUR)  # The bank must still know the keys in the second run.
    j = open_journal()
    take_order(j, "order-expired")
    clock.advance(3 * HOUR)
    j.admin.fire_timers()
    run_until_it_hangs(partial(recover, j, "order-expired"))

    take_order(j, "order-cancelled")
    j.execute(end, "order-cancelled", CalledOff("cancelled"), key="cancel")
    run_until_it_hangs(partial(recover, j, "order-cancelled"))

    run_until_it_hangs(partial(take_order, j, "order-declined"))
    take_order(j, "order-open")
    kill()


def finish():
    with open_journal() as j:
        seen = {"states_before": {order: j.load(order).state for order in ORDERS}}
        seen["deadlines"] = [timer.stream for timer in j.timers()]
        j.admin.fire_timers()
        for order in ORDERS:
            recover(j, order)
        seen["events"] = {order: [repr(event.data) for event in j.read(order)] for order in ORDERS}
    return seen

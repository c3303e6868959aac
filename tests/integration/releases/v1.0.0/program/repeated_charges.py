"""Charges with `reconcile="repeat"` that had timed out when their orders were cancelled.

Each order is named after the point at which the kill found it. If the doubt about a charge were forgotten, the charge
would give up and never be refunded. If the answer to a repeat were forgotten, the bank would get another request.
"""

from datetime import timedelta
from functools import partial

import journal
from common import *

INTERRUPTED = ("repeat-unsent", "repeat-unanswered", "refund-unanswered", "repeat-declined")
ORDERS = ("not-yet-repeated", *INTERRUPTED)
PAID_AT_ONCE = ("not-yet-repeated", "refund-unanswered")
BANK_KEYS = timedelta(hours=23)


class Declined(Exception):
    pass


def charge(order):
    what = f"charge {order}"
    if not IS_FIRST_RUN:
        return perform_idempotently(what)

    is_repeat = any(request["what"] == what for request in requests())
    if not is_repeat:
        send(what, "done" if order in PAID_AT_ONCE else "lost")
        raise TimeoutError("no response")
    if order == "repeat-declined":
        send(what, "declined")
        raise Declined("no funds")
    if order == "repeat-unsent":
        hang()
    payment = perform_idempotently(what)
    if order == "repeat-unanswered":
        hang()
    return payment


def recover(j, order):
    """Let the order's own consumer run, and return whether it has finished."""

    def is_cancelled():
        return j.find(order, "cancellation") is not None

    def intents(event):
        if event.data == "placed":
            yield journal.Intent(
                ("charge", order),
                partial(charge, order),
                idempotent=BANK_KEYS,
                reconcile="repeat",
                permanent=Declined,
                give_up_if=is_cancelled,
            )
            return
        try:
            payment = j.result(("charge", order), returns=str)
        except journal.EffectFailedError:
            yield journal.Intent(("mail", order), partial(perform, f"mail {order} killed-after"), reconcile=find)
        else:
            refund = partial(perform_idempotently, f"refund {payment} killed-after")
            yield journal.Intent(("refund", order), refund, idempotent=BANK_KEYS)

    return j.recover(order, intents=intents, stream=order, start="beginning").stopped is None


def start():
    clock.advance(DAY - HOUR)  # The bank must still know the keys in the second run.
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    for order in ORDERS:
        j.append(order, "placed", op_id="order")
        assert not recover(j, order)
        j.append(order, "cancelled", op_id="cancellation")
    clock.advance(60)
    for order in INTERRUPTED:
        run_until_it_hangs(partial(recover, j, order))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        return {"finished": {order: recover(j, order) for order in ORDERS}}

"""Charges that raised `RetryAfter`, and are in doubt with the reason "throttled".

The bank has made the charge of "cancelled", and only throttled the SDK's retry. If that doubt were forgotten, the
cancellation wouldn't refund it. The five tenants are throttled again after the restart. If the reason were forgotten,
they would then exceed the in-doubt limit of four, and stop the healthy order.
"""

from datetime import timedelta
from functools import partial

import journal
from common import *

TENANTS = ("ann", "bob", "cy", "dan", "eve")
BANK_KEYS = timedelta(hours=23)

over_quota = set(TENANTS)


def charge(order):
    what = f"charge {order}"
    if order in over_quota:
        send(what, "throttled")
        raise journal.RetryAfter(HOUR)
    payment = perform_idempotently(what)
    if order == "cancelled":
        raise journal.RetryAfter(HOUR)
    return payment


def consumer(j):
    def intents(event):
        order = event.stream
        if event.data == "placed":
            yield journal.Intent(
                ("charge", order),
                partial(charge, order),
                idempotent=BANK_KEYS,
                reconcile=find,
                give_up_if=lambda: j.find(order, "cancellation") is not None,
            )
            return
        try:
            payment = j.result(("charge", order), returns=str)
        except journal.EffectFailedError:
            return
        refund = partial(perform_idempotently, f"refund {payment}")
        yield journal.Intent(("refund", order), refund, idempotent=BANK_KEYS)

    retry = journal.Retry(initial=0.01)
    return j.consumer("orders", intents=intents, start="beginning", concurrency=2, retry=retry, stop_process=False)


def place_and_wait(j, order):
    j.wait_for_cursor("orders", j.append(order, "placed", op_id="order").position, only=True, timeout=60)


def attempts(j):
    return {each.stream: each.attempts for cursor in j.admin.consumers() for each in cursor.waiting}


def start():
    clock.advance(DAY - HOUR)  # In the second run, the delays have ended, and the bank still knows the keys.
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    with consumer(j):
        for order in (*TENANTS, "cancelled"):
            place_and_wait(j, f"before {order}")  # This keeps the circuit breaker closed.
            j.append(order, "placed", op_id="order")
            until(lambda: order in attempts(j))
        assert {effect.reason for effect in j.effects() if effect.phase != "accepted"} == {"throttled"}
        kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        cancellation = j.append("cancelled", "cancelled", op_id="cancellation")
        with consumer(j):
            until(lambda: attempts(j) == dict.fromkeys(TENANTS, 2))
            (cursor,) = j.admin.consumers()
            assert not cursor.is_at_limit
            place_and_wait(j, "healthy")
            reasons = {order: j.get_effect(("charge", order)).reason for order in TENANTS}

            over_quota.clear()
            j.admin.retry_consumer("orders", **OPERATOR)
            j.wait_for_cursor("orders", cancellation.position, timeout=60)
    return {"reasons": reasons}

"""A confirmed restore whose backup has three orders, but not how they ended. Each of them was refunded.

According to the log, the command of one order was refused, and the bookings of the others gave up. One booking has a
business key, so only the logged position ties it to its event. After the restart, the command would succeed and every
booking is wanted. A forgotten refusal would ship a refunded order, and a forgotten give-up would change the report.
"""

from functools import partial

import journal
import old_log
from common import *

ORDERS = ("refused", "unwanted", "business-key")


def confirm(tx, order):
    if IS_FIRST_RUN:
        raise journal.Refused("out of stock")
    tx.append(order, "confirmed")


def intents(event):
    order = event.stream

    def step(action, key=None, **options):
        run = partial(send, f"{action} {order}")
        return journal.Intent(key or event.effect_key(action), run, reconcile=find, **options)

    def refund(error):
        return [step("refund")]

    if event.data != "placed":
        return []
    if order == "refused":
        return [journal.Execute(confirm, order, name="confirm", on_refused=refund), step("ship")]
    key = ("booking", order) if order == "business-key" else None
    return [step("book", key, give_up_if=lambda: IS_FIRST_RUN, on_permanent_failure=refund), step("ship")]


def recover(j):
    stop = j.recover("orders", intents=intents, start="beginning").stopped
    assert stop is None, stop


def start():
    with old_log.recording(), journal.open(LOCATION + "_original", **OPTIONS) as original:
        for order in ORDERS:
            original.append(order, "placed", op_id="order")
        original.store.backup("backup")
        clock.advance(HOUR)
        recover(original)

    journal.restore("backup", LOCATION, clock=clock)
    j = journal.open(LOCATION, **OPTIONS)
    j.admin.confirm_restored(logs=[old_log.as_file()], look_up_for=0, **OPERATOR)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        recover(j)
        return {
            "gave_up": {str(effect.key): effect.gave_up for effect in j.effects() if effect.gave_up},
            "events": [[each.stream, each.data] for each in j.read()],
        }

"""A consumer that was paused, deleted and started again, while the retry of a parked payout was queued.

The deletion has ended the pause and dropped the retry. If either came back, `finish` would pay "parked", or wouldn't
pay "interrupted" and "new".
"""

from functools import partial

import journal
from common import *


def intents(event):
    fault = {"parked": " refused", "interrupted": " killed-before"}.get(event.stream, "")
    return [journal.Intent(event.effect_key("pay"), partial(perform, f"pay {event.stream}{fault}"), reconcile=find)]


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    parked = j.append("parked", {}, op_id="1").position
    assert j.recover("payouts", intents=intents).stopped
    j.admin.park_event("payouts", parked, **OPERATOR)
    j.admin.pause("payouts", **OPERATOR)
    assert j.admin.retry_consumer("payouts", position=parked, **OPERATOR)
    j.admin.move_cursor("payouts", None, force=True, **OPERATOR)

    def serve():
        with j.consumer("payouts", intents=intents, start="end", stop_process=False):
            j.append("interrupted", {}, op_id="1")
            threading.Event().wait()

    run_until_it_hangs(serve)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        new = j.append("new", {}, op_id="1")
        with j.consumer("payouts", intents=intents, stop_process=False):
            j.wait_for_cursor("payouts", new.position, timeout=60)
        (status,) = j.admin.status().cursors
    return {"actions": [each.action for each in status.actions], "parked": len(status.parked)}

"""An unconfirmed restore, in which a stream that has lost an event has already been given a new timer.

That timer may be a lost request under a new ID. The stream must therefore stay held when its lost event is back, until
an operator releases it by name.
"""

from datetime import timedelta

import journal
import old_log
from common import *


def renew(j):
    j.append("trial", "renewed", op_id="renewal")


def start():
    with old_log.recording(), journal.open(LOCATION + "_original", **OPTIONS) as original:
        original.append("trial", "started", op_id="start")
        original.store.backup("backup")
        clock.advance(HOUR)
        renew(original)

    journal.restore("backup", LOCATION, clock=clock)
    j = journal.open(LOCATION, **OPTIONS)
    j.schedule("trial", "remind", op_id="reminder", after=timedelta(hours=2))
    kill()


def finish():
    seen = {}
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        j.admin.confirm_restored(logs=[old_log.as_file()], look_up_for=0, **OPERATOR)
        renew(j)
        seen["still held with the event"] = j.admin.release(**OPERATOR).still_held
        seen["still held in the end"] = j.admin.release(["trial"], **OPERATOR).still_held
        j.admin.fire_timers()
        seen["events"] = [each.op_id for each in j.read()]
    return seen

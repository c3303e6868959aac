"""A payout that was parked after the last backup, which is in `kept/` together with the log.

The log spells the action `park`. `finish` continues the journal itself, and pays only the new payout.
"""

import logging
import shutil
from functools import partial

import journal
from common import *

KEPT = Path("kept")


def intents(event):
    return [journal.Intent(event.effect_key("pay"), partial(perform, f"pay {event.stream}"), reconcile=find)]


def start():
    KEPT.mkdir()
    logging.basicConfig(filename=KEPT / "old.log", level="INFO")
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    payout = j.append("refused", {}, op_id="1")
    assert j.recover("payouts", intents=intents).stopped
    j.store.backup("backup")
    shutil.copy("backup/data.mdb", KEPT / "backup.mdb")
    clock.advance(HOUR)
    j.admin.park_event("payouts", payout.position, **OPERATOR)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        j.append("new", {}, op_id="1")
        settled = j.recover("payouts", intents=intents)
        (status,) = j.admin.status().cursors
    return {"ran": settled.ran, "parked": [each.stream for each in status.parked]}

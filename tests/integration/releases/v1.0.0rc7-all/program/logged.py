"""A restore that was confirmed with `pass_logged`. No cursor has run since.

The logs show the transfers of "saved", whose event is in the backup, and of "repeated", whose event was appended again
after the confirmation. Only the first may be passed. They also show two refusals that no lookup had confirmed.
"""

import logging

import journal
import refusals
from common import *
from journal.admin import Admin

REFUSED = ("charged", "declined")


def transfers(event):
    return [journal.Intent(event.effect_key("transfer"), lambda: send(f"transfer {event.op_id}"), idempotent=False)]


def recover(j, name):
    intents = transfers if name == "payouts" else refusals.intents
    stop = j.recover(name, intents=intents, stream=name, start="beginning").stopped
    return [stop.key, stop.reason] if stop else None


def lose_work():
    """Restore a backup, and leave the lines of the lost work in old.log."""
    logger = logging.Logger("shop", logging.INFO)
    logger.addHandler(logging.FileHandler("old.log"))
    with journal.open(LOCATION + "_original", logger=logger, **OPTIONS) as j:
        for name in ("payouts", *REFUSED):
            j.append(name, {}, op_id="saved")
        j.backup("copy")
        j.append("payouts", {}, op_id="repeated")
        recover(j, "payouts")
        for name in REFUSED:
            for _ in range(2):  # the timeout and the refusal
                recover(j, name)
    journal.restore("copy", LOCATION, clock=clock)


def start():
    lose_work()
    j = journal.open(LOCATION, **OPTIONS)
    j.confirm_restored(logs=["old.log"], look_up_for=0, pass_logged=True)
    j.append("payouts", {}, op_id="repeated")
    j.append("payouts", {}, op_id="new")
    kill()


def finish():
    names = ("payouts", *REFUSED)
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"stops": {name: recover(j, name) for name in names}, "uncertain": {}}
        for effect in list(j.effects(phase="uncertain")):
            seen["uncertain"][str(effect.key)] = effect.reason
            Admin(j).resolve(effect.key, journal.Accepted("checked"), **OPERATOR)
        seen["stops_after_answers"] = {name: recover(j, name) for name in names}
    return seen

"""A restore that was confirmed with `pass_logged`. No cursor has run since.

The logs show the transfers of "saved", whose event is in the backup, and of "repeated", whose event was appended again
after the confirmation. Only the first may be passed. They also show two refusals that no lookup had confirmed.
"""

import refusals
from common import LOCATION, OPERATOR, OPTIONS, send

import journal

REFUSED = ("charged", "declined")


def transfers(event):
    return [journal.Intent(event.effect_key("transfer"), lambda: send(f"transfer {event.op_id}"), idempotent=False)]


def recover(j, name):
    intents = transfers if name == "payouts" else refusals.intents
    stop = j.recover(name, intents=intents, stream=name, start="beginning").stopped
    return [stop.key, stop.reason] if stop else None


def finish():
    names = ("payouts", *REFUSED)
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"stops": {name: recover(j, name) for name in names}, "uncertain": {}}
        for effect in list(j.effects(phase="uncertain")):
            seen["uncertain"][str(effect.key)] = effect.reason
            j.admin.resolve(effect.key, journal.Accepted("checked"), **OPERATOR)
        seen["stops_after_answers"] = {name: recover(j, name) for name in names}
    return seen

"""Cursors of `recover`, each with its own stream.

"limited" has a `RetryAfter` that outlasts the upgrade. The effect of "crashing" has killed four processes. "answered"
has passed a refused effect, which an operator has then resolved as not performed.
"""

from common import HOUR, LOCATION, OPERATOR, OPTIONS, clock, send

import journal

NAMES = ("limited", "crashing", "answered")


class AccountClosed(Exception):
    pass


def open_journal():
    return journal.open(LOCATION, grace=0, **OPTIONS)


def transfer(event):
    return send(f"transfer {event.stream} {event.op_id}")


def intents(event):
    key = event.effect_key("transfer")
    return [journal.Intent(key, lambda: transfer(event), idempotent="forever", permanent=AccountClosed)]


def recover(j, name):
    return j.recover(name, intents=intents, stream=name, start="beginning")


def statuses(j):
    return {
        status.name: {
            "next": status.op_id,
            "reason": status.reason,
            "is_stuck": status.is_stuck,
            "skipped": [each.op_id for each in status.parked],
        }
        for status in j.admin.status().cursors
    }


def finish():
    with open_journal() as j:
        seen = {"before": statuses(j)}
        j.admin.park_event("crashing", j.find("crashing", "first").position, force=True, **OPERATOR)
        seen["ran"] = {name: recover(j, name).ran for name in NAMES}

        clock.advance(HOUR)
        for name in ("crashing", "answered"):
            assert j.admin.retry_consumer(name, position=j.find(name, "first").position, **OPERATOR)
        seen["ran_later"] = {name: recover(j, name).ran for name in NAMES}
        seen["after"] = statuses(j)
    return seen

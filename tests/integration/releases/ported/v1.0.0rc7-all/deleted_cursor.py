"""A deleted cursor of `recover`, in a journal with no effect and no other cursor.

Only the action of the deletion keeps the name from starting again at the beginning.
"""

from common import LOCATION, OPTIONS, find, send
from reports import reported_action

import journal


def intents(event):
    return [journal.Intent(event.effect_key("mail"), lambda: send(f"mail {event.op_id}"), reconcile=find)]


def finish():
    seen = {"needs_start": False}
    with journal.open(LOCATION, **OPTIONS) as j:
        try:
            j.recover("mailer", intents=intents)
        except ValueError:
            seen["needs_start"] = True
        j.recover("mailer", intents=intents, start="end")
        j.append("orders", {}, op_id="new")
        j.recover("mailer", intents=intents)
        (status,) = j.admin.status().cursors
        seen["actions"] = [[reported_action(each), each.actor, each.reason] for each in status.actions]
    return seen

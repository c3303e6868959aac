"""A deleted cursor of `recover`, in a journal with no effect and no other cursor.

Only the action of the deletion keeps the name from starting again at the beginning.
"""

import journal
from common import *
from journal.admin import Admin


def intents(event):
    return [journal.Intent(event.effect_key("mail"), lambda: send(f"mail {event.op_id}"), reconcile=as_lookup(find))]


def start():
    j = journal.open(LOCATION, **OPTIONS)
    j.append("orders", {}, op_id="old")
    j.recover("mailer", intents=intents, start="end")
    j.delete_cursor("mailer")
    kill()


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
        (status,) = Admin(j).status().cursors
        seen["actions"] = [[each.action, each.actor, each.reason] for each in status.actions]
    return seen

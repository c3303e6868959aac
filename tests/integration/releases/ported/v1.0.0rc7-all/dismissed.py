"""A consumer with a dismissed skip, and with refusals that are dismissed, queued for a resend or unanswered."""

from functools import partial

from common import LOCATION, OPERATOR, OPTIONS, error_of, find, send
from reports import reported_action

import journal
from journal import NotPerformed


class Declined(Exception):
    pass


def intents(event):
    name = event.op_id
    return [
        journal.Intent(event.effect_key("mail"), lambda: send(f"mail {name}"), reconcile=find, permanent=Declined),
        journal.Intent(event.effect_key("ship"), lambda: send(f"ship {name}"), idempotent=False),
    ]


def recover(j):
    j.recover("orders", intents=intents, start="beginning")


def resend(j, name):
    key = j.find("orders", name).effect_key("mail")
    j.admin.resolve(key, NotPerformed("unblocked"), resend=True, **OPERATOR)


def skipped(j):
    return {each.op_id: reported_action(each) for each in j.admin.status().cursors[0].parked}


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"skipped_before": skipped(j)}
        seen["resends"] = {name: error_of(partial(resend, j, name)) for name in ("dismissed", "unanswered")}
        recover(j)
        j.admin.move_cursor("orders", 0, **OPERATOR)  # A rewind must leave the dismissed events out.
        recover(j)
        seen["skipped_after"] = skipped(j)
    return seen

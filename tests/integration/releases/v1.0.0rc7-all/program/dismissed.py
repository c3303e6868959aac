"""A consumer with a dismissed skip, and with refusals that are dismissed, queued for a resend or unanswered."""

import journal
from common import *
from journal.admin import Admin


class Declined(Exception):
    pass


def mail(name):
    if not IS_FIRST_RUN:
        return send(f"mail {name}")
    send(f"mail {name}", "declined")
    raise NotPerformed("no such address") if name == "skipped" else Declined("blocked")


def intents(event):
    name = event.op_id
    return [
        journal.Intent(event.effect_key("mail"), lambda: mail(name), reconcile=find, permanent=Declined),
        journal.Intent(event.effect_key("ship"), lambda: send(f"ship {name}"), idempotent=False),
    ]


def recover(j):
    j.recover("orders", intents=intents, start="beginning")


def resend(j, name):
    key = j.find("orders", name).effect_key("mail")
    Admin(j).resolve(key, NotPerformed("unblocked"), resend=True, **OPERATOR)


def skipped(j):
    return {each.op_id: each.action for each in Admin(j).status().cursors[0].skipped}


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    names = ("dismissed", "resent", "unanswered", "skipped")
    positions = {name: j.append("orders", {}, op_id=name).position for name in names}
    recover(j)
    Admin(j).skip_event("orders", positions["skipped"], **OPERATOR)
    recover(j)
    for name in ("dismissed", "skipped"):
        assert Admin(j).dismiss_event("orders", positions[name], **OPERATOR)
    resend(j, "resent")
    j.append("orders", {}, op_id="backlog")
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"skipped_before": skipped(j)}
        seen["resends"] = {name: error_of(lambda: resend(j, name)) for name in ("dismissed", "unanswered")}
        recover(j)
        Admin(j).move_cursor("orders", 0, **OPERATOR)  # A rewind must leave the dismissed events out.
        recover(j)
        seen["skipped_after"] = skipped(j)
    return seen

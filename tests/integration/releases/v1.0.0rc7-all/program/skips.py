"""A consumer with a permanent failure, and with skipped events in each stage of a retry."""

import journal
from common import *
from journal.admin import Admin


class Declined(Exception):
    pass


SKIPPED = ("listed", "ran", "killed", "requested", "failed again")
wrong_addresses = set(SKIPPED if IS_FIRST_RUN else ())


def mail(name):
    if name == "declined":
        send("mail declined", "declined")
        raise Declined("blocked")
    if name in wrong_addresses:
        send(f"mail {name}", "lost")
        raise NotPerformed("no such address")
    send(f"mail {name}")
    if name == "killed":
        hang()


def intents(event):
    name = event.op_id
    return [
        journal.Intent(event.effect_key("book"), lambda: send(f"book {name}"), idempotent=False),
        journal.Intent(event.effect_key("mail"), lambda: mail(name), reconcile=as_lookup(find), permanent=Declined),
        journal.Intent(event.effect_key("ship"), lambda: perform_idempotently(f"ship {name}"), idempotent="forever"),
    ]


def consume(j):
    options = {"intents": intents, "start": "beginning", "retry": journal.Retry(attempts=1, initial=HOUR, jitter=False)}
    threading.Thread(target=j.consume, args=["orders"], kwargs=options, daemon=True).start()


def order(j, name):
    return j.append("orders", {}, op_id=name).position


def status(j):
    return Admin(j).status().cursors[0]


def skipped(j):
    return {each.op_id: each.action for each in status(j).skipped}


def retry(j, name):
    assert Admin(j).retry_consumer("orders", skipped=j.find("orders", name).position, **OPERATOR)


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    consume(j)
    j.wait_for_cursor("orders", order(j, "declined"))
    for name in SKIPPED:
        position = order(j, name)
        until(lambda: status(j).is_stuck and status(j).position == position)
        Admin(j).skip_event("orders", position, **OPERATOR)
        j.wait_for_cursor("orders", position)
    retry(j, "failed again")
    until(lambda: skipped(j)["failed again"] == "failed")
    wrong_addresses.clear()
    retry(j, "ran")
    until(lambda: "ran" not in skipped(j))
    retry(j, "killed")
    until(lambda: hanging)
    retry(j, "requested")
    order(j, "backlog")
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"skipped_before": skipped(j)}
        Admin(j).move_cursor("orders", 0, **OPERATOR)  # A rewind must repeat nothing, and leave skipped events out.
        consume(j)
        j.wait_for_cursor("orders", order(j, "new"))
        retry(j, "failed again")
        until(lambda: "retry" not in skipped(j).values())
        seen["skipped_after"] = skipped(j)
    return seen

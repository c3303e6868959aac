"""A consumer with a permanent failure, and with skipped events in each stage of a retry."""

import threading

from common import HOUR, LOCATION, OPERATOR, OPTIONS, find, perform_idempotently, send, until
from reports import reported_action

import journal


class Declined(Exception):
    pass


def mail(name):
    if name == "declined":
        send("mail declined", "declined")
        raise Declined("blocked")
    send(f"mail {name}")


def intents(event):
    name = event.op_id
    return [
        journal.Intent(event.effect_key("book"), lambda: send(f"book {name}"), idempotent=False),
        journal.Intent(event.effect_key("mail"), lambda: mail(name), reconcile=find, permanent=Declined),
        journal.Intent(event.effect_key("ship"), lambda: perform_idempotently(f"ship {name}"), idempotent="forever"),
    ]


def consume(j):
    backoff = journal.Retry(stuck_after=1, initial=HOUR, jitter=False)
    with j.consumer("orders", intents=intents, start="beginning", retry=backoff) as done:
        done.result()


def order(j, name):
    return j.append("orders", {}, op_id=name).position


def status(j):
    return j.admin.status().cursors[0]


def skipped(j):
    return {each.op_id: reported_action(each) for each in status(j).parked}


def retry(j, name):
    assert j.admin.retry_consumer("orders", position=j.find("orders", name).position, **OPERATOR)


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"skipped_before": skipped(j)}
        j.admin.move_cursor("orders", 0, **OPERATOR)  # A rewind must repeat nothing, and leave skipped events out.
        threading.Thread(target=consume, args=[j], daemon=True).start()
        j.wait_for_cursor("orders", order(j, "new"))
        retry(j, "failed again")
        until(lambda: "retry" not in skipped(j).values())
        seen["skipped_after"] = skipped(j)
    return seen

"""Cursors of `recover` that are idle, have failed in each way, and have skipped events in each stage of a retry.

Each has its own stream, and has started after the event "old", whose effect must never run.
"""

from common import LOCATION, OPERATOR, OPTIONS, find, perform
from reports import reported_action

import journal

FAILING = ("failed", "raised", "skipped", "requested", "crashing")
NAMES = ("idle", *FAILING)


def open_journal():
    return journal.open(LOCATION, grace=0, **OPTIONS)


def intents(event):
    what = f"mail {event.stream} {event.op_id}"
    return [journal.Intent(event.effect_key("mail"), lambda: perform(what), reconcile=find)]


def recover(j, name, **options):
    return j.recover(name, intents=intents, stream=name, **options)


def skip(j, name):
    j.admin.park_event(name, j.find(name, "refused").position, **OPERATOR)


def retry(j, name):
    assert j.admin.retry_consumer(name, position=j.find(name, "refused").position, **OPERATOR)


def statuses(j):
    return {
        status.name: {
            "kind": status.kind,
            "next": status.op_id,
            "reason": status.reason,
            "is_stuck": status.is_stuck,
            "actions": [reported_action(each) for each in status.actions],
            "skipped": [each.op_id for each in status.parked],
        }
        for status in j.admin.status().cursors
    }


def finish():
    with open_journal() as j:
        seen = {"before": statuses(j)}
        skip(j, "failed")  # This is refused without a stored failure.
        seen["ran"] = {name: recover(j, name).ran for name in NAMES}
        retry(j, "skipped")
        recover(j, "skipped")
        seen["after"] = statuses(j)
    return seen

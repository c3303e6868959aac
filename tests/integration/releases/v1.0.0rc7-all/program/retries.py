"""Cursors of `recover` that are idle, have failed in each way, and have skipped events in each stage of a retry.

Each has its own stream, and has started after the event "old", whose effect must never run.
"""

import contextlib
import multiprocessing

import journal
from common import *
from journal.admin import Admin

FAILING = ("failed", "raised", "skipped", "requested", "crashing")
NAMES = ("idle", *FAILING)


def open_journal():
    return journal.open(LOCATION, grace=0, **OPTIONS)


def intents(event):
    if IS_FIRST_RUN and (event.stream, event.op_id) == ("raised", "refused"):
        raise KeyError("address")
    what = f"mail {event.stream} {event.op_id}"
    return [journal.Intent(event.effect_key("mail"), lambda: perform(what), reconcile=as_lookup(find))]


def recover(j, name, **options):
    return j.recover(name, intents=intents, stream=name, **options)


def skip(j, name):
    Admin(j).skip_event(name, j.find(name, "refused").position, **OPERATOR)


def retry(j, name):
    assert Admin(j).retry_consumer(name, skipped=j.find(name, "refused").position, **OPERATOR)


def statuses(j):
    return {
        status.name: {
            "kind": status.kind,
            "next": status.op_id,
            "reason": status.reason,
            "is_stuck": status.is_stuck,
            "actions": [each.action for each in status.actions],
            "skipped": [each.op_id for each in status.skipped],
        }
        for status in Admin(j).status().cursors
    }


def die_in_retry():
    j = open_journal()
    until(lambda: not any(status.is_running for status in Admin(j).status().cursors))
    j.recover("crashing", intents=lambda event: kill(), stream="crashing")


def start():
    with open_journal() as j:
        for name in NAMES:
            j.append(name, {}, op_id="old")
            recover(j, name, start="end")
            j.append(name, {}, op_id="first")
            if name in FAILING:
                j.append(name, {}, op_id="refused")
            with contextlib.suppress(KeyError):
                recover(j, name)
            j.append(name, {}, op_id="backlog")
        for name in ("skipped", "requested", "crashing"):
            skip(j, name)
        for name in ("requested", "crashing"):
            retry(j, name)

    # The row then counts two deaths, and its owner is the third. So the next call has to give up the retry.
    for _ in range(2):
        child = multiprocessing.get_context("fork").Process(target=die_in_retry)
        child.start()
        child.join()
        assert child.exitcode == -signal.SIGKILL
    die_in_retry()


def finish():
    with open_journal() as j:
        seen = {"before": statuses(j)}
        skip(j, "failed")  # This is refused without a stored failure.
        seen["ran"] = {name: recover(j, name).ran for name in NAMES}
        retry(j, "skipped")
        recover(j, "skipped")
        seen["after"] = statuses(j)
    return seen

"""Cursors of `recover`, each with its own stream.

"limited" has a `RetryAfter` that outlasts the upgrade. The effect of "crashing" has killed four processes. "answered"
has passed a refused effect, which an operator has then resolved as not performed.
"""

import multiprocessing

import journal
from common import *
from journal.admin import Admin

NAMES = ("limited", "crashing", "answered")


class AccountClosed(Exception):
    pass


def open_journal():
    return journal.open(LOCATION, grace=0, **OPTIONS)


def transfer(event):
    what = f"transfer {event.stream} {event.op_id}"
    if not IS_FIRST_RUN:
        return send(what)
    send(what, "lost")
    if event.stream == "limited":
        raise journal.RetryAfter(HOUR)
    if event.stream == "answered":
        raise AccountClosed("the account is closed")
    kill()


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
            "skipped": [each.op_id for each in status.skipped],
        }
        for status in Admin(j).status().cursors
    }


def die_in_effect():
    j = open_journal()
    until(lambda: recover(j, "crashing").stopped.reason != "in_flight")


def start():
    clock.advance(DAY - 60)
    with open_journal() as j:
        for name in NAMES:
            j.append(name, {}, op_id="first")
        recover(j, "limited")
        recover(j, "answered")
        key = j.find("answered", "first").effect_key("transfer")
        Admin(j).resolve(key, NotPerformed("the account is open again"), **OPERATOR)
        for name in NAMES:
            j.append(name, {}, op_id="backlog")

    for _ in range(3):
        child = multiprocessing.get_context("fork").Process(target=die_in_effect)
        child.start()
        child.join()
        assert child.exitcode == -signal.SIGKILL
    die_in_effect()


def finish():
    with open_journal() as j:
        admin = Admin(j)
        seen = {"before": statuses(j)}
        admin.skip_event("crashing", j.find("crashing", "first").position, force=True, **OPERATOR)
        seen["ran"] = {name: recover(j, name).ran for name in NAMES}

        clock.advance(HOUR)
        for name in ("crashing", "answered"):
            assert admin.retry_consumer(name, skipped=j.find(name, "first").position, **OPERATOR)
        seen["ran_later"] = {name: recover(j, name).ran for name in NAMES}
        seen["after"] = statuses(j)
    return seen

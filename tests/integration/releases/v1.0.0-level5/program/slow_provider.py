"""A concurrent consumer whose calls hang at one provider, while three more streams are queued for its slots.

A queued event has no row of its own. Only `slow_providers` tells `retry_consumer` that there is a wait to end.
"""

import journal
from common import *

STREAMS = ("ann", "bob", "cy", "dan", "eve")


def intents(event):
    def pay():
        receipt = send(f"pay {event.stream}")
        hang()
        return receipt

    return [journal.Intent(event.effect_key("pay"), pay, reconcile=find, provider="bank")]


def consumer(j):
    return j.consumer("payments", intents=intents, start="beginning", concurrency=2, stop_process=False)


def outages(j):
    return [[each.provider, each.groups, each.is_slow] for cursor in j.admin.consumers() for each in cursor.outages]


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for stream in STREAMS:
        j.append(stream, {}, op_id="1")
    with consumer(j):
        until(lambda: len(hanging) == 2 and outages(j) == [["bank", 3, True]])
        kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        last = j.find(STREAMS[-1], "1").position
        seen = {"can_retry": j.admin.retry_consumer("payments", position=last, **OPERATOR)}
        with consumer(j):
            j.wait_for_cursor("payments", last, timeout=60)
        seen["outages_after"] = outages(j)
    return seen

"""Blocked streams beside settled ones, an answer that the consumer has not seen, a queued resend and a pause."""

import journal
from common import *

# Each stream's first event has the fault that its name ends with.
STREAMS = ("ann refused", "bob", "cy request-lost", "dan declined")


class Declined(Exception):
    pass


def pay(event):
    if event.op_id != "first":
        return send(f"{event.op_id} wage of {event.stream}")
    if IS_FIRST_RUN and event.stream.endswith("declined"):
        send(f"first wage of {event.stream}", "lost")
        raise Declined
    return perform(f"first wage of {event.stream}")


def intents(event):
    # Bob's events have settled after the cursor. A release that read them again would repeat them under the new key.
    action = "pay" if IS_FIRST_RUN or event.stream != "bob" else "pay again"
    return [journal.Intent(event.effect_key(action), lambda: pay(event), idempotent=False, permanent=Declined)]


def consumer(j):
    return j.consumer("wages", intents=intents, start="beginning", concurrency=4, retry=journal.Retry(initial=HOUR))


def waiting(j):
    (cursor,) = j.admin.consumers()
    return [[each.stream, each.op_id, each.attempts, each.behind] for each in cursor.waiting]


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    events = {(stream, op_id): j.append(stream, {}, op_id=op_id) for op_id in ("first", "second") for stream in STREAMS}
    with consumer(j):
        for stream in ("bob", "dan declined"):
            j.wait_for_cursor("wages", events[stream, "second"].position, only=True)
        until(lambda: len(waiting(j)) == 2)

    j.admin.pause("wages", **OPERATOR)
    for stream in ("cy request-lost", "dan declined"):
        key = events[stream, "first"].effect_key("pay")
        j.admin.resolve(key, journal.NotPerformed("it was not paid"), resend=True, **OPERATOR)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"waiting": waiting(j), "stop": j.recover("wages", intents=intents).stopped.reason}
        j.admin.resume("wages", **OPERATOR)
        last = [j.append(stream, {}, op_id="third") for stream in STREAMS if stream != "bob"]
        with consumer(j):
            j.wait_for_cursor("wages", last[-1].position)
        seen["waiting_after"] = waiting(j)
    return seen

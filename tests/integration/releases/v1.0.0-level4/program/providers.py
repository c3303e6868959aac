"""A concurrent consumer with permanent failures and failed events at two named providers, and events behind them."""

import journal
from common import *

# Each stream's first event has the fault that its name ends with.
STREAMS = {
    "ann refused": "bank",
    "bob declined": "bank",
    "cy response-lost": "bank",
    "dan refused": "mail",
    "eve declined": "mail",
    "fay": "mail",
}


class Declined(Exception):
    pass


def call(event):
    if event.op_id != "first":
        return send(f"{event.op_id} of {event.stream}")
    if event.stream.endswith("declined"):
        send(f"first of {event.stream}", "lost")
        raise Declined
    return perform(f"first of {event.stream}")


def intents(event):
    key, provider = event.effect_key("call"), STREAMS[event.stream]
    return [journal.Intent(key, lambda: call(event), reconcile=find, permanent=Declined, provider=provider)]


def consumer(j):
    retry = journal.Retry(initial=HOUR)
    return j.consumer("calls", intents=intents, start="beginning", concurrency=8, retry=retry, stop_process=False)


def waiting(j):
    (cursor,) = j.admin.consumers()
    return sorted([each.stream, each.op_id, each.behind] for each in cursor.waiting)


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    events = {(stream, op_id): j.append(stream, {}, op_id=op_id) for op_id in ("first", "second") for stream in STREAMS}
    with consumer(j):
        for stream in ("bob declined", "eve declined", "fay"):
            j.wait_for_cursor("calls", events[stream, "second"].position, only=True, timeout=60)
        until(lambda: [behind for *_, behind in waiting(j)] == [1, 1, 1])
        kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"waiting": waiting(j)}
        last = [j.append(stream, {}, op_id="third") for stream in STREAMS]
        with consumer(j):
            j.wait_for_cursor("calls", last[-1].position, timeout=60)
        seen["waiting_after"] = waiting(j)
        seen["permanent_failures"] = sorted(effect.key[0] for effect in j.effects(phase="failed"))
    return seen

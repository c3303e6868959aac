"""Streams that `forget_events` has shortened, emptied and deleted, and a consumer that was killed afterwards."""

from datetime import timedelta

import journal
from common import *

STREAMS = ("hooks/shortened", "hooks/emptied", "order-deleted")


def intents(event):
    return [journal.Intent(event.effect_key("post"), lambda: perform(f"post {event.data}"), reconcile=find)]


def recover(j):
    assert j.recover("sender", intents=intents, start="beginning").stopped is None


def forget(j):
    period = timedelta(hours=1)
    clock.advance(2 * HOUR)
    hooks = j.store.forget_events("hooks/", older_than=period)
    orders = j.store.forget_events("order-", older_than=period, with_streams=True)
    return [hooks.events, orders.events]


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    for stream in STREAMS:
        for op_id in ("first", "second"):
            j.append(stream, f"{stream} {op_id}", op_id=op_id)
    recover(j)
    assert forget(j) == [4, 2]
    for name in ("kept", "killed-after", "backlog"):
        j.append("hooks/shortened", name, op_id=name)
    assert forget(j) == [0, 0]  # This deletes the stream that has been empty for a period.
    run_until_it_hangs(lambda: recover(j))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"reads": {stream: error_of(lambda: list(j.read(stream))) for stream in STREAMS}}
        # Only the placeholder of the deleted stream shows that this read would miss events.
        seen["read_of_all"] = error_of(lambda: list(j.read(after=j.store.floor("hooks/emptied"))))
        seen["kept"] = [event.op_id for event in j.read(after=j.store.floor())]
        seen["sequences"] = {stream: j.append(stream, f"{stream} reused", op_id="second").sequence for stream in STREAMS}
        recover(j)
        seen["forgotten"] = forget(j)
    return seen

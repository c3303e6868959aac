"""A confirmed restore that holds a consumer, and a stream that has got back only the first of its three lost events.

The last of those events cancels the order, which would be charged if the stream weren't held. The stream must accept
the other two events only in their order, and nothing new until it's released. The consumer "paused" has lost its pause.
The stream "released" was released without its lost event, so the same log must not hold it again.
"""

from functools import partial

import journal
import old_log
from common import *

STREAMS = ("held", "released", "paused")
LOST_EVENTS = ("changed", "postponed", "cancelled")


def recover(j, stream):
    """Let the stream's own consumer run, and return whether it has finished."""

    def is_cancelled():
        return j.find(stream, "cancelled") is not None

    def intents(event):
        action = "charge" if event.data == "ordered" else f"mail {event.data}"
        run = partial(send, f"{action} {stream}")
        condition = is_cancelled if action == "charge" else None
        return [journal.Intent(event.effect_key(action), run, reconcile=find, give_up_if=condition)]

    return j.recover(stream, intents=intents, stream=stream, start="beginning").stopped is None


def submit(j, stream, event):
    return j.append(stream, event, op_id=event)


def confirm(j):
    j.admin.confirm_restored(logs=[old_log.as_file()], look_up_for=0, **OPERATOR)


def release(j, **names):
    released = j.admin.release(**names, **OPERATOR)
    return {"count": released.count, "still_held": released.still_held}


def start():
    with old_log.recording(), journal.open(LOCATION + "_original", **OPTIONS) as original:
        assert recover(original, "paused")
        for stream in STREAMS:
            submit(original, stream, "ordered")
        original.store.backup("backup")
        clock.advance(HOUR)
        for event in LOST_EVENTS:
            submit(original, "held", event)
        submit(original, "released", "cancelled")
        original.admin.pause("paused", **OPERATOR)

    journal.restore("backup", LOCATION, clock=clock)
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    confirm(j)
    submit(j, "held", "changed")
    assert release(j, streams=["released"]) == {"count": 1, "still_held": 2}
    kill()


def finish():
    seen = {}
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen["finished while held"] = {stream: recover(j, stream) for stream in STREAMS}
        seen["new event while held"] = error_of(lambda: submit(j, "held", "noted"))
        seen["last event out of order"] = error_of(lambda: submit(j, "held", "cancelled"))
        seen["release with one event"] = release(j)

        seen["repeated"] = {event: submit(j, "held", event).repeated for event in LOST_EVENTS}
        seen["release with all events"] = release(j)
        confirm(j)
        seen["release of the consumer"] = release(j, consumers=["paused"])

        for stream in ("held", "released"):
            submit(j, stream, "noted")
        seen["finished"] = {stream: recover(j, stream) for stream in STREAMS}
        seen["events"] = [[each.stream, each.sequence, each.op_id] for each in j.read()]
    return seen

"""A confirmed restore that still holds a stream and a consumer.

The stream "held" has lost the cancellation of its order, and would be charged if it weren't held. `finish` resubmits
that event, and releases the stream. The consumer "paused" has lost its pause. The stream "released" has lost an event
too, but was released without it, so the same log must not hold it again.
"""

from functools import partial

import journal
import old_log
from common import *


def recover(j, stream):
    """Let the stream's own consumer run, and return whether it has finished."""

    def is_cancelled():
        return any(each.data == "cancelled" for each in j.read(stream))

    def intents(event):
        action = "charge" if event.data == "ordered" else "mail"
        run = partial(send, f"{action} {stream}")
        condition = is_cancelled if action == "charge" else None
        return [journal.Intent(event.effect_key(action), run, reconcile=find, give_up_if=condition)]

    return j.recover(stream, intents=intents, stream=stream, start="beginning").stopped is None


def cancel(j, stream):
    j.append(stream, "cancelled", op_id="cancellation")


def confirm(j):
    j.admin.confirm_restored(logs=[old_log.as_file()], look_up_for=0, **OPERATOR)


def release(j, **names):
    released = j.admin.release(**names, **OPERATOR)
    return {"count": released.count, "still_held": released.still_held}


def start():
    with old_log.recording(), journal.open(LOCATION + "_original", **OPTIONS) as original:
        assert recover(original, "paused")
        for stream in ("held", "released", "paused"):
            original.append(stream, "ordered", op_id="order")
        original.store.backup("backup")
        clock.advance(HOUR)
        cancel(original, "held")
        cancel(original, "released")
        original.admin.pause("paused", **OPERATOR)

    journal.restore("backup", LOCATION, clock=clock)
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    confirm(j)
    assert release(j, streams=["released"]) == {"count": 1, "still_held": 2}
    kill()


def finish():
    seen = {}
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen["finished while held"] = {stream: recover(j, stream) for stream in ("held", "released", "paused")}
        seen["new event while held"] = error_of(lambda: j.append("held", "noted", op_id="too-early"))
        seen["release without the event"] = release(j)

        cancel(j, "held")
        seen["release with the event"] = release(j)
        confirm(j)
        seen["release of the consumer"] = release(j, consumers=["paused"])

        seen["finished"] = {stream: recover(j, stream) for stream in ("held", "released", "paused")}
        for stream in ("held", "released"):
            j.append(stream, "noted", op_id="note")
        seen["events"] = [[each.stream, each.sequence, each.op_id] for each in j.read()]
    return seen

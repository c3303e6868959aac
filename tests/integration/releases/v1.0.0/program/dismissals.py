"""Two cursors that were deleted after one event was dismissed and another was parked. One has started again.

A deletion carries both events over as dismissed. After the restart every mail would succeed, so a forgotten dismissal
would show up in the provider's record. Only the mail that an operator retries may be sent.
"""

from functools import partial

import journal
from common import *

NAMES = ("deleted", "restarted")


def intents(event):
    run = partial(perform, f"mail {event.stream} {event.op_id} refused")
    return [journal.Intent(event.effect_key("mail"), run, reconcile=find)]


def recover(j, name):
    return j.recover(name, intents=intents, stream=name, start="beginning")


def park_new_event(j, name, op_id):
    position = j.append(name, {}, op_id=op_id).position
    assert recover(j, name).stopped.op_id == op_id
    j.admin.park_event(name, position, **OPERATOR)
    return position


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    for name in NAMES:
        position = park_new_event(j, name, "dismissed")
        assert j.admin.dismiss_event(name, position, **OPERATOR)
        park_new_event(j, name, "parked")
        j.admin.move_cursor(name, None, force=True, **OPERATOR)
    assert recover(j, "restarted").stopped is None
    for name in NAMES:
        j.append(name, {}, op_id="backlog")
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        j.admin.move_cursor("restarted", 0, force=True, **OPERATOR)  # A rewind must leave the dismissed events out too.
        seen = {"ran": {name: recover(j, name).ran for name in NAMES}}
        assert j.admin.retry_consumer("deleted", position=j.find("deleted", "parked").position, **OPERATOR)
        seen["ran_after_retry"] = recover(j, "deleted").ran
        seen["actions"] = {cursor.name: [each.action for each in cursor.actions] for cursor in j.admin.status().cursors}
    return seen

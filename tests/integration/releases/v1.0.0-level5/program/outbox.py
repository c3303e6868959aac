"""An enqueued event whose type the draining process didn't know, which waits together with the rest of its stream.

`finish` begins with the old types, and may not append anything to that stream until it knows the new type.
"""

import msgspec

import journal
from common import *


class Placed(msgspec.Struct, tag=True):
    pass


class Withdrawn(msgspec.Struct, tag=True):
    pass


def open_journal(events):
    return journal.open(LOCATION, create=IS_FIRST_RUN, events=events, grace=0, **OPTIONS)


def enqueue(j, *entries):
    with transaction() as connection:
        for stream, op_id, event in entries:
            j.enqueue(connection, stream, event, op_id=op_id)


def intents(event):
    return [journal.Intent(event.effect_key("mail"), lambda: perform(f"{event.stream} {event.op_id}"), reconcile=find)]


def streams(j):
    return {stream: [event.op_id for event in j.read(stream)] for stream in j.streams()}


def start():
    new = open_journal(Placed | Withdrawn)
    old = open_journal(Placed)
    enqueue(new, ("ann", "first", Placed()), ("ann", "withdrawal", Withdrawn()), ("ann", "behind", Placed()))
    assert old.drain() == 1
    enqueue(new, ("ann", "undrained", Placed()), ("bob", "first", Placed()))
    assert (old.store.stats().outbox_waiting, old.store.stats().outbox_refused) == (4, 0)
    kill()


def finish():
    with open_journal(Placed) as old:
        old.drain()
        seen = {"append": error_of(lambda: old.append("ann", Placed(), op_id="direct")), "with_old_types": streams(old)}
    with open_journal(Placed | Withdrawn) as j:
        j.append("ann", Placed(), op_id="direct")
        assert j.recover("mails", intents=intents, start="beginning").stopped is None
        seen["with_new_types"] = streams(j)
    return seen

"""An enqueued event that was refused by a process that didn't know its type, and later entries of its stream.

One of those has overtaken the refused entry, and one is still waiting. The restarted process knows the type.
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


def start():
    new = open_journal(Placed | Withdrawn)
    old = open_journal(Placed)
    enqueue(new, ("ann", "first", Placed()), ("ann", "withdrawal", Withdrawn()), ("ann", "overtaking", Placed()))
    old.drain()
    old.recover("mails", intents=intents, start="beginning")
    enqueue(new, ("ann", "waiting", Placed()), ("bob", "first", Placed()))
    assert (old.store.stats().outbox_waiting, old.store.stats().outbox_refused) == (2, 1)
    kill()


def finish():
    with journal.open(LOCATION, readonly=True, **OPTIONS) as j:
        refused = [entry for entry in j.admin.outbox() if entry.op_id == "withdrawal"]
    seen = {"is_refused": [entry.reason is not None for entry in refused]}
    with open_journal(Placed | Withdrawn) as j:
        for entry in refused:
            j.admin.retry_outbox(entry.id, **OPERATOR)
        j.drain()
        assert j.recover("mails", intents=intents).stopped is None
        seen["streams"] = {stream: [event.op_id for event in j.read(stream)] for stream in j.streams()}
    return seen

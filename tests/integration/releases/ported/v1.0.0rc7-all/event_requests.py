"""Effects whose requests contain a `Committed` or an `Envelope`. A form that changes causes a conflict.

Each form has a finished effect and two unfinished ones. A snapshot and the arguments of commands contain events too.
"""

import json

import msgspec
from common import LOCATION, OPTIONS, find, perform

import journal


class Ordered(msgspec.Struct, tag="ordered"):
    cents: int


# The stored digests cover requests that show an event's time as `at`, so these two functions keep that name.
def old_repr(value):
    return repr(value).replace(", at_ns=", ", at=")


def old_vars(event):
    return {"at" if name == "at_ns" else name: value for name, value in vars(event).items()}


FORMS = {
    "committed": lambda event, envelope: event,
    "committed nested": lambda event, envelope: {"events": [event]},
    "committed repr": lambda event, envelope: old_repr(event),
    "committed vars": lambda event, envelope: old_vars(event),
    "committed vars text": lambda event, envelope: json.dumps(old_vars(event), default=repr),
    "committed json": lambda event, envelope: msgspec.json.encode(event).decode(),
    "committed builtins": lambda event, envelope: msgspec.to_builtins(event),
    "envelope": lambda event, envelope: envelope,
    "envelope nested": lambda event, envelope: {"events": [envelope]},
    "envelope repr": lambda event, envelope: old_repr(envelope),
    "envelope json": lambda event, envelope: msgspec.json.encode(envelope).decode(),
    "envelope builtins": lambda event, envelope: msgspec.to_builtins(envelope),
}
FAULTS = ("finished", "killed-before", "killed-after")
STREAMS = [f"{form} {fault}" for form in FORMS for fault in FAULTS]

applied = []


def keep(envelopes, envelope):
    applied.append(envelope)
    return [*envelopes, envelope]


def open_journal():
    kept = journal.Reducer(
        initial=list, apply=keep, type=list[journal.Envelope[Ordered]], envelope=True, snapshot_every=1
    )
    return journal.open(LOCATION, events=Ordered, state=kept, grace=0, **OPTIONS)


def request_for(j, event):
    form = event.stream.rpartition(" ")[0]
    (envelope,) = j.load(event.stream).state
    return FORMS[form](event, envelope)


def recover(j, stream):
    def intents(event):
        request = request_for(j, event)
        return [
            journal.Intent(
                event.effect_key("charge"), lambda: perform(f"charge {stream}"), reconcile=find, request=request
            )
        ]

    settled = j.recover(0, intents=intents, stream=stream)
    assert settled.stopped is None, settled.stopped
    return {"ran": settled.ran, "reused": settled.reused, "reconciled": settled.reconciled}


def copy(tx, request):
    tx.append("copies", Ordered(0))


def copy_all(j):
    repeated = {}
    for form in FORMS:
        event = j.find(f"{form} finished", "order")
        (copied,) = j.execute(copy, request_for(j, event), key=form)
        repeated[form] = copied.repeated
    return repeated


def finish():
    with open_journal() as j:
        seen = {"snapshot": old_repr(j.load(STREAMS[0]).state), "events_after_snapshot": len(applied)}
        seen["effects"] = {stream: recover(j, stream) for stream in STREAMS}
        seen["repeated_commands"] = copy_all(j)
    return seen

"""The shape of an event type whose field `token` has always had a generated default, and was therefore always stored."""

from dataclasses import field, make_dataclass
from uuid import UUID, uuid4

import journal
from common import *


def sold(*generated, constant=()):
    fields = [("cents", int)]
    fields += [(name, UUID, field(default_factory=uuid4)) for name in generated]
    fields += [(name, int, 0) for name in constant]
    return make_dataclass("Sold", fields)


def is_refused(event_type):
    try:
        journal.open(LOCATION, events=event_type, **OPTIONS).close()
    except TypeError:
        return True
    return False


def intents(event):
    return [journal.Intent(event.effect_key("mail"), lambda: send(f"mail {event.data.token}"), reconcile=as_lookup(find))]


def start():
    event_type = sold("token")
    j = journal.open(LOCATION, events=event_type, **OPTIONS)
    j.append("till", event_type(5, UUID(int=7)), op_id="1")
    kill()


def finish():
    seen = {"new_generated_field_is_refused": is_refused(sold("token", "receipt"))}
    with journal.open(LOCATION, events=sold("token", constant=["discount"]), **OPTIONS) as j:
        seen["ran"] = j.recover(0, intents=intents).ran
    return seen

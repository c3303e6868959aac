"""The shapes of a union that was introduced with `upcast[None]`, and an event without a name that needs it."""

from dataclasses import make_dataclass

import journal
from common import *

Sole = make_dataclass("Deposited", [("cents", int)])
Deposited = make_dataclass("Deposited", [("cents", int), ("currency", str)])
Withdrawn = make_dataclass("Withdrawn", [("cents", int)])
UPCAST = {None: lambda old: Deposited(old["cents"], "EUR")}


def is_refused_without_upcast():
    try:
        journal.open(LOCATION, events=Deposited | Withdrawn, **OPTIONS).close()
    except TypeError:
        return True
    return False


def intents(event):
    return [journal.Intent(event.effect_key("mail"), lambda: send(f"mail {event.data}"), reconcile=as_lookup(find))]


def start():
    with journal.open(LOCATION, events=Sole, **OPTIONS) as j:
        j.append("ann", Sole(5), op_id="1")
    j = journal.open(LOCATION, events=Deposited | Withdrawn, upcast=UPCAST, **OPTIONS)
    j.append("ann", Withdrawn(3), op_id="2")
    kill()


def finish():
    seen = {"is_refused_without_upcast": is_refused_without_upcast()}
    with journal.open(LOCATION, events=Deposited | Withdrawn, upcast=UPCAST, **OPTIONS) as j:
        seen["ran"] = j.recover(0, intents=intents).ran
    return seen

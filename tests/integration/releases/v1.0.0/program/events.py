"""An event journal with a cursor of all streams."""

import dataclasses
from datetime import timedelta
from decimal import Decimal

import msgspec

import journal
from common import *


class Credited(msgspec.Struct, tag="credited"):
    cents: int
    rate: Decimal = Decimal("0.1")


class Debited(msgspec.Struct, tag="debited"):
    cents: int


class Untagged(msgspec.Struct):
    cents: int


@dataclasses.dataclass
class Opened:
    owner: str


@dataclasses.dataclass
class Closed:
    owner: str


class Balance(msgspec.Struct):
    cents: int = 0


applied = []


def apply(balance, event):
    applied.append(event)
    return Balance(balance.cents + (event.cents if isinstance(event, Credited) else -event.cents))


def open_bank():
    reducer = journal.Reducer(initial=Balance, apply=apply, type=Balance)
    upcast = {"deposited": lambda old: {"type": "credited", "cents": old["amount"]}}
    return journal.open(LOCATION, events=Credited | Debited, state=reducer, upcast=upcast, **OPTIONS)


def intents(committed):
    if committed.stream != "letters":
        return []
    what = committed.op_id
    request = {"text": what, "copies": 1.0}
    return [
        journal.Intent(committed.effect_key("mail"), run=lambda: perform(what), reconcile=find, request=request),
        journal.Intent(committed.effect_key("file"), run=lambda: perform_idempotently(f"file {what}.")),
    ]


def append_events():
    """Append the same events in both runs."""
    with open_bank() as j:
        for number in range(103):
            j.append("snapshot", Credited(number), op_id=str(number))
        j.append_all("compacted", [("1", Credited(500)), ("2", Debited(30))])
        j.append("compacted", Debited(4), op_id="3", actor="ann", replica="phone")
    with journal.open(LOCATION, events=Untagged, **OPTIONS) as j:
        j.append("untagged", Untagged(5), op_id="1")
    with journal.open(LOCATION, events=Opened | Closed, **OPTIONS) as j:
        j.append_all("named", [("1", Opened("ann")), ("2", Closed("ann"))])
    with journal.open(LOCATION, **OPTIONS) as j:
        j.append("old-tag", {"type": "deposited", "amount": 9}, op_id="1")
        j.append("json", {"b": 1.0, "a": [None, "\xe9"]}, op_id="1")


def call_directly(j):
    j.step(("quote", 1), lambda: note("quote"))
    j.effect("plain key", run=lambda: send("plain key"), request=Credited(1))
    j.effect(("long", -1, "\xe9\0" * 400), run=lambda: send("long key"))


def start():
    append_events()
    with open_bank() as j:
        j.store.compact("compacted", list(j.read("compacted"))[1].position)
        j.append("reset", Credited(1), op_id="1")
        j.store.reset("reset")
        j.append("reset", Credited(2), op_id="1")
        j.append("erased", Credited(1), op_id="1")
        j.store.compact("erased", j.head())
        j.admin.erase_stream("erased", **OPERATOR)
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    j.store.compact("json", j.head())
    j.append("letters", {}, op_id="pruned")
    j.recover(0, intents=intents, stream="letters")
    clock.advance(HOUR)
    assert j.store.prune_effects(older_than=timedelta(microseconds=1)) == 2
    call_directly(j)

    j.append_all("letters", [(name, {}) for name in ("sent", "sent later")])
    settled = j.recover(0, intents=intents, stream="letters")
    j.save_cursor("one stream", settled, stream="letters")
    j.save_cursor("all streams", int(settled))
    try:
        j.effect("uncertain", run=lambda: perform("uncertain response-lost"))
    except journal.EffectUnresolvedError:
        j.effect("uncertain", run=lambda: send("uncertain response-lost"))

    j.append_all("letters", [(name, {}) for name in ("letter killed-after", "unread")])
    run_until_it_hangs(lambda: j.recover(settled, intents=intents, stream="letters"))
    run_until_it_hangs(lambda: j.effect("direct", run=lambda: perform("direct killed-before"), reconcile=find))
    run_until_it_hangs(lambda: j.run_effect("repeatable", lambda: perform_idempotently("repeatable killed-after"), idempotent="forever"))
    if IS_POSTGRES:
        with transaction() as connection:
            j.enqueue(connection, "letters", {"conflicts": True}, op_id="sent")
        j.drain()
        with transaction() as connection:
            j.enqueue(connection, "letters", {}, op_id="enqueued", actor="ann")
    kill()


def finish():
    seen = {}
    with open_bank() as j:
        j.load("snapshot")
        seen["events_after_snapshot"] = len(applied)
    append_events()
    with open_bank() as j:
        for stream in ("snapshot", "compacted", "reset", "old-tag"):
            j.append(stream, Debited(1), op_id="new")
            seen[stream] = [j.load(stream).state.cents, j.sequence(stream), j.store.epoch(stream)]
        seen["read_compacted"] = error_of(lambda: list(j.read("compacted")))
        seen["use_replica"] = error_of(lambda: j.append("compacted", Debited(1), op_id="4", actor="bob", replica="phone"))
    for stream, kind in [("untagged", Untagged), ("named", Opened | Closed)]:
        with journal.open(LOCATION, events=kind, **OPTIONS) as j:
            seen[stream] = [[event.position, repr(event.data)] for event in j.read(stream)]
    with journal.open(LOCATION, **OPTIONS) as j:
        seen["cursors"] = {name: int(j.cursor(name)) for name in ("all streams", "one stream")}
        j.drain()
        call_directly(j)
        j.effect("direct", run=lambda: perform("direct killed-before"), reconcile=find)
        j.run_effect("repeatable", lambda: perform_idempotently("repeatable killed-after"), idempotent="forever")
        j.effect("uncertain", run=lambda: send("uncertain response-lost"))
        for name, stream in [("all streams", None), ("one stream", "letters")]:
            settled = j.recover(j.cursor(name), intents=intents, stream=stream)
            assert settled.stopped is None, settled.stopped
            j.save_cursor(name, settled, stream=stream)
            seen[name] = [settled.ran, settled.reused, settled.reconciled]
    return seen

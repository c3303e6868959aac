"""Typed events with consumers and projections, in a restored journal whose positions have jumped."""

import msgspec

import journal
from common import *


class Credited(msgspec.Struct, tag="credited"):
    cents: int


class Debited(msgspec.Struct, tag="debited"):
    cents: int


applied = []


def apply(balance, event):
    applied.append(event)
    return balance + (event.cents if isinstance(event, Credited) else -event.cents)


TYPED = {"events": Credited | Debited, "state": journal.Reducer(initial=int, apply=apply, type=int, copy=False)}
ONCE = journal.Retry(stuck_after=1, initial=60, jitter=False)

# What happens to each consumer at the credit of the second transfer.
FAULTS = {
    "idle": "",
    "killed-before": "killed-before",
    "killed-after": "killed-after",
    "blind": "killed-after",
    "stuck": "refused",
}
MODELS = ("model idle", "model killed-before", "model killed-after")


def transfer(j, key, **options):
    events = [("ann", key, Debited(5)), ("bob", key, Credited(5))]
    return j.append_across(events, **options)[1].position


def intents_of(name):
    def intents(event):
        if not event.op_id.startswith("transfer"):
            return []
        fault = FAULTS.get(name, "") if (event.stream, event.op_id) == ("bob", "transfer 2") else ""
        what = f"{name}: {event.op_id} of {event.stream}. {fault}"
        lookup = (lambda: None) if name == "blind" else find
        return [journal.Intent(event.effect_key(name), run=lambda: perform(what), reconcile=lookup)]

    return intents


def in_thread(function, *arguments, **options):
    threading.Thread(target=function, args=arguments, kwargs=options, daemon=True).start()


def serve(block, name, **options):
    with block(name, **options) as done:
        done.result()


def consume(j, name, **options):
    in_thread(serve, j.consumer, name, intents=intents_of(name), retry=ONCE, **options)


def saved_position(name):
    return max(request.get("position", 0) for request in requests() if request["what"].startswith(name))


def project(j, name):
    """Run a read model whose database is the provider's record. New positions depend on the version, so it omits them."""
    positions = [saved_position(name)]

    def apply(events):
        is_last = any(event.op_id == "transfer 2" for event in events)
        if is_last and name.endswith("killed-before"):
            hang()
        for event in events:
            note(f"{name}: {event.op_id} of {event.stream}", position=event.position if IS_FIRST_RUN else 0)
            positions.append(event.position)
        if is_last and name.endswith("killed-after"):
            hang()

    in_thread(serve, j.projection, name, apply=apply, checkpoint=lambda: positions[-1], retry=ONCE)


def cursors(j):
    return {cursor.name: cursor for cursor in j.admin.status().cursors}


def start():
    with journal.open(LOCATION + "_original", **TYPED, **OPTIONS) as j:
        floor = j.append("closed", Credited(7), op_id="1").position
        # The first transfer is the hundredth event, which saves a snapshot.
        deposits = j.append_all("ann", [(str(number), Credited(1)) for number in range(99)])
        for name in MODELS:
            note(name, position=deposits[-1].position)
        j.store.backup("copy")
        note("lost model", position=j.append("ann", Credited(1000), op_id="lost").position)
    journal.restore("copy", LOCATION, clock=clock)
    j = journal.open(LOCATION, grace=0, **TYPED, **OPTIONS)
    j.admin.confirm_restored(actor="ann", reason="restored", without_logs=True)
    clock.advance(HOUR)
    position = transfer(j, "transfer 1", expected={"ann": 99, "bob": 0})
    consume(j, "stopped", start="beginning", stream="bob")
    j.wait_for_cursor("stopped", position)
    j.close()

    j = journal.open(LOCATION, grace=0, **TYPED, **OPTIONS)
    for name in FAULTS:
        consume(j, name, start="beginning")
    for name in MODELS:
        project(j, name)
    for name in (*FAULTS, *MODELS):
        j.wait_for_cursor(name, position)
    j.store.compact("closed", floor)
    consume(j, "late", start="end")
    j.wait_for_cursor("late", position)
    project(j, "lost model")

    position = transfer(j, "transfer 2")
    until(lambda: len(hanging) == 5)
    for name in ("idle", "late", "model idle"):
        j.wait_for_cursor(name, position)
    until(lambda: {name for name, cursor in cursors(j).items() if cursor.is_stuck} == {"stuck", "lost model"})
    kill()


def finish():
    j = journal.open(LOCATION, grace=0, **TYPED, **OPTIONS)
    seen = {"cursors": {name: [int(each.cursor), each.is_stuck] for name, each in cursors(j).items()}}
    j.load("ann")
    seen["events_after_snapshot"] = len(applied)
    seen["read_compacted"] = error_of(lambda: list(j.read()))
    seen["read_lost"] = error_of(lambda: list(j.read(after=saved_position("lost model"))))
    seen["floor"] = int(j.store.floor())
    seen["streams"] = sorted(j.streams())
    seen["repeated"] = transfer(j, "transfer 1", expected={"ann": 99, "bob": 0})
    halves = [("ann", "transfer 1", Debited(5)), ("eve", "transfer 1", Credited(5))]
    seen["partly_repeated"] = error_of(lambda: j.append_across(halves))

    j.recover(j.cursor("blind"), intents=intents_of("blind"))
    record = j.get_effect(j.find("bob", "transfer 2").effect_key("blind"))
    seen["blind"] = record.phase
    j.admin.resolve(record.key, journal.Accepted("found"), expected_position=record.position, **OPERATOR)

    position = transfer(j, "transfer 3")
    for name in (*FAULTS, "late"):
        consume(j, name)
    consume(j, "stopped", stream="bob")
    for name in MODELS:
        project(j, name)
    for name in (*FAULTS, "late", "stopped", *MODELS):
        j.wait_for_cursor(name, position)
    seen["balances"] = {stream: j.load(stream).state for stream in ("ann", "bob", "closed")}
    j.close()
    return seen

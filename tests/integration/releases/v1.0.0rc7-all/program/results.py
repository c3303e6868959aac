"""Results that have outlived their forgotten events, and one that an operator has corrected."""

from datetime import timedelta

import journal
from common import *
from journal.admin import Admin

FORGOTTEN = ("user/erased", "user/kept", "guest/erased")
CORRECTED = "killed-after"
"""The stream whose result is corrected. Its name is the fault of its second effect."""


def create(stream):
    send(f"create {stream}")
    if stream == CORRECTED:
        raise TimeoutError("no response")
    return f"address of {stream}"


def recover(j):
    def intents(event):
        key = ("machine", event.stream)
        yield journal.Intent(key, lambda: create(event.stream), returns=str, idempotent=False)
        address = j.record(key).proof
        yield journal.Intent(event.effect_key("start"), lambda: perform(f"start {event.stream}"), reconcile=find)
        yield journal.Intent(event.effect_key("publish"), lambda: send(f"publish {address}"), idempotent=False)

    return j.recover("machines", intents=intents, start="beginning")


def enter_result(j, result):
    record = j.record(("machine", CORRECTED))
    Admin(j).resolve(record.key, journal.Accepted(result), expected_position=record.position, **OPERATOR)


def results(j):
    return {stream: j.record(("machine", stream)).proof for stream in (*FORGOTTEN, CORRECTED)}


def start():
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    for stream in FORGOTTEN:
        j.append(stream, {}, op_id="order")
    assert recover(j).stopped is None
    for _ in range(2):  # The second round deletes the guest's stream, which has then been empty for a period.
        clock.advance(2 * HOUR)
        j.forget_events("user/", older_than=timedelta(hours=1))
        j.forget_events("guest/", older_than=timedelta(hours=1), with_streams=True)
    assert not any(j.find(stream, "order") for stream in FORGOTTEN)

    j.append(CORRECTED, {}, op_id="order")
    assert recover(j).stopped is not None
    enter_result(j, 28)  # It has the wrong type.
    enter_result(j, "corrected address")
    run_until_it_hangs(lambda: recover(j))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        assert recover(j).stopped is None
        seen = {"results_before": results(j)}
        # Only `stream_hash` still links these streams to their effects.
        for stream in ("user/erased", "guest/erased"):
            Admin(j).erase_stream(stream, **OPERATOR)
        seen["results_after"] = results(j)
        seen["streams"] = sorted(j.streams())
    return seen

"""Results that have outlived their forgotten events, and one that an operator has corrected."""

from common import LOCATION, OPERATOR, OPTIONS, find, perform, send

import journal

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
        address = j.get_effect(key).proof
        yield journal.Intent(event.effect_key("start"), lambda: perform(f"start {event.stream}"), reconcile=find)
        yield journal.Intent(event.effect_key("publish"), lambda: send(f"publish {address}"), idempotent=False)

    return j.recover("machines", intents=intents, start="beginning")


def results(j):
    return {stream: j.get_effect(("machine", stream)).proof for stream in (*FORGOTTEN, CORRECTED)}


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        assert recover(j).stopped is None
        seen = {"results_before": results(j)}
        # Only `stream_hash` still links these streams to their effects.
        for stream in ("user/erased", "guest/erased"):
            j.admin.erase_stream(stream, **OPERATOR)
        seen["results_after"] = results(j)
        seen["streams"] = sorted(j.streams())
    return seen

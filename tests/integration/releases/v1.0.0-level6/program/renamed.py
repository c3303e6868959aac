"""Orders that are charged but not yet mailed, with the links from their events to these effects.

`finish` renames the charge's key in the streams "...renamed". If the links were forgotten, it would charge those again.
The IDs of the orders in the streams "long-..." make the keys too long for a row key.
"""

import contextlib
from functools import partial

import journal
from common import *

STREAMS = ["kept", "renamed", "long-kept", "long-renamed"]


def intents(event):
    def intent(key, what):
        return journal.Intent(key, partial(perform, what), reconcile=find)

    action = "payment" if event.stream.endswith("renamed") and not IS_FIRST_RUN else "charge"
    return [
        intent((action, event.data), f"charge {event.stream}"),
        intent(event.effect_key("mail", event.data), f"mail {event.stream} refused"),
    ]


def recover(j):
    return j.recover("orders", intents=intents, start="beginning", keep_going=True, max_sleep=0)


def send_invoice(j):
    with contextlib.suppress(journal.EffectUnresolvedError):
        j.effect("invoice", run=partial(perform, "invoice response-lost"), reconcile=find)


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for stream in STREAMS:
        j.append(stream, stream.rjust(600, "0") if stream.startswith("long") else stream, op_id="order")
    recover(j)
    send_invoice(j)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        send_invoice(j)
        return {each.stream: each.state for each in recover(j).left}

"""Payments whose intents declare nothing, and which were interrupted a minute before the second run.

The release repeated them for 23 hours by default. To get the same result, this port declares that period.
"""

from functools import partial

from common import HOUR, LOCATION, OPTIONS, perform_idempotently, send

import journal

FAULTS = ("refused", "response-lost", "request-lost", "killed-before", "killed-after")


def intents(event):
    pay = partial(perform_idempotently, f"pay {event.stream}")
    yield journal.Intent(event.effect_key("pay"), pay, idempotent=23 * HOUR)
    yield journal.Intent(event.effect_key("ship"), partial(send, f"ship {event.stream}"), idempotent=False)


def recover(j, fault, **options):
    stop = j.recover(fault, intents=intents, stream=fault, start="beginning", **options).stopped
    return stop.reason if stop else None


def finish(**options):
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        return {fault: recover(j, fault, **options) for fault in FAULTS}

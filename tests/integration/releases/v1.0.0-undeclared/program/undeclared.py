"""Payments whose intents declare nothing, and which were interrupted a minute before the second run.

This release repeats them for 23 hours. The provider ignores a repeat, although the program doesn't say so.
"""

from functools import partial

import journal
from common import *

FAULTS = ("refused", "response-lost", "request-lost", "killed-before", "killed-after")


def intents(event):
    pay = partial(perform_idempotently, f"pay {event.stream}")
    yield journal.Intent(event.effect_key("pay"), pay)
    yield journal.Intent(event.effect_key("ship"), partial(send, f"ship {event.stream}"), idempotent=False)


def recover(j, fault, **options):
    stop = j.recover(fault, intents=intents, stream=fault, start="beginning", **options).stopped
    return stop.reason if stop else None


def start(**options):
    clock.advance(DAY - 60)
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    for fault in FAULTS:
        j.append(fault, {}, op_id="order")
        if fault.startswith("killed"):
            run_until_it_hangs(partial(recover, j, fault, **options))
        else:
            assert recover(j, fault, **options)
    kill()


def finish(**options):
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        return {fault: recover(j, fault, **options) for fault in FAULTS}

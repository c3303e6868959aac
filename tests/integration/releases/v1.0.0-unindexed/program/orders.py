"""Orders whose effects are in every state, under a named cursor, and direct calls.

Each order is charged under a business key, which doesn't name its event. Its mail has the event's `effect_key`. The IDs
of the orders in the streams "long-..." make both keys too long for a row key.
"""

import contextlib
from functools import partial

import journal
from common import *

FAULTS = {
    "done": ("ok", "ok"),
    "long-done": ("ok", "ok"),
    "declined": ("declined", "ok"),
    "charge-refused": ("refused", "ok"),
    "mail-refused": ("ok", "refused"),
    "long-mail-refused": ("ok", "refused"),
    "long-charge-lost": ("request-lost", "ok"),
    "mail-killed": ("ok", "killed-after"),
}
"""What happens to the charge and the mail of each stream's order. The last one hangs."""


class Declined(Exception):
    pass


def open_journal(location=LOCATION, **options):
    return journal.open(location, grace=0, **OPTIONS, **options)


def send_or_decline(what):
    if what.endswith("declined"):
        send(what, "declined")
        raise Declined
    return perform(what)


def intents(event):
    def intent(key, step, fault):
        run = partial(send_or_decline, f"{step} {event.stream} {fault}")
        return journal.Intent(key, run, reconcile=find, permanent=Declined)

    charge_fault, mail_fault = FAULTS[event.stream]
    return [
        intent(("charge", event.data), "charge", charge_fault),
        intent(event.effect_key("mail", event.data), "mail", mail_fault),
    ]


def recover(j):
    return j.recover("orders", intents=intents, start="beginning", keep_going=True, max_sleep=0)


def place(j, stream):
    order_id = stream.rjust(600, "0") if stream.startswith("long") else stream
    return j.append(stream, order_id, op_id="order")


def call(j, key, what):
    with contextlib.suppress(journal.JournalError):
        j.effect(key, run=partial(perform, what), reconcile=find)


def interrupted_calls(j):
    (event,) = j.read("done")
    call(j, "invoice", "invoice response-lost")
    call(j, event.effect_key("receipt"), "receipt response-lost")


def fill(j):
    *streams, last = FAULTS
    for stream in streams:
        place(j, stream)
    recover(j)

    call(j, "welcome", "welcome")
    call(j, "cleared", "cleared")
    j.clear_effect("cleared", reason="ticket 7")
    for _ in range(2):  # The second call marks it as uncertain.
        with contextlib.suppress(journal.JournalError):
            j.effect("fax", run=partial(perform, "fax request-lost"))
    interrupted_calls(j)

    place(j, last)
    run_until_it_hangs(lambda: recover(j))


def start():
    fill(open_journal(create=True))
    kill()


def finish():
    with open_journal() as j:
        interrupted_calls(j)
        return {"left": len(recover(j).left)}

"""Unfinished effects of each API, with the options that the next release spells differently."""

import contextlib

import journal
from common import *

WINDOWS = {"open": 2 * DAY, "closed": HOUR}
"""The second run starts after a day."""
FAULTS = ("response-lost", "request-lost", "killed-after")

app = journal.App(LOCATION, grace=0, **OPTIONS)


@app.effect(idempotent=True, retry=journal.Retry(initial=HOUR, maximum=HOUR, jitter=False))
def pay(fault: str) -> str:
    return perform_idempotently(f"job {fault}")


@app.handler
def order(fault: str) -> str:
    return pay(fault)


def intents(event):
    kind, fault = event.stream.split()
    options = {
        "forever": dict(idempotent=True),
        "open": dict(idempotency_window=WINDOWS["open"]),
        "closed": dict(idempotency_window=WINDOWS["closed"]),
        "looked-up": dict(idempotency_window=WINDOWS["closed"], reconcile=find),
    }[kind]
    return [
        journal.Intent(event.effect_key("pay"), lambda: perform_idempotently(f"intent {kind} {fault}"), **options),
        journal.Intent(event.effect_key("ship"), lambda: send(f"ship {kind} {fault}"), idempotent=False),
    ]


def recover(j, stream):
    j.append(stream, {}, op_id="order")
    settled = j.recover(intents=intents, stream=stream, on_uncertain="accept")
    return {"ran": settled.ran, "reconciled": settled.reconciled, "uncertain": settled.uncertain}


def run_effect(j, window, fault):
    what = f"run_effect {window} {fault}"
    return j.run_effect(what, lambda: perform_idempotently(what), idempotency_window=WINDOWS[window])


def effect(j, name, lookup):
    what = f"effect {name} request-lost"
    return type(j.effect(what, run=lambda: perform(what), reconcile=lookup, grace=2 * DAY)).__name__


def calls(j):
    """Return the low-level calls by name. Each name ends with the call's fault."""
    found = {
        "effect denied request-lost": lambda: effect(j, "denied", find),
        "effect unknown request-lost": lambda: effect(j, "unknown", lambda signal: None),
    }
    for fault in FAULTS:
        for kind in ("forever", "open", "closed", "looked-up"):
            found[f"intent {kind} {fault}"] = lambda stream=f"{kind} {fault}": recover(j, stream)
        for window in WINDOWS:
            found[f"run_effect {window} {fault}"] = lambda window=window, fault=fault: run_effect(j, window, fault)
    return found


def outcome_of(call):
    try:
        return call()
    except journal.EffectUnresolvedError as error:
        return error.reason


def start():
    for name, call in calls(app.journal).items():
        if name.endswith("killed-after"):
            run_until_it_hangs(call)
        else:
            with contextlib.suppress(TimeoutError):
                outcome_of(call)
    for fault in FAULTS:
        order.submit(fault, id=fault)
        if fault == "killed-after":
            run_until_it_hangs(app.recover)
        else:
            app.recover()
    kill()


def finish():
    seen = {}
    with journal.open(LOCATION, **OPTIONS) as j:
        for day in ("second day", "third day"):
            seen[day] = {name: outcome_of(call) for name, call in calls(j).items()}
            clock.advance(DAY)
    app.recover()
    app.close()
    return seen

"""Unfinished effects of each API, with each value of `idempotent` and without one."""

from common import DAY, HOUR, LOCATION, OPTIONS, clock, find, perform, perform_idempotently, send

import journal

DECLARATIONS = {
    "forever": {"idempotent": "forever"},
    "open": {"idempotent": 2 * DAY},
    "closed": {"idempotent": HOUR},
    "bare-old": {},
    "bare-recent": {},
}
"""The second run starts a day after the first attempts, and an hour after those of "bare-recent"."""
INTENT_DECLARATIONS = {
    **DECLARATIONS,
    "once": {"idempotent": False},
    "lookup": {"reconcile": find},
    "closed-lookup": {"idempotent": HOUR, "reconcile": find},
}
FAULTS = ("response-lost", "request-lost", "killed-after")


def intents(event):
    kind, fault = event.stream.split()
    options = INTENT_DECLARATIONS[kind]
    return [
        journal.Intent(
            event.effect_key("pay"),
            lambda: perform_idempotently(f"intent {kind} {fault}"),
            on_uncertain="continue",
            # The release repeated an intent that declared nothing for 23 hours.
            **(options or {"idempotent": 23 * HOUR}),
        ),
        journal.Intent(event.effect_key("ship"), lambda: send(f"ship {kind} {fault}"), idempotent=False),
    ]


def recover(j, stream):
    j.append(stream, {}, op_id="order")
    settled = j.recover(0, intents=intents, stream=stream)
    return {"ran": settled.ran, "reconciled": settled.reconciled, "uncertain": settled.uncertain}


def run_effect(j, kind, fault):
    what = f"run_effect {kind} {fault}"
    return j.run_effect(what, lambda: perform_idempotently(what), **DECLARATIONS[kind])


def effect(j, name, lookup):
    what = f"effect {name} request-lost"
    return type(j.effect(what, run=lambda: perform(what), reconcile=lookup, grace=2 * DAY)).__name__


def calls(j):
    """Return the low-level calls by name. Each name ends with the call's fault."""
    found = {
        "effect denied request-lost": lambda: effect(j, "denied", find),
        "effect unknown request-lost": lambda: effect(j, "unknown", lambda: None),
    }
    for fault in FAULTS:
        for kind in INTENT_DECLARATIONS:
            found[f"intent {kind} {fault}"] = lambda stream=f"{kind} {fault}": recover(j, stream)
        for kind in DECLARATIONS:
            found[f"run_effect {kind} {fault}"] = lambda kind=kind, fault=fault: run_effect(j, kind, fault)
    return found


def outcome_of(call):
    try:
        return call()
    except journal.EffectUnresolvedError as error:
        return error.reason


def finish():
    seen = {}
    with journal.open(LOCATION, uncertain_after_grace=True, **OPTIONS) as j:
        for day in ("second day", "third day"):
            seen[day] = {name: outcome_of(call) for name, call in calls(j).items()}
            clock.advance(DAY)
    return seen

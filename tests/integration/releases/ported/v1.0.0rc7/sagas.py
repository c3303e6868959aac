"""Three trips whose charges were declined, and whose failures were handled by cancelling the bookings.

The first trip is fully compensated, the hotel rejects the second cancellation, and the kill interrupts the third.
After the restart, the provider would accept all requests, so any that is repeated shows up in its record.
"""

from common import LOCATION, OPERATOR, OPTIONS, error_of, find, send

import journal
from journal import NotPerformed

errors = {}


class Declined(Exception):
    pass


def intents(event):
    def step(action, **options):
        key = event.effect_key(action)
        return journal.Intent(
            key, lambda: send(f"{action} {event.stream}"), reconcile=find, permanent=Declined, **options
        )

    def undo(error):
        errors[event.stream] = [error.key, error.error_type]
        return [step("cancel-hotel"), step("cancel-flight")]

    return [step("flight"), step("hotel"), step("charge", on_permanent_failure=undo), step("tickets")]


def recover(j):
    assert j.recover("trips", intents=intents, start="beginning").stopped is None


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        recover(j)
        charge = errors["interrupted"][0]
        return {
            "errors": errors,
            "reasons": {str(effect.key): effect.reason for effect in j.effects(phase="failed")},
            "resolving": error_of(lambda: j.admin.resolve(charge, NotPerformed("new card"), **OPERATOR)),
            "needs_operator": j.admin.status().needs_operator,
        }

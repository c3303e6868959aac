"""Three trips whose charges were declined, and whose failures were handled by cancelling the bookings.

The first trip is fully compensated, the hotel rejects the second cancellation, and the kill interrupts the third.
After the restart, the provider would accept all requests, so any that is repeated shows up in its record.
"""

import journal
from common import *
from journal.admin import Admin

TRIPS = ("compensated", "non-refundable", "interrupted")
errors = {}


class Declined(Exception):
    pass


def request(action, trip):
    what = f"{action} {trip}"
    is_declined = action == "charge" or what == "cancel-hotel non-refundable"
    if IS_FIRST_RUN and is_declined:
        send(what, "declined")
        raise Declined(what)
    send(what)
    if what == "cancel-hotel interrupted":
        hang()
    return what


def intents(event):
    def step(action, **options):
        key = event.effect_key(action)
        return journal.Intent(key, lambda: request(action, event.stream), reconcile=find, permanent=Declined, **options)

    def undo(error):
        errors[event.stream] = [error.key, error.error_type]
        return [step("cancel-hotel"), step("cancel-flight")]

    return [step("flight"), step("hotel"), step("charge", on_permanent_failure=undo), step("tickets")]


def recover(j):
    assert j.recover("trips", intents=intents, start="beginning").stopped is None


def start():
    j = journal.open(LOCATION, **OPTIONS)
    for trip in TRIPS:
        j.append(trip, "ordered", op_id="order")
    run_until_it_hangs(lambda: recover(j))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        recover(j)
        charge = errors["interrupted"][0]
        return {
            "errors": errors,
            "reasons": {str(effect.key): effect.reason for effect in j.effects(phase="failed")},
            "resolving": error_of(lambda: Admin(j).resolve(charge, NotPerformed("new card"), **OPERATOR)),
            "needs_operator": Admin(j).status().needs_operator,
        }

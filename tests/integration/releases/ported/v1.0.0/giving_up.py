"""Trips whose hotel bookings have given up, and one whose `give_up_after` hasn't run out yet.

With each cause, one trip is fully compensated and the kill interrupts the compensation of another. One unwanted booking
has no handler, and one gave up while it was in doubt. After the restart, no trip is unwanted and the hotel accepts
requests, so a booking that has forgotten that it gave up shows up in the provider's record.

The trip "waiting" fails once more after the restart. That attempt is 24 hours after its first one but only 22 hours
after its second, so it gives up only if the time of the first attempt is read.
"""

from datetime import timedelta
from functools import partial

from common import LOCATION, OPERATOR, OPTIONS, find, send

import journal
from journal import NotPerformed

UNWANTED = ("unwanted-compensated", "unwanted-interrupted", "unwanted-unhandled")
LATE = ("late-compensated", "late-interrupted")
TRIPS = (*UNWANTED, *LATE, "in-doubt", "waiting")

cancelled = set()
unavailable = set()
errors = {}


def request(action, trip):
    what = f"{action} {trip}"
    if action == "hotel" and trip in unavailable:
        send(what, "refused")
        raise NotPerformed("try later")
    return send(what)


def intents(event):
    trip = event.stream

    def step(action, reconcile=find, **options):
        return journal.Intent(event.effect_key(action), partial(request, action, trip), reconcile=reconcile, **options)

    def undo(error):
        errors[trip] = error.error_type
        return [step("cancel-flight"), step(f"mail-{error.error_type}")]

    hotel = step(
        "hotel",
        reconcile=(lambda: None) if trip == "in-doubt" else find,
        give_up_if=lambda: trip in cancelled,
        give_up_after=timedelta(hours=23 if trip == "waiting" else 1),
        on_permanent_failure=None if trip == "unwanted-unhandled" else undo,
    )
    return [step("flight"), hotel, step("tickets")]


def recover(j, trip):
    """Let the trip's own consumer run, and return whether it has finished."""
    return j.recover(trip, intents=intents, stream=trip, start="beginning").stopped is None


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        unavailable.add("waiting")
        assert not recover(j, "waiting")
        unavailable.clear()

        finished = {trip: recover(j, trip) for trip in TRIPS}
        # A new consumer replays the trips that were finished before the kill too.
        for trip in (*UNWANTED, *LATE):
            # A cursor can only reuse the keys of another one once that cursor has been deleted.
            j.admin.move_cursor(trip, None, **OPERATOR)
            assert j.recover(f"replay {trip}", intents=intents, stream=trip, start="beginning").stopped is None
        return {
            "finished": finished,
            "errors": errors,
            "gave_up": {str(effect.key): [effect.gave_up, effect.reason] for effect in j.effects() if effect.gave_up},
        }

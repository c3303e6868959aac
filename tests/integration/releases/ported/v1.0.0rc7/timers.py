"""Timers that are pending, moved, cancelled, failing and recurring, and one whose effect the kill interrupted."""

from datetime import timedelta

from common import DAY, LOCATION, OPTIONS, clock, find, perform

import journal


def validate(event, state):
    """Accept every event. The first run raised for "renew", which made its timer fail."""


def intents(event):
    what = f"mail {event.op_id} {event.stream}"
    return [journal.Intent(event.effect_key("mail"), lambda: perform(what), reconcile=find)]


def recover(j):
    assert j.recover("mail", intents=intents, start="beginning").stopped is None


def start_trial(tx):
    tx.append("trial", "started")
    tx.schedule("trial", "ended", name="end", after=timedelta(hours=30))


def make_requests(j):
    j.execute(start_trial, key="trial-1")
    j.schedule("pending", "remind", op_id="1", after=timedelta(hours=12), actor="ann", metadata={"ticket": "7"})
    j.schedule("moved", "remind", op_id="2", name="reminder", after=timedelta(hours=12))
    j.schedule("moved", "remind", op_id="3", name="reminder", after=timedelta(hours=36))
    j.schedule("cancelled", "remind", op_id="4", after=timedelta(hours=12))
    j.cancel_timers("cancelled", op_id="5")
    j.schedule("failing", "renew", op_id="6", after=timedelta(hours=1))
    j.schedule("killed-after", "remind", op_id="7", after=timedelta(hours=3))
    j.cron("reports", "send", "30 2 * * *", "Europe/Berlin", name="nightly")


def list_timers(j):
    return [[each.stream, each.name, each.op_id, each.at.isoformat(), each.state, each.cron] for each in j.timers()]


def finish():
    with journal.open(LOCATION, validate=validate, grace=0, **OPTIONS) as j:
        seen = {"stored": list_timers(j)}
        make_requests(j)  # Repeated requests must not set or move any timer.
        assert list_timers(j) == seen["stored"]

        for day in ("first day", "second day"):
            j.admin.fire_timers()
            recover(j)
            seen[day] = list_timers(j)
            clock.advance(DAY)
        seen["events"] = sorted([each.stream, each.op_id, each.data, each.actor, each.metadata] for each in j.read())
    return seen

"""An unconfirmed restore, with jobs whose delay had ended when they were submitted. They wait for the confirmation."""

from datetime import UTC, datetime

import journal
from common import *
from journal.testing import fast_forward

DELAYS = {"none": None, "zero": 0, "past": datetime(1999, 1, 1, tzinfo=UTC)}
app = journal.App(LOCATION, grace=0, **OPTIONS)
started = set()


@app.effect
def charge(name: str) -> str:
    return send(f"charge {name}")


@charge.reconcile
def find_charge(name: str) -> str:
    return find()


@app.handler
def renew(name: str) -> str:
    started.add(name)
    return charge(name)


def start():
    with app.override(LOCATION + "_original"):
        app.journal.backup("copy")
    journal.restore("copy", LOCATION, clock=clock)
    for name, delay in DELAYS.items():
        renew.submit(name, id=name, delay=delay)
    kill()


def finish():
    app.recover()
    seen = {"started_before_confirmation": sorted(started)}
    app.journal.confirm_restored(look_up_for=DAY)
    fast_forward(app, clock, until=HOUR)
    app.close()
    return seen

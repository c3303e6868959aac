"""A restore that was confirmed with the old logs a day ago. Clients have yet to repeat most of the lost requests."""

import logging

import journal
from common import *
from journal.admin import Admin
from journal.testing import fast_forward

logger = logging.Logger("shop", logging.INFO)
logger.addHandler(logging.NullHandler())
app = journal.App(LOCATION, grace=0, logger=logger, **OPTIONS)
LOGGED = ("mail logged", "blind logged", "blind parked", "blind changed")


@app.effect
def mail(what: str) -> str:
    return send(what)


mail.reconcile(lambda: find())


@app.effect
def blind(what: str) -> str:
    return send(what)


@app.handler
def call(what: str) -> str:
    effect = mail if what.startswith("mail") else blind
    return effect(what + " since" if what.endswith("changed") and not IS_FIRST_RUN else what)


def work(*names):
    for name in names:
        call.submit(name, id=name)
    fast_forward(app, clock, until=60)


def start():
    file = logging.FileHandler("old.log")
    logger.addHandler(file)
    with app.override(LOCATION + "_original"):
        work("mail saved")
        app.journal.backup("copy")
        work(*LOGGED)
        logger.removeHandler(file)
        work("mail unlogged", "mail parked")
    journal.restore("copy", LOCATION, clock=clock)
    app.journal.confirm_restored(logs=["old.log"])
    work("blind parked", "mail parked")
    kill()


def finish():
    admin = Admin(app.journal)
    seen = {"lost_effects": admin.status().lost_effects, "uncertain": {}}
    work(*LOGGED, "mail unlogged", "mail new", "blind new")
    call.job("blind changed").retry(accept_changes=True)
    fast_forward(app, clock, until=60)
    for job in list(app.jobs(status="parked")):
        record = app.journal.record(job.key)
        seen["uncertain"][job.id] = [record.reason, record.proof]
        admin.resolve(record.key, journal.Accepted(job.id), expected_position=record.position, **OPERATOR)
    fast_forward(app, clock)
    app.close()
    return seen

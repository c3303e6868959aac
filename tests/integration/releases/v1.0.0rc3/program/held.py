"""Held calls, logged failures and logged successes after a restore, and a refusal after an unknown outcome.

The jobs named "early" were submitted again before the kill. For those named "late", only the logs' rows exist.
"""

import logging

import httpx

import journal
from common import *
from journal.admin import Admin
from journal.contrib import http
from journal.testing import fast_forward

logger = logging.Logger("shop", logging.INFO)
logger.addHandler(logging.NullHandler())
app = journal.App(LOCATION, grace=0, logger=logger, **OPTIONS)
is_authorized = threading.Event()


def was_requested(what):
    return any(request["what"] == what for request in requests())


@app.step
def is_in_stock(order: str) -> bool:
    return not was_requested(f"ship {order}")


@app.effect(once_per=lambda order: order)
def ship(order: str) -> str:
    return send(f"ship {order}")


@app.effect
def refund(order: str) -> str:
    return send(f"refund {order}")


@app.handler
def fulfil(order: str) -> str:
    return ship(order) if is_in_stock(order) else refund(order)


@app.effect(permanent=PermissionError)
def book(what: str) -> str:
    if was_requested(what):
        return send(what)
    send(what, "declined")
    raise PermissionError


@app.handler
def travel(order: str) -> str:
    try:
        return book(f"book {order}")
    except journal.EffectFailedError:
        return "declined"


@app.effect(idempotent="forever", permanent=http.Rejected, retry=journal.Retry(attempts=2))
def charge(what: str) -> str:
    if is_authorized.is_set() or not was_requested(what):
        return perform_idempotently(what)
    send(what, "rejected")
    # Status 402 is final after an unknown outcome, but not after a logged success.
    response = httpx.Response(401 if what.endswith("response-lost") else 402)
    raise http.Rejected("rejected", request=httpx.Request("POST", "https://example.com"), response=response)


@app.handler
def pay(order: str) -> str:
    return charge(f"charge {order}")


def work(order):
    for handler in (fulfil, travel, pay):
        handler.submit(order, id=order)
    fast_forward(app, clock, until=HOUR)


def start():
    file = logging.FileHandler("old.log")
    logger.addHandler(file)
    with app.override(LOCATION + "_original"):
        work("saved")
        app.journal.backup("copy")
        work("early")
        work("late")
    logger.removeHandler(file)
    journal.restore("copy", LOCATION, clock=clock)
    app.journal.confirm_restored(logs=["old.log"])
    pay.submit("response-lost", id="response-lost")
    work("early")
    kill()


def finish():
    # The provider refuses these again, which must not count as a permanent failure.
    pay.job("early").retry()
    pay.job("response-lost").retry()
    work("late")
    seen = {}
    for job in list(app.jobs(status="parked")):
        seen[f"{job.handler}/{job.id}"] = "held" if job.is_held else app.journal.record(job.key).reason

    is_authorized.set()
    for order in ("early", "late", "response-lost"):
        pay.job(order).retry()
    for order in ("early", "late"):
        Admin(app.journal).cancel("fulfil", order, force=True, **OPERATOR)
    fast_forward(app, clock)
    app.close()
    return seen

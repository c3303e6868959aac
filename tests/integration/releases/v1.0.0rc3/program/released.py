"""A family and a job for which "as-new" has released `mail`, but not `refund`. No worker has acted on the answers.

Both had shipped an order in the original journal.
"""

import logging
from dataclasses import dataclass

import journal
from common import *
from journal.admin import Admin
from journal.testing import fast_forward

logger = logging.Logger("shop", logging.INFO)
logger.addHandler(logging.NullHandler())


@dataclass
class Requested:
    action: str
    order: str


app = journal.App(LOCATION, events=Requested, grace=0, logger=logger, **OPTIONS)


@app.step
def is_in_stock(order: str) -> bool:
    return not any(request["what"] == f"ship {order}" for request in requests())


@app.effect
def ship(order: str) -> str:
    return send(f"ship {order}")


@app.effect
def mail(order: str) -> str:
    return send(f"mail {order}")


@app.effect
def refund(order: str) -> str:
    return send(f"refund {order}")


@app.reaction(Requested, name="react", start="beginning")
def react(event: journal.Committed[Requested]) -> str:
    effect = {"ship": ship, "mail": mail, "refund": refund}[event.data.action]
    return effect(event.data.order)


@app.handler
def fulfil(order: str) -> str:
    if is_in_stock(order):
        return ship(order)
    mail(f"{order} apology")
    mail(f"{order} voucher")
    return refund(order)


def work():
    fast_forward(app, clock, until=60)


def request(action, *orders):
    for order in orders:
        app.journal.append("orders", Requested(action, order), op_id=f"{action}-{order}")
    work()


def held_jobs():
    return sorted(f"{job.handler}/{job.id}" for job in app.jobs(status="parked") if job.is_held)


def release(action):
    react.job(f"orders/1/{action}-answered").retry(accept_changes="as-new")


def lose_work():
    """Restore a backup, and leave the lines of the lost work in old.log."""
    file = logging.FileHandler("old.log")
    logger.addHandler(file)
    with app.override(LOCATION + "_original"):
        request("ship", "saved")
        fulfil.submit("tea", id="tea")
        app.journal.backup("copy")
        request("ship", "lost")
    logger.removeHandler(file)
    journal.restore("copy", LOCATION, clock=clock)


def start():
    lose_work()
    app.journal.confirm_restored(logs=["old.log"], look_up_for=7 * DAY)
    request("mail", "answered", "waiting")
    request("refund", "answered", "waiting")
    assert len(held_jobs()) == 5
    release("mail")
    fulfil.job("tea").retry(accept_changes="as-new")
    kill()


def finish():
    request("mail", "new")
    request("refund", "new")
    seen = {"held": held_jobs()}
    release("refund")
    work()
    seen["held_after_release"] = held_jobs()
    Admin(app.journal).cancel("fulfil", "tea", force=True, **OPERATOR)
    work()
    app.close()
    return seen

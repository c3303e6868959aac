"""Families after a restore, with jobs that are held, answered in each way, and not yet submitted again.

In the original journal, each batch shipped its order in one child. In the restored one, it refunds it in another.
"""

import logging
from dataclasses import dataclass

import journal
from common import *
from journal.admin import Admin
from journal.testing import fast_forward

logger = logging.Logger("shop", logging.INFO)
logger.addHandler(logging.NullHandler())
BATCHES = ("held", "as-new", "declined", "late", "enqueued")
connections = {}


@dataclass
class Placed:
    pass


@dataclass
class Returned:
    pass


app = journal.App(LOCATION, events=Placed | Returned, grace=0, logger=logger, **OPTIONS)


def was_shipped(order):
    return any(request["what"] == f"ship {order}" for request in requests())


@app.step
def is_in_stock(order: str) -> bool:
    return not was_shipped(order)


@app.effect
def ship(order: str) -> str:
    return send(f"ship {order}")


@app.effect
def refund(order: str) -> str:
    return send(f"refund {order}")


@app.effect(idempotent="forever")
def pay(order: str, is_in_stock: bool) -> str:
    return perform_idempotently(f"pay {order}")


@app.handler
def shipment(order: str) -> str:
    return ship(order)


@app.handler
def repayment(order: str) -> str:
    return refund(order)


@app.handler
def batch(order: str) -> None:
    child = shipment if is_in_stock(order) else repayment
    child.submit(order, id=order, connection=connections.get(order))


@app.handler
def invoice(order: str) -> str:
    """Make the same call with another argument after the restore."""
    return pay(order, is_in_stock("held"))


@app.reaction(Placed | Returned, name="react", start="beginning")
def react(event: journal.Committed[Placed | Returned]) -> str:
    effect = ship if isinstance(event.data, Placed) else refund
    return effect(event.stream)


def work(handler, *orders):
    handler.submit_all((order, order) for order in orders)
    fast_forward(app, clock, until=60)


def write_letter():
    app.journal.effect("letter\n100%", run=lambda: send("letter"))  # This key is logged with escapes.


def held_jobs():
    return sorted(f"{job.handler}/{job.id}" for job in app.jobs(status="parked") if job.is_held)


def lose_work():
    """Restore a backup, and leave the lines of the lost work in old.log."""
    file = logging.FileHandler("old.log")
    logger.addHandler(file)
    with app.override(LOCATION + "_original"):
        work(batch, "saved")
        app.journal.backup("copy")
        work(invoice, "accepted", "accepted later")
        app.journal.append("stream", Placed(), op_id="1")
        work(batch, *BATCHES)
        write_letter()
    logger.removeHandler(file)
    journal.restore("copy", LOCATION, clock=clock)


def start():
    lose_work()
    app.journal.confirm_restored(logs=["old.log"])

    app.journal.append("stream", Returned(), op_id="2")
    work(batch, "held", "as-new", "declined")
    work(invoice, "accepted", "accepted later")
    assert len(held_jobs()) == 6
    if IS_POSTGRES:
        connections["enqueued"] = transaction()
    work(batch, "enqueued")

    # No worker has acted on these answers.
    repayment.job("as-new").retry(accept_changes="as-new")
    invoice.job("accepted").retry(accept_changes=True)
    Admin(app.journal).cancel("repayment", "declined", force=True, **OPERATOR)
    if IS_POSTGRES:
        connections["enqueued"].commit()
    kill()


def finish():
    work(batch, "late", "new")
    seen = {"held": held_jobs()}
    invoice.job("accepted later").retry(accept_changes=True)
    for order in ("held", "late", "enqueued"):
        Admin(app.journal).cancel("repayment", order, force=True, **OPERATOR)
    for job in list(app.jobs(handler=react, status="parked")):
        react.job(job.id).retry(accept_changes="as-new")
    fast_forward(app, clock)
    app.close()
    return seen

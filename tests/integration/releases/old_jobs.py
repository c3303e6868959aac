"""A program of `test_old_formats.py`, which a commit of format 3 or 8 runs with `App`.

Usage: python old_jobs.py start|finish LOCATION LEDGER

Each order in the stream "orders" gets a job that charges it. `start` dies in the third charge. In format 8, there is
also a handler with a stream of its own, whose first job retention has deleted and whose last job fails.
"""

import os
import signal
import sys
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import journal
from journal.testing import ManualClock

action, location, ledger = sys.argv[1], sys.argv[2], Path(sys.argv[3])
clock = ManualClock()


@dataclass
class Order:
    id: str


def send(request):
    with ledger.open("a") as file:
        file.write(f"{request} {journal.current_attempt().idempotency_key}\n")
    if request == "order-3":
        os.kill(os.getpid(), signal.SIGKILL)
    return "sent"


def declare_charge(app):
    @app.effect
    def charge(order: str) -> str:
        return send(order)

    @charge.reconcile
    def find_charge(order: str) -> str | None:
        return "sent" if order in ledger.read_text().split() else None

    return charge


def run_format_3():
    app = journal.App(location)
    charge = declare_charge(app)

    @app.handler("orders")
    def bill(order: Order) -> None:
        charge(order.id)

    for number in (1, 2, 3):
        bill.submit(Order(f"order-{number}"), id=f"order-{number}")
        app.recover()
    app.close()


def run_format_8():
    app = journal.App(location, events=Order, clock=clock, retention=timedelta(days=1))
    charge = declare_charge(app)

    @app.effect(once_per=lambda to: to)
    def mail(to: str) -> str:
        return send(f"mail-{to}")

    @app.handler(permanent=ValueError)
    def welcome(to: str) -> None:
        if to == "nobody":
            raise ValueError("there is no such customer")
        mail(to)

    @app.reaction(Order, name="bill", start="beginning")
    def bill(event: journal.Committed) -> None:
        charge(event.data.id)

    if action == "start":
        welcome.submit("ann", id="ann")
        app.recover()
    clock.advance(2 * 86400)
    app.recover()
    welcome.submit("bob", id="bob")
    welcome.submit("nobody", id="nobody")
    for number in (1, 2, 3):
        app.journal.append("orders", Order(f"order-{number}"), op_id=f"order-{number}")
        app.recover()
    app.close()


run_format_8() if hasattr(journal.App, "reaction") else run_format_3()

"""Usage: python main.py start NAME LOCATION

Uses an `App` as the function NAME does, leaves a backup in `kept/`, and kills the process.
"""

import os
import shutil
import signal
import socket
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import journal
from journal.admin import Admin
from journal.testing import ManualClock, fast_forward

NAME, LOCATION = sys.argv[2:]
DAY = 86400
OPERATOR = {"actor": "ann", "reason": "ticket 7"}
clock = ManualClock()


@dataclass
class Placed:
    cents: int


def new_app(**options):
    return journal.App(LOCATION, events=Placed, clock=clock, **options)


def declare_mail(app):
    @app.effect
    def mail(to: str) -> str:
        return "sent"

    return mail


def declare_welcome(app):
    mail = declare_mail(app)

    @app.handler
    def welcome(to: str) -> str:
        app.sleep("pause", DAY)
        return mail(to)

    return welcome


def submitted():
    """A job that no worker has seen."""
    declare_welcome(new_app()).submit("ann", id="ann")


def sleeping(**options):
    app = new_app(**options)
    declare_welcome(app).submit("ann", id="ann")
    app.recover()
    return app


def mirror():
    sleeping(mirror="kept")


def finished():
    fast_forward(sleeping(), clock)


def retired():
    sleeping().close()
    with journal.open(LOCATION, clock=clock) as j:
        Admin(j).retire("welcome", **OPERATOR)


def declared_effect():
    """An app without handlers, which has never called its effect."""
    app = new_app()
    declare_mail(app)
    app.recover()


def direct_call():
    """An effect that was called outside any job."""

    @new_app().effect(once_per=lambda order: order)
    def charge(order: str) -> str:
        return "paid"

    charge("order-7")


def worker():
    """The worker of an app without handlers."""
    global running
    app = new_app()
    declare_mail(app)
    running = app.worker()
    running.__enter__()


def outbox():
    """A job that is still in the outbox, between two events."""
    import psycopg

    app = new_app(readonly=True)  # A writable app would save its handler.
    welcome = declare_welcome(app)
    with psycopg.connect(LOCATION.partition("?")[0]) as connection:
        app.journal.enqueue(connection, "orders", Placed(2), op_id="before")
        welcome.submit("ann", id="ann", connection=connection)
        app.journal.enqueue(connection, "orders", Placed(3), op_id="after")


socket.gethostname = lambda: "example-host"
Path("kept").mkdir()
with journal.open(LOCATION, events=Placed, clock=clock) as j:
    j.append("orders", Placed(1), op_id="first")
globals()[NAME]()
subprocess.run([sys.executable, "-m", "journal", "store", "backup", LOCATION, "backup"], check=True)
shutil.copy("backup/data.mdb", "kept/backup.mdb")
os.kill(os.getpid(), signal.SIGKILL)

"""The shapes of three releases of an event type, and a read model that has passed compacted events."""

import sqlite3
from contextlib import closing
from dataclasses import make_dataclass

import journal
from common import *


def sold(*fields):
    return make_dataclass("Sold", [("cents", int), *((name, int, 0) for name in fields)])


Sold = sold("coupon")
app = journal.App(LOCATION, events=Sold, **OPTIONS)


def connect():
    return sqlite3.connect("first.db" if IS_FIRST_RUN else "second.db")


RESET = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents, is_from_first_run)"]


@app.read_model(connect, reset=RESET, past_compacted=["trial"])
def sales(db, event):
    db.execute("INSERT INTO sales VALUES (?, ?)", (event.data.cents, IS_FIRST_RUN))


def is_refused(event_type):
    try:
        journal.open(LOCATION, events=event_type, **OPTIONS).close()
    except TypeError:
        return True
    return False


def start():
    for cents, event_type in [(1, sold("discount")), (2, sold("discount", "coupon"))]:
        with journal.open(LOCATION, events=event_type, **OPTIONS) as j:
            j.append("till", event_type(cents), op_id=str(cents))
    j = app.journal
    j.compact("trial", j.append("trial", Sold(99), op_id="1").position)
    app.recover()
    j.append("till", Sold(3), op_id="3")
    with closing(connect()) as db:
        note("database", dump="\n".join(db.iterdump()))  # The fixture keeps no other file.
    kill()


def finish():
    # These come first, because the app would record its shape again.
    seen = {"rename_is_refused": is_refused(sold("voucher")), "rollback_is_refused": is_refused(sold("discount"))}
    with closing(connect()) as db:
        db.executescript(next(each["dump"] for each in requests() if each["what"] == "database"))
        app.recover()
        seen["sales"] = sorted(db.execute("SELECT * FROM sales"))
    app.close()
    return seen

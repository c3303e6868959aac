"""Fills one table of sales from all shards."""

import psycopg
from layout import FIRST, Placed

from journal.contrib import sql


def connect():
    return psycopg.connect(FIRST)


def sales_model(number):
    def apply(db, event):
        if isinstance(event.data, Placed):
            row = [number, event.stream, event.data.cents]
            db.execute("INSERT INTO sales VALUES (%s, %s, %s)", row)

    reset = [f"DELETE FROM sales WHERE shard = {number}"]  # noqa: S608 - int
    return sql.ReadModel(f"sales-{number}", connect, apply, reset=reset)


def sales(number, j):
    return sales_model(number).running(j, stop_process=True)

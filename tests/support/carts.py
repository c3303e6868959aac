"""The property that a read model's tables are the same however its events are divided into transactions."""

import contextlib
import sqlite3
from collections.abc import Callable
from typing import Any

from hypothesis import example, given, settings, strategies as st

from journal import Committed
from journal.contrib import sql
from tests.support.read_models import catch_up, rebuild

DOUBLE = "UPDATE shop_item SET cents = cents * 2"
QUERIES = ["SELECT id, total FROM shop_cart", "SELECT id, cart_id, cents FROM shop_item"]
EVENTS = st.tuples(st.sampled_from("ab"), st.sampled_from(["add", "empty", "delete", "double"]))


def statements(event: Committed) -> list[str]:
    """Return what an event means in SQL. Each first adds up its cart's items, so that a stale read leaves a trace."""
    cart = f"'{event.stream}'"
    items = f"shop_item WHERE cart_id = {cart}"
    changes = {
        "add": [f"INSERT INTO shop_item (id, cart_id, cents) VALUES ('{event.op_id}', {cart}, 5)"],
        "empty": [f"DELETE FROM {items}"],
        "delete": [f"DELETE FROM {items}", f"DELETE FROM shop_cart WHERE id = {cart}"],
        "double": [DOUBLE],
    }
    return [
        f"INSERT INTO shop_cart (id, total) VALUES ({cart}, 0) ON CONFLICT DO NOTHING",
        f"UPDATE shop_cart SET total = total + (SELECT coalesce(sum(cents), 0) FROM {items}) WHERE id = {cart}",
        *changes[event.data],
    ]


def expected_tables(events: list[Committed]) -> list[list[Any]]:
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.executescript("CREATE TABLE shop_cart (id PRIMARY KEY, total); CREATE TABLE shop_item (id, cart_id, cents)")
        for event in events:
            db.executescript(";".join(statements(event)))
        return [sorted(db.execute(query)) for query in QUERIES]


def check_divisions(
    open_journal: Callable[..., Any],
    connect: Callable[[], Any],
    function: Callable[..., Any],
    fetch: Callable[[str], Any],
) -> None:
    """Compare a read model's tables with the result of `statements`, after random transactions and after a rebuild."""

    @settings(max_examples=3, deadline=None, database=None)
    @given(st.lists(st.lists(EVENTS, min_size=1, max_size=5), min_size=1, max_size=3))
    @example([[("a", action) for action in ("add", "delete", "add", "double", "add", "empty", "add")]])
    def check(transactions: list[list[tuple[str, str]]]) -> None:
        model = sql.ReadModel("sales", connect, function, reset=["DELETE FROM shop_item", "DELETE FROM shop_cart"])
        with open_journal(":memory:") as j:
            rebuild(model, j)
            events: list[Any] = []
            for transaction in transactions:
                for cart, action in transaction:
                    events.append(j.append(cart, action, op_id=str(len(events))))
                catch_up(model, j)
            assert [sorted(fetch(query)) for query in QUERIES] == expected_tables(events)
            rebuild(model, j)
            catch_up(model, j)
            assert [sorted(fetch(query)) for query in QUERIES] == expected_tables(events)

    check()

"""An order service of reactions and commands is killed at each point, and gets more stock before it restarts."""

import contextlib
from dataclasses import dataclass
from pathlib import Path

import pytest

from journal import App, Committed, Reducer, Refused, Transaction, current_attempt
from journal.testing import FakeProvider, ManualClock, crash_points, fast_forward

pytestmark = pytest.mark.not_on("win32", reason="crash_points needs fork")

POINTS_MAX = 60
"""Covers the 53 points around commits, effects and requests. A crash at any other line leaves the same journal."""


@dataclass
class Placed:
    items: list[str]


@dataclass
class Closed:
    status: str


@dataclass
class Moved:
    count: int


orders = Reducer(
    lambda: "new", lambda _, event: getattr(event, "status", "open"), str, prefix="order-", events=Placed | Closed
)
stock = Reducer(lambda: 0, lambda total, event: total + event.count, int, prefix="stock-", events=Moved)


def reserve(tx: Transaction, item: str) -> None:
    if not tx.load(stock.stream(item)):
        raise Refused(f"no {item} is left")
    tx.append(stock.stream(item), Moved(-1))


def put_back(tx: Transaction, item: str) -> None:
    tx.append(stock.stream(item), Moved(1))


def close(tx: Transaction, order: str, status: str) -> None:
    if tx.load(order) == "open":
        tx.append(order, Closed(status))


def create_app(path: str, clock: ManualClock, cards: FakeProvider) -> App:
    app = App(path, state=[orders, stock], clock=clock, concurrency=1)

    @app.effect(idempotent="forever")
    def charge(order: str) -> str:
        return cards.deliver(current_attempt().key)

    @app.reaction(Placed)
    def fulfil(event: Committed[Placed]) -> None:
        reserved = []
        try:
            for item in event.data.items:
                app.journal.execute(reserve, item)
                reserved.append(item)
        except Refused:
            for item in reserved:
                app.journal.execute(put_back, item)
            return
        charge(event.stream)
        app.journal.execute(close, event.stream, "paid")

    @app.reaction(Placed)
    async def expire(event: Committed[Placed]) -> None:
        await app.sleep_async("deadline", 86_400)
        await app.journal_async.execute(close, event.stream, "expired")

    return app


def test_order_service_is_right_after_each_crash(tmp_path: Path) -> None:
    cards = FakeProvider(tmp_path / "cards", deduplicates=True)

    def scenario(path: str) -> None:
        clock = ManualClock()
        with contextlib.closing(create_app(path, clock, cards)) as app:
            journal = app.journal
            if journal.sequence("stock-pen") > 2:  # The refused order has put its pen back, and must not get ink now.
                journal.append("stock-ink", Moved(1), op_id="late")
            journal.append_across(
                [
                    ("stock-pen", "1", Moved(1)),
                    ("stock-cup", "1", Moved(1)),
                    ("order-1", "1", Placed(["pen", "ink"])),
                    ("order-2", "1", Placed(["cup"])),
                ]
            )
            fast_forward(app, clock)
            journal.append("stock-ink", Moved(1), op_id="late")

            moves = [[each.data.count for each in journal.read(f"stock-{item}")] for item in ("pen", "ink", "cup")]
            assert moves == [[1, -1, 1], [1], [1, -1]]
            assert [journal.load(order).state for order in ("order-1", "order-2")] == ["expired", "paid"]
            assert [job.status for job in app.jobs()] == ["completed"] * 4

    crash_points(scenario, cards, points_max=POINTS_MAX).check()

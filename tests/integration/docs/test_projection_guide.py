"""Follow the guide's steps for your own projection, after a restore and after the deletion of old events."""

from contextlib import AbstractContextManager
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal import Committed, Journal
from journal.errors import CompactedCursorError
from journal.testing import ManualClock


class Orders:
    """A store whose rows and checkpoint change together, in one assignment."""

    def __init__(self) -> None:
        self.clear()

    def clear(self, position: int = 0) -> None:
        self.stored: tuple[int, list[str]] = (position, [])

    def checkpoint(self) -> int:
        self.previous, _ = self.stored
        return self.previous

    def apply(self, events: list[Committed]) -> None:
        position, rows = self.stored
        if position != self.previous:
            raise RuntimeError("the checkpoint has changed")
        self.stored = (events[-1].position, rows + [event.stream for event in events])

    def running(self, j: Journal) -> AbstractContextManager[object]:
        return j.projection("orders", apply=self.apply, checkpoint=self.checkpoint)


def place(j: Journal, number: int) -> int:
    return j.append(f"order-{number}", "placed", op_id="placed").position


def test_rebuild_removes_the_events_that_a_restore_lost(tmp_path: Path) -> None:
    orders = Orders()
    with journal.open(tmp_path / "lost", create=True) as j, orders.running(j):
        place(j, 1)
        j.store.backup(tmp_path / "backup")
        j.wait_for_cursor("orders", place(j, 2))
    journal.restore(tmp_path / "backup", tmp_path / "restored")

    with journal.open(tmp_path / "restored") as j, orders.running(j):
        position = place(j, 3)
        j.read()
        orders.clear()
        j.save_cursor("orders", 0)
        j.wait_for_cursor("orders", position)

    assert orders.stored == (position, ["order-1", "order-3"])


def test_projection_starts_at_the_end_after_events_were_forgotten() -> None:
    orders = Orders()
    clock = ManualClock()
    with journal.open(":memory:", clock=clock) as j:
        place(j, 1)
        j.recover("mails", intents=lambda event: [])
        clock.advance(timedelta(days=2))
        j.store.forget_events("order-", older_than=timedelta(days=1))
        with pytest.raises(CompactedCursorError):
            j.read()
        with pytest.raises(CompactedCursorError), orders.running(j):
            pass

        orders.clear(position=j.head())
        with orders.running(j):
            position = place(j, 2)
            j.wait_for_cursor("orders", position)

    assert orders.stored == (position, ["order-2"])

"""A program that uses only the journal. test_standalone.py runs it in a directory with a part of the library."""

import time
from datetime import timedelta
from importlib.util import find_spec
from pathlib import Path

import structlog

import journal
import recovery

charged: list[str] = []


def payments(event: journal.Committed) -> list[journal.Intent]:
    return [journal.Intent(event.effect_key("charge"), run=lambda: charged.append(event.stream))]


def next_week() -> int:
    return time.time_ns() + 7 * 86_400 * 10**9


def sell_and_forget() -> None:
    with Path("shop.log").open("w", encoding="utf-8") as file:
        log = structlog.wrap_logger(structlog.WriteLogger(file), [structlog.processors.JSONRenderer()])
        with journal.open("shop.journal", create=True, logger=log) as j:
            j.append("order-1", 1200, op_id="1")
            j.recover("payments", intents=payments)
            assert charged == ["order-1"]

            order = j.append("order-2", 800, op_id="2")
            j.store.backup("backup")
            with j.consumer("payments", intents=payments):
                j.wait_for_cursor("payments", order.position)
            assert charged == ["order-1", "order-2"]

        with journal.open("shop.journal", logger=log, clock=next_week) as j:
            assert j.store.forget_events("order-1", older_than=timedelta(days=1)).events == 1


def restore() -> None:
    """Restore the backup, which lacks the second charge. The log keeps that from running again."""
    journal.restore("backup", "restored.journal")
    with journal.open("restored.journal") as j:
        j.admin.confirm_restored(logs=["shop.log"], pass_logged=True, actor="ann", reason="restored")
        j.append("order-3", 500, op_id="3")
        j.recover("payments", intents=payments)
    assert charged == ["order-1", "order-2", "order-3"]


if __name__ == "__main__":
    for package in (journal, recovery):
        assert Path(package.__path__[0]).samefile(package.__name__)
    assert find_spec("journal.contrib") is None
    sell_and_forget()
    restore()

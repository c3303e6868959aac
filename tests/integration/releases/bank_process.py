"""The program of each process in `test_bank_beside_0_6.py`. It must run on 0.6 and on this version.

Both import the bank example of 0.6. The breakpoints patch private names, so each version uses its own `service.py`.
"""

import contextlib
import importlib
import threading
from collections import Counter
from typing import Any

bank: Any = importlib.import_module("bank")  # First, or `service` would import the example of its own version.
service: Any = importlib.import_module("tests.faults.bank.service")
app = bank.app
worker = contextlib.ExitStack()

breakpoints: set[str] = set()
blocked: set[str] = set()
reached: Counter[str] = Counter()


def reach(point: str) -> None:
    """Block this thread for good at one of the `breakpoints`. The rest of the process keeps running."""
    reached[point] += 1
    if point in breakpoints:
        blocked.add(point)
        threading.Event().wait()


service.reach = reach


def start_worker() -> None:
    # With one slot, a worker whose job is blocked leaves all further jobs to the other worker.
    worker.enter_context(app.worker(concurrency=1))


def open_account(name: str, cents: int) -> None:
    customer = bank.Customer(name=name, email=f"{name}@example.org", cents=cents)
    app.journal.execute(bank.open_account, customer, key=f"open:{name}")


def transfer(request: dict[str, Any]) -> int:
    _, credited = app.journal.execute(bank.move_money, bank.Transfer(**request), key=request["id"])
    return int(credited.position)


def unfinished_jobs() -> list[str]:
    return [job.status for job in app.jobs() if job.status != "completed"]


def count_effects(phase: str) -> int:
    return len(list(app.journal.effects(phase=phase)))


def is_idle() -> bool:
    last_position = max(event.position for event in app.journal.read())
    cursors = [app.journal.cursor(name) for name in ("on/welcome", "on/receipt", "statements")]
    return min(cursors) >= last_position and not unfinished_jobs()

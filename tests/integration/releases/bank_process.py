"""The program of each process in `test_bank_beside_0_6.py`. It must run on 0.6 and on this version.

Both import the bank example of 0.6. The breakpoints patch private names, so each version uses its own `service.py`.
"""

import contextlib
import importlib
import threading
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

BACKLOG_MAX = 5
"""Clients pause at this many pending jobs, so that a slow machine does not fall further and further behind."""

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


class Client:
    """A thread that makes transfers until it is stopped, and waits for each to appear in the read model."""

    def __init__(self) -> None:
        self._acknowledged: list[tuple[int, dict[str, Any]]] = []
        self._stopping = threading.Event()
        self._running = ThreadPoolExecutor().submit(self._run)

    def _run(self) -> None:
        source, target = "ann", "bob"
        while not self._stopping.wait(0.05):
            if len(list(app.jobs(status="pending"))) >= BACKLOG_MAX:
                continue
            request = {"id": uuid.uuid4().hex, "source": source, "target": target, "cents": 1}
            position = transfer(request)
            bank.statements.wait(position, timeout=60)
            self._acknowledged.append((position, request))
            source, target = target, source

    def count_transfers(self) -> int:
        if self._running.done():
            self._running.result()  # Raise the error of a failed request.
        return len(self._acknowledged)

    def stop(self) -> list[tuple[int, dict[str, Any]]]:
        """Finish the current request, and return the position and request of every transfer."""
        self._stopping.set()
        self._running.result()
        return self._acknowledged


def unfinished_jobs() -> list[str]:
    return [job.status for job in app.jobs() if job.status != "completed"]


def count_effects(phase: str) -> int:
    return len(list(app.journal.effects(phase=phase)))


def is_idle() -> bool:
    last_position = max(event.position for event in app.journal.read())
    cursors = [app.journal.cursor(name) for name in ("on/welcome", "on/receipt", "statements")]
    return min(cursors) >= last_position and not unfinished_jobs()

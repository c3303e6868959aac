"""The program of each process in `test_bank.py`. It must run on version 0.7 and on this version.

Each version imports its own bank example and `service.py`, because the breakpoints patch private names.
"""

import importlib
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

service: Any = importlib.import_module("tests.faults.bank.service")
bank = service.bank
app = service.app

breakpoints: set[str] = set()
blocked: set[str] = set()
is_stopping = threading.Event()
backlog_max = 50
"""The client pauses at this many pending jobs, so that a slow machine does not fall further and further behind."""
threads = ThreadPoolExecutor()


def reach(point: str) -> None:
    """Block this thread for good at one of the `breakpoints`. The rest of the process keeps running."""
    if point in breakpoints:
        blocked.add(point)
        threading.Event().wait()


service.reach = reach


def open_account(name: str, cents: int) -> None:
    customer = bank.Customer(name=name, email=f"{name}@example.org", cents=cents)
    app.journal.execute(bank.open_account, customer, key=f"open:{name}")


def make_transfers(answers: str) -> None:
    """Append each transfer to the file `answers` once it is acknowledged. The first ones repeat an earlier client's."""
    path = Path(answers)
    source, target = "ann", "bob"
    for number in itertools.count():
        request = {"id": f"{path.stem}-{number}", "source": source, "target": target, "cents": 1}
        _, credited = app.journal.execute(bank.move_money, bank.Transfer(**request), key=request["id"])
        with path.open("a", encoding="utf-8") as file:
            file.write(json.dumps([credited.position, request]) + "\n")
        source, target = target, source
        while count_jobs("pending") >= backlog_max and not is_stopping.wait(0.05):
            pass
        if is_stopping.is_set():
            return


def count_jobs(status: str) -> int:
    return len(list(app.jobs(status=status)))


def is_idle() -> bool:
    last_position = max(event.position for event in app.journal.read())
    cursors = [app.journal.cursor(name) for name in ("on/welcome", "on/receipt", "statements")]
    return min(cursors) >= last_position and all(job.status == "completed" for job in app.jobs())

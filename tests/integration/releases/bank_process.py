"""The program of each process in `test_bank.py`. It must run on versions 0.7 and 1.0.0rc1, and on this version.

Each version imports its own `service.py`, because the breakpoints patch private names.
"""

import importlib
import itertools
import json
import os
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

service: Any = importlib.import_module("tests.faults.bank.service")
bank = service.bank
app = service.app

breakpoints: set[str] = set()
blocked: set[str] = set()
is_resumed = threading.Event()
is_stopping = threading.Event()
done: Counter[str] = Counter()
"""The new `transfers` that this process has made, and the `receipts` that it has sent."""
backlog_max = 20
"""The client pauses at this many pending jobs, so that a slow machine does not fall further and further behind."""
threads = ThreadPoolExecutor()
worker = app.worker(concurrency=1)  # With one slot, a worker that is blocked in a mail has no other mail in flight.


def reach(point: str) -> None:
    """Block this thread at one of the `breakpoints`. The rest of the process keeps running."""
    if point == "after-receipt":
        done["receipts"] += 1
    if point in breakpoints:
        blocked.add(point)
        is_resumed.wait()


service.reach = reach


def open_account(name: str, cents: int) -> None:
    customer = bank.Customer(name=name, email=f"{name}@example.org", cents=cents)
    app.journal.execute(bank.open_account, customer, key=f"open:{name}")


def make_transfers(answers: str) -> None:
    """Append each transfer to the file `answers` once it is acknowledged. The first ones repeat an earlier client's."""
    path = Path(answers)
    earlier_transfers = len(set(path.read_text("utf-8").splitlines()))
    source, target = "ann", "bob"
    for number in itertools.count():
        request = {"id": f"{path.stem}-{number}", "source": source, "target": target, "cents": 1}
        _, credited = app.journal.execute(bank.move_money, bank.Transfer(**request), key=request["id"])
        with path.open("a", encoding="utf-8") as file:
            file.write(json.dumps([credited.position, request]) + "\n")
        source, target = target, source
        if number < earlier_transfers:
            continue
        done["transfers"] += 1
        while count_jobs("pending") >= backlog_max and not is_stopping.wait(0.05):
            pass
        if is_stopping.is_set():
            return


def stop_blocked_worker() -> None:
    """Begin a graceful stop, and only then let the worker continue from its breakpoint."""
    stop = threads.submit(worker.__exit__, None, None, None)
    wait([stop], timeout=0.2)
    assert not stop.done(), "the worker did not wait for its running effect"
    is_resumed.set()
    stop.result()


def own_running_jobs() -> list[str]:
    return [job.id for job in app.jobs(status="running") if job.worker.endswith(f":{os.getpid()}")]


def count_jobs(status: str) -> int:
    return len(list(app.jobs(status=status)))


def last_position() -> int:
    return int(max(event.position for event in app.journal.read()))


def has_reached(position: int) -> bool:
    """Return whether the reactions and the read model have passed the event at a position."""
    cursors = [app.journal.cursor(name) for name in ("on/welcome", "on/receipt", "statements")]
    return all(cursor >= position for cursor in cursors)


def is_idle() -> bool:
    return has_reached(last_position()) and all(job.status == "completed" for job in app.jobs())

"""Send commands to one system, time their effects and rows, and check them. This runs in the system's process."""

import importlib
import sqlite3
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.latency.requests import remote

THREADS = 8
CREATE_TABLE = "CREATE TABLE IF NOT EXISTS guests (number integer)"
"""The table has no key, so that the check finds a repeated row."""
_WAIT_SECONDS_MAX = 60
SETTLE_SECONDS = 0.1
"""The time for a system to record the outcomes of the last effects."""


class Case(NamedTuple):
    """A load. A caller that `waits` sends no command until the previous request is complete."""

    name: str
    requests: int
    waits: bool = False
    interval_seconds: float = 0
    effect_seconds: float = 0


class Result(NamedTuple):
    """Requests per second, each request's latency in seconds, and the CPU seconds per request."""

    rate: float
    latencies: list[float]
    client_cpu: float
    server_cpu: float


class Observer:
    """The mail provider, and the times at which each request got its effect and its row."""

    def __init__(self) -> None:
        self.effect_seconds = 0.0
        self.requests = 0
        self.mails: list[int] = []
        self._mailed_at: list[Future[float]] = []
        self._stored_at: list[Future[float]] = []

    def new_requests(self, count: int) -> range:
        """Return unused numbers."""
        first = self.requests
        self.requests += count
        self._mailed_at += [Future() for _ in range(count)]
        self._stored_at += [Future() for _ in range(count)]
        return range(first, self.requests)

    def mail(self, number: int) -> None:
        """Perform a request's effect."""
        if self.effect_seconds:
            time.sleep(self.effect_seconds)
        self.mails.append(number)
        self._mailed_at[number].set_result(time.perf_counter())

    def note_row(self, number: int) -> None:
        """Note that a request's row has been committed."""
        self._stored_at[number].set_result(time.perf_counter())

    def wait(self, number: int) -> float:
        """Wait for a request's effect and row, and return the time of the later one."""
        return max(self.wait_for_each(number))

    def wait_for_each(self, number: int) -> tuple[float, float]:
        """Wait for a request's effect and row, and return both times."""
        mailed_at = self._mailed_at[number].result(_WAIT_SECONDS_MAX)
        stored_at = self._stored_at[number].result(_WAIT_SECONDS_MAX)
        return mailed_at, stored_at


def connect(location: str) -> Any:
    """Connect to the read model's database, which is SQLite if `location` is a directory."""
    if location.startswith("postgresql:"):
        import psycopg

        return psycopg.connect(location)
    db = sqlite3.connect(Path(location, "guests.db"), check_same_thread=False)
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("PRAGMA synchronous = FULL")
    return db


def run_round(
    library: str, location: str, cases: Sequence[Case], server_cpu: Callable[[], float], remote_checkout: Path | None
) -> dict[Case, Result]:
    """Start a library's service in an empty location, warm it up, and measure each case.

    With a `remote_checkout`, the commands run in a second process, which imports the journal from there.
    """
    cases = [Case("Warm-up", 4 * THREADS), *cases]
    client_clocks: list[Callable[[], float]] = [time.process_time]

    def client_cpu() -> float:
        return sum(clock() for clock in client_clocks)

    with ExitStack() as stack:
        book, observer = stack.enter_context(serving(library, location))
        if remote_checkout:
            book, remote_cpu = stack.enter_context(remote.commands(remote_checkout, library, location, THREADS))
            client_clocks.append(remote_cpu)
        return {case: _measure(case, book, observer, client_cpu, server_cpu) for case in cases}


@contextmanager
def serving(library: str, location: str) -> Iterator[tuple[Callable[[int], object], Observer]]:
    """Run a library's service and yield its command. Afterwards, check that each request has one effect and one row."""
    with closing(connect(location)) as db:
        db.execute(CREATE_TABLE)
        db.commit()

    observer = Observer()
    module = importlib.import_module(f"benchmarks.latency.requests.with_{library}")
    with module.service(location, observer) as book:
        yield book, observer

    with closing(connect(location)) as db:
        rows = [number for (number,) in db.execute("SELECT number FROM guests")]
    requests = observer.requests
    for kind, numbers in (("effect", observer.mails), ("row", rows)):
        if sorted(numbers) != list(range(requests)):
            raise RuntimeError(
                f"{library} did not produce one {kind} for each of {requests} requests: {sorted(numbers)}"
            )


def _measure(
    case: Case,
    book: Callable[[int], object],
    observer: Observer,
    client_cpu: Callable[[], float],
    server_cpu: Callable[[], float],
) -> Result:
    observer.effect_seconds = case.effect_seconds
    numbers = observer.new_requests(case.requests)
    server_before = server_cpu()
    client_before = client_cpu()
    started = time.perf_counter()

    def send(number: int) -> float:
        """Run a command, and return the time from which its latency counts."""
        due = time.perf_counter()
        if case.interval_seconds:  # A command that is sent late must not hide the stall that delayed it.
            due = started + (number - numbers.start) * case.interval_seconds
            time.sleep(max(due - time.perf_counter(), 0))
        book(number)
        if case.waits:
            observer.wait(number)
        return due

    with ThreadPoolExecutor(1 if case.waits else THREADS) as callers:
        due_times = list(callers.map(send, numbers))
    latencies = [observer.wait(number) - due for number, due in zip(numbers, due_times, strict=True)]
    seconds = max(time.perf_counter() - started, case.requests * case.interval_seconds)

    time.sleep(SETTLE_SECONDS)
    client_seconds = client_cpu() - client_before
    server_seconds = server_cpu() - server_before
    return Result(case.requests / seconds, latencies, client_seconds / case.requests, server_seconds / case.requests)

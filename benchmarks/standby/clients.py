"""The functions that run in the processes of the writers and the worker, with either version's library."""

import itertools
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass

import journal


@dataclass
class Deposited:
    """The event that the writers append."""

    cents: int


@dataclass
class Closed:
    """The event for which the worker waits in vain, so that it reads every event but runs no job."""


_resources = ExitStack()
_journals: dict[str, journal.Journal] = {}


def start_worker(location: str) -> None:
    """Run a worker until `close`."""
    app = _resources.enter_context(closing(journal.App(location, events=Deposited | Closed)))

    @app.reaction(Closed)
    def say_goodbye(_: journal.Committed[Closed]) -> None:
        pass

    _resources.enter_context(app.worker())


def connect(location: str) -> None:
    """Open a journal for `append`, until `close`."""
    _journals[location] = _resources.enter_context(journal.open(location, events=Deposited | Closed))


def append(location: str, threads: int, starts_at: float, ends_at: float) -> int:
    """Append from each thread to a new stream, one event at a time. Return the appends that ended in the period.

    The times are those of `time.monotonic`, which all processes share.
    """
    opened = _journals[location]

    def write(_thread: int) -> int:
        stream = secrets.token_hex(8)
        count = 0
        for sequence in itertools.count():
            opened.append(stream, Deposited(100), op_id=str(sequence), expected=sequence)
            now = time.monotonic()
            if now >= ends_at:
                break
            if now >= starts_at:
                count += 1
        return count

    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(write, range(threads)))


def close() -> None:
    """Stop this process's worker, or close its journal."""
    _resources.close()
    _journals.clear()

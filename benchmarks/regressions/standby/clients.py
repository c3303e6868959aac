"""The functions that run in the processes of the writers and the consumer, with either version's library."""

import itertools
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

import journal


@dataclass
class Deposited:
    """The event that the writers append."""

    cents: int


_resources = ExitStack()
_journals: dict[str, journal.Journal] = {}


def start_consumer(location: str) -> None:
    """Run a consumer until `close`. It reads every event, but has no effects."""
    opened = _resources.enter_context(journal.open(location, events=Deposited, create=True))
    _resources.enter_context(opened.consumer("listener", intents=lambda _: []))


def connect(location: str) -> None:
    """Open a journal for `append`, until `close`."""
    _journals[location] = _resources.enter_context(journal.open(location, events=Deposited))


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
    """Stop this process's consumer, or close its journal."""
    _resources.close()
    _journals.clear()

"""The delays of a unit whose command comes from a separate process. `run_round` runs in the consumer's process."""

import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import NamedTuple

from benchmarks.latency.requests import load, with_journal

_WARM_UP_UNITS = 10


class Delays(NamedTuple):
    """The seconds from when each command was due, until its effect started and until its row was committed."""

    effects: list[float]
    rows: list[float]


def run_round(checkout: Path, location: str, case: load.Case) -> Delays:
    """Start the service in an empty location, and let another process of the same checkout send the commands."""
    with (
        load.serving("journal", location) as (_, observer),
        ProcessPoolExecutor(1, get_context("spawn"), load.prepare_process, (checkout,)) as caller,
    ):
        numbers = observer.new_units(_WARM_UP_UNITS + case.units)
        due_times = caller.submit(_send, location, numbers, case.interval_seconds).result()
        times = [observer.wait_for_each(number) for number in numbers]
        time.sleep(load.SETTLE_SECONDS)

    delays = Delays([], [])
    for number in numbers[_WARM_UP_UNITS:]:
        mailed_at, stored_at = times[number]
        delays.effects.append(mailed_at - due_times[number])
        delays.rows.append(stored_at - due_times[number])
    return delays


def _send(location: str, numbers: range, interval_seconds: float) -> dict[int, float]:
    """Run the commands at a fixed rate, and return when each was due. All processes share the clock."""
    due_times = {}
    with with_journal.caller(location) as book:
        due = time.perf_counter()
        for number in numbers:
            if number <= _WARM_UP_UNITS:  # A slow first command must not make the measured ones late.
                due = max(due, time.perf_counter())
            time.sleep(max(due - time.perf_counter(), 0))
            book(number)
            due_times[number] = due
            due += interval_seconds
        time.sleep(load.SETTLE_SECONDS)  # Closing the journal would compete with the last unit.
    return due_times

"""The latencies of a request whose command comes from another process. `run_round` runs in the consumer's process."""

import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.latency.requests import load, with_journal
from benchmarks.support import versions

_WARM_UP_REQUESTS = 10


class Latencies(NamedTuple):
    """The seconds from when each command was due, until its effect started and until its row was committed."""

    effects: list[float]
    rows: list[float]


def run_round(checkout: Path, location: str, case: load.Case) -> Latencies:
    """Start the service in an empty location, and let another process of the same checkout send the commands."""
    with (
        load.serving("journal", location) as (_, observer),
        versions.new_process(checkout) as caller,
    ):
        numbers = observer.new_requests(_WARM_UP_REQUESTS + case.requests)
        due_times = caller.submit(_send, location, numbers, case.interval_seconds).result()
        times = [observer.wait_for_each(number) for number in numbers]
        time.sleep(load.SETTLE_SECONDS)

    latencies = Latencies([], [])
    for number in numbers[_WARM_UP_REQUESTS:]:
        mailed_at, stored_at = times[number]
        latencies.effects.append(mailed_at - due_times[number])
        latencies.rows.append(stored_at - due_times[number])
    return latencies


def _send(location: str, numbers: range, interval_seconds: float) -> dict[int, float]:
    """Run the commands at a fixed rate, and return when each was due. All processes share the clock."""
    due_times = {}
    with with_journal.caller(location) as book:
        due = time.perf_counter()
        for number in numbers:
            if number <= _WARM_UP_REQUESTS:  # A slow first command must not make the measured ones late.
                due = max(due, time.perf_counter())
            time.sleep(max(due - time.perf_counter(), 0))
            book(number)
            due_times[number] = due
            due += interval_seconds
        time.sleep(load.SETTLE_SECONDS)  # Closing the journal would compete with the last request.
    return due_times

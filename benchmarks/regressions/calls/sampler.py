"""A process that takes short samples of CPU time for `part.py`.

It also runs the baseline's library, so it uses only the API that both versions have, and no other benchmark.
Each workload yields the CPU seconds for one call or event, over a sample of about 20 ms.
"""

import itertools
import json
import logging
import os
import sys
import time
from collections.abc import Callable, Generator, Iterable
from contextlib import closing
from dataclasses import dataclass, field
from decimal import Decimal
from functools import partial, reduce
from typing import Any

import msgspec

import journal

Samples = Generator[float, None, None]
Workloads = dict[str, Callable[[str], Samples]]
"""The function of each row."""
EVENT = {"type": "deposited", "cents": 100, "reference": "payment-100"}
COUNT = journal.Reducer(initial=int, apply=lambda count, _: count + 1, type=int)
CALLS = 20
REBUILD_EVENTS = 400


def _cpu_seconds(call: Callable[[Any], object], arguments: Iterable[object], expected: object) -> float:
    """Return the mean CPU time of a call with each argument."""
    started = time.process_time()
    results = [call(argument) for argument in arguments]
    seconds = time.process_time() - started
    if any(result != expected for result in results):
        raise RuntimeError(f"the calls returned {results} instead of {expected}")
    return seconds / len(results)


def _events(count: int) -> list[tuple[str, Any]]:
    return [(str(number), EVENT) for number in range(count)]


def _append(location: str) -> Samples:
    def append(sequence: int) -> int:
        return j.append("stream", EVENT, op_id=str(sequence), expected=sequence).sequence - sequence

    with journal.open(location, create=True) as j:
        for start in itertools.count(step=CALLS):
            yield _cpu_seconds(append, range(start, start + CALLS), 1)


def _state(j: journal.Journal, stream: str) -> Any:
    return j.load(stream).state


def _load_cached(location: str) -> Samples:
    with journal.open(location, state=COUNT, create=True) as j:
        j.append_all("stream", _events(10))
        while True:
            yield _cpu_seconds(partial(_state, j), ["stream"] * 100, 10)


def _load_uncached(location: str) -> Samples:
    streams = [f"stream-{number}" for number in range(10 * CALLS)]
    with journal.open(location, create=True) as j:
        j.append_across((stream, op_id, event) for stream in streams for op_id, event in _events(10))
    while True:
        with journal.open(location, state=COUNT) as j:
            j.load("empty")  # Connect before the time starts.
            for start in range(0, len(streams), CALLS):
                yield _cpu_seconds(partial(_state, j), streams[start : start + CALLS], 10)


class _Account(msgspec.Struct):
    balance: Decimal = Decimal(0)
    reference: str = ""


@dataclass
class _Seen:
    numbers: set[int] = field(default_factory=set)


def _deposit(account: _Account, event: Any) -> _Account:
    return _Account(account.balance + event["cents"], event["reference"])


def _see(seen: _Seen, event: Any) -> _Seen:
    seen.numbers.add(event["cents"] % 50)
    return seen


def _rebuild(initial: Any, apply: Any, state_type: Any, location: str) -> Samples:
    """Load a stream that has no snapshot, each time with a new handle."""
    events = [EVENT | {"cents": number, "reference": f"payment-{number}"} for number in range(REBUILD_EVENTS)]
    with journal.open(location, create=True) as j:
        j.append_all("stream", [(str(number), event) for number, event in enumerate(events)])
        j.append_all("warm-up", _events(10))
    expected = reduce(apply, events, initial())
    while True:
        with journal.open(location, state=journal.Reducer(initial, apply, state_type)) as j:
            j.load("warm-up")
            yield _cpu_seconds(partial(_state, j), ["stream"], expected) / REBUILD_EVENTS


def _read(location: str) -> Samples:
    with journal.open(location, create=True) as j:
        j.append_all("stream", _events(50))
        while True:
            yield _cpu_seconds(lambda stream: len(list(j.read(stream))), ["stream"] * CALLS, 50)


def _recover(location: str) -> Samples:
    sent = []

    def send() -> str:
        sent.append(1)
        return "receipt"

    def intents(committed: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(committed.effect_key("send"), run=send, reconcile=lambda: None)]

    def recover(cursor: int) -> int:
        sent.clear()
        j.recover(cursor, intents=intents)
        return len(sent)

    with journal.open(location, create=True) as j:
        for number in itertools.count():
            head = j.head()
            j.append_all(f"stream-{number}", _events(CALLS))
            yield _cpu_seconds(recover, [head], CALLS) / CALLS


CALLS_COMPARED: Workloads = {
    "`append`": _append,
    "`load`, cached": _load_cached,
    "`load` of 10 events, not cached": _load_uncached,
    "`read` of 50 events": _read,
    "`recover`, for each new effect": _recover,
}
STATES_COMPARED: Workloads = {
    f"`load` of a list that grows to {REBUILD_EVENTS} items, for each event": (
        partial(_rebuild, list, lambda items, event: [*items, event], list[Any])
    ),
    "The same for a counter": partial(_rebuild, int, COUNT.apply, int),
    "The same for a struct with a `Decimal`": partial(_rebuild, _Account, _deposit, _Account),
    "The same for a dataclass with a set": partial(_rebuild, _Seen, _see, _Seen),
}
"""A state with a set is still compared after each event."""


def main() -> None:
    """Read a workload and a location, print a sample for each line `sample`, and start over after any other line."""
    logging.getLogger("journal").setLevel(logging.ERROR)  # Each new journal would log `journal_created`.
    if sys.platform == "linux":  # The cores of a virtual machine can differ in speed.
        os.sched_setaffinity(0, [max(os.sched_getaffinity(0))])
    print(journal.__file__, flush=True)
    for line in sys.stdin:
        label, location = json.loads(line)
        workload = (CALLS_COMPARED | STATES_COMPARED)[label]
        with closing(workload(location)) as samples:
            while input() == "sample":
                print(next(samples), flush=True)
        print("closed", flush=True)


if __name__ == "__main__":
    main()

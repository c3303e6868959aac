"""The time from a write until a follower, a consumer or a read model in another process has its event."""

import itertools
import multiprocessing
import random
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from multiprocessing.connection import Connection
from typing import Any, Literal

from benchmarks.support.stores import COUNT
from benchmarks.support.systems import open_store
from benchmarks.support.workloads import SMALL_EVENTS, TIMEOUT_SECONDS, Round, check, take

Role = Literal["follower", "consumer", "read model"]


@contextmanager
def watched(system: str, location: str, role: Role, pause_seconds: float) -> Iterator[Round]:
    """Provide a function that stores an event and returns the milliseconds until another process has it."""
    context, sequences = multiprocessing.get_context("spawn"), itertools.count()
    receiver, sender = context.Pipe(duplex=False)

    def latency_ms() -> float:
        time.sleep(random.uniform(0, 2 * pause_seconds))  # Do not fall into step with the other process's polling.
        sequence = next(sequences)
        events = take(SMALL_EVENTS, 1, sequence)
        started = time.monotonic()
        if role == "follower":
            store.append("stream", events, sequence)
        else:
            store.execute("stream", events[0])
        if not receiver.poll(TIMEOUT_SECONDS):
            raise TimeoutError(f"the {role} of {system} received no event")
        arrived, event = receiver.recv()
        check(store, [event], events)
        return float(arrived - started) * 1000

    with receiver, sender, closing(open_store(system, location)) as store:
        if role != "follower":
            store.use_reducer(COUNT)
        process = context.Process(target=_report_arrivals, args=(system, location, role, sender))
        process.start()
        try:
            latency_ms()  # The first event also waits for the process to start.
            yield latency_ms
        finally:
            process.kill()
            process.join()


def _report_arrivals(system: str, location: str, role: Role, sender: Connection) -> None:
    def report(event: Any) -> None:
        sender.send((time.monotonic(), event))

    store = open_store(system, location)
    if role == "follower":
        for event in store.follow():
            report(event)
    elif role == "consumer":
        store.consume(report)
    else:
        store.use_read_model(report)
        store.serve()

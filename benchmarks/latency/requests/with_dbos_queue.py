"""The same DBOS workflow, which a client enqueues and a worker in another process runs.

The worker polls every millisecond instead of every second, which buys latency with CPU time. The queue has no
concurrency limit, because a free slot would stay empty until the next poll.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from dbos import DBOS, DBOSClient

from benchmarks.latency.requests import load, with_dbos

POLLING_SECONDS = 0.001
"""A client doesn't wake the worker, so the default of one second would be almost all of the latency."""
_QUEUE = "bookings"


@contextmanager
def caller(location: str) -> Iterator[Callable[[int], object]]:
    """Provide the command, which returns once the workflow is in the queue."""
    client = DBOSClient(system_database_url=location, system_database_pool_size=load.THREADS)

    def book(number: int) -> None:
        client.enqueue({"queue_name": _QUEUE, "workflow_name": "booking", "workflow_id": f"seat-{number}"}, number)

    try:
        yield book
    finally:
        client.destroy()


@contextmanager
def service(location: str, observer: load.Observer) -> Iterator[Callable[[int], object]]:
    """Run the worker, and provide the command."""
    with with_dbos.service(location, observer):
        # With a limit on concurrency, a free slot would stay empty until the next poll.
        DBOS.register_queue(_QUEUE, polling_interval_sec=POLLING_SECONDS)
        with caller(location) as book:
            yield book

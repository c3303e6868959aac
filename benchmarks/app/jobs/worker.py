"""A worker process of one job system, which `benchmarks.app.jobs.fleet` drives through its standard input.

It imports nothing else from `benchmarks`, and only names that the baseline has too, so that it can run that version.
To add a system, write a class with the methods of `Journal`, and list it in `SYSTEMS`.
"""

import asyncio
import contextlib
import json
import logging
import mmap
import os
import struct
import sys
import threading
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

COUNTER = struct.Struct("q")
"""Each worker counts its finished jobs in a shared file, so that waiting for them costs the database nothing."""
LIMIT = 1_000
"""A concurrency limit that is never reached."""
FULL_LIMIT = 8
CALL_SECONDS = 0.05
"""The job "full limit" makes two calls of this duration, of which the provider allows `FULL_LIMIT` at once."""
WAIT_SECONDS = 0.1
"""Long enough to suspend a job, and too short to limit a system in which a sleeping job keeps its slot."""
POLL_SECONDS = 0.01
_ARRIVAL_SECONDS_MAX = 20


class Progress:
    """Holds back the measured jobs until all workers are ready, and counts the finished jobs.

    A job's argument is its number. Jobs with a negative number warm up the connections; they are not held back and do
    not sleep.
    """

    def __init__(self, counters: mmap.mmap, offset: int) -> None:
        self._counters, self._offset = counters, offset
        self._finished = 0
        self.calls: list[tuple[float, float]] = []
        self._lock = threading.Lock()
        self.arrived, self.released = threading.Event(), threading.Event()
        COUNTER.pack_into(counters, offset, 0)

    def begin(self, order: int) -> None:
        """Block a measured job until the measurement starts."""
        if order >= 0 and not self.released.is_set():
            self.arrived.set()
            self.released.wait()

    def call_provider(self, order: int) -> str:
        """Make a slow call, and note its start and end on a clock that all processes share."""
        started = time.monotonic()
        time.sleep(CALL_SECONDS)
        self.calls.append((started, time.monotonic()))
        return _send(order)

    def finish(self) -> None:
        """Count a job."""
        with self._lock:
            self._finished += 1
            COUNTER.pack_into(self._counters, self._offset, self._finished)


class Journal:
    """This library. It runs every kind of job."""

    def __init__(self, location: str, job: str, concurrency: int, progress: Progress) -> None:
        from journal import App

        self._app = app = App(location, concurrency=concurrency)
        self._plain_jobs: list[Any] = []
        calls: list[Any] = []
        match job:
            case "steps":
                calls = [app.step(name=name)(_send) for name in ("charge", "ship", "mail")]
            case "effects":
                calls = [app.effect(name=name)(_send) for name in ("charge", "ship", "mail")]
            case "full limit":
                limit = app.limit("provider", concurrency=FULL_LIMIT)
                calls = [app.effect(name=name, limit=limit)(progress.call_provider) for name in ("charge", "ship")]
                self._plain: Any = app.handler(name="plain")(lambda submitted: time.monotonic() - submitted)
            case "realistic":
                limit = app.limit("provider", concurrency=LIMIT)
                charge, ship = (app.effect(name=name, limit=limit)(_send) for name in ("charge", "ship"))

                def wait(order: int) -> None:
                    if order >= 0:
                        app.sleep("delay", WAIT_SECONDS)

                calls = [app.step(name="price")(_send), charge, wait, ship]

        def work(order: int) -> None:
            progress.begin(order)
            for call in calls:
                call(order)
            progress.finish()

        async def work_async(order: int) -> None:
            work(order)

        self._work = app.handler(name="work")(work_async if job == "async no-op" else work)
        app.journal.head()

    def submit(self, orders: range) -> None:
        """Create the tables if necessary, and queue jobs."""
        self._work.submit_all((str(order), order) for order in orders)

    def submit_singly(self, orders: range, threads: int) -> None:
        """Call `submit` once for each job."""
        with ThreadPoolExecutor(threads) as pool:
            list(pool.map(lambda order: self._work.submit(order, id=str(order)), orders))

    def submit_plain(self) -> None:
        """Queue a job that needs no limit."""
        self._plain_jobs.append(self._plain.submit(time.monotonic(), id=str(len(self._plain_jobs))))

    def plain_delays(self) -> list[float]:
        """Return the seconds from each `submit_plain` to the start of its job."""
        return [job.result(timeout=_ARRIVAL_SECONDS_MAX) for job in self._plain_jobs]

    def working(self) -> contextlib.AbstractContextManager[Any]:
        """Run a worker for the duration of a `with` block."""
        return self._app.worker()

    def close(self) -> None:
        """Disconnect."""
        self._app.close()


def _send(order: int) -> str:
    return f"message-{order}"


class _AsyncSystem:
    """Runs a system's coroutines on an event loop in another thread."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._stack = contextlib.AsyncExitStack()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def _wait(self, coroutine: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        manager = self._working()
        self._wait(manager.__aenter__())
        yield
        self._wait(manager.__aexit__(None, None, None))

    def _working(self) -> contextlib.AbstractAsyncContextManager[None]:
        raise NotImplementedError

    def close(self) -> None:
        self._wait(self._stack.aclose())
        self._loop.call_soon_threadsafe(self._loop.stop)


class PgQueuer(_AsyncSystem):
    """PgQueuer on asyncpg, with its default batch size and no limit on concurrency."""

    def __init__(self, location: str, _job: str, _concurrency: int, progress: Progress) -> None:
        super().__init__()
        self._progress = progress
        self._queries = self._wait(self._connect(location))

    async def _connect(self, location: str) -> Any:
        import asyncpg
        import pgqueuer

        connection = await asyncpg.connect(location)
        self._stack.push_async_callback(connection.close)
        return pgqueuer.Queries(pgqueuer.AsyncpgDriver(connection))

    def submit(self, orders: range) -> None:
        """Create the tables, and queue jobs."""
        self._wait(self._queries.install())
        self._wait(
            self._queries.enqueue(["work"] * len(orders), [b"%d" % order for order in orders], [0] * len(orders))
        )

    @contextlib.asynccontextmanager
    async def _working(self) -> AsyncIterator[None]:
        import pgqueuer

        manager = pgqueuer.QueueManager(self._queries)

        async def work(job: Any) -> None:
            self._progress.begin(int(job.payload))
            self._progress.finish()

        manager.entrypoint("work")(work)
        task = asyncio.create_task(manager.run())
        yield
        manager.shutdown.set()
        await task


class Procrastinate(_AsyncSystem):
    """Procrastinate on psycopg."""

    def __init__(self, location: str, _job: str, concurrency: int, progress: Progress) -> None:
        import procrastinate

        super().__init__()
        self._app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=location))
        self._concurrency = concurrency

        async def work(order: int) -> None:
            progress.begin(order)
            progress.finish()

        self._work = self._app.task(name="work")(work)
        self._wait(self._stack.enter_async_context(self._app.open_async()))

    def submit(self, orders: range) -> None:
        """Create the tables, and queue jobs."""
        self._wait(self._app.schema_manager.apply_schema_async())
        self._wait(self._work.batch_defer_async(*({"order": order} for order in orders)))

    @contextlib.asynccontextmanager
    async def _working(self) -> AsyncIterator[None]:
        task = asyncio.create_task(
            self._app.run_worker_async(concurrency=self._concurrency, install_signal_handlers=False)
        )
        yield
        task.cancel()
        await asyncio.wait([task])


class Dbos:
    """DBOS, with each job as a workflow in a queue, and a connection for each slot.

    DBOS limits a queue's workflows, not single calls. A child workflow for each call would be the exact equivalent, but
    costs much more. So the limit is on the job's queue, and the effects are steps, which record no intent.
    """

    def __init__(self, location: str, job: str, concurrency: int, progress: Progress) -> None:
        from dbos import DBOS

        self._location, self._concurrency = location, concurrency
        self._limit = FULL_LIMIT if job == "full limit" else LIMIT
        send = progress.call_provider if job == "full limit" else _send
        price, charge, ship = (DBOS.step(name=name)(lambda order: send(order)) for name in ("price", "charge", "ship"))  # noqa: PLW0108 - DBOS marks each function

        def wait(order: int) -> None:
            if order >= 0:
                DBOS.sleep(WAIT_SECONDS)

        calls: list[Any] = [charge, ship] if job == "full limit" else [price, charge, wait, ship]

        def work(order: int) -> None:
            progress.begin(order)
            for call in calls:
                call(order)
            progress.finish()

        DBOS.workflow(name="work")(work)

    def submit(self, orders: range) -> None:
        """Create the tables, and queue jobs."""
        from dbos import DBOSClient, run_dbos_database_migrations

        run_dbos_database_migrations(self._location)
        client = DBOSClient(system_database_url=self._location)
        for order in orders:
            client.enqueue({"queue_name": "orders", "workflow_name": "work", "app_version": "1"}, order)
        client.destroy()

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        """Run a worker for the duration of a `with` block."""
        from dbos import DBOS

        config: Any = {
            "name": "benchmark",
            "system_database_url": self._location,
            "sys_db_pool_size": self._concurrency + 4,
            "log_level": "ERROR",
            "application_version": "1",
            "executor_id": str(os.getpid()),
        }
        DBOS(config=config)
        DBOS.launch()
        DBOS.register_queue(
            "orders",
            concurrency=self._limit,
            worker_concurrency=min(self._concurrency, self._limit),
            polling_interval_sec=POLL_SECONDS,
        )
        yield

    def close(self) -> None:
        """Disconnect."""
        from dbos import DBOS

        DBOS.destroy(destroy_registry=True, workflow_completion_timeout_sec=5)


class Absurd:
    """Absurd, with tasks of three steps.

    The threads of one client take turns on its only connection, so each slot gets a client of its own.
    """

    def __init__(self, location: str, _job: str, concurrency: int, progress: Progress) -> None:
        self._location, self._concurrency, self._progress = location, concurrency, progress

    def _work(self, order: int, context: Any) -> None:
        self._progress.begin(order)
        for name in ("charge", "ship", "mail"):
            context.step(name, partial(_send, order))
        self._progress.finish()

    def submit(self, orders: range) -> None:
        """Create the tables, and queue jobs."""
        import absurd_sdk
        import absurdctl
        import psycopg

        with psycopg.connect(self._location) as connection:
            connection.execute(absurdctl.BUNDLED_SCHEMA_SQL)
            client = absurd_sdk.Absurd(connection)
            client.create_queue()
            client.register_task("work")(self._work)
            for order in orders:
                client.spawn("work", order)

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        """Run a worker for the duration of a `with` block."""
        import absurd_sdk

        with contextlib.ExitStack() as stack:
            clients = [absurd_sdk.Absurd(self._location) for _ in range(self._concurrency)]
            for client in clients:
                stack.callback(client.close)
                client.register_task("work")(self._work)
            pool = stack.enter_context(ThreadPoolExecutor(self._concurrency))
            workers = [pool.submit(client.start_worker, poll_interval=POLL_SECONDS) for client in clients]
            yield
            for client in clients:
                client.stop_worker()
            for worker in workers:
                worker.result()

    def close(self) -> None:
        """Do nothing, because `working` disconnects."""


SYSTEMS: dict[str, Any] = {
    "journal": Journal,
    "pgqueuer": PgQueuer,
    "procrastinate": Procrastinate,
    "dbos": Dbos,
    "absurd-sdk": Absurd,
}


class Process:
    """The commands of the process."""

    def __init__(self, counters: mmap.mmap, number: int) -> None:
        self._counters, self._offset = counters, number * COUNTER.size
        self._stack = contextlib.ExitStack()

    def open(self, system: str, location: str, job: str, concurrency: int) -> None:
        """Connect to a location."""
        self._progress = Progress(self._counters, self._offset)
        self._system = SYSTEMS[system](location, job, concurrency, self._progress)

    def submit(self, first: int, end: int) -> None:
        """Queue jobs in the fastest way."""
        self._system.submit(range(first, end))

    def submit_singly(self, count: int, threads: int) -> None:
        """Queue jobs with one call each."""
        self._system.submit_singly(range(count), threads)

    def submit_plain(self) -> None:
        """Queue a job that needs no limit."""
        self._system.submit_plain()

    def plain_delays(self) -> list[float]:
        """Return the seconds for which each of those jobs waited."""
        return list(self._system.plain_delays())

    def calls(self) -> list[tuple[float, float]]:
        """Return the start and end of each call to the provider."""
        return self._progress.calls

    def start(self) -> None:
        """Start the worker."""
        self._stack.enter_context(self._system.working())

    def warm_up(self) -> None:
        """Wait for the first measured job, unless the other workers have taken all of them."""
        self._progress.arrived.wait(_ARRIVAL_SECONDS_MAX)

    def release(self) -> None:
        """Let the measured jobs run."""
        self._cpu = time.process_time()
        self._progress.released.set()

    def cpu(self) -> float:
        """Return the CPU time since `release`."""
        return time.process_time() - self._cpu

    def close(self) -> None:
        """Stop the worker and disconnect."""
        self._stack.close()
        self._system.close()


def main() -> None:
    """Answer each line of input, which is a command and its arguments as JSON."""
    logging.disable(logging.WARNING)
    replies, sys.stdout = sys.stdout, sys.stderr
    with Path(sys.argv[1]).open("r+b") as file, mmap.mmap(file.fileno(), 0) as counters:
        process = Process(counters, int(sys.argv[2]))
        for line in sys.stdin:
            command, *arguments = json.loads(line)
            print(json.dumps(getattr(process, command)(*arguments)), file=replies, flush=True)


if __name__ == "__main__":
    main()

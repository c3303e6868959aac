"""A worker process of one job system, which `benchmarks.fleet` drives through its standard input.

It imports nothing else from `benchmarks`, and only names that version 0.2 has, so that it can also run that version.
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
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

from msgspec.structs import replace

COUNTER = struct.Struct("q")
"""Each worker counts its finished jobs in a shared file, so that waiting for them costs the database nothing."""


class Journal:
    """This library. `job` is "no-op", "async no-op", "steps" or "effects"; the last two make three calls."""

    def __init__(self, location: str, job: str, concurrency: int, finish: Callable[[], None]) -> None:
        from journal import App

        self._app = app = App(location, concurrency=concurrency)
        declare: Any = {"steps": app.step, "effects": app.effect}.get(job)
        calls = [declare(name=name)(_send) for name in ("charge", "ship", "mail")] if declare else []

        def work(order: int) -> None:
            for call in calls:
                call(order)
            finish()

        async def work_async(_order: int) -> None:
            finish()

        app.handler("orders", name="work")(work_async if job == "async no-op" else work)
        app.journal.head()

    def submit(self, count: int) -> None:
        """Create the tables if necessary, and queue jobs."""
        self._app.journal.append_all("orders", [(str(number), number) for number in range(count)])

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

    def __init__(self, location: str, _job: str, _concurrency: int, finish: Callable[[], None]) -> None:
        super().__init__()
        self._finish = finish
        self._queries = self._wait(self._connect(location))

    async def _connect(self, location: str) -> Any:
        import asyncpg
        import pgqueuer

        connection = await asyncpg.connect(location)
        self._stack.push_async_callback(connection.close)
        return pgqueuer.Queries(pgqueuer.AsyncpgDriver(connection))

    def submit(self, count: int) -> None:
        """Create the tables, and queue jobs."""
        self._wait(self._queries.install())
        self._wait(self._queries.enqueue(["work"] * count, [b"%d" % number for number in range(count)], [0] * count))

    @contextlib.asynccontextmanager
    async def _working(self) -> AsyncIterator[None]:
        import pgqueuer

        manager = pgqueuer.QueueManager(self._queries)

        async def work(_job: Any) -> None:
            self._finish()

        manager.entrypoint("work")(work)
        task = asyncio.create_task(manager.run())
        yield
        manager.shutdown.set()
        await task


class Procrastinate(_AsyncSystem):
    """Procrastinate on psycopg."""

    def __init__(self, location: str, _job: str, concurrency: int, finish: Callable[[], None]) -> None:
        import procrastinate

        super().__init__()
        self._app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=location))
        self._concurrency = concurrency

        async def work(order: int) -> None:  # noqa: ARG001 - passed by name
            finish()

        self._work = self._app.task(name="work")(work)
        self._wait(self._stack.enter_async_context(self._app.open_async()))

    def submit(self, count: int) -> None:
        """Create the tables, and queue jobs."""
        self._wait(self._app.schema_manager.apply_schema_async())
        self._wait(self._work.batch_defer_async(*({"order": number} for number in range(count))))

    @contextlib.asynccontextmanager
    async def _working(self) -> AsyncIterator[None]:
        task = asyncio.create_task(
            self._app.run_worker_async(concurrency=self._concurrency, install_signal_handlers=False)
        )
        yield
        task.cancel()
        await asyncio.wait([task])


class Dbos:
    """DBOS, with workflows of three steps in a queue that it polls every 10 ms."""

    def __init__(self, location: str, _job: str, concurrency: int, finish: Callable[[], None]) -> None:
        from dbos import DBOS

        self._location, self._concurrency = location, concurrency
        step = DBOS.step(name="send")(_send)

        def work(order: int) -> None:
            for _ in range(3):
                step(order)
            finish()

        DBOS.workflow(name="work")(work)

    def submit(self, count: int) -> None:
        """Create the tables, and queue jobs."""
        from dbos import DBOSClient, run_dbos_database_migrations

        run_dbos_database_migrations(self._location)
        client = DBOSClient(system_database_url=self._location)
        for number in range(count):
            client.enqueue({"queue_name": "orders", "workflow_name": "work", "app_version": "1"}, number)
        client.destroy()

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        """Run a worker for the duration of a `with` block."""
        from dbos import DBOS

        config: Any = {"name": "benchmark", "system_database_url": self._location, "log_level": "ERROR"}
        DBOS(config=config | {"application_version": "1", "executor_id": str(os.getpid())})
        DBOS.launch()
        DBOS.register_queue("orders", worker_concurrency=self._concurrency, polling_interval_sec=0.01)
        yield

    def close(self) -> None:
        """Disconnect."""
        from dbos import DBOS

        DBOS.destroy(destroy_registry=True)


SYSTEMS: dict[str, Any] = {"journal": Journal, "pgqueuer": PgQueuer, "procrastinate": Procrastinate, "dbos": Dbos}


class Process:
    """The commands of the process."""

    def __init__(self, counters: mmap.mmap, number: int) -> None:
        self._counters, self._offset = counters, number * COUNTER.size
        self._finished = 0
        self._lock = threading.Lock()
        self._stack = contextlib.ExitStack()

    def _finish(self) -> None:
        with self._lock:
            self._finished += 1
            COUNTER.pack_into(self._counters, self._offset, self._finished)

    def open(self, system: str, location: str, job: str, concurrency: int) -> None:
        """Connect to a location."""
        self._finished = 0
        COUNTER.pack_into(self._counters, self._offset, 0)
        self._system = SYSTEMS[system](location, job, concurrency, self._finish)

    def submit(self, count: int) -> None:
        """Queue jobs."""
        self._system.submit(count)

    def start(self) -> None:
        """Start the worker."""
        self._cpu = time.process_time()
        self._stack.enter_context(self._system.working())

    def cpu(self) -> float:
        """Return the CPU time since the worker was started."""
        return time.process_time() - self._cpu

    def commit_jobs(self, location: str, commits: int) -> None:
        """Make commits of 64 writes, which alternately claim and complete jobs."""
        import journal
        from journal._format.records import JobRecord
        from journal._store import Pending, Write, index_keys

        with journal.open(location) as j:
            store: Any = j._store  # noqa: SLF001 - the API cannot choose the size of a batch
            for first in range(0, 32 * commits, 64):
                jobs = [
                    JobRecord("work", "s", 1, str(n), n, 1, 1, status="running", place="claimed", owner=1)
                    for n in range(first, first + 64)
                ]
                claims: Any = [Pending(Write({index_keys(job)[0]: 0}, [job])) for job in jobs]
                store.commit(claims.copy, time.monotonic() + 60)
                endings = []
                for job, claim in zip(jobs, claims, strict=True):
                    keys, position = index_keys(job), claim.result.position
                    ended = replace(job, status="completed", owner=0, result=b"null", previous=position)
                    endings.append(Pending(Write({keys[0]: position}, [ended], [(key, None) for key in keys])))
                store.commit(endings.copy, time.monotonic() + 60)

    def replay(self, location: str, calls: int) -> float:
        """Return the CPU time that it takes to replay one recorded effect."""
        from journal import App

        app, executions = App(location, concurrency=1), 20
        send: Any = app.effect(name="send")(_send)

        @app.handler("campaigns")
        def campaign(_: int) -> None:
            for number in range(calls):
                send(number)
            for number in range(executions):
                app.wait_for(str(number))

        with contextlib.closing(app):
            job = campaign.submit(1, id="1")
            app.recover()
            started = time.process_time()
            for number in range(executions):
                job.deliver(str(number))
                app.recover()
            return (time.process_time() - started) / executions / calls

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

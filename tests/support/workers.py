"""Runs a service from docs/examples in worker processes that a test can kill."""

import contextlib
import importlib
import multiprocessing
import os
import queue
import socket
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from multiprocessing.process import BaseProcess
from types import ModuleType
from typing import Any, NamedTuple, Self
from unittest import mock

import fastapi  # noqa: F401 - preloaded for the workers
import httpx
import psutil
import sqlalchemy.ext.asyncio  # noqa: F401 - preloaded for the workers
import uvicorn
from stripe import Charge  # noqa: F401 - preloaded for the workers

import journal

EVENTS = ("charge-received", "mail-started", "mail-stored")
TIMEOUT_SECONDS = 120
GRACE_SECONDS = 2

Override = Callable[[ModuleType], contextlib.AbstractContextManager[object]]


class Kill(NamedTuple):
    """Kills the next worker that causes one of `EVENTS`, before it gets a response.

    The first `skip` such events are ignored.
    """

    event: str
    skip: int = 0


class SharedClock:
    """A clock that a test advances for all processes. If it `is_running`, it follows real time as well."""

    def __init__(self, now: int, *, is_running: bool) -> None:
        self._is_running = is_running
        self._offset = multiprocessing.get_context("forkserver").RawValue("q", now - self._base())

    def __call__(self) -> int:
        return int(self._base() + self._offset.value)

    def advance(self, duration: timedelta) -> None:
        self._offset.value += int(duration.total_seconds() * 1e9)

    def _base(self) -> int:
        return time.monotonic_ns() if self._is_running else 0


class Workers(contextlib.ExitStack):
    """The providers, and workers that share a listening socket and a clock. A subclass sets `providers`.

    Attributes:
        environment: The environment variables with which the workers import the service.
        events: How often the providers saw each event and description.
        planned: The kills to make, one after another. `replace_killed` starts new workers.
    """

    providers: Any

    def __init__(self, module: str, location: str | os.PathLike[str], workers: int, clock: SharedClock) -> None:
        super().__init__()
        self.clock = clock
        self.environment: dict[str, str] = {}
        self.events: Counter[tuple[str, str]] = Counter()
        self.workers: list[BaseProcess] = []
        self.kills = 0
        self._module, self._location, self._worker_count = module, location, workers
        self._context = multiprocessing.get_context("forkserver")
        self._context.set_forkserver_preload(["pytest", __name__, type(self).__module__])
        self.planned: deque[Kill] = deque()
        self._victims: set[BaseProcess] = set()
        self._victims_lock = threading.Lock()
        self._killed: queue.SimpleQueue[BaseProcess] = queue.SimpleQueue()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            self.environment |= stack.enter_context(self.providers.running())
            self._socket = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            self._client = stack.enter_context(httpx.Client(headers={"Connection": "close"}, timeout=TIMEOUT_SECONDS))
            stack.callback(self.stop)
            self.start(self._location)
            self.push(stack.pop_all())
        return self

    def start(self, location: str | os.PathLike[str]) -> None:
        self.environment["JOURNAL_URL"] = os.fspath(location)
        for _ in range(self._worker_count):
            self._start_worker()

    def stop(self) -> None:
        """Kill the workers. The providers keep running."""
        while self.workers:
            self._remove(self.workers[0])

    def post(self, path: str, **options: Any) -> None:
        self.fetch("POST", path, **options).raise_for_status()

    def fetch(self, method: str, path: str, **options: Any) -> httpx.Response:
        """Send a request to the service. Resend it if its worker is killed."""
        url = f"http://127.0.0.1:{self._socket.getsockname()[1]}{path}"
        while True:
            with contextlib.suppress(httpx.NetworkError, httpx.RemoteProtocolError):
                return self._client.request(method, url, **options)

    def kill(self, worker: BaseProcess) -> None:
        """Send SIGKILL to a worker and start its replacement."""
        self._remove(worker)
        assert worker.exitcode == -9
        self.kills += 1
        self._start_worker()

    @contextlib.contextmanager
    def kill_at(self, event: str) -> Iterator[None]:
        """Kill the next worker that causes one of `EVENTS`, before it gets a response. Replace it after the block."""
        kills = self.kills
        self.planned.append(Kill(event))
        yield
        if self.kills == kills:
            self.kill(self._killed.get(timeout=TIMEOUT_SECONDS))

    def replace_killed(self) -> None:
        """Start a worker in place of each that a planned kill has ended."""
        while not self._killed.empty():
            self.kill(self._killed.get())

    def _override(self) -> Override:
        """Return the function that gives a worker's journal the test's options."""
        return partial(_override_open, self.clock)

    def _remove(self, worker: BaseProcess) -> None:
        self.workers.remove(worker)
        worker.kill()
        worker.join()

    def _start_worker(self) -> None:
        reader, writer = self._context.Pipe(duplex=False)
        with reader:
            with writer:
                arguments = (self._module, self.environment, self._socket, self._override(), writer)
                worker = self._context.Process(target=_serve, args=arguments)
                worker.start()
            self.workers.append(worker)
            try:
                reader.recv()
            except EOFError:
                # A consumer starts before its server is ready, so a planned kill can already have hit this worker.
                if worker not in self._victims:
                    raise

    def _on_event(self, event: str, description: str, port: int) -> bool:
        """Make the next planned kill if it is due, and return whether it was."""
        self.events[event, description] += 1
        if not self.planned:
            return False
        kill = self.planned[0]
        if event != kill.event:
            return False
        if kill.skip:
            self.planned[0] = kill._replace(skip=kill.skip - 1)
            return False
        is_killed = self._kill_first(lambda worker: _uses_port(worker, port))
        if is_killed:
            self.planned.popleft()
        return is_killed

    def _kill_first(self, is_wanted: Callable[[BaseProcess], bool]) -> bool:
        """Kill the oldest living worker that is wanted, if there is one, and leave it for `replace_killed`."""
        with self._victims_lock:
            for worker in self.workers.copy():
                if worker not in self._victims and is_wanted(worker):
                    self._victims.add(worker)
                    worker.kill()
                    self._killed.put(worker)
                    return True
        return False


def _uses_port(worker: BaseProcess, port: int) -> bool:
    try:
        return any(port in each.laddr for each in psutil.Process(worker.pid).net_connections())
    except psutil.NoSuchProcess:
        return False


def _serve(module: str, environment: dict[str, str], listener: socket.socket, override: Override, ready: Any) -> None:
    os.environ.update(environment)
    service = importlib.import_module(module)

    class Server(uvicorn.Server):
        async def main_loop(self) -> None:
            ready.send(None)
            await super().main_loop()

    with override(service):
        Server(uvicorn.Config(service.api, log_level="warning", ws="none")).run([listener])


def _override_open(clock: SharedClock, _service: ModuleType) -> contextlib.AbstractContextManager[object]:
    return mock.patch.multiple(
        journal,
        open=partial(journal.open, create=True, clock=clock, grace=GRACE_SECONDS),
        open_async=partial(journal.open_async, create=True, clock=clock, grace=GRACE_SECONDS),
    )

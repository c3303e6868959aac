"""One process of the service that runs a batch of programs as jobs. It is killed, is stopped, or runs out of work."""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
import random
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from journal import App, NotPerformed, Retry, current_attempt
from journal.testing import instrumentation
from tests.faults.handlers import invariants
from tests.faults.handlers.comparison.loops import run_worker
from tests.faults.handlers.comparison.programs import ERRORS, generate
from tests.faults.handlers.comparison.provider import EFFECTS, FUNCTIONS, Declined, Entry, Provider

HUNG_SECONDS: Final = 60
"""The service gives up if no job has changed for this long."""
STALL_SECONDS: Final = 5
"""The app's `wait_timeout`, for which a new call waits for the branches that may reach a recorded one."""
RETRY: Final = Retry(attempts=20, initial=0.02, maximum=0.2)
REFUSED: Final = 0.05
"""The probability that a request fails before it reaches the provider."""
REPLY_LOST: Final = 0.04
"""The probability that a request fails after the provider has acted."""
LATENCIES_SECONDS: Final = (0, 0, 0, 0.002, 0.02, 0.1)


class Batch(msgspec.Struct, frozen=True):
    """Programs that run at once, with one journal. `has_bug` makes `charge` skip a call that equals an earlier one."""

    directory: str
    location: str
    seed: int
    numbers: list[int]
    has_bug: bool = False
    loop: str = "background"

    @property
    def ledger(self) -> Path:
        """The provider's own record, with an `Entry` in each line."""
        return Path(self.directory, "ledger")

    @property
    def executions(self) -> Path:
        """A file with a line for each start of a handler: the job's ID and the process's ID."""
        return Path(self.directory, "executions")

    def read_ledger(self) -> list[Entry]:
        return msgspec.json.Decoder(Entry).decode_lines(self.ledger.read_bytes())


class Life(msgspec.Struct, frozen=True):
    """How a process ends at its `point`. There is a point before and after each commit, effect and lookup."""

    ending: Literal["kill", "stop", "none"]
    point: int = 0


class Service:
    """The app, and the names that the programs use."""

    def __init__(self, batch: Batch, life: Life) -> None:
        self._batch = batch
        self._life = life
        self._points = itertools.count(1)
        self._should_stop = threading.Event()
        self._has_started = asyncio.Event()
        self._programs = {str(number): generate(batch.seed, number) for number in batch.numbers}
        ledger = os.open(batch.ledger, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        executions = os.open(batch.executions, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        self._provider = Provider(
            batch.read_ledger(), lambda entry: os.write(ledger, msgspec.json.encode(entry) + b"\n")
        )
        logger = logging.Logger("handlers", logging.ERROR)  # noqa: LOG001 - not part of the hierarchy
        self._app = app = App(
            batch.location, concurrency=2 * len(batch.numbers) + 8, grace=0, wait_timeout=STALL_SECONDS, logger=logger
        )
        names: dict[str, Any] = {"app": app}
        for function in FUNCTIONS:
            names[function], names[f"{function}_async"] = self._declare(function)

        @app.handler(retry=RETRY)
        def invoice(who: str) -> Any:
            return names["charge"](who, 1)

        names["invoice"] = invoice
        handlers = {job: program.load(names) for job, program in self._programs.items()}
        threads = ThreadPoolExecutor(4 * len(batch.numbers))  # The default pool is too small for a whole batch.

        def start(job: str) -> Any:
            os.write(executions, f"{job} {os.getpid()}\n".encode())
            return handlers[job](job)

        @app.handler(retry=RETRY, permanent=ERRORS)
        def plain_program(job: str) -> Any:
            return start(job)

        @app.handler(retry=RETRY, permanent=ERRORS)
        async def async_program(job: str) -> Any:
            asyncio.get_running_loop().set_default_executor(threads)
            self._has_started.set()
            return await start(job)

        self._handlers: dict[bool, Any] = {False: plain_program, True: async_program}

    def _declare(self, name: str) -> list[Any]:
        """Declare one of the provider's functions, and its async twin."""

        def plain(who: str, value: int | str) -> Any:
            time.sleep(random.choice(LATENCIES_SECONDS))
            return self._request(name, who, value)

        async def coroutine(who: str, value: int | str) -> Any:
            await asyncio.sleep(random.choice(LATENCIES_SECONDS))
            return self._request(name, who, value)

        options: dict[str, Any] = {"retry": RETRY, "permanent": Declined}
        if name == "book":
            options["idempotent"] = "forever"
        elif name == "mail":
            options["match"] = ["who"]
        elif name == "charge" and self._batch.has_bug:
            options["once_per"] = lambda who, value: (who, value)
        decorator: Any = self._app.effect if name in EFFECTS else self._app.step
        twins = [decorator(name=name, **options)(plain), decorator(name=f"{name}_async", **options)(coroutine)]
        if name in EFFECTS and name != "book":
            for twin in twins:
                twin.reconcile(self._look_up)
        return twins

    def _request(self, name: str, who: str, value: int | str) -> int | str:
        if random.random() < REFUSED:
            raise random.choice((NotPerformed, ConnectionRefusedError))
        answer = self._provider.call(name, who, value, current_attempt().idempotency_key if name in EFFECTS else None)
        if random.random() < REPLY_LOST:
            raise ConnectionResetError
        return answer

    def _look_up(self, who: str) -> int:
        if random.random() < REFUSED:
            raise ConnectionRefusedError
        entry = self._provider.find(who, current_attempt().idempotency_key)
        if entry is None or entry.answer is None:
            raise NotPerformed
        return entry.answer

    def _pass_point(self, _: str, request: object) -> None:
        if instrumentation.step_name(request) and next(self._points) == self._life.point:
            if self._life.ending == "kill":
                os.kill(os.getpid(), signal.SIGKILL)
            self._should_stop.set()

    def run(self) -> None:
        """Submit the programs, and run a worker."""
        app = self._app
        for job, program in self._programs.items():
            self._handlers[program.is_async].submit(job, id=job)
        instrumentation.watch_steps(self._pass_point)
        run_worker(app, self._batch.loop, self._has_started, self._wait)
        app.close()

    def _wait(self) -> None:
        seen, changed_at = None, time.monotonic()
        while not self._should_stop.wait(0.2) and time.monotonic() < changed_at + HUNG_SECONDS:
            head = self._app.journal.head()
            if head != seen:
                seen, changed_at = head, time.monotonic()
            elif all(job.status in ("completed", "failed", "parked") for job in self._app.jobs()):
                break


if __name__ == "__main__":
    batch, life = msgspec.json.decode(sys.argv[1], type=tuple[Batch, Life])
    with invariants.checking(Path(batch.directory)):
        Service(batch, life).run()

"""One process of the service that runs a batch of programs. It is killed, is stopped, or ends when all jobs have."""

from __future__ import annotations

import asyncio
import logging
import os
import random
import signal
import sys
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from journal import App, EffectFailedError, EffectUncertainError, NotPerformed, Retry
from journal.app._engine.running.branches import CallReplay
from journal.app._engine.running.history import CallHistory
from tests.faults.handlers import branches, invariants
from tests.faults.handlers.programs import Program, generate

HUNG_SECONDS: Final = 40
"""The service gives up if no job has changed for this long."""
STALL_SECONDS: Final = 3
"""The app's `wait_timeout`, for which a new effect waits for the branches that may reach a recorded one."""
RETRY: Final = Retry(attempts=20, initial=0.02, maximum=0.2)
REFUSALS: Final = {"refused-once": 1, "refused-twice": 2}


def _disable_path_check() -> None:
    """Let replays in this process leave out recorded effects, to show that the invariants would notice that."""
    prepare = CallHistory.prepare

    def prepare_without_required_calls(history: CallHistory, replay: CallReplay) -> None:
        prepare(history, replay)
        replay.required.clear()

    CallHistory.prepare = prepare_without_required_calls  # type: ignore[assignment]  # The library has no such option.


class Batch(msgspec.Struct, frozen=True):
    """Programs that run at once, with one journal."""

    directory: str
    seed: int
    numbers: list[int]
    checks_path: bool

    @property
    def location(self) -> Path:
        return Path(self.directory, "journal")

    @property
    def ledger(self) -> Path:
        """The providers' own record. Each line has a job's ID, a site, and "tried" or "performed"."""
        return Path(self.directory, "ledger")

    def read_ledger(self) -> Counter[tuple[str, ...]]:
        return Counter(tuple(line.split()) for line in self.ledger.read_text().splitlines())


class Life(msgspec.Struct, frozen=True):
    """How a process ends after it has added a number of lines to the ledger, unless it runs out of work first."""

    ending: Literal["kill", "stop", "none"]
    lines: int = 0


class Declined(Exception):
    """A permanent failure."""


class Bug(Exception):
    """An exception from a handler's own code."""


class Providers:
    """The providers of all effects. Their state survives the process."""

    def __init__(self, batch: Batch, life: Life) -> None:
        self.should_stop = threading.Event()
        self._counts = batch.read_ledger()
        self._file = os.open(batch.ledger, os.O_WRONLY | os.O_APPEND)
        self._lock = threading.Lock()
        self._life = life
        self._lines = 0

    def note(self, job: str, site: str, event: str) -> int:
        """Add a line to the ledger, and return how many equal ones it has."""
        with self._lock:
            os.write(self._file, f"{job} {site} {event}\n".encode())
            self._counts[job, site, event] += 1
            self._lines += 1
            if self._lines == self._life.lines:
                if self._life.ending == "kill":
                    os.kill(os.getpid(), signal.SIGKILL)
                self.should_stop.set()
            return self._counts[job, site, event]

    def admit(self, job: str, site: str, fault: str) -> int:
        """Raise if a request is refused. Otherwise return the number of the attempt."""
        attempt = self.note(job, site, "tried")
        if fault == "declined":
            raise Declined
        if attempt <= REFUSALS.get(fault, 0):
            raise NotPerformed
        return attempt

    def perform(self, job: str, site: str, fault: str, *, deduplicates: bool = False) -> bool:
        attempt = self.admit(job, site, fault)
        if not (deduplicates and self._counts[job, site, "performed"]):
            self.note(job, site, "performed")
        if fault == "reply-lost" and attempt == 1:
            raise ConnectionResetError
        return True

    def look_up(self, job: str, site: str) -> str:
        if not self._counts[job, site, "performed"]:
            raise NotPerformed
        return "found"

    def decide(self, job: str, site: str, fault: str) -> bool:
        self.admit(job, site, fault)
        return random.random() < 0.5


class Service:
    """The app, and the names that the programs use."""

    def __init__(self, batch: Batch, life: Life) -> None:
        self.programs = {str(number): generate(batch.seed, number) for number in batch.numbers}
        self.providers = providers = Providers(batch, life)
        logger = logging.Logger("handlers", logging.ERROR)  # noqa: LOG001 - not part of the hierarchy
        self.app = app = App(
            batch.location, concurrency=len(batch.numbers) + 8, grace=0, wait_timeout=STALL_SECONDS, logger=logger
        )
        self._functions: dict[str, Any] = {}
        self._declare(app.effect, "send", providers.perform, permanent=Declined)
        self._declare(app.effect, "put", partial(providers.perform, deduplicates=True), idempotent="forever")
        self._declare(app.effect, "notify", providers.perform, on_uncertain="raise")
        self._declare(app.effect, "offer", providers.perform, on_exhausted="raise", retry=Retry(2, initial=0.02))
        self._declare(app.step, "decide", providers.decide)
        self._declare(app.effect, "send_once", providers.perform, once_per=lambda job, site: (job, site))
        self._declare(app.step, "decide_once", providers.decide, once_per=lambda job, site: (job, site))

        @app.step
        async def new_id(job: str) -> str:
            return uuid.uuid4().hex

        @app.effect(retry=RETRY)
        async def label(job: str, site: str, label_id: str) -> Any:
            return providers.perform(job, site, "none")

        self._functions.update(new_id=new_id, label=label)
        for name in ("send", "send_async", "offer", "offer_async", "send_once_async", "label"):
            self._functions[name].reconcile(lambda job, site: providers.look_up(job, site))  # noqa: PLW0108 - named

        @app.handler(retry=RETRY)
        def child(origin: tuple[str, str]) -> None:
            self._functions["send"](*origin, 0, "none")

        if not batch.checks_path:
            _disable_path_check()

        @app.handler(retry=RETRY)
        def plain_program(job: str) -> None:
            self._load(job)()

        @app.handler(retry=RETRY)
        async def async_program(job: str) -> None:
            await self._load(job)()

        self._child = child
        self._handlers: dict[bool, Any] = {False: plain_program, True: async_program}

    def _declare(self, decorator: Any, name: str, action: Callable[[str, str, str], bool], **options: Any) -> None:
        def plain(job: str, site: str, seconds: float, fault: str) -> Any:
            try:
                return action(job, site, fault)
            finally:
                time.sleep(seconds)

        async def coroutine(job: str, site: str, seconds: float, fault: str) -> Any:
            try:
                return action(job, site, fault)
            finally:
                await asyncio.sleep(seconds)

        options = {"retry": RETRY, **options}
        for twin, function in ((name, plain), (f"{name}_async", coroutine)):
            self._functions[twin] = decorator(name=twin, **options)(function)

    def _load(self, job: str) -> Any:
        def raise_once(site: str) -> None:
            if self.providers.note(job, site, "tried") == 1:
                raise Bug

        names = {
            **vars(branches),
            **{name: partial(function, job) for name, function in self._functions.items()},
            **{error.__name__: error for error in (Bug, EffectFailedError, EffectUncertainError)},
            "app": self.app,
            "raise_once": raise_once,
            "submit": lambda site: self._child.submit((job, site), id=f"{job}/{site}"),
            "submit_async": lambda site: self._child.submit_async((job, site), id=f"{job}/{site}"),
            "unrecorded_value": lambda: random.random() < 0.7,
            "unrecorded_io": lambda: time.sleep(random.random() / 10),
            "unrecorded_io_async": lambda: asyncio.sleep(random.random() / 10),
        }
        exec(compile(self.programs[job].source, f"<program {job}>", "exec"), names)
        return names["handle"]

    def _submit(self, job: str, program: Program) -> list[Callable[[], object]]:
        """Submit a program, and return the calls that deliver its events."""
        submitted = self._handlers[program.is_async].submit(job, id=job)
        return [partial(submitted.deliver, name, True) for name in program.events]

    def run(self) -> None:
        """Run a worker, and deliver the events in a random order."""
        deliveries = [deliver for item in self.programs.items() for deliver in self._submit(*item)]
        random.shuffle(deliveries)
        seen, changed_at = None, time.monotonic()
        with self.app.worker():
            while not self.providers.should_stop.wait(0.2) and time.monotonic() < changed_at + HUNG_SECONDS:
                for _ in range(min(len(deliveries), 1 + len(self.programs) // 50)):
                    deliveries.pop()()
                head = self.app.journal.head()
                if head != seen:
                    seen, changed_at = head, time.monotonic()
                elif self._is_done():
                    break
        self.app.close()

    def _is_done(self) -> bool:
        return all(job.status in ("completed", "parked") for job in self.app.jobs())


if __name__ == "__main__":
    batch, life = msgspec.json.decode(sys.argv[1], type=tuple[Batch, Life])
    with invariants.checking(Path(batch.directory)):
        Service(batch, life).run()

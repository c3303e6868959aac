"""A service that a test can put into any situation, and that then stands still."""

import contextlib
import math
import shutil
import threading
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import journal
from journal import Committed, Intent, Refused, Retry, Stop
from journal._base.codec.keys import encode_key
from journal._base.format.tables import EFFECTS
from journal._engine.consumers.progress.deferred import read_failures
from journal._engine.log.cursors import read_row
from journal.testing import ManualClock
from recovery.scheduling.breaker import Breaker
from tests.integration.situations import troubles
from tests.integration.situations.bank import DecliningBank
from tests.integration.situations.browser import Browser
from tests.integration.situations.troubles import HOUR, Trouble
from tests.support import postgres, rows
from tests.support.cli import json_logger
from tests.support.operators import BY
from tests.support.threads import BackgroundCall, BlockingStub, wait_until

NAME = "payouts"
"""The name of the service's cursor."""


@dataclass(frozen=True)
class Runner:
    """The way in which the service runs its effects."""

    name: str
    method: str
    concurrency: int = 1

    @property
    def has_process(self) -> bool:
        return self.method != "recover"


RECOVER = Runner("recover", "recover")
PARALLEL_RECOVER = Runner("parallel recover", "recover", concurrency=8)
SCRIPT = Runner("script", "recover")
SINGLE = Runner("single worker", "consumer")
CONCURRENT = Runner("eight workers", "consumer", concurrency=8)
PROJECTION = Runner("projection", "projection")


class Service:
    """A service whose clock stands still, and whose backoff outlasts the test.

    Each step returns once its result is stored. The steps never consult the reports that the test is about to check.

    Attributes:
        stop: Where the last call of `recover` has stopped.
        retry: The policy of its worker. Set it before the first event.
    """

    def __init__(self, folder: Path, location: Any, runner: Runner) -> None:
        self.folder = folder
        self.location = location
        self.runner = runner
        self.clock = ManualClock()
        self.stop: Stop | None = None
        self.retry = Retry(stuck_after=1, initial=HOUR)
        self._troubles: dict[str, Trouble] = {}
        self._removed: set[str] = set()
        self._calls = contextlib.ExitStack()
        self._worker: contextlib.ExitStack | None = None
        self._is_sealed = False
        self._can_rewind = isinstance(location, Path)
        self._options_of_open = {"create": True, "grace": 0, "wait_timeout": 0.01, "validate": self._validate}
        (folder / "old").mkdir()
        self.open()

    def open(self, **options: Any) -> None:
        logger = json_logger(self.folder / "old" / "service.log")
        self.j = journal.open(self.location, clock=self.clock, logger=logger, **(options or self._options_of_open))
        self.browser = Browser(self.j)

    def close(self) -> None:
        self._calls.close()
        self.stop_worker()
        self.browser.close()
        self.j.close()

    def reopen(self, **options: Any) -> None:
        """Open the journal with further options from now on."""
        self.close()
        self._options_of_open |= options
        self.open()

    @property
    def can_rewind(self) -> bool:
        """Whether its files hold the whole situation, which isn't so while a worker or an effect is running."""
        return self._can_rewind and self._worker is None

    def save(self) -> None:
        shutil.copytree(self.folder, self.folder.with_suffix(".saved"))

    def rewind(self) -> None:
        """Put back the files that `save` has copied."""
        self.close()
        shutil.copytree(self.folder.with_suffix(".saved"), self.folder, dirs_exist_ok=True)
        self.open()

    def intents(self, event: Committed) -> list[Intent]:
        return [] if event.stream in self._removed else self._troubles[event.stream].intents(event)

    def _validate(self, *arguments: Any) -> None:
        if self._is_sealed:
            raise Refused("the order is sealed")

    def _apply(self, events: list[Committed]) -> None:
        for event in events:
            self.intents(event)

    def _options(self) -> dict[str, Any]:
        options = {"intents": self.intents, "start": "beginning", "concurrency": self.runner.concurrency}
        options |= {"keep_going": True, "max_sleep": 0} if self.runner is SCRIPT else {}
        return options | ({"on_unresolved": "skip"} if troubles.SKIPPED in self._troubles.values() else {})

    def work(self, **options: Any) -> None:
        """Call `recover`, or start the worker unless it's running."""
        if not self.runner.has_process:
            with contextlib.suppress(KeyError):
                self.stop = self.j.recover(NAME, **self._options(), **options).stopped
        elif self._worker is None:
            own = {"apply": self._apply, "checkpoint": int} if self.runner is PROJECTION else self._options()
            self._worker = contextlib.ExitStack()
            self._worker.enter_context(getattr(self.j, self.runner.method)(NAME, retry=self.retry, **own))
            wait_until(lambda: (row := read_row(self.j._store, NAME)) and row.owner)

    def stop_worker(self) -> None:
        if self._worker is not None:
            self._worker.close()
            self._worker = None

    def append(self, trouble: Trouble, stream: str | None = None) -> Committed:
        """Append an event, by default to a new stream such as "bug-2"."""
        stream = stream or f"{trouble.name}-{list(self._troubles.values()).count(trouble) + 1}"
        self._troubles[stream] = trouble
        event = self.j.append(stream, {}, op_id=f"order-{self.j.head() + 1}")
        assert isinstance(event, Committed)
        return event

    def change(self, stream: str, trouble: Trouble) -> None:
        """Let the next tries of a stream have another trouble."""
        self._troubles[stream] = trouble

    def fail(self, *kinds: Trouble) -> None:
        """Block a new stream with each of these troubles."""
        events = [self.append(trouble) for trouble in kinds]
        for event in events:
            self._prepare(event)
        self.work()
        for event in events:
            self._wait_for_tries(event, 1)
        for event, trouble in zip(events, kinds, strict=True):
            if trouble is troubles.ORPHANED:
                self._removed.add(event.stream)
            if trouble.tries == 2:
                self.try_again(event)
                self._wait_for_tries(event, 2)

    def try_again(self, event: Committed) -> None:
        if self.runner.has_process:
            self.j.admin.retry_consumer(NAME, position=event.position if self.runner is CONCURRENT else None, **BY)
        else:
            self.work()

    def _prepare(self, event: Committed) -> None:
        key = event.effect_key("pay")
        match self._troubles[event.stream]:
            case troubles.CONFLICT:
                self.j.effect(key, run=lambda: None, request="5 euros")
            case troubles.SHARED:
                self.j.recover("audit", intents=self.intents, stream=event.stream, start="beginning")
            case troubles.CORRUPT:
                rows.commit(self.j, rows=[(EFFECTS + encode_key(key), b"\xc1")])
            case troubles.IN_FLIGHT:
                self.hang(self._calls.enter_context(journal.open(self.location, clock=self.clock)), key)

    def hang(self, j: journal.Journal, key: Any) -> None:
        """Start a direct effect that doesn't return until the end of the test."""
        self._can_rewind = False
        call = BlockingStub()
        self._calls.callback(BackgroundCall(lambda: j.effect(key, run=call)).join)
        self._calls.callback(call.open)
        call.wait_until_entered()

    def _wait_for_tries(self, event: Committed, tries: int) -> None:
        def is_saved() -> bool:
            row = read_row(self.j._store, NAME)
            assert row is not None
            failed = dict(read_failures(self.j._store, NAME, row)).get(event.position)
            failure = failed.failure if failed else row.failure
            return failure is not None and max(failure.count, 1) >= tries

        if self.runner.has_process:
            wait_until(is_saved)

    def queue(self, trouble: Trouble, count: int, stream: str | None = None) -> None:
        """Append events that have to wait without being tried."""
        for _ in range(count):
            event = self.append(trouble, stream)
        if self.runner is CONCURRENT:
            wait_until(lambda: (row := read_row(self.j._store, NAME)) and row.last_read >= event.position)

    def congest(self, count: int, *, waiting: int) -> None:
        """Append events for a provider whose calls don't return, until that many of them are queued for it."""
        answered = threading.Event()
        self._calls.callback(answered.set)
        self.flood(replace(troubles.SLOW, before=answered.wait), count, waiting=waiting)

    def flood(self, trouble: Trouble, count: int, *, waiting: int) -> None:
        """Append events for one provider, and wait until that many of them are queued for it."""
        for _ in range(count):
            self.append(trouble)
        self.work()

        def is_queued() -> bool:
            row = read_row(self.j._store, NAME)
            assert row is not None
            return row.waiting is not None and [each.waiting for each in row.waiting.slow_providers] == [waiting]

        wait_until(is_queued)

    def run_saga(self, saga: journal.Saga, **options: Any) -> None:
        """Start a saga, and its worker, and wait until that has saved a failure. `options` are those of `open`."""
        self.reopen(state=saga.reducer, **options)
        saga.start(self.j, "7", {"customer": "ann"})
        self._worker = contextlib.ExitStack()
        self._worker.enter_context(saga.consumer(self.j, retry=Retry(stuck_after=1, initial=HOUR)))

        def has_failed() -> bool:
            row = read_row(self.j._store, saga.name)
            return row is not None and any(
                each.failure.is_stuck for _, each in read_failures(self.j._store, saga.name, row)
            )

        wait_until(has_failed)

    def refund_at_declining_bank(self) -> None:
        """Run a saga until a bank on this machine has declined its refund over HTTP."""
        resources = contextlib.ExitStack()
        try:
            self.run_saga(resources.enter_context(DecliningBank.open()).saga)
        finally:
            self._calls.push(resources)  # Not earlier, because `run_saga` reopens the service.

    def put_off_probes(self) -> None:
        """Keep an open circuit from trying further events, which it does by the real time."""
        self._calls.enter_context(mock.patch.object(Breaker, "probe_at", return_value=math.inf))

    def succeed(self) -> None:
        """Let the effect of a new stream succeed beside the blocked ones, which keeps the circuit breaker closed."""
        key = self.append(troubles.HEALTHY).effect_key("pay")
        wait_until(lambda: (record := self.j.get_effect(key)) and record.phase == "accepted")

    def pass_events(self, *kinds: Trouble) -> None:
        """Let the cursor pass a new event with each of these troubles."""
        for trouble in kinds:
            event = self.append(trouble)
            self.work()
            if trouble is troubles.CONTINUED:
                self._wait_for_tries(event, 1)
                self.try_again(event)
            self.j.wait_for_cursor(NAME, event.position, timeout=60)

    def wait(self, **duration: float) -> None:
        self.clock.advance(timedelta(**duration))

    def pause(self) -> None:
        self.j.admin.pause(NAME, **BY)

    def park(self, *positions: int) -> None:
        """Park some events, by default the journal's first, and let the cursor pass them."""
        for position in positions or (1,):
            self.j.admin.park_event(NAME, position, force=True, **BY)
        self.work()
        self.j.wait_for_cursor(NAME, max(positions, default=1), timeout=60)

    def back_up(self) -> None:
        self.j.store.backup(self.folder / "backup")

    def restore(self) -> None:
        """Replace the journal with its backup. The worker doesn't start again."""
        self.close()
        self.location = self.folder / "restored"
        journal.restore(self.folder / "backup", self.location, clock=self.clock)
        self.open()

    def confirm(self) -> None:
        self.j.admin.confirm_restored(logs=[self.folder / "old" / "service.log"], **BY)

    def seal(self) -> None:
        """Refuse all further events."""
        self._is_sealed = True

    def set_timer(self, stream: str) -> None:
        self.j.schedule(stream, "expired", op_id="expiry", after=timedelta(minutes=1))

    def enqueue(self) -> None:
        with postgres.connect(self.location) as connection:
            self.j.enqueue(connection, "ann", "placed", op_id="enqueued")

"""Programs whose provider notes every request, and the ways in which they get stuck.

An earlier release runs this module too, so it imports nothing from the tests that needs today's library.
"""

import contextlib
import multiprocessing
import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import journal
from journal import Committed, Intent, NotPerformed, Retry, Saga, Step, Undo
from journal._engine.consumers.progress.deferred import read_failures
from journal._engine.log.cursors import read_row
from journal.testing import ManualClock
from tests.integration.situations.orders import ORDER, STREAM, Declined
from tests.support.operators import BY
from tests.support.threads import wait_until

NAME = "order"
"""The name of each program's cursor."""
RUNNERS = ("cron", "script", "worker")
"""A script passes `keep_going` to `recover`, and cron doesn't. After a worker, the next run is that of cron."""
SET_ASIDE = ("blocking", "parked", "retried")
"""What an operator has done about the event. "retried" means that it was parked, and that its retry has failed."""


@dataclass(frozen=True)
class Scene:
    """Where a program is stuck.

    Attributes:
        key: The key of the effect at which it's stuck.
        troubles: By a request's name: "down", "declined", "timeout" or "killed". A decline lasts until someone fixes
            its cause, whereas the others end by themselves.
        request: The name of that effect's request.
        later: The name of the request that follows it.
        options: Further options of that effect's `Intent` or `Step`.
        release: What a release has done to the effect since: "removed" or "changed".
        has_other_events: Whether the journal has event types besides the saga's.
    """

    key: tuple[str, ...]
    troubles: dict[str, str]
    request: str = "charge"
    later: str = "ship"
    options: dict[str, Any] = field(default_factory=dict)
    release: str | None = None
    has_other_events: bool = False

    @property
    def is_saga(self) -> bool:
        return self.key[0] == STREAM

    @property
    def is_killed(self) -> bool:
        return "killed" in self.troubles.values()


_plain = partial(Scene, ("ann", "charge"))
_step = partial(Scene, (STREAM, "step", "charge"))
_refund = partial(Scene, (STREAM, "undo", "charge"), request="refund", later="apologize")
_HANDLER = {"reconcile": lambda: None, "on_permanent_failure": lambda _: []}

SCENES = {
    "failing": _plain({"charge": "down"}),
    "declined": _plain({"charge": "declined"}),
    "uncertain": _plain({"charge": "timeout"}),
    "uncertain with a handler": _plain({"charge": "timeout"}, options=_HANDLER),
    "key like an undo": Scene(("a/b", "undo", "x"), {"charge": "timeout"}),
    "key like a step": Scene(("a/b", "step", "x"), {"charge": "timeout"}),
    "orphan": _plain({"charge": "timeout"}, release="removed"),
    "changed while failing": _plain({"charge": "down"}, release="changed"),
    "changed while uncertain": _plain({"charge": "timeout"}, release="changed"),
    "changed after it was paid": _plain({"ship": "down"}, release="changed"),
    "failing step": _step({"charge": "down"}),
    "uncertain step": _step({"charge": "timeout"}),
    "uncertain step beside other events": _step({"charge": "timeout"}, has_other_events=True),
    "step killed in run": _step({"charge": "killed"}, options={"reconcile": lambda _: "receipt"}),
    "uncertain refund": _refund({"ship": "declined", "refund": "timeout"}),
    "declined refund": _refund({"ship": "declined", "refund": "declined"}),
    "declined refund beside other events": _refund({"ship": "declined", "refund": "declined"}, has_other_events=True),
}


class Program:
    """A program that charges and ships one order, with plain intents or with a saga.

    Attributes:
        release: How its present code differs from the code that has begun the order. That is a mistake like any other
            in the code, so a worker only raises the alarm once it has used up its attempts, which takes one here.
    """

    def __init__(self, scene: Scene, runner: str, location: str, folder: Path, *, minutes: int = 0) -> None:
        self._keeps_going = runner == "script"
        self.scene = scene
        self.location = location
        self.troubles = dict(scene.troubles)
        self.release = scene.release
        self.clock = ManualClock()
        self.clock.advance(timedelta(minutes=minutes))
        self._requests = folder / "requests"
        self._requests.touch()
        self.saga = self._new_saga() if scene.is_saga else None
        options: dict[str, Any] = {"state": self.saga.reducer} if self.saga else {}
        if self.saga and scene.has_other_events:
            options["events"] = self.saga.reducer.events | dict
        self.j = journal.open(location, create=True, clock=self.clock, grace=0, **options)

    def close(self) -> None:
        self.j.close()

    @property
    def requests(self) -> list[str]:
        """The name of each request that the provider has received, from any process."""
        return self._requests.read_text().split()

    def _send(self, name: str, *_: object) -> str:
        with self._requests.open("a") as file:
            print(name, file=file)
        match self.troubles.get(name):
            case "down":
                raise NotPerformed("503 unavailable")
            case "declined":
                raise Declined(f"no {name}")
            case "timeout":
                raise TimeoutError("no answer")
            case "killed":
                os.kill(os.getpid(), signal.SIGKILL)
        return "receipt"

    def _new_saga(self) -> Saga:
        charge, refund, ship, apologize = (
            partial(self._send, name) for name in ("charge", "refund", "ship", "apologize")
        )
        steps = [
            Step("charge", charge, undo=Undo(refund), provider="bank", **self.scene.options),
            Step("ship", ship, undo=None),
        ]
        return Saga(NAME, dict, steps, permanent=Declined, on_undone=Step("apologize", apologize))

    def _intents(self, _: Committed) -> Iterator[Intent]:
        if self.release != "removed":
            cents = 900 if self.release == "changed" else 500
            charge = partial(self._send, "charge")
            yield Intent(self.scene.key, charge, request=cents, permanent=Declined, **self.scene.options)
        yield Intent(("ann", "ship"), partial(self._send, "ship"))

    def start(self) -> None:
        if self.saga is None:
            self.j.append("ann", {}, op_id="order-1")
        elif self.scene.is_killed:
            self.saga.run(self.j, "7", ORDER)
        else:
            self.saga.start(self.j, "7", ORDER)

    def recover(self) -> bool:
        """Run the program once, and return whether it has got through its events."""
        if self.saga:
            return self.saga.recover(self.j, max_sleep=0).stopped is None
        options = {"start": "beginning", "max_sleep": 0, "keep_going": self._keeps_going}
        return self.j.recover(NAME, intents=self._intents, **options).stopped is None

    def work(self) -> None:
        """Run a worker until it has saved one more failure, or has passed an effect that failed permanently."""
        retry = Retry(initial=timedelta(days=1), stuck_after=1 if self.release else 10)
        before = self._count_failures()
        if before:
            self.j.admin.retry_consumer(NAME, **BY)
        options = {"intents": self._intents, "start": "beginning", "concurrency": 8}
        with self.saga.consumer(self.j, retry=retry) if self.saga else self.j.consumer(NAME, retry=retry, **options):
            if not self.saga and "declined" in self.troubles.values():
                self.j.wait_for_cursor(NAME, 1, timeout=60)
            else:
                wait_until(lambda: self._count_failures() > before)

    def _count_failures(self) -> int:
        row = read_row(self.j._store, NAME)
        return sum(each.failure.count for _, each in read_failures(self.j._store, NAME, row)) if row else 0

    def park(self) -> int:
        """Park the event at which the program is stuck, and return its position."""
        (cursor,) = self.j.admin.consumers()
        position = next(each.position for each in cursor.problems if each.key)
        self.j.admin.park_event(NAME, position, force=True, **BY)
        self.recover()
        return position

    def end_outage(self) -> None:
        self.troubles = {name: each for name, each in self.troubles.items() if each == "declined"}

    def fix(self) -> None:
        """Go back to the code that has begun the order, and let the provider accept the effect."""
        self.release = None
        self.troubles.pop(self.scene.request, None)


def stage(name: str, runner: str, set_aside: str, location: str, folder: str) -> None:
    """Write the journal of a scene. That takes no time on the program's clock."""
    scene = SCENES[name]
    with contextlib.closing(Program(scene, runner, location, Path(folder))) as program:
        attempt = program.work if runner == "worker" else program.recover
        program.release = None
        program.start()
        attempt()
        if "timeout" in scene.troubles.values():
            attempt()  # Only this one records that the outcome is uncertain.
        if scene.release:
            program.release = scene.release
            attempt()
        if set_aside != "blocking":
            position = program.park()
        if set_aside == "retried":
            program.j.admin.retry_consumer(NAME, position=position, **BY)
            program.recover()


def stage_in_child(*arguments: str) -> int | None:
    """Stage a scene in a child process, and return its exit status."""
    child = multiprocessing.get_context("fork").Process(target=stage, args=arguments)
    child.start()
    child.join()
    return child.exitcode

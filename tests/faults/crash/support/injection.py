"""Kill or suspend a process at a chosen point inside the library.

The `instrument_*` functions patch the library to report points to an injector. They never undo the patch, so call them
only in a child process.
"""

import contextlib
import fcntl
import os
import pathlib
import signal
import sys
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

import journal
from journal._backends.lmdb import vacuum, verify
from journal._backends.lmdb.environment import Environment
from journal._backends.lmdb.reader import Snapshot
from journal._backends.lmdb.store import LmdbStore
from journal._engine.runtime.group_commit import GroupCommit
from journal.testing.instrumentation import watch_steps
from tests.faults.crash.support.service import Delivery, Workspace
from tests.support.async_adapter import AsyncFacade
from tests.support.processes import crash, send_to_parent

NEVER = 0
WRITE_POINTS = {"put": "after a put", "putmulti": "after a put", "delete": "after a delete", "pop": "after a delete"}


class CrashInjector:
    """Kills the process at point number `crash_at`, counted from 1. With `NEVER` it only counts points."""

    def __init__(self, crash_at: int) -> None:
        self.crash_at = crash_at
        self.count = 0
        self._is_armed = False

    @contextlib.contextmanager
    def armed(self) -> Iterator[None]:
        """Count points for the duration of the block."""
        self._is_armed = True
        try:
            yield
        finally:
            self._is_armed = False

    def reach(self, point: str) -> None:
        """Count a point. At the chosen one, send its name to the parent and crash."""
        if not self._is_armed:
            return
        self.count += 1
        if self.count == self.crash_at:
            send_to_parent(point)
            crash()


class PauseInjector(CrashInjector):
    """Suspends the process with SIGSTOP at the given occurrence of a named point."""

    def __init__(self, point: str, occurrence: int = 1) -> None:
        super().__init__(occurrence)
        self.point = point

    def reach(self, point: str) -> None:
        if not self._is_armed or point != self.point:
            return
        self.count += 1
        if self.count == self.crash_at:
            send_to_parent(point)
            os.kill(os.getpid(), signal.SIGSTOP)


def around(owner: Any, name: str, injector: CrashInjector, describe: Callable[..., str]) -> None:
    """Report a point before and after each call of `owner.name`."""
    original = getattr(owner, name)

    def wrapped(*args: Any, **kwargs: Any) -> Any:
        point = describe(*args, **kwargs)
        injector.reach(f"before {point}")
        try:
            return original(*args, **kwargs)
        finally:
            injector.reach(f"after {point}")

    setattr(owner, name, wrapped)


def instrument_steps(injector: CrashInjector) -> None:
    """Report points around each read, commit and user callback."""
    watch_steps(lambda when, request: injector.reach(f"{when} {type(request).__name__}"))


def instrument_tasks(injector: CrashInjector) -> None:
    """Report the same points as `instrument_steps`, using `AsyncJournal`."""
    instrument_steps(injector)
    Workspace.open = open_async_adapter


def open_async_adapter(workspace: Workspace, **options: Any) -> Any:
    return AsyncFacade().open(workspace.path, create=True, events=Delivery, grace=0, **options)


def instrument_commits(injector: CrashInjector) -> None:
    """Report points inside a commit: around the transaction, after each write and around LMDB's commit."""
    run, commit = Environment.run, LmdbStore._commit

    def instrumented_run(environment: Environment, body: Any, *arguments: Any, write: bool = False) -> Any:
        if not write:
            return run(environment, body, *arguments)

        def instrumented_body(snapshot: Snapshot) -> Any:
            injector.reach("after begin")
            snapshot.txn = InstrumentedWrites(snapshot.txn, injector)
            value = body(snapshot, *arguments)
            injector.reach("before LMDB's commit")
            return value

        injector.reach("before begin")
        value = run(environment, instrumented_body, write=True)
        injector.reach("after LMDB's commit")
        return value

    def instrumented_commit(*arguments: Any, **options: Any) -> None:
        commit(*arguments, **options)
        injector.reach("after the transaction")

    Environment.run = instrumented_run
    LmdbStore._commit = instrumented_commit
    around(GroupCommit, "commit", injector, lambda *arguments: "group commit")


class InstrumentedWrites:
    """An LMDB transaction or cursor that reports its writes to an injector."""

    def __init__(self, target: Any, injector: CrashInjector) -> None:
        self._target = target
        self._injector = injector

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._target, name)
        if name not in WRITE_POINTS:
            return method

        def write(*arguments: Any, **options: Any) -> Any:
            result = method(*arguments, **options)
            if result != (0, 0):  # `putmulti` with no rows
                self._injector.reach(WRITE_POINTS[name])
            return result

        return write

    def cursor(self) -> "InstrumentedWrites":
        return InstrumentedWrites(self._target.cursor(), self._injector)


def instrument_files(injector: CrashInjector) -> None:
    """Report points around each operation on a file, a file lock or a staged data file."""
    for name in ("rename", "fsync", "unlink", "mkdir", "rmdir", "open", "close"):
        around(os, name, injector, lambda *arguments, name=name, **_: f"{name} {arguments[:2]}")
    for name in ("fcntl", "flock"):
        around(fcntl, name, injector, lambda *arguments, name=name: f"{name} {arguments[1:2]}")
    for owner, name in (
        (Environment, "_open_lmdb"),
        (Environment, "close"),
        (vacuum, "append_rows"),
        (verify, "require_valid"),
    ):
        around(owner, name, injector, lambda *_, name=name, **__: name)


def instrument_lines(injector: CrashInjector) -> None:
    """Report a point for each line executed in the `journal` package."""
    directory = str(pathlib.Path(journal.__file__).parent)

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        if not frame.f_code.co_filename.startswith(directory):
            return None
        if event == "line":
            injector.reach(f"{frame.f_code.co_filename.removeprefix(directory)}:{frame.f_lineno}")
        return trace

    sys.settrace(trace)


INSTRUMENTS: dict[str, Callable[[CrashInjector], None]] = {
    "steps": instrument_steps,
    "tasks": instrument_tasks,
    "commits": instrument_commits,
    "files": instrument_files,
    "lines": instrument_lines,
}

"""A process that runs one release of the shop. It is forked, so it need not import the library again."""

import contextlib
import logging
import multiprocessing
import sqlite3
import sys
import threading
import traceback
import types
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any

from journal.admin import Admin
from journal.errors import JournalError
from tests.faults.deployments import world

HANG_SECONDS = 120
ROUNDS_MAX = 50  # More than a job has attempts.


class Process:
    """Runs the methods of `Release` in a child process."""

    def __init__(self, source: str) -> None:
        self._pipe, theirs = multiprocessing.Pipe()
        self._child = multiprocessing.get_context("fork").Process(target=_serve, args=(source, theirs))
        self._child.start()
        theirs.close()

    def call(self, method: Callable[..., Any], *arguments: object) -> Any:
        self._pipe.send((method, arguments))
        assert self._pipe.poll(HANG_SECONDS), f"{method.__name__} hangs"
        result, error = self._pipe.recv()
        assert error is None, error
        return result

    def stop(self) -> None:
        self.call(Release.close)
        self.kill()

    def kill(self) -> None:
        self._child.kill()
        self._child.join()
        self._pipe.close()


def _serve(source: str, pipe: Connection) -> None:
    logging.disable()
    release = Release(source)
    while True:
        method, arguments = pipe.recv()
        try:
            pipe.send((method(release, *arguments), None))
        except Exception:
            pipe.send((None, traceback.format_exc()))


class Release:
    """The actions of a release's clients, workers and operator."""

    def __init__(self, source: str) -> None:
        self.shop = sys.modules["shop"] = types.ModuleType("shop")
        exec(source, vars(self.shop))
        self.app = self.shop.app
        self._worker = contextlib.ExitStack()
        self._is_busy = threading.Event()
        self._may_continue = threading.Event()

        def occupy() -> None:
            self._is_busy.set()
            self._may_continue.wait()

        self._occupy = self.app.handler(name="occupy")(occupy)

    def check(self) -> list[str]:
        return [finding.problem for finding in self.app.check()]

    def open(self) -> str | None:
        """Open the journal, and return the reason if the release is refused."""
        try:
            self.app.journal.head()
        except TypeError as error:
            return str(error)
        return None

    def close(self) -> None:
        self.app.close()

    def serve(self, endpoint: str, stream: str) -> bool:
        """Handle a client's request, and return whether it has succeeded."""
        try:
            getattr(self.shop, endpoint)(stream)
        except (JournalError, LookupError):
            return False
        return True

    def work(self) -> None:
        """Run the jobs and the read model as far as this release can, and skip the waits between retries."""
        for _ in range(ROUNDS_MAX):
            self._recover()
            jobs = Admin(self.app.journal).jobs().jobs
            retries = [job.due_at for job in jobs if job.due_at and job.due_at > world.clock()]
            if not retries:
                return
            world.now.value = min(retries)

    def _recover(self) -> None:
        try:
            self.app.recover()
        except JournalError:
            pass  # A stopped read model or relay shows in the status.
        except Exception as error:
            if "was built by version" not in str(error):
                raise
            self.shop.sales.rebuild()  # The guide's step after the rollback of a read model.

    def start_busy_worker(self) -> None:
        """Start a worker and fill its only slot, so that another process gets each job first."""
        self._occupy.submit(id="1")
        self._worker.enter_context(self.app.worker(handlers=[self._occupy, *self.shop.HANDLERS]))
        self._is_busy.wait()

    def stop_worker(self) -> None:
        self._may_continue.set()
        self._worker.close()

    def expected(self) -> tuple[list[str], int, int]:
        return self.shop.EXPECTED_CALLS, self.shop.EXPECTED_STATE, self.shop.EXPECTED_ROW

    def state(self, stream: str) -> int | None:
        try:
            return int(self.app.journal.load(stream).state)
        except JournalError:
            return None

    def rows(self, stream: str) -> list[int]:
        with contextlib.closing(sqlite3.connect("sales.db")) as db:
            return [amount for (amount,) in db.execute("SELECT amount FROM sales WHERE stream = ?", [stream])]

    def alarms(self) -> list[str]:
        """Return the problems that an operator can see."""
        admin = Admin(self.app.journal)
        jobs = [job for job in admin.jobs().jobs if job.status in {"parked", "failed", "pending"}]
        alarms = [f"{job.handler} {job.id} is {job.status} ({job.reason}): {job.error}" for job in jobs]
        return alarms + [cursor.error for cursor in admin.status().cursors if cursor.error]

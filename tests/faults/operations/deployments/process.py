"""A process that runs one release of the shop. It is forked, so it need not import the library again."""

import contextlib
import multiprocessing
import sqlite3
import sys
import traceback
import types
from collections.abc import Callable
from functools import partial
from multiprocessing.connection import Connection
from typing import Any

from journal import Journal
from journal.errors import JournalError
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until

HANG_SECONDS = 120
READ_MODEL_STOPS = ("consumer_failed", "consumer_stuck", "read_model_superseded")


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
    release = Release(source)
    while True:
        method, arguments = pipe.recv()
        try:
            pipe.send((method(release, *arguments), None))
        except Exception:
            pipe.send((None, traceback.format_exc()))


class Release:
    """The actions of a release's clients, consumers and operator."""

    _journal: Journal

    def __init__(self, source: str) -> None:
        self.shop = sys.modules["shop"] = types.ModuleType("shop")
        exec(source, vars(self.shop))
        self._logger = RecordingLogger()
        self._alarms: list[str] = []

    def check(self) -> list[str]:
        with self.shop.open_journal(readonly=True, logger=self._logger) as j:
            return [finding.problem for finding in j.store.verify(deep=True)]

    def open(self) -> str | None:
        """Open the journal, and return the reason if the release is refused."""
        try:
            self._journal = self.shop.open_journal(logger=self._logger)
        except TypeError as error:
            return str(error)
        return None

    def close(self) -> None:
        self._journal.close()

    def serve(self, endpoint: str, stream: str) -> bool:
        """Handle a client's request, and return whether it has succeeded."""
        try:
            getattr(self.shop, endpoint)(self._journal, stream)
        except JournalError:
            return False
        return True

    def work(self) -> None:
        """Run the effects and the read model as far as this release can."""
        self._alarms.clear()
        for task in (self._recover, self._project):
            try:
                task()
            except (JournalError, TypeError) as error:
                self._alarms.append(str(error))

    def _recover(self) -> None:
        settled = self._journal.recover("orders", intents=partial(self.shop.fulfil, self._journal), start="beginning")
        if settled.stopped:
            self._alarms.append(str(settled.stopped))

    def _project(self) -> None:
        j = self._journal
        self._logger.lines.clear()

        def has_ended() -> bool:
            is_blocked = any(self._logger.named(name) for name in READ_MODEL_STOPS)
            return is_blocked or j.cursor("sales") >= last_event

        last_event = max(entry.position for entry in j.store.log() if entry.kind == "operation")
        with self.shop.sales.running(j):
            wait_until(has_ended)
        if self._logger.named("read_model_superseded"):
            self.shop.sales.rebuild(j)  # The guide's step after the rollback of a read model.

    def expected(self) -> tuple[list[str], int, int]:
        return self.shop.EXPECTED_CALLS, self.shop.EXPECTED_STATE, self.shop.EXPECTED_ROW

    def state(self, stream: str) -> int | None:
        try:
            return int(self._journal.load(stream).state)
        except JournalError:
            return None

    def rows(self, stream: str) -> list[int]:
        with contextlib.closing(sqlite3.connect("sales.db")) as db:
            return [amount for (amount,) in db.execute("SELECT amount FROM sales WHERE stream = ?", [stream])]

    def alarms(self) -> list[str]:
        """Return the problems that an operator can see."""
        cursors = self._journal.admin.status().cursors
        return self._alarms + [cursor.error for cursor in cursors if cursor.error]

"""A service that loses work in a restore, and an operator's decisions about its effect `k`."""

import contextlib
import logging
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

import journal
from journal import NotPerformed
from journal.testing import ManualClock


class Placed(msgspec.Struct, tag=True):
    pass


class Shop:
    """A service that writes a log file, and can lose its latest work.

    Attributes:
        location: Where the journal is. Each restore moves it to the next of `targets`.
        logs: The service's log files.
        sent: What the provider has received. A restore doesn't undo that.
    """

    def __init__(self, folder: Path, stack: contextlib.ExitStack, targets: list[Any], **options: Any) -> None:
        self.logs = [folder / "old.log"]
        logger = logging.Logger("shop", logging.INFO)  # noqa: LOG001 - not shared with other tests
        logger.addHandler(stack.enter_context(contextlib.closing(logging.FileHandler(self.logs[0]))))
        stack.callback(logger.handlers.clear)  # A closed handler would open its file again.
        stack.callback(self.close)
        self.clock = ManualClock()
        self.location: Any = folder / "live"
        self.sent: list[str] = []
        self._options = {"events": Placed, "grace": 0, "logger": logger, "clock": self.clock, **options}
        self._journal: journal.Journal | None = None
        self._backup = folder / "backup"
        self._targets = targets

    @property
    def j(self) -> journal.Journal:
        """The current journal, which is opened again after `close` or a restore."""
        if self._journal is None:
            self._journal = journal.open(self.location, create=True, **self._options)
        return self._journal

    def close(self) -> None:
        """Close the journal, so that a command or another handle can open it."""
        if self._journal is not None:
            self._journal.close()
            self._journal = None

    def send(self, what: str = "mail") -> str:
        self.sent.append(what)
        return what

    def find(self) -> str | None:
        return "mail" if "mail" in self.sent else None

    def lose(self, work: Callable[[], object] = lambda: None) -> None:
        self.j.append("orders", Placed(), op_id="saved")
        self.j.store.backup(self._backup)
        work()
        self.restore()

    def back_up(self) -> None:
        """Make a new backup, which the next restore uses."""
        self._backup = self._backup.with_name(f"{self._backup.name}-newer")
        self.j.store.backup(self._backup)

    def rotate_log(self, name: str) -> Path:
        """Move the lines that were logged so far to another file, and return its path."""
        rotated = self.logs[0].with_name(name)
        rotated.write_text(self.logs[0].read_text())
        self.logs[0].write_text("")
        return rotated

    def restore(self) -> None:
        self.clock.advance(60)
        self.close()
        self.location = self._targets.pop(0)
        journal.restore(self._backup, self.location, clock=self.clock)
        self._journal = journal.open(self.location, create=True, **self._options)

    def doubt(self, key: str = "k") -> tuple[str | None, Any]:
        record = self.j.get_effect(key)
        assert record is not None
        assert record.phase == "uncertain"
        return record.reason, record.proof


def confirm_despite_gaps(j: journal.Journal, logs: list[Path], **options: Any) -> int:
    """Confirm like an operator who has no more files: at once, or with the number in the error. Return that number."""
    try:
        j.admin.confirm_restored(logs=logs, without_logs=not logs, **options, actor="ann", reason="restored")
    except ValueError as error:
        advice = re.search(r"max_missing=(\d+)", str(error))
        if advice is None:
            raise
        missing = int(advice[1])
        j.admin.confirm_restored(logs=logs, max_missing=missing, **options, actor="ann", reason="restored")
        return missing
    return 0


def refuse(*_: object) -> None:
    raise NotPerformed("no")


def deny(shop: Shop) -> None:
    record = shop.j.get_effect("k")
    assert record is not None
    shop.j.admin.resolve("k", NotPerformed("no"), expected_position=record.position, actor="ann", reason="checked")


def clear(shop: Shop) -> None:
    shop.j.clear_effect("k", reason="send it again")

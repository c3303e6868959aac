"""A copy of the journal's records, which retention deletes within seconds."""

import contextlib
import threading
from pathlib import Path

import msgspec

from journal import App
from journal.errors import InvalidCursorError, JournalBusyError, JournalUnavailableError
from journal.values import LogEntry


class Archive:
    """Copies records to a file. `uncertain` has the intent and the verdict of each attempt that became uncertain."""

    def __init__(self, app: App, path: Path) -> None:
        self.uncertain: list[tuple[LogEntry, LogEntry]] = []
        self.lock = threading.Lock()  # held while the journal is in use
        self._app = app
        self._path = path
        self._position = 0
        self._intents: dict[object, LogEntry] = {}

    def catch_up(self) -> None:
        with self.lock, self._path.open("ab") as file, contextlib.suppress(JournalUnavailableError, JournalBusyError):
            try:
                for entry in self._app.journal.log(after=self._position):
                    file.write(msgspec.json.encode(entry) + b"\n")
                    self._note(entry)
            except InvalidCursorError:  # A failover has lost the last records.
                self._position = 0

    def _note(self, entry: LogEntry) -> None:
        self._position = entry.position
        match entry.fields:
            case {"phase": "intent", "key": key}:
                self._intents[key] = entry
            case {"phase": "uncertain", "key": key}:
                self.uncertain.append((self._intents[key], entry))

"""The file to which commands append their log events."""

from __future__ import annotations

from pathlib import Path
from typing import TextIO

from journal._support import files


class OperatorLog:
    """Opens its file for each line, because the file can be rotated while a command such as `journal ui` runs.

    Attributes:
        error: The last failure to write. The journal suppresses errors from its logger, so the command reports it.
    """

    def __init__(self, path: Path) -> None:
        self.error: OSError | None = None
        self._path = path

    def open(self) -> TextIO:
        """Open the file for appending. A new file gets mode 0600, because log events have keys and error texts."""
        return open(self._path, "a", encoding="utf-8", opener=files.open_file)

    def write(self, line: str) -> None:
        """Append a line."""
        try:
            with self.open() as file:
                file.write(line)
        except OSError as error:
            self.error = error

    def flush(self) -> None:
        """Do nothing, because `write` leaves nothing in a buffer."""

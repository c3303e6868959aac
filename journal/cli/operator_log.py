"""The file to which commands append their log events."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from journal._base.support import files


@dataclass(eq=False)
class OperatorLog:
    """Opens its file for each line, because the file can be rotated while a command such as `journal ui` runs.

    Attributes:
        path: The file.
        error: The last failure to write. The journal suppresses errors from its logger, so the command reports it.
    """

    path: Path
    error: OSError | None = None

    def open(self) -> TextIO:
        """Open the file for appending. A new file gets mode 0600, because log events have keys and error texts."""
        return open(self.path, "a", encoding="utf-8", opener=files.open_file)

    def write(self, line: str) -> None:
        """Append a line."""
        try:
            with self.open() as file:
                file.write(line)
        except OSError as error:
            self.error = error

    def flush(self) -> None:
        """Do nothing, because `write` leaves nothing in a buffer."""

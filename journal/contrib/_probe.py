"""Tells the exporters of metrics whether a journal's database answers, without keeping them waiting."""

from __future__ import annotations

import threading
import time
from typing import Final

from journal import AsyncJournal, Journal
from journal._base.support.redaction import error_text
from journal._engine.logging.log_writer import structured

_PROBE_SECONDS: Final = 3
"""How long a database may take to answer. A read retries for much longer, and an export gives up after 10 seconds."""


class MetricsProbe:
    """A cheap read in its own thread. The metrics themselves may be slow to read without any fault."""

    def __init__(self, journal: Journal | AsyncJournal) -> None:
        self.journal = journal if isinstance(journal, Journal) else journal.sync
        self.is_remote = journal.path.startswith("postgresql://")
        self._thread: threading.Thread | None = None
        self._error: Exception | None = None
        self._deadline = 0.0

    def start(self) -> None:
        """Start a read of a database, unless one is still waiting."""
        self._deadline = time.monotonic() + _PROBE_SECONDS
        if self.is_remote and not (self._thread and self._thread.is_alive()):
            thread = threading.Thread(target=self._read_head, name="journal-metrics", daemon=True)
            thread.start()
            self._thread = thread

    def check(self) -> None:
        """Wait for the read, and raise if it has failed or is late."""
        if thread := self._thread:
            thread.join(self._deadline - time.monotonic())
            if thread.is_alive():
                raise TimeoutError(f"the database did not answer within {_PROBE_SECONDS} s")
        if error := self._error:
            raise error

    def log_failure(self, error: Exception) -> None:
        """Log why the journal's metrics are missing."""
        text = error_text(error, self.journal._ctx.redact)  # noqa: SLF001 - private to users
        structured(None).warning("stats_failed", journal_id=self.journal.journal_id, error=text)

    def _read_head(self) -> None:
        try:
            self.journal.head()
        except Exception as error:  # noqa: BLE001 - raised by `check`
            self._error = error
        else:
            self._error = None

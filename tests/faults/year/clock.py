"""The shifted clock of the service, its operator and the test."""

import time
from datetime import timedelta
from pathlib import Path

from tests.support.workers import SharedClock


class FileClock(SharedClock):
    """Real time plus an offset from a file. `App.override` could share a clock too, but it silences some warnings."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / "clock"

    def __call__(self) -> int:
        return time.time_ns() + int(self._file.read_text())

    def set(self, now: int) -> None:
        draft = self._file.with_suffix(".new")
        draft.write_text(str(now - time.time_ns()))
        draft.replace(self._file)

    def advance(self, duration: timedelta) -> None:
        self.set(self() + int(duration.total_seconds() * 1e9))

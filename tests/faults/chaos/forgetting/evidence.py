"""The files in which the processes record their work. The journal itself forgets it."""

import uuid
from pathlib import Path
from typing import NamedTuple, Self

from journal import Committed
from tests.support.counters import Counters
from tests.support.lines import append_line, read_lines
from tests.support.provider import FileProvider


class Event(NamedTuple):
    position: int
    stream: str
    sequence: int
    is_refused: bool

    @classmethod
    def of(cls, event: Committed) -> Self:
        return cls(event.position, event.stream, event.sequence, event.data["is_refused"])


class Read(NamedTuple):
    """A call of `read` that must have yielded every event after the position `after`, up to `through`."""

    stream: str | None
    after: int
    through: int
    positions: list[int]


class Evidence:
    """The key of a request at `provider` is its action, followed by the fields of its `Event`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.provider: FileProvider = FileProvider(directory / "provider")
        self.counters = Counters(directory)
        self.failover_marker = directory / "failover-started"

    def kill_marker(self, crash_point: str) -> Path:
        return self._directory / f"kill-at-{crash_point}"

    def add_acknowledged(self, event: Event) -> None:
        append_line(self._directory / "acknowledged", event)

    def acknowledged(self) -> set[Event]:
        return {Event(*line) for line in read_lines(self._directory / "acknowledged")}

    def add_read(self, read: Read) -> None:
        # A kill can cut a write short, so a long line is not appended.
        draft = self._directory / f"{uuid.uuid4()}.draft"
        append_line(draft, read)
        draft.rename(draft.with_suffix(".read"))

    def reads(self) -> list[Read]:
        return [Read(*line) for path in self._directory.glob("*.read") for line in read_lines(path)]

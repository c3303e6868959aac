"""The files in which the processes record their work. The journal itself forgets it."""

import json
import uuid
from typing import NamedTuple, Self

from journal import Committed
from tests.faults.chaos.site import Site
from tests.support.lines import append_line, read_lines


class Event(NamedTuple):
    position: int
    stream: str
    sequence: int
    is_declined: bool

    @classmethod
    def of(cls, event: Committed) -> Self:
        return cls(event.position, event.stream, event.sequence, event.data["is_declined"])


def request_key(action: str, event: Event) -> str:
    """Return the key of a request at the provider. It has the whole event, which the journal may soon forget."""
    return json.dumps([action, *event])


def parse_request_key(key: str) -> tuple[str, Event]:
    action, *fields = json.loads(key)
    return action, Event(*fields)


class Read(NamedTuple):
    """A call of `read` that must have yielded every event after the position `after`, up to `through`."""

    stream: str | None
    after: int
    through: int
    positions: list[int]


class Evidence(Site):
    """The site, with the acknowledged events and the reads."""

    def add_acknowledged(self, event: Event) -> None:
        append_line(self.directory / "acknowledged", event)

    def acknowledged(self) -> set[Event]:
        return {Event(*line) for line in read_lines(self.directory / "acknowledged")}

    def add_read(self, read: Read) -> None:
        # A kill can cut a write short, so a long line is not appended.
        draft = self.directory / f"{uuid.uuid4()}.draft"
        append_line(draft, read)
        draft.rename(draft.with_suffix(".read"))

    def reads(self) -> list[Read]:
        return [Read(*line) for path in self.directory.glob("*.read") for line in read_lines(path)]

"""The store for Dynamic Consistency Boundaries of the optional `eventsourcing` library, on PostgreSQL.

It uses the `postgres_tt` recorder and MessagePack.
"""

from collections.abc import Sequence
from typing import Any

from eventsourcing.dcb.api import DCBQuery, DCBQueryItem
from eventsourcing.dcb.application import DCBApplication
from eventsourcing.dcb.domain import Selector, Tagged
from eventsourcing.dcb.msgpack import Decision

from benchmarks.support.peer import settings
from benchmarks.support.stores import PAGE_EVENTS

_MODULES = {
    "PERSISTENCE_MODULE": "eventsourcing.dcb.postgres_tt",
    "MAPPER_TOPIC": "eventsourcing.dcb.msgpack:MessagePackMapper",
}


class _Subscribed(Decision):
    student: str
    course: str


class TaggedStore:
    """Stores events with their course as the only tag.

    It uses the database's default schema, because the recorder cannot create its foreign key in another.
    """

    def __init__(self, url: str) -> None:
        self._app = DCBApplication(settings(url) | _MODULES)

    def append(self, rows: Sequence[tuple[str, str]]) -> None:
        """Append an event for each student and course, in one commit."""
        self._app.events.append([Tagged([course], _Subscribed(student, course)) for student, course in rows])

    def read(self, course: str) -> list[Any]:
        """Read as an application does. One statement reads the last position, and another the events."""
        return [event.decision for event in self._app.events.read(Selector(tags=[course]))]

    def read_with_limit(self, course: str) -> list[Any]:
        """Call the recorder directly with a limit, which saves the statement for the last position."""
        found = self._app.recorder.read(DCBQuery([DCBQueryItem(tags=[course])]), limit=PAGE_EVENTS)
        return [self._app.mapper.to_domain_event(each.event).decision for each in found]

    def close(self) -> None:
        """Close the connections."""
        self._app.close()

"""Effects with an intent and an outcome in `eventsourcing`.

This module must not import the journal, because `benchmarks.startup` measures a process that imports it.
"""

from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from uuid import UUID, uuid5

from eventsourcing.application import Application, ProcessingEvent
from eventsourcing.domain import DomainEvent
from eventsourcing.system import Follower


class Effects(Follower[UUID]):
    """A follower that calls `send` with each event. On SQLite, each application needs a file of its own."""

    def __init__(self, directory: str, leader: Application[UUID], send: Callable[[Any], object]) -> None:
        path = Path(directory, "effects.db")
        super().__init__({"PERSISTENCE_MODULE": "eventsourcing.sqlite", "SQLITE_DBNAME": str(path)})
        self.send = send
        self.pull_section_size = leader.log_section_size
        self.follow(leader.name, leader.notification_log)

    def policy(self, domain_event: Any, processing_event: ProcessingEvent[UUID]) -> None:
        """Commit the intent, and run the effect. The library commits the outcome with the tracking record."""
        key = uuid5(domain_event.originator_id, f"send-{domain_event.originator_version}")
        # This raises IntegrityError if an earlier attempt was interrupted, so no read is needed.
        self.save(_Intended(originator_id=key, originator_version=1, timestamp=datetime.now(UTC)))
        result = self.send(domain_event.data)
        outcome = _Performed(originator_id=key, originator_version=2, timestamp=datetime.now(UTC), result=result)
        processing_event.collect_events(outcome)


class _Intended(DomainEvent):
    pass


class _Performed(DomainEvent):
    result: Any

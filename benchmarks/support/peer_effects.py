"""Effects with an intent and an outcome in `eventsourcing`.

This module must not import the journal, because `overview/startup` measures a process that imports it.
"""

from collections import deque
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from uuid import UUID, uuid5

from eventsourcing.application import Application, ProcessingEvent
from eventsourcing.domain import DomainEvent
from eventsourcing.persistence import Notification
from eventsourcing.system import Follower, ProcessingJob


class Effects(Follower[UUID]):
    """A follower that calls `send` with each event. On SQLite, each application needs a file of its own.

    It commits an intent before each effect, and the outcome after it.
    """

    def __init__(self, directory: str, leader: Application[UUID], send: Callable[[Any], object]) -> None:
        path = Path(directory, "effects.db")
        super().__init__({"PERSISTENCE_MODULE": "eventsourcing.sqlite", "SQLITE_DBNAME": str(path)})
        self.send = send
        self.pull_section_size = leader.log_section_size
        self.follow(leader.name, leader.notification_log)

    def policy(self, domain_event: Any, processing_event: ProcessingEvent[UUID]) -> None:
        """Commit the intent, and run the effect. The library commits its outcome with the tracking record."""
        # This raises IntegrityError if an earlier attempt was interrupted, so no read is needed.
        self.save(intent_for(domain_event))
        result = self.send(domain_event.data)
        processing_event.collect_events(outcome_for(domain_event, result))


class EffectsWithSharedCommits(Effects):
    """Stores an outcome together with the next event's intent, so that a backlog takes one commit per effect."""

    _unsent: deque[Any]

    def convert_notifications(
        self, leader_name: str, notifications: Iterable[Notification]
    ) -> list[ProcessingJob[UUID]]:
        """Decode a page of events, and commit the intent of the first."""
        jobs: list[Any] = super().convert_notifications(leader_name, notifications)
        self._unsent = deque(event for event, _ in jobs)
        if self._unsent:
            self.save(intent_for(self._unsent[0]))
        return jobs

    def policy(self, domain_event: Any, processing_event: ProcessingEvent[UUID]) -> None:
        """Run the effect. The library commits its outcome and the next intent with the tracking record."""
        result = self.send(domain_event.data)
        self._unsent.popleft()
        processing_event.collect_events(outcome_for(domain_event, result))
        if self._unsent:
            processing_event.collect_events(intent_for(self._unsent[0]))


def _key(event: Any) -> UUID:
    return uuid5(event.originator_id, f"send-{event.originator_version}")


def intent_for(event: Any) -> DomainEvent:
    """Return the record that the effect of an event is about to run."""
    return _Intended(originator_id=_key(event), originator_version=1, timestamp=datetime.now(UTC))


def outcome_for(event: Any, result: object) -> DomainEvent:
    """Return the record that the effect of an event has run."""
    return _Performed(originator_id=_key(event), originator_version=2, timestamp=datetime.now(UTC), result=result)


class _Intended(DomainEvent):
    pass


class _Performed(DomainEvent):
    result: Any

"""Events in several streams, which the ledger sends concurrently and forgets. The operator resends declined ones."""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final, NamedTuple

from journal import Committed, Journal, Key, NotPerformed
from journal.errors import CompactedCursorError, SequenceConflictError
from tests.faults.chaos.provider import Entry, Provider
from tests.faults.chaos.shop.conditions import CONCURRENT_CONSUMER

PREFIX: Final = "notices-"
STREAMS: Final = tuple(f"{PREFIX}{customer}" for customer in ("ann", "bob", "cat", "dan", "eve", "fay", "gus"))
NOTIFY: Final = "notify"
"""The action of a notice. It has a lookup, and the provider does not deduplicate it."""
PERIOD: Final = timedelta(seconds=5)
BLOCKED_EVERY: Final = 5
"""The provider declines one in this many notices, until the operator resends it."""


@dataclass
class Noticed:
    id: str


class Notice(NamedTuple):
    """What the client remembers about an event. `position` is 0 if it was forgotten before the client had an answer."""

    stream: str
    sequence: int
    position: int
    created_at: float

    @property
    def key(self) -> str:
        return key_of(self.stream, self.sequence)


def key_of(stream: str, sequence: int) -> str:
    """Return the ID of an event, which is also the key by which the provider's record knows its effect."""
    return f"{stream}/{sequence}"


def other_events(journal: Journal) -> list[Committed]:
    """Return all events but the notices, as they were at one moment."""
    head = journal.head()
    try:
        events = [event for event in journal.read() if event.stream not in STREAMS]
    except CompactedCursorError:  # Some notices have been forgotten.
        streams = [stream for stream in journal.streams() if stream not in STREAMS]
        events = [event for stream in streams for event in journal.read(stream)]
    return sorted((event for event in events if event.position <= head), key=lambda event: event.position)


def _is_final(entry: Entry) -> bool:
    return bool(entry.receipt) or entry.outcome == "declined"


class Notices:
    """The client's and the operator's part, and the checks. Each method can be repeated after an outage."""

    def __init__(self, provider: Provider, faults_between: Callable[[float, float, int], Sequence[object]]) -> None:
        self._provider = provider
        self._faults_between = faults_between
        self.stored: list[Notice] = []

    def append(self, journal: Journal, stream: str, created_at: float) -> None:
        sequence = 1 + sum(notice.stream == stream for notice in self.stored)
        key = key_of(stream, sequence)
        if len(self.stored) % BLOCKED_EVERY == 0:
            self._provider.blocked.add(key)
        position = 0
        with contextlib.suppress(SequenceConflictError):  # An earlier try succeeded, and its ID is forgotten.
            position = journal.append(stream, Noticed(key), op_id=key, expected=sequence - 1).position
        self.stored.append(Notice(stream, sequence, position, created_at))

    def stream_to_read_on(self) -> str | None:
        """If a concurrent consumer is waiting for an answer, return a stream whose next notice could start at once."""
        now = time.time()
        if all(entry.answered_at < now for entry in self._sent_by_concurrent_consumers()):
            return None
        busy = self.busy_streams()
        return next((stream for stream in STREAMS if stream not in busy), None)

    def busy_streams(self) -> set[str]:
        """Return the streams with a notice that the provider has neither accepted nor declined yet."""
        now = time.time()
        ended = {entry.request.key for entry in self._entries() if _is_final(entry) and entry.answered_at < now}
        return {notice.stream for notice in self.stored if notice.key not in ended}

    def resend(self, journal: Journal) -> None:
        """Resend each declined notice, and retry each resend that has failed."""
        admin = journal.admin
        for record in list(journal.effects(phase="failed")):
            match record.key, record.reason:
                case (stream, _, str(key), _), "permanent" if stream in STREAMS:
                    self._provider.blocked.discard(key)
                    admin.resolve(
                        record.key,
                        NotPerformed("declined"),
                        actor="operator",
                        reason="unblocked",
                        resend=True,
                        expected_position=record.position,
                    )
        for cursor in admin.status().cursors:
            for parked in cursor.parked:
                if parked.action == "failed":
                    admin.retry_consumer(cursor.name, position=parked.position, actor="operator", reason="try again")

    def undelivered(self) -> list[Notice]:
        delivered = {entry.request.key for entry in self._entries() if entry.receipt}
        return [notice for notice in self.stored if notice.key not in delivered]

    def unsettled(self, journal: Journal) -> list[Key]:
        """Return the effects that have no result. If its reply was lost, even a delivered notice has none yet."""
        records = [record for stream in STREAMS for record in journal.effects(prefix=(stream,))]
        return [record.key for record in records if record.phase != "accepted"]

    def violations(self, journal: Journal, *, is_final: bool) -> Iterator[str]:
        """Check the notices, apart from duplicates."""
        forgotten = self._forgotten(journal)  # This must be read before the provider's record.
        for notice in self.undelivered():
            if notice in forgotten:
                yield f"{notice.key} was forgotten before it was delivered"
            elif is_final:
                yield f"{notice.key} was lost"
        for notice in forgotten:
            if time.time() < notice.created_at + PERIOD.total_seconds():
                yield f"{notice.key} was forgotten within the period"
        yield from self._order()
        if is_final:
            yield from self._remains(journal, forgotten)
            for key in self.unsettled(journal):
                yield f"{key} has no result"

    def _order(self) -> Iterator[str]:
        predecessors = {each.key: key_of(each.stream, each.sequence - 1) for each in self.stored if each.sequence > 1}
        ended: dict[str, Entry] = {}
        for entry in self._entries():
            key = entry.request.key
            if key in predecessors and predecessors[key] not in ended:
                yield f"{key} was sent ahead of {predecessors[key]}"
            elif key in predecessors and self._overlaps(ended[predecessors[key]], entry):
                yield f"{key} was sent ahead of the answer to {predecessors[key]}"
            if _is_final(entry):
                ended.setdefault(key, entry)  # A resend has no place in the order.

    def _overlaps(self, first: Entry, second: Entry) -> bool:
        """Return whether a worker sent `second` while it was waiting for the answer to `first`."""
        pid = first.request.pid
        if second.request.pid != pid or second.arrived_at >= first.answered_at:
            return False
        # After a fault, a lookup can settle an effect before its answer arrives.
        return not self._faults_between(first.request.started_at, second.arrived_at, pid)

    def _remains(self, journal: Journal, forgotten: set[Notice]) -> Iterator[str]:
        """Check that the journal has exactly the events and effects of the other notices."""
        for stream in STREAMS:
            kept = {notice.key for notice in self.stored if notice.stream == stream and notice not in forgotten}
            events = {event.op_id for event in journal.read(stream, after=journal.store.floor(stream))}
            effects = {record.key[2] for record in journal.effects(prefix=(stream,))}
            if events != kept or effects != kept:
                yield f"{stream} has the events {events} and the effects {effects} instead of {kept}"

    def counts(self, journal: Journal) -> dict[str, int]:
        entries = sorted(self._entries(), key=lambda entry: (entry.request.pid, entry.arrived_at))
        delivered = {entry.request.key for entry in entries if entry.receipt}
        declined = {entry.request.key for entry in entries if entry.outcome == "declined"}
        forgotten = {notice.key for notice in self._forgotten(journal)}
        overlaps = sum(
            first.request.pid == second.request.pid and second.arrived_at < first.answered_at
            for first, second in itertools.pairwise(entries)
        )
        return {
            "delivered": len(delivered),
            "concurrent in one worker": overlaps,
            "started by reading on": self.count_read_on(),
            "resent": len(declined & delivered),
            "forgotten": len(forgotten),
            "forgotten after a resend": len(declined & forgotten),
        }

    def count_read_on(self) -> int:
        """Count the notices that were both appended and sent while their consumer was running one other effect."""
        created_at = {notice.key: notice.created_at for notice in self.stored}
        keys = set()
        for running, later in itertools.permutations(self._sent_by_concurrent_consumers(), 2):
            key = later.request.key
            is_within = running.arrived_at < created_at.get(key, 0) and later.arrived_at < running.answered_at
            if is_within and later.request.pid == running.request.pid:
                keys.add(key)
        return len(keys)

    def _sent_by_concurrent_consumers(self) -> list[Entry]:
        return [entry for entry in self._provider.entries if entry.request.text.endswith(CONCURRENT_CONSUMER)]

    def _entries(self) -> list[Entry]:
        return [entry for entry in self._provider.entries if entry.request.action == NOTIFY]

    def _forgotten(self, journal: Journal) -> set[Notice]:
        floors = {stream: journal.store.floor(stream) for stream in STREAMS}
        return {notice for notice in self.stored if notice.position <= floors[notice.stream]}

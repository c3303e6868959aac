"""Finds the copies of events that the jobs of reactions hold, including those of retired handlers."""

from __future__ import annotations

from collections.abc import Iterator

from journal import _store as store
from journal._core.log.streams import FIRST_EPOCH, REACTION_PREFIX, read_epochs
from journal._core.rows import get_all
from journal._core.stored_jobs import reactions
from journal._format.records import OperationRecord
from journal._store import Reader


def of_events(reader: Reader, events: list[OperationRecord]) -> list[int]:
    """Return the positions of the copies of some events."""
    keys = [store.identity_key(*place, reactions.job_id(event)) for place in _places(reader) for event in events]
    rows = filter(None, get_all(reader, keys).values())
    return [row.position for row in rows if isinstance(row.record, OperationRecord)]


def reactions_with_job(reader: Reader, events: list[store.Row[OperationRecord]]) -> dict[int, str]:
    """Return the name of a reaction that has a job for an event, or that job's tombstone, by the event's position."""
    jobs = {
        store.identity_key(stream, epoch, reactions.job_id(event.record)): (event.position, stream)
        for stream, epoch in _places(reader)
        for event in events
    }
    found = (jobs[key] for key, row in get_all(reader, jobs).items() if row)
    return {position: stream.removeprefix(REACTION_PREFIX) for position, stream in found}


def of_stream(reader: Reader, stream: str) -> list[int]:
    """Return the positions of the copies whose IDs name a stream. A copy can outlast its event."""
    prefix = reactions.id_prefix(stream)
    positions: list[int] = []
    for place in _places(reader):
        start = store.identity_key(*place, prefix)[: 1 + store.NAME_BYTES_MAX]  # The rest of a long key is a digest.
        rows = (row for row in store.checked(store.scan_all(reader, start)) if isinstance(row.record, OperationRecord))
        positions += [row.position for row in rows if row.record.op_id.startswith(prefix)]
    return positions


def _places(reader: Reader) -> Iterator[tuple[str, int]]:
    """Yield each stream and epoch that can have copies."""
    names = [row.key[1:].decode() for row in store.scan_all(reader, store.STREAMS + REACTION_PREFIX.encode())]
    for name, epoch in read_epochs(reader, names).items():
        if epoch.is_private:
            yield from ((name, number) for number in range(FIRST_EPOCH.number, epoch.number + 1))

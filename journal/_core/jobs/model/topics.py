"""The state of the events and jobs that a job can wait for."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from operator import attrgetter
from typing import Any, Final

from journal import _store as store
from journal._core.jobs.model.reading import get_all, read_calls, read_waiters
from journal._core.jobs.model.states import notify, supersede
from journal._format import job_index as keys
from journal._format.job_index import JOBS, Topic
from journal._format.records import FINISHED, CallRecord, JobRecord, MessageRecord
from journal._store import WATCHED, Reader, Row, Write

_UNREAD: Final = "the job finished without reading this message"


class Inbox:
    """The values that were delivered to one job, as last read, and which of them its waits have taken."""

    def __init__(self, job: bytes) -> None:
        self._job = job
        self._values: dict[str, list[Row[MessageRecord]]] = {}
        self._taken_by: dict[bytes, int] = {}

    def read(self, reader: Reader, name: str | None = None) -> None:
        """Read the values again: those of one name, or all."""
        prefix = keys.EVENTS + self._job if name is None else keys.events_prefix(self._job, name)
        values: dict[str, list[Row[MessageRecord]]] = {}
        for row in sorted(store.checked(store.scan_all(reader, prefix)), key=attrgetter("position")):
            values.setdefault(row.record.name, []).append(row)
        self._values.update(values)

    def note_call(self, call: CallRecord) -> None:
        """Take account of the latest record of a call."""
        if call.kind == "wait" and not call.sources:
            self._taken_by[call.key] = call.answer[0] if call.answer else 0

    def unused(self) -> list[Row[MessageRecord]]:
        """Return the values that no wait has taken or rejected."""
        used = self.used()
        return [row for rows in self._values.copy().values() for row in rows if row.position not in used]

    def next_value(
        self, name: str, is_in_time: Callable[[Row[Any]], bool] = lambda _: True
    ) -> Row[MessageRecord] | None:
        """Return the first value of a name that no wait has taken or rejected, and that `is_in_time`."""
        used = self.used()
        return next((row for row in self._values.get(name, ()) if row.position not in used and is_in_time(row)), None)

    def value_at(self, name: str, position: int) -> Row[MessageRecord] | None:
        """Return the value that was delivered at a position."""
        return next((row for row in self._values.get(name, ()) if row.position == position), None)

    def used(self) -> frozenset[int]:
        """Return the positions of the values that were taken or rejected, and of the expiries."""
        rows = (row for rows in self._values.copy().values() for row in rows)
        void = [row.position for row in rows if row.record.value is None or row.record.error is not None]
        return frozenset([*void, *self._taken_by.copy().values()])


def event_topic(name: str) -> bytes:
    """Return the topic of a job's values with a name."""
    return Topic.EVENT + name.encode()


def event_names(topics: Iterable[bytes]) -> list[str]:
    """Return the names in the event topics among `topics`."""
    return [topic[1:].decode() for topic in topics if topic.startswith(Topic.EVENT)]


def job_topic(job: JobRecord) -> bytes:
    """Return the topic of a job's end."""
    if job.is_expired:
        return deleted_prefix(job.handler, job.op_id) + store.pack_u64(job.at)
    return Topic.JOB + keys.key_of(job)


def deleted_prefix(handler: str, op_id: str) -> bytes:
    """Return the topic of a job that retention has deleted, without the 8 bytes that say when it finished."""
    return Topic.DELETED_JOB + keys.job_name(handler, op_id)


def finished_jobs(reader: Reader, topics: Iterable[bytes]) -> dict[bytes, Row[JobRecord]]:
    """Read the jobs of the job topics among `topics`, and return those that have finished, by topic."""
    rows = get_all(reader, [JOBS + topic[1:] for topic in topics if topic.startswith(Topic.JOB)])
    return {Topic.JOB + key[1:]: row for key, row in rows.items() if row and row.record.status in FINISHED}


def has_changed(reader: Reader, job: bytes, topics: Iterable[bytes], used: Container[int]) -> bool:
    """Return whether one of the jobs in `topics` has finished, or one of the events has a value that is not in `used`."""
    for name in event_names(topics):
        if any(row.position not in used for row in store.scan_all(reader, keys.events_prefix(job, name))):
            return True
    return bool(finished_jobs(reader, topics))


def read_ready(reader: Reader, inbox: Inbox, topics: Iterable[bytes]) -> dict[bytes, Row[Any]]:
    """Read the sources of a wait that are ready. Return the finished job or the next value of each, by topic.

    The row for a deleted job has only its time.
    """
    ready: dict[bytes, Row[Any]] = {**finished_jobs(reader, topics)}
    for topic in topics:
        if topic.startswith(Topic.DELETED_JOB):
            ready[topic] = Row(b"", 0, MessageRecord(b"", "", int.from_bytes(topic[-8:]), None))
    for name in event_names(topics):
        inbox.read(reader, name)
        if value := inbox.next_value(name):
            ready[event_topic(name)] = value
    return ready


def read_sources(reader: Reader, job: JobRecord) -> tuple[bytes, ...]:
    """Read the sources of the `wait_all` that is a job's only wait, apart from deleted jobs."""
    (call,) = reader.get([keys.CALLS + keys.key_of(job) + keys.callee_key("wait", job.gather or b"")])
    return tuple(topic for topic in call.record.sources if not topic.startswith(Topic.DELETED_JOB)) if call else ()


def watch(topics: Iterable[bytes]) -> Write:
    """Return the write that makes the jobs in `topics` look for waiters and unread values when they finish."""
    return Write(rows=[(WATCHED + topic[1:], b"\x01") for topic in topics if topic.startswith(Topic.JOB)])


def wake_watchers(reader: Reader, job: JobRecord, at: int) -> list[Write]:
    """Return the writes for a watched job that is finishing. They wake its waiters, and mark its unread values."""
    wakes = [notify(row, at) for row in read_waiters(reader, job_topic(job))]
    marks = [supersede(row, at, value=None, actor=None, note=None, error=_UNREAD) for row in _read_unread(reader, job)]
    return [Write(rows=[(WATCHED + keys.key_of(job), None)]), *wakes, *marks]


def _read_unread(reader: Reader, job: JobRecord) -> list[Row[MessageRecord]]:
    """Read the values that a job has not taken. One that has ended a `wait_any` or `wait_all` counts as read."""
    inbox = Inbox(keys.key_of(job))
    inbox.read(reader)
    if not inbox.unused():
        return []
    noticed: set[str] = set()
    for row in sorted(read_calls(reader, job), key=attrgetter("position")):
        call = row.record
        inbox.note_call(call)
        if call.sources:
            noticed.update(event_names(call.sources[index] for index in call.answer or ()))
        elif call.kind == "wait" and call.answer:
            noticed.discard(call.name)
    seen = [inbox.next_value(name) for name in noticed]
    return [row for row in inbox.unused() if row not in seen]


def in_checking_order(topics: Iterable[bytes]) -> list[bytes]:
    """Sort the sources of a `wait_all`. The job waits for the first one that is not ready, and then for the next.

    The order is unrelated to that in which they become ready, so n sources need only about ln(n) such checks.
    """
    return sorted(topics, key=store.digest)

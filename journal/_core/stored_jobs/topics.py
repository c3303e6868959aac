"""The state of the messages and jobs that a job can wait for."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import Any, Final

import msgspec

from journal import _store as store
from journal._core.rows import get_all, locate_all
from journal._core.stored_jobs.reading import read_calls, read_waiters
from journal._core.stored_jobs.states import notify, supersede
from journal._format import job_index as keys
from journal._format.job_index import JOBS, Topic
from journal._format.records import FINISHED, CallRecord, JobRecord, MessageRecord
from journal._store import WATCHED, Reader, Row, Write

_UNREAD: Final = "the job finished without reading this message"
_ALL_ROWS: Final = 2**31 - 1
"""Keys are not in the order of delivery, so finding a job's next value takes the keys of all."""

IsInTime = Callable[[Row[Any]], bool]


class Inbox(msgspec.Struct, eq=False):
    """The values of one job that have been read so far, and which of them its waits have taken."""

    job: bytes
    _rows: dict[bytes, Row[MessageRecord]] = {}
    _taken_by: dict[bytes, int] = {}

    def read(self, reader: Reader, name: str, is_in_time: IsInTime = lambda _: True) -> None:
        """Read the values of a name as far as the next one that `is_in_time`.

        It reads as many at once as the job has taken, so that a long queue needs few reads.
        """
        used, count = self.used(), len(set(self._taken_by.values())) or 1
        queued = _locate_values(reader, keys.messages_prefix(self.job, name))
        unused = [key for key, position in queued.items() if position not in used]
        for start in range(0, len(unused), count):
            self.load(reader, unused[start : start + count])
            if self.next_value(name, is_in_time):
                return

    def read_for_replay(self, reader: Reader, awaited: Iterable[str]) -> None:
        """Read the values that waits have taken, and the first other value of each name in `awaited`."""
        taken = set(self._taken_by.values()) - {0}
        prefixes = {keys.messages_prefix(self.job, name) for name in awaited}
        if not taken and not prefixes:
            return
        prefix_bytes = len(keys.messages_prefix(self.job, ""))
        wanted = []
        for key, position in _locate_values(reader, keys.MESSAGES + self.job).items():
            if position in taken:
                wanted.append(key)
            elif key[:prefix_bytes] in prefixes:
                prefixes.remove(key[:prefix_bytes])
                wanted.append(key)
        self.load(reader, wanted)

    def load(self, reader: Reader, wanted: list[bytes]) -> list[Row[MessageRecord]]:
        """Read and return the values with some keys."""
        rows = {key: row for key, row in get_all(reader, wanted).items() if row}
        self._rows.update(rows)
        return list(rows.values())

    def note_call(self, call: CallRecord) -> None:
        """Take account of the latest record of a call."""
        if call.kind == "wait" and not call.sources:
            self._taken_by[call.key] = call.message_position

    def next_value(self, name: str, is_in_time: IsInTime = lambda _: True) -> Row[MessageRecord] | None:
        """Return the first value of a name that no wait has taken or rejected, and that `is_in_time`."""
        used = self.used()
        rows = [row for row in self._rows.copy().values() if row.position not in used and row.record.name == name]
        return min(filter(is_in_time, rows), key=attrgetter("position"), default=None)

    def value_at(self, position: int) -> Row[MessageRecord] | None:
        """Return the value that was delivered at a position."""
        return next((row for row in self._rows.copy().values() if row.position == position), None)

    def used(self) -> frozenset[int]:
        """Return the positions of the values that were taken or rejected, and of the expiries."""
        rows = self._rows.copy().values()
        void = [row.position for row in rows if row.record.value is None or row.record.error is not None]
        return frozenset([*void, *filter(None, self._taken_by.copy().values())])


def _locate_values(reader: Reader, prefix: bytes) -> dict[bytes, int]:
    """Return the position of each value by its key, in the order of delivery. No value is read."""
    (positions,) = reader.locate([(prefix, store.prefix_end(prefix))], _ALL_ROWS)
    return dict(sorted(positions.items(), key=itemgetter(1)))


def message_topic(name: str) -> bytes:
    """Return the topic of a job's values with a name."""
    return Topic.MESSAGE + name.encode()


def message_names(topics: Iterable[bytes]) -> list[str]:
    """Return the names in the message topics among `topics`."""
    return [topic[1:].decode() for topic in topics if topic.startswith(Topic.MESSAGE)]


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


def locate_finished(reader: Reader, topics: Iterable[bytes]) -> dict[bytes, int]:
    """Act like `finished_jobs`, but return only the position of each record, which may hold a large result."""
    jobs = {topic: keys.split_job_key(topic[1:]) for topic in topics if topic.startswith(Topic.JOB)}
    prefixes = {name: [keys.status_prefix(status, name) for status in FINISHED] for name in dict(jobs.values())}
    # A `job_key` starts with the position of the job's input.
    wanted = {prefix + topic[1:9]: topic for topic, (handler, _) in jobs.items() for prefix in prefixes[handler]}
    # Children are mostly submitted together, so one range for each status has few rows of other jobs.
    spans = [list(group) for _, group in groupby(sorted(wanted), key=itemgetter(slice(-8)))]
    limit, found = 2 * len(jobs), {}
    for span, rows in zip(spans, reader.locate([(span[0], span[-1] + b"\0") for span in spans], limit), strict=True):
        found.update(rows if len(rows) < limit else locate_all(reader, span))
    return {wanted[key]: position for key, position in found.items() if key in wanted}


def has_changed(reader: Reader, job: bytes, topics: Iterable[bytes], used: Container[int]) -> bool:
    """Return whether a job in `topics` has finished, or a message there has a value that is not in `used`."""
    for name in message_names(topics):
        if any(position not in used for position in _locate_values(reader, keys.messages_prefix(job, name)).values()):
            return True
    return bool(locate_finished(reader, topics))


def changed_topics(reader: Reader, job: bytes, topics: Iterable[bytes], used: Container[int]) -> set[bytes]:
    """Return the topics for which `has_changed` is true."""
    messages = [topic for topic in topics if topic.startswith(Topic.MESSAGE)]
    changed = {topic for topic in messages if has_changed(reader, job, [topic], used)}
    return changed | locate_finished(reader, topics).keys()


def read_ready(reader: Reader, inbox: Inbox, topics: Iterable[bytes]) -> dict[bytes, Row[Any]]:
    """Read the sources of a wait that are ready, by topic.

    The row for a message is its next value, that for a job has only its position, and that for a deleted job its time.
    """
    ready: dict[bytes, Row[Any]] = {topic: Row(b"", end) for topic, end in locate_finished(reader, topics).items()}
    for topic in topics:
        if topic.startswith(Topic.DELETED_JOB):
            ready[topic] = Row(b"", 0, MessageRecord(b"", "", int.from_bytes(topic[-8:]), None))
    for name in message_names(topics):
        inbox.read(reader, name)
        if value := inbox.next_value(name):
            ready[message_topic(name)] = value
    return ready


def read_sources(reader: Reader, job: JobRecord) -> tuple[bytes, ...]:
    """Read the sources of the `wait_all` that is a job's only wait, apart from deleted jobs."""
    (call,) = reader.get([keys.CALLS + keys.key_of(job) + keys.callee_key("wait", job.gather or b"")])
    return tuple(topic for topic in call.record.sources if not topic.startswith(Topic.DELETED_JOB)) if call else ()


def watch(topics: Iterable[bytes]) -> Write:
    """Return the write that makes the jobs in `topics` look for waiters and unread values when they finish."""
    return Write(rows=[(WATCHED + topic[1:], b"\x01") for topic in topics if topic.startswith(Topic.JOB)])


def wake_watchers(reader: Reader, job: JobRecord, at: int, *, has_completed: bool = False) -> list[Write]:
    """Return the writes for a watched job that is finishing. They wake its waiters, and mark its unread values."""
    wakes = [notify(row, at, is_urgent=not has_completed) for row in read_waiters(reader, job_topic(job))]
    marks = [supersede(row, at, value=None, actor=None, note=None, error=_UNREAD) for row in _read_unread(reader, job)]
    return [Write(rows=[(WATCHED + keys.key_of(job), None)]), *wakes, *marks]


def _read_unread(reader: Reader, job: JobRecord) -> list[Row[MessageRecord]]:
    """Read the values that a job has not taken. One that has ended a `wait_any` or `wait_all` counts as read."""
    queued = _locate_values(reader, keys.MESSAGES + keys.key_of(job))
    if not queued:
        return []
    inbox = Inbox(keys.key_of(job))
    noticed: set[str] = set()
    for row in sorted(read_calls(reader, job), key=attrgetter("position")):
        call = row.record
        inbox.note_call(call)
        if call.sources:
            noticed.update(message_names(call.ready_sources))
        elif call.message_position:
            noticed.discard(call.name)
    taken = inbox.used()
    rows = inbox.load(reader, [key for key, position in queued.items() if position not in taken])
    used, seen = inbox.used(), [inbox.next_value(name) for name in noticed]
    return [row for row in rows if row.position not in used and row not in seen]


def in_checking_order(topics: Iterable[bytes]) -> list[bytes]:
    """Sort the sources of a `wait_all`. The job waits for the first one that is not ready, and then for the next.

    The order is unrelated to that in which they become ready, so n sources need only about ln(n) such checks.
    """
    return sorted(topics, key=store.digest)

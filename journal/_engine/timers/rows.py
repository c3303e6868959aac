"""Reads and writes the rows of timers.

One row holds all the timers of a stream, ordered by their time and then by when they were set. Only the first of them
has a row in a queue, which means that no timer can overtake another of its stream. `journal._base.format.tables`
describes the keys.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final

from msgspec.structs import replace

from journal._base import storage
from journal._base.format import packing
from journal._base.format.records import TimerRow
from journal._base.format.tables import FAILING_TIMERS, HELD_TIMERS, PENDING_TIMERS, TIMER_CLOCKS, TIMER_LISTS
from journal._base.primitives import holds
from journal._base.primitives.requests import Log, Steps
from journal._base.storage import Conflict, Decision, DecisionCache, Reader, Receipt, SpaceClass, StoredRow, Write
from journal._base.support.sizes import SECOND_NS
from journal._base.support.times import to_datetime
from journal.errors import CorruptRecordError

TIMERS_PER_STREAM_MAX: Final = 100
"""Every change rewrites all the timers of its stream, so their number has to stay small."""
BYTES_PER_STREAM_MAX: Final = 4 * 1024 * 1024
"""The JSON of all the pending events of a stream. This bounds the memory for a batch of streams."""
STREAMS_PER_COMMIT: Final = 64
"""Enough to share the cost of a commit during a burst, while other writers still wait only briefly."""
LATE_NS_MAX: Final = 7 * 86_400 * SECOND_NS
"""If a timer seems to be later than this, a wrong clock is a more likely cause than an outage."""
_CLOCK_SKEW_NS: Final = 60 * SECOND_NS
"""The clocks of two hosts may differ by this much. A cron timer can't have two ticks within that time."""

TimersByStream = dict[str, list[TimerRow]]
RowChanges = dict[bytes, bytes | None]


class TimerUpdate:
    """A change to the timers of some streams, which is computed as part of its commit.

    Args:
        streams: The streams whose timers `change` receives.
        change: Returns their new timers, or raises to prevent the commit. It may be called more than once.
        now: The current time.
    """

    def __init__(
        self, streams: Iterable[str], change: Callable[[Reader, TimersByStream], TimersByStream], now: int
    ) -> None:
        self._streams = list(streams)
        self._change = change
        self._now = now
        self._old: TimersByStream = {}
        self._new: TimersByStream = {}

    def commit(self, request: Write | Decision) -> Steps[Receipt | Conflict]:
        """Commit the change together with another request."""
        reply = yield from self.joined_with(request)
        if isinstance(reply, Receipt):
            yield from self.log_holds()
        return reply

    def joined_with(self, request: Write | Decision) -> Decision:
        """Return a decision that applies both the request and this change. Call `log_holds` after its commit."""

        def decide(reader: Reader, cache: DecisionCache) -> Write:
            # The timers come first, because `change` may raise. By then, the request must not have
            # cached any states, or the next decision of this commit would build on events that were never stored.
            changes = self._plan(reader)
            write = request.decide(reader, cache) if isinstance(request, Decision) else request
            return replace(write, rows=[*write.rows, *changes.items()])

        return Decision(decide)

    def log_holds(self) -> Steps[None]:
        """Log each timer that has begun to hold its stream."""
        for stream, timers in self._new.items():
            has_new_first = timers[:1] != self._old[stream][:1]
            if timers and has_new_first and timers[0].state == "held":
                yield hold_log_line(timers[0], holds="stream")

    def _plan(self, reader: Reader) -> RowChanges:
        self._old = read(reader, self._streams)
        self._new = {}
        changes: RowChanges = {}
        for stream, timers in self._change(reader, self._old).items():
            old = self._old[stream]
            self._new[stream] = _arrange(old, timers, self._now)
            changes |= _row_changes(stream, old, self._new[stream])
        return changes


def update_each(streams: Iterable[str], update: Callable[[TimerRow], TimerRow], now: int) -> Steps[bool]:
    """Pass each timer of some streams through a function. Return whether that has changed any of them."""

    def change(_: Reader, stored: TimersByStream) -> TimersByStream:
        return {stream: [update(timer) for timer in timers] for stream, timers in stored.items()}

    reply = yield from TimerUpdate(streams, change, now).commit(Write(space_class=SpaceClass.CLEANUP))
    return isinstance(reply, Receipt) and bool(reply.write.rows)


def deletions(reader: Reader, stream: str) -> list[tuple[bytes, bytes | None]]:
    """Return the `Write.rows` that delete all the timers of a stream."""
    return list(_row_changes(stream, read_stream(reader, stream), []).items())


def _arrange(old: list[TimerRow], new: list[TimerRow], now: int) -> list[TimerRow]:
    """Sort a stream's new timers, and take care of one that is already due when it becomes the first.

    Such a timer may have waited behind a failing one, so its lateness says nothing about the clock. It must not hold
    the timers of other streams.
    """
    if not new:
        return []
    first, *rest = sorted(new, key=lambda timer: timer.at)
    was_first = bool(old) and old[0].op_id == first.op_id
    is_due = first.state == "pending" and first.at <= now
    if is_due and not was_first:
        first = replace(first, state="held") if is_held(first, now) else replace(first, since=now)
    return [first, *rest]


def _row_changes(stream: str, old: list[TimerRow], new: list[TimerRow]) -> RowChanges:
    if new == old:
        return {}
    changes: RowChanges = dict.fromkeys(_index_rows(old))
    changes.update(_index_rows(new))
    changes[key_of(stream)] = packing.encode(new) if new else None
    return changes


def check_room(stream: str, old: list[TimerRow], new: list[TimerRow]) -> None:
    """Raise unless a stream's row can hold `new`, which is all of its timers after a change.

    `old` is only checked for damage. It may lack the timers that the change cancels or replaces, so comparing it with
    `new` won't tell you whether the row has grown.
    """
    if is_unreadable(old):
        reason = (
            "the entry that stores its timers, or the entry next to it, cannot be read. timers() lists that entry's "
            "timers as unreadable. Cancel all of them with cancel_timers(), and set them again"
        )
        raise CorruptRecordError(None, reason, stream=stream)
    if len(new) > TIMERS_PER_STREAM_MAX:
        raise ValueError(
            f"stream {stream!r} would have {len(new)} timers, and the limit is {TIMERS_PER_STREAM_MAX}. "
            "Use a separate stream for each customer or order."
        )
    size = sum(len(timer.payload) for timer in new)
    if size > BYTES_PER_STREAM_MAX:
        raise ValueError(
            f"the timers of stream {stream!r} would take {size} bytes of JSON, and the limit is "
            f"{BYTES_PER_STREAM_MAX}. Store large data elsewhere, and put its ID in the event."
        )


# Holds


def is_held(timer: TimerRow, now: int) -> bool:
    """Return whether a timer is so late that an operator has to check the clock before it fires."""
    if timer.state == "held":
        return now - timer.at > LATE_NS_MAX
    # A failing timer was due before it failed, so it may fire however long the fix takes.
    return timer.state == "pending" and lateness(timer, now) > LATE_NS_MAX


def lateness(timer: TimerRow, now: int) -> int:
    """Return for how many nanoseconds a timer could have fired. The result is negative before it is due."""
    has_clock_gone_back = timer.since > now + _CLOCK_SKEW_NS
    if has_clock_gone_back:
        return now - timer.at
    return now - max(timer.at, timer.since)


def set_for(timer: TimerRow, at: int, now: int) -> TimerRow:
    """Return a timer that has just been set for a time. If that is over a week ago, it holds its stream."""
    is_too_late = now - at > LATE_NS_MAX
    return replace(timer, at=at, since=now, state="held" if is_too_late else "pending", error="", refused_at=None)


def assumed_time(timer: TimerRow) -> int:
    """Return the time that the clock must have reached for a timer's hold or next tick to be right, or 0."""
    if timer.state == "held":
        return timer.at + LATE_NS_MAX + 1
    if timer.cron:
        return max(timer.since - _CLOCK_SKEW_NS, 0)
    return 0


def hold_log_line(timer: TimerRow, *, holds: str) -> Log:
    """Return the log line for a timer that holds its "stream", or "all" timers."""
    fields = {"stream": timer.stream, "op_id": timer.op_id, "due": to_datetime(timer.at).isoformat(), "holds": holds}
    return Log("error", "timer_held", fields)


# Reading


def key_of(stream: str) -> bytes:
    """Return the key of the row with a stream's timers."""
    return TIMER_LISTS + stream.encode()


def stream_of(row: StoredRow) -> str:
    """Return the stream whose timers a row holds. The name is unreliable if the row is corrupt."""
    return row.key[len(TIMER_LISTS) :].decode(errors="replace")


def read(reader: Reader, streams: Iterable[str]) -> TimersByStream:
    """Read the timers of some streams. A corrupt row affects only its own stream, as `decode` describes."""
    names = list(streams)
    try:
        found = reader.get([key_of(name) for name in names])
    except CorruptRecordError as error:
        if len(names) == 1:
            return {names[0]: [_placeholder(names[0], error)]}
        return {name: read_stream(reader, name) for name in names}
    return {name: decode(row) if row else [] for name, row in zip(names, found, strict=True)}


def read_stream(reader: Reader, stream: str) -> list[TimerRow]:
    """Read the timers of one stream."""
    return read(reader, [stream])[stream]


def decode(row: StoredRow) -> list[TimerRow]:
    """Return the timers in a row. If it is corrupt, return one placeholder whose state is "unreadable"."""
    try:
        return storage.decode_row(row, list[TimerRow])
    except CorruptRecordError as error:
        return [_placeholder(stream_of(row), error)]


def _placeholder(stream: str, error: CorruptRecordError) -> TimerRow:
    return TimerRow(stream, state="unreadable", error=f"CorruptRecordError: {error.reason}")


def is_unreadable(timers: list[TimerRow]) -> bool:
    """Return whether a stream's timers are only the placeholder for a corrupt row."""
    return any(timer.state == "unreadable" for timer in timers)


def first_timers(stored: TimersByStream) -> list[TimerRow]:
    """Return the first timer of each stream that has any."""
    return [timers[0] for timers in stored.values() if timers]


# Queues


def queue_key(first: TimerRow) -> bytes:
    """Return the key under which a stream waits in a queue, given its first timer."""
    stream_digest = packing.digest(first.stream.encode())
    if first.state == "pending":
        return PENDING_TIMERS + packing.pack_u64(first.at) + stream_digest
    if first.state == "held":
        return HELD_TIMERS + stream_digest
    return FAILING_TIMERS + stream_digest


def _index_rows(timers: list[TimerRow]) -> dict[bytes, bytes]:
    """Return the rows that point to a stream's timers."""
    if not timers:
        return {}
    name = timers[0].stream.encode()
    index = {queue_key(timers[0]): name}
    assumed = max(assumed_time(timer) for timer in timers)
    if assumed:
        index[TIMER_CLOCKS + packing.pack_u64(assumed) + packing.digest(name)] = name
    return index


def due_end(now: int) -> bytes:
    """Return the key after those of all the pending timers that are due."""
    return PENDING_TIMERS + packing.pack_u64(now + 1)


def is_damaged(row: StoredRow) -> bool:
    """Return whether a row of a queue no longer names its stream."""
    return row.problem is not None or not row.key.endswith(packing.digest(row.value))


def read_queue(reader: Reader, start: bytes, end: bytes, limit: int = STREAMS_PER_COMMIT) -> dict[bytes, str]:
    """Return the first streams in a range of a queue, by key. Damaged rows are left to the status."""
    intact = (row for row in storage.scan_range(reader, start, end, limit) if not is_damaged(row))
    return {row.key: row.value.decode() for row in islice(intact, limit)}


def read_earliest(reader: Reader, end: bytes) -> TimerRow | None:
    """Return the earliest pending timer whose key in the queue is before `end`, unless a restore holds its stream."""
    start = PENDING_TIMERS
    limit = 1  # The first row is usually the answer, but thousands of held streams can come before it.
    while page := read_queue(reader, start, end, limit):
        held = holds.held_among(reader, page.values())
        for key, stream in page.items():
            timers = [] if stream in held else read_stream(reader, stream)
            if timers and queue_key(timers[0]) == key:
                return timers[0]
        start = max(page) + b"\x00"
        limit = storage.PAGE_RECORDS
    return None


def requeue(streams: Iterable[str], old_keys: Iterable[bytes] = ()) -> Decision:
    """Return the decision that deletes some rows of the queues, and puts streams back where they belong."""

    def decide(reader: Reader, _: DecisionCache) -> Write:
        changes: RowChanges = dict.fromkeys(old_keys)
        for stream, timers in read(reader, streams).items():
            changes.update(_index_rows(timers))
            if is_unreadable(timers):
                # LMDB can't prove that a key is absent next to a corrupt row, which would keep
                # the neighbouring streams from setting timers. The placeholder keeps the alarm.
                changes[key_of(stream)] = packing.encode(timers)
        return Write(rows=list(changes.items()), space_class=SpaceClass.CLEANUP)

    return Decision(decide)

"""The streams and consumers that a restore holds, because they have lost something.

A held stream accepts only its next lost event, starts no effect and fires no timer. A held consumer starts no effect.
`journal._ops.restore` creates and releases the holds, and this module lets everything else respect them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from journal._base.format import stop_causes
from journal._base.format.packing import digest, encode
from journal._base.format.records import HoldSubject, OperationRecord
from journal._base.format.tables import EARLY_COMMANDS, HOLDS, LOST_IDS, STREAMS
from journal._base.primitives.requests import Context
from journal._base.storage import Reader, decode_row, prefix_end, read_restored, read_together, read_value, scan_all
from journal._base.support.marks import set_cause
from journal.errors import JournalBusyError


def hold_key(name: str, subject: HoldSubject = "stream") -> bytes:
    """Return the key of the row that holds a stream or a consumer."""
    return HOLDS + subject[0].encode() + digest(name.encode())


def lost_id_key(stream: str, op_id: str) -> bytes:
    """Return the key of the row that lets a held stream accept one of its lost requests."""
    return LOST_IDS + digest(stream.encode()) + digest(op_id.encode())


def held_among(reader: Reader, streams: Iterable[str]) -> set[str]:
    """Return those of some streams that are held."""
    names = list(streams)
    rows = reader.get([hold_key(name) for name in names]) if names else []
    return {name for name, row in zip(names, rows, strict=True) if row is not None}


def is_held(reader: Reader, stream: str, consumer: str = "") -> bool:
    """Return whether a stream is held, or the consumer that is handling one of its events."""
    return any(reader.get([hold_key(stream), hold_key(consumer, "consumer")]))


def is_restoring(reader: Reader) -> bool:
    """Return whether a restore has yet to end, because it is unconfirmed or still holds something."""
    restore, hold_rows = read_together(reader, read_restored, lambda each: each.scan(HOLDS, prefix_end(HOLDS), 1))
    if restore is None:
        return False
    return not restore.confirmed_at or bool(hold_rows)


def with_waiting_timers(reader: Reader, streams: Collection[str]) -> set[str]:
    """Return those of some streams whose timers must not fire, because a lost request may move or cancel them."""
    restore = read_restored(reader)
    if restore is None:
        return set()
    return held_among(reader, streams) if restore.confirmed_at else set(streams)


def check_request(ctx: Context, ids: list[tuple[str, str]], used_streams: Iterable[str], reader: Reader) -> None:
    """Raise `JournalBusyError` if a request would change or rely on a held stream, and isn't its next lost one.

    `ids` has the stream and the `op_id` of each new event. `used_streams` are all those that a command has used.
    """
    lost_rows = reader.get([lost_id_key(stream, op_id) for stream, op_id in ids]) if ids else []
    streams = [stream for (stream, _), row in zip(ids, lost_rows, strict=True) if row is None]
    if not any(lost_rows):  # A lost command has to read its streams in order to be repeated.
        streams += used_streams
    if held := held_among(reader, streams):
        raise _refusal(ctx, min(held))
    lost_events = [(stream, decode_row(row, int)) for (stream, _), row in zip(ids, lost_rows, strict=True) if row]
    _check_order(ctx, lost_events, reader)


def _check_order(ctx: Context, lost_events: list[tuple[str, int]], reader: Reader) -> None:
    """Raise `JournalBusyError` if an event would overtake an earlier lost one. Each is a stream and a logged sequence.

    Only an event that the logs show can be overtaken. The stream wouldn't accept any other, so waiting for it would
    keep the later events out, even a cancellation, until the release lets the stream's timers fire.
    """
    reached = {stream: _reached_sequence(reader, stream) for stream in dict(lost_events)}
    for stream, sequence in lost_events:
        skipped = range(reached[stream] + 1, sequence)
        rows = scan_all(reader, LOST_IDS + digest(stream.encode())) if skipped else ()
        if any(decode_row(row, int) in skipped for row in rows):
            raise _refusal(ctx, stream)
        reached[stream] = max(reached[stream] + 1, sequence)


def _reached_sequence(reader: Reader, stream: str) -> int:
    """Return the sequence of a stream's last event, or its logged sequence if a gap in the logs makes that higher.

    An event that arrived before the confirmation counts too, in which case one lost event can overtake another.
    """
    (last,) = reader.get([STREAMS + stream.encode()])
    record = None if last is None else reader.read_records([last.position])[0].record
    if not isinstance(record, OperationRecord):  # The stream is new, or was reset or forgotten before the backup.
        return 0
    return max(record.sequence, read_value(reader, lost_id_key(stream, record.op_id), int) or 0)


def early_command_rows(ids: list[tuple[str, str]], reader: Reader) -> list[tuple[bytes, bytes]]:
    """Return the rows that tell a later confirmation which streams' timers a command has changed without an event."""
    restore = read_restored(reader)
    if restore is None or restore.confirmed_at:
        return []
    return [(EARLY_COMMANDS + lost_id_key(*each).removeprefix(LOST_IDS), encode(each)) for each in ids]


def check_refused_command(ctx: Context, op_id: str, used_streams: Collection[str], reader: Reader) -> None:
    """Raise `JournalBusyError` if a command may only have been refused because a held stream lacks something.

    `op_id` is the ID that its first event would have had.
    """
    held = held_among(reader, used_streams)
    lost_ids = [(stream, op_id) for stream in sorted(held) if any(reader.get([lost_id_key(stream, op_id)]))]
    check_request(ctx, lost_ids, held, reader)


def _refusal(ctx: Context, stream: str) -> JournalBusyError:
    reason = f"stream {stream!r} is held after a restore, and accepts only its lost requests, in their original order"
    advice = "run `journal status` to see what it lacks, and retry once that is back or the stream has been released"
    return set_cause(JournalBusyError(ctx.store.location, None, reason, advice, stream), stop_causes.RESTORED)

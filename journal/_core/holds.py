"""The streams and consumers that a restore holds, because they have lost something.

A held stream accepts only the events that it has lost, starts no effect and fires no timer. A held consumer starts no
effect. `journal._restore` creates and releases the holds, and this module lets everything else respect them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from journal._core.requests import Context
from journal._format.records import HoldSubject
from journal._format.tables import EARLY_COMMANDS, HOLDS, LOST_IDS
from journal._storage import STREAMS, Reader, decode_row, digest, encode, prefix_end, read_restored
from journal._support.marks import HELD_BY_RESTORE, add_mark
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
    restore = read_restored(reader)
    if restore is None:
        return False
    return not restore.confirmed_at or bool(reader.scan(HOLDS, prefix_end(HOLDS), 1))


def with_waiting_timers(reader: Reader, streams: Collection[str]) -> set[str]:
    """Return those of some streams whose timers must not fire, because a lost request may move or cancel them."""
    restore = read_restored(reader)
    if restore is None:
        return set()
    return held_among(reader, streams) if restore.confirmed_at else set(streams)


def check_request(ctx: Context, ids: list[tuple[str, str]], used_streams: Iterable[str], reader: Reader) -> None:
    """Raise `JournalBusyError` if a request that wasn't lost would change a held stream, or rely on its state.

    `ids` has the stream and the `op_id` of each new event. `used_streams` are all those that a command has used.
    """
    lost_rows = reader.get([lost_id_key(stream, op_id) for stream, op_id in ids]) if ids else []
    streams = [stream for (stream, _), row in zip(ids, lost_rows, strict=True) if row is None]
    if not any(lost_rows):  # A lost command has to read its streams in order to be repeated.
        streams += used_streams
    if held := held_among(reader, streams):
        raise _refusal(ctx, min(held))


def check_turn(ctx: Context, first_ids: list[tuple[str, str]], reader: Reader) -> None:
    """Raise `JournalBusyError` if a lost event would overtake an earlier one of its stream, which is still missing.

    `first_ids` has the stream and the `op_id` of a command's first event in each stream.
    """
    for stream, op_id in first_ids:
        lost, last = reader.get([lost_id_key(stream, op_id), STREAMS + stream.encode()])
        next_sequence = 1 if last is None else int.from_bytes(last.value) + 1
        if lost is not None and next_sequence < decode_row(lost, int):
            raise _refusal(ctx, stream)


def early_command_rows(ids: list[tuple[str, str]], reader: Reader) -> list[tuple[bytes, bytes]]:
    """Return the rows that tell a later confirmation which streams' timers a command has changed without an event."""
    restore = read_restored(reader)
    if restore is None or restore.confirmed_at:
        return []
    return [(EARLY_COMMANDS + lost_id_key(*each).removeprefix(LOST_IDS), encode(each)) for each in ids]


def check_refused_command(ctx: Context, op_id: str, used_streams: Collection[str], reader: Reader) -> None:
    """Raise `JournalBusyError` if a command that wasn't lost has been refused because of a held stream's state.

    `op_id` is the ID that its first event would have had.
    """
    held = held_among(reader, used_streams)
    if held and not any(reader.get([lost_id_key(stream, op_id) for stream in used_streams])):
        raise _refusal(ctx, min(held))


def _refusal(ctx: Context, stream: str) -> JournalBusyError:
    reason = f"stream {stream!r} is held after a restore, and accepts only the requests that it has lost"
    advice = "retry once an operator has released it; `journal status` shows what it lacks"
    return add_mark(JournalBusyError(ctx.store.location, None, reason, advice, stream), HELD_BY_RESTORE)

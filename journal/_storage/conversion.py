"""The changes that turn the contents of a journal of format 7 (version 0.7) into those of format 8.

Both stores apply the result of `convert` in the transaction that changes the format's number, while no other process
can write. The records of the log stay as they are, so the current structs must decode them.

An *obstacle* is an item that this version cannot continue safely. An operator has to settle it with version 0.7 first.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final, Literal

from msgspec.structs import asdict, replace

from journal._codec import logged_calls
from journal._codec.keys import decode_key
from journal._codec.text import format_key
from journal._format.records import (
    ACCEPTED,
    CLEARED,
    FAILED,
    UNCERTAIN,
    VIA_RECONCILE,
    VIA_RESOLVE,
    VIA_RUN,
    CompactionRecord,
    HandlerRow,
    LoggedEffectRow,
    PrivateRecord,
    SnapshotRow,
    Stored,
    StoredEffectEvent,
)
from journal._format.tables import (
    BY_LAST_DROPPED,
    EFFECTS,
    EPOCHS,
    HANDLERS,
    LOGGED_EFFECTS,
    LOGGED_GROUPS,
    OPEN,
    PHASES,
    shorten,
)
from journal._store import (
    PAGE_RECORDS,
    SNAPSHOTS,
    STREAMS,
    WORKERS,
    Reader,
    Write,
    decode_row,
    encode,
    prefix_end,
    scan_all,
)
from journal.errors import CorruptRecordError, MigrationRefusedError

_PASSED: Final = b"\x05"
"""The table in which version 0.7 marked passed effects. The value of a row is the encoded key of an effect."""


def convert(reader: Reader, location: str) -> Write:
    """Return the rows to put or delete. Raise `MigrationRefusedError`, which names `location`, if there is an obstacle.

    Add each step of the migration here. A step does not see the changes of another. It must not read the whole log,
    because the service is stopped meanwhile. The write has no guards.
    """
    _check_obstacles(reader, location)
    # No worker of version 0.7 can claim a job again.
    workers = [(key, None) for key in _keys(reader, WORKERS)]
    passed_marks = [(key, None) for key in _keys(reader, _PASSED)]
    return Write(rows=[*workers, *passed_marks, *_correct_snapshots(reader), *_convert_logged_calls(reader)])


def _check_obstacles(reader: Reader, location: str) -> None:
    """Raise one error for the obstacles of all kinds, so that the operator has to return to version 0.7 only once."""
    obstacles = {advice: tuple(names) for find, advice in _OBSTACLES if (names := sorted(set(find(reader))))}
    if obstacles:
        raise MigrationRefusedError(location, obstacles)


def _passed_effects(reader: Reader) -> Iterator[str]:
    """Yield the key of each effect that `on_unresolved="pass"` has left undone, and that nothing has settled since."""
    entries = [_last_record(reader, row.value) for row in scan_all(reader, _PASSED) if row.problem is None]
    # Version 0.7 deleted the mark of an effect that `intents` no longer returned, but kept its record.
    failed = [row.record for row in scan_all(reader, PHASES + bytes([FAILED])) if row.problem is None]
    entries += [entry for entry in failed if entry.reason == "passed"]
    for entry in entries:
        if entry is not None and not _is_settled(entry):
            yield format_key(decode_key(entry.key))


def _last_record(reader: Reader, encoded_key: bytes) -> StoredEffectEvent | None:
    """Return an effect's last record, or `None` if the effect is new, pruned or corrupt."""
    try:
        closed, opened = reader.get([EFFECTS + shorten(encoded_key), OPEN + shorten(encoded_key)])
    except CorruptRecordError:
        return None  # It can neither run nor be resolved, and `verify` reports it.
    row = closed or opened
    return None if row is None else row.record


def _is_settled(entry: StoredEffectEvent) -> bool:
    """Return whether an operator has resolved or cleared an effect, or a later attempt had a final outcome."""
    is_permanent = entry.via is VIA_RUN and entry.reason == "permanent"
    return entry.via is VIA_RESOLVE or entry.phase in (ACCEPTED, CLEARED) or is_permanent


def _handlers_without_own_stream(reader: Reader) -> Iterator[str]:
    """Yield the name of each handler whose stream is public, or is named after another handler."""
    for row in scan_all(reader, HANDLERS):
        name = row.key.removeprefix(HANDLERS).decode(errors="replace")
        try:
            stream = decode_row(row, HandlerRow).stream
            (epoch,) = reader.get([EPOCHS + stream.encode()])
        except CorruptRecordError:
            continue  # `verify` reports it.
        is_private = epoch is not None and (isinstance(epoch.record, PrivateRecord) or epoch.record.is_private)
        is_own = stream in (name, f"on/{name}", f"schedule/{name}")  # as a handler, a reaction or a schedule
        if not (is_private and is_own):
            yield format_key(name)


def _held_calls(reader: Reader) -> Iterator[str]:
    """Yield the key of each call that version 0.7 has held after a restore, and that no operator has decided."""
    uncertain = (row.record for row in scan_all(reader, PHASES + bytes([UNCERTAIN])) if row.problem is None)
    for entry in uncertain:
        if entry.via is VIA_RECONCILE and entry.reason == "arguments-changed":
            yield format_key(decode_key(entry.key))


_HANDLER_ADVICE: Final = (
    "Handlers whose stream is public or belongs to another handler. Let the jobs of each one finish, stop its workers, "
    "and run `journal retire PATH HANDLER --reason TEXT`. Give its successor another name. That has new job IDs, so a "
    "repeated submission would run again"
)
_PASSED_ADVICE: Final = (
    'Effects that on_unresolved="pass" has left undone. Give up each one with '
    "`journal resolve PATH KEY --uncertain --reason TEXT`. Never call `recover` from a cursor before their events, "
    "with either version, because that can run them or the later effects of those events"
)
_HELD_ADVICE: Final = (
    "Calls that are held after a restore. Compare each one with the logged calls in `journal status PATH --full`, and "
    "decide it. If it must not happen, first run `journal cancel PATH JOB --force --reason TEXT` for each job that "
    "makes it, and then `journal resolve PATH KEY --not-performed held --reason TEXT`. That second command alone lets "
    "the call run. If it has happened under another key, run `journal resolve PATH KEY --accepted RESULT --reason TEXT`"
)

_OBSTACLES: Final[list[tuple[Callable[[Reader], Iterable[str]], str]]] = [
    (_handlers_without_own_stream, _HANDLER_ADVICE),
    (_passed_effects, _PASSED_ADVICE),
    (_held_calls, _HELD_ADVICE),
]
"""For each kind of obstacle, a function that yields printable names, and a text on what they are and what to do."""


def _correct_snapshots(reader: Reader) -> Iterator[tuple[bytes, bytes]]:
    """Yield a new row for each compacted stream whose snapshot has a position after its last applied event.

    Version 0.7 saved those if a compaction followed an import that only repeated the stream's events. The state and
    the sequence are right, and no other copy of the state exists.
    """
    for row in scan_all(reader, BY_LAST_DROPPED):
        if row.problem is not None:
            continue
        try:
            snapshot = _corrected_snapshot(reader, row.record)
        except CorruptRecordError:
            continue  # `verify` reports it.
        if snapshot is not None:
            yield SNAPSHOTS + row.record.stream.encode(), encode(snapshot)


def _corrected_snapshot(reader: Reader, compaction: CompactionRecord) -> SnapshotRow | None:
    """Return a compacted stream's snapshot with the position of its sequence, or `None` if it needs no change."""
    stream = compaction.stream
    snapshot_row, stream_row = reader.get([SNAPSHOTS + stream.encode(), STREAMS + stream.encode()])
    if snapshot_row is None or stream_row is None:
        return None
    snapshot = decode_row(snapshot_row, SnapshotRow)
    if snapshot.epoch != compaction.epoch or snapshot.position <= compaction.last_dropped:
        return None
    later_count = int.from_bytes(stream_row.value) - snapshot.sequence
    position = reader.last_operation(stream, stream_row.position, skip=later_count)
    # Below the floor, retention may have deleted events, so counting them does not give a position.
    if compaction.last_dropped <= position < snapshot.position:
        return replace(snapshot, position=position)
    return None


class _OldLostRow(Stored, frozen=True):
    """A row of version 0.7. The outcome "changed" means that the call was held before an earlier restore."""

    key: str
    outcome: Literal["succeeded", "started", "not-performed", "changed"]
    position: int
    not_before: int
    is_overruled: bool = False
    failure: str = ""
    jobs: tuple[str, ...] = ()
    has_open_attempt: bool = False


def _convert_logged_calls(reader: Reader) -> Iterable[tuple[bytes, bytes | None]]:
    """Return the changes that store a restore's logged calls under their new keys, and replace their groups.

    A corrupt row raises `CorruptRecordError`, because its effect could run again without it.
    """
    rows: dict[bytes, bytes | None] = dict.fromkeys(_keys(reader, LOGGED_GROUPS))
    for row in scan_all(reader, LOGGED_EFFECTS):
        fields = asdict(decode_row(row, _OldLostRow))
        if fields["outcome"] == "changed":
            fields.update(outcome="not-performed", was_held=True)
        rows[row.key] = None
        rows.update(logged_calls.rows_of(LoggedEffectRow(**fields)))
    return rows.items()


def _keys(reader: Reader, table: bytes) -> Iterator[bytes]:
    """Yield the keys of a table. Unlike a scan, this does not check its rows against the current format."""
    start = table
    while keys := reader.locate([(start, prefix_end(table))], PAGE_RECORDS)[0]:
        yield from keys
        start = max(keys) + b"\x00"

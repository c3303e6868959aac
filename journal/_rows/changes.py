"""Compares the rows of a call with the stored ones, and stores those that have changed as new versions."""

from __future__ import annotations

import contextlib
import hmac
import math
from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import partial
from typing import Any, Final

import msgspec

from journal._base import storage
from journal._base.format import packing, tables
from journal._base.format.records import OperationRecord
from journal._base.primitives.requests import Context, Read, RoundAbortedError, Steps
from journal._base.primitives.rows import pages
from journal._base.primitives.validation import check_datetime, check_int, check_stream
from journal._engine.consumers.progress.shared_cursor import SharedCursor
from journal._engine.log import cursors, reading, streams
from journal._engine.log.append import commit_operations, encode_operation, is_repeat
from journal._engine.log.hooks import Hooks
from journal._engine.log.metadata import decode_metadata, encode_metadata
from journal._engine.log.new_operation import NewOperation
from journal._engine.log.schemas import Schema
from journal._rows.spellings import find_respelled
from journal.errors import IdentityConflictError, SequenceConflictError

_AS_OF: Final = "as_of"
"""The name in a version's metadata of when its file was written, in nanoseconds since the Unix epoch."""
_LISTED_PAIRS_MAX: Final = 10
_COMMIT_ROWS_MAX: Final = 10_000
_COMMIT_BYTES_MAX: Final = 4 * 10**6


class GivenRows(msgspec.Struct, frozen=True):
    """The checked arguments that `run_rows` and `preview_rows` share. `as_of` is in nanoseconds."""

    name: str
    rows: Mapping[str, Any]
    as_of: int | None
    remove_missing: int


class Change(msgspec.Struct, frozen=True):
    """A version to store. `sequence` is that of the row's latest stored version, or 0."""

    row_id: str
    version: str
    draft: tuple[bytes, Any]
    sequence: int


class RowComparison(msgspec.Struct, frozen=True):
    """The versions to store, and the latest version that each given or removed row will then have."""

    changes: list[Change]
    versions: dict[str, str]


def check_rows(ctx: Context, name: str, rows: object, as_of: object, remove_missing: int) -> GivenRows:
    """Return the arguments of a call. Raise `TypeError` or `ValueError` if they are invalid."""
    cursors.cursor_key(name)  # This checks the name.
    if not isinstance(rows, Mapping):
        raise TypeError(f"rows must be a dict from each row's ID to its data, not {type(rows).__name__}")
    for row_id in rows:
        if not isinstance(row_id, str):
            raise TypeError(f"a row's ID must be a str, not {row_id!r:.80}. Read it as text, to keep its zeros.")
        try:
            check_stream(row_id)
        except ValueError as error:
            raise ValueError(f"the row {row_id!r:.80} needs another ID, which is its stream's name: {error}") from None
    return GivenRows(name, rows, _check_as_of(ctx, as_of), check_int(remove_missing, "remove_missing", 0))


def _check_as_of(ctx: Context, as_of: object) -> int | None:
    if as_of is None:
        return None
    if isinstance(as_of, datetime):
        seconds = check_datetime(as_of, "as_of") / 1e9
    elif isinstance(as_of, int | float) and not isinstance(as_of, bool):
        seconds = as_of
    else:
        raise TypeError(f"as_of must be a datetime, or a number such as a file's st_mtime, not {as_of!r:.80}")
    if not math.isfinite(seconds):
        raise ValueError(f"as_of must be a finite number, such as a file's st_mtime, not {as_of!r}")
    return min(round(seconds * 1e6) * 1000, ctx.now())  # A time in the future would refuse all later files.


def compare(schema: Schema, given: GivenRows, reader: storage.Reader) -> RowComparison:
    """Return what a call has to store. Raise `ValueError` if its rows look like a mistake."""
    # Read the rows before the cursors. An overlapping first call creates its cursor before it stores any.
    stored = {row.key[1:].decode(): row for row in storage.checked(storage.scan_all(reader, tables.STREAMS))}
    kinds = {cursor.name: cursor.kind for cursor in cursors.read_cursors(reader)}
    if kinds.get(given.name) not in cursors.CALLED_KINDS and (kinds or stored):
        raise ValueError(
            f"this journal is in use, but has no list called {given.name!r}. Check the name and the journal's "
            "location. If this is a new list, give it a journal of its own."
        )

    wanted = {**dict.fromkeys(stored if given.remove_missing else ()), **given.rows}
    secret = storage.read_value(reader, tables.LOG_SECRET_KEY, bytes) or b""
    comparison = RowComparison([], {})
    for page in pages(wanted):
        records = dict(reading.records_at(reader, (stored[each].position for each in page if each in stored)))
        changed = []
        for row_id in page:
            sequence = streams.sequence_of(stored.get(row_id))
            if wanted[row_id] is None and not sequence:  # There is nothing to remove.
                continue
            last = records[stored[row_id].position].record if sequence else None
            draft = encode_operation(schema, row_id, "version", wanted[row_id])
            if isinstance(last, OperationRecord) and is_repeat(schema, last, draft):
                comparison.versions[row_id] = last.op_id
            else:
                changed.append((row_id, draft, sequence, last if isinstance(last, OperationRecord) else None))
        known = [row_id for row_id, *_ in changed if row_id in stored]
        epochs = streams.read_epochs(reader, known) if known else {}
        for row_id, draft, sequence, last in changed:
            _check_not_older(given, last)
            history = (row_id, epochs.get(row_id, streams.FIRST_EPOCH).number, last and last.op_id)
            version = _name_version(secret, sequence + 1, history, schema.fingerprint(draft[1]))
            comparison.changes.append(Change(row_id, version, draft, sequence))
            comparison.versions[row_id] = version
    _check_plausible(given, stored, comparison.changes)
    return comparison


def _name_version(secret: bytes, sequence: int, history: tuple[object, ...], fingerprint: bytes) -> str:
    """Return the `op_id` of a version, which is also its `Row.version`. Keys depend on it, so never change this.

    A number alone would recur after a reset or a restore, and the new version would pass for one that was sent.
    The secret keeps the digest from revealing a row that has been erased.
    """
    digest = hmac.digest(secret, packing.encode((*history, fingerprint)), "sha256")
    return f"version-{sequence}-{digest[:8].hex()}"


def _check_not_older(given: GivenRows, last: OperationRecord | None) -> None:
    if last is None or given.as_of is None:
        return
    if given.as_of < int(decode_metadata(last.metadata).get(_AS_OF, 0)):
        raise ValueError(
            f"these rows would undo a change to {last.stream!r} that came from a newer file, so nothing was done. "
            "Copy the rows that you still want into the newer file, and pass that."
        )


def _check_plausible(given: GivenRows, stored: Mapping[str, object], changes: list[Change]) -> None:
    """Refuse the rows of a file that was probably cut short or mangled."""
    rows = given.rows
    missing = sum(change.row_id not in rows for change in changes)
    if missing > given.remove_missing or (given.remove_missing and not rows):
        raise ValueError(
            f"{missing:,} stored rows are missing and {len(rows):,} remain, so nothing was done. Check that the file "
            f"is complete. If it is, pass None as the data of each missing row"
            + (f", or raise remove_missing={given.remove_missing}." if rows else ".")
        )
    if rows and not stored and not changes:  # For example, they come from `dict.fromkeys`.
        raise ValueError("None removes a row, but no row is stored yet. For a row without data, pass {}.")
    new_ids = [change.row_id for change in changes if change.row_id not in stored]
    if new_ids and (pairs := find_respelled(new_ids, stored, rows)):
        listed = ", ".join(f"{new!r} like {old!r}" for new, old in pairs[:_LISTED_PAIRS_MAX])
        others = f", and {len(pairs) - _LISTED_PAIRS_MAX:,} more" if len(pairs) > _LISTED_PAIRS_MAX else ""
        raise ValueError(
            f"a new ID looks like a respelling of a stored one, so nothing was done: {listed}{others}. Restore the old "
            "spelling. If such a pair really is two rows, give both in one call."
        )


def store(ctx: Context, hooks: Hooks, given: GivenRows) -> Steps[dict[str, str]]:
    """Store the rows that have changed, and return `RowComparison.versions`."""
    read = Read(partial(compare, hooks.schema, given), is_long=True)
    comparison = yield from read
    # After a crash, rows without a cursor would look like the streams of a service, and the next call would refuse.
    cursor = SharedCursor(ctx, given.name, None, kind=cursors.ROWS_KIND)
    with contextlib.suppress(RoundAbortedError):  # An overlapping call has written it.
        if not (yield from cursor.load(must_exist=False)):
            yield from cursor.create(0)
    metadata = encode_metadata(None if given.as_of is None else {_AS_OF: str(given.as_of)}, ctx.tracing)
    while True:
        try:
            for batch in _batches(comparison.changes):
                operations = [NewOperation(each.row_id, each.version, "", each.draft, metadata) for each in batch]
                expected = {each.row_id: each.sequence for each in batch}
                yield from commit_operations(ctx, hooks, operations, expected, is_indivisible=True)
        # An overlapping call may have stored a version since we read. Compare again, or an older file could undo it.
        except (IdentityConflictError, SequenceConflictError):
            before, comparison = comparison, (yield from read)
            if comparison == before:  # Something else is in the way, and we would spin.
                raise
        else:
            return comparison.versions


def _batches(changes: list[Change]) -> Iterator[list[Change]]:
    batch: list[Change] = []
    size = 0
    for change in changes:
        size += len(change.draft[0])
        if batch and (size > _COMMIT_BYTES_MAX or len(batch) == _COMMIT_ROWS_MAX):
            yield batch
            batch, size = [], len(change.draft[0])
        batch.append(change)
    if batch:
        yield batch

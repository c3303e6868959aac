"""Compares the rows of a call with the stored ones, and stores those that have changed as new versions."""

from __future__ import annotations

import contextlib
import hmac
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, Final

import msgspec

from journal._base import storage
from journal._base.format import packing, tables
from journal._base.format.records import OperationRecord
from journal._base.primitives.requests import Context, Read, RoundAbortedError, Steps
from journal._base.primitives.rows import all_rows, get_all, pages
from journal._base.primitives.validation import check_bool, check_int, check_stream
from journal._engine.consumers.progress.shared_cursor import SharedCursor
from journal._engine.log import cursors, reading, streams
from journal._engine.log.append import commit_operations, encode_operation, is_repeat
from journal._engine.log.hooks import Hooks
from journal._engine.log.metadata import encode_metadata
from journal._engine.log.new_operation import NewOperation
from journal._engine.log.schemas import Schema
from journal._rows import dates, spellings
from journal._rows.replacements import find_replaced
from journal.errors import IdentityConflictError, SequenceConflictError

_LISTED_PAIRS_MAX: Final = 10
_COMMIT_ROWS_MAX: Final = 10_000
_COMMIT_BYTES_MAX: Final = 4 * 10**6


class GivenRows(msgspec.Struct, frozen=True):
    """The checked arguments that `run_rows` and `preview_rows` share. Times are in nanoseconds."""

    name: str
    rows: Mapping[str, Any]
    as_of: int | None
    remove_missing: int
    allow_lookalikes: bool
    now: int


class Change(msgspec.Struct, frozen=True):
    """A version to store.

    Attributes:
        sequence: That of the row's latest stored version, or 0.
        is_new: Whether the row has never had any data. It may have been removed in advance.
    """

    row_id: str
    version: str
    draft: tuple[bytes, Any]
    sequence: int
    is_new: bool


class RowComparison(msgspec.Struct, frozen=True):
    """What a call has to store.

    Attributes:
        versions: The latest version that each given or removed row will then have.
        index_rows: See `Spellings`.
    """

    changes: list[Change]
    versions: dict[str, str]
    index_rows: spellings.IndexRows = []


def check_rows(
    ctx: Context, name: str, rows: object, as_of: object, remove_missing: int, *, allow_lookalikes: bool
) -> GivenRows:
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
    check_bool(allow_lookalikes, "allow_lookalikes")
    now = ctx.now()
    date = dates.check_as_of(as_of, now)
    return GivenRows(name, rows, date, check_int(remove_missing, "remove_missing", 0), allow_lookalikes, now)


def compare(schema: Schema, given: GivenRows, reader: storage.Reader) -> RowComparison:
    """Return what a call has to store. Raise `ValueError` if its rows look like a mistake."""
    # Read the rows before the cursors. An overlapping first call creates its cursor before it stores any.
    is_empty = not reader.scan(tables.STREAMS, storage.prefix_end(tables.STREAMS), 1)
    kinds = {cursor.name: cursor.kind for cursor in cursors.read_cursors(reader)}
    if kinds.get(given.name) not in cursors.CALLED_KINDS and (kinds or not is_empty):
        raise ValueError(
            f"this journal is in use, but has no list called {given.name!r}. Check the name and the journal's "
            "location. If this is a new list, give it a journal of its own."
        )
    if is_empty and given.rows and all(data is None for data in given.rows.values()):  # as from `dict.fromkeys`
        raise ValueError(
            "all rows are None, which removes them, but no row is stored yet. For a row without data, pass {}. "
            "To cancel rows in advance, pass them together with the list's first rows."
        )

    stored = {} if is_empty else _read_streams(given, reader)
    changes, versions = _find_changes(schema, given, stored, reader)
    _check_complete(given, changes)
    new = {each.row_id: each.draft[0] for each in changes if each.is_new}
    if not new:
        return RowComparison(changes, versions)
    respelled, index_rows = spellings.compare(reader, new, given.rows)
    if not given.allow_lookalikes:
        _refuse("looks like a respelling of a stored one", respelled)
        if not given.remove_missing:  # In a complete export, it's normal that one row takes the place of another.
            present = {row_id: data for row_id, data in given.rows.items() if data is not None}
            positions = {row_id: stored[row_id].position for row_id in present if row_id not in new}
            replaced = find_replaced(reader, present, new, positions, len(versions) - len(changes))
            _refuse("has the place and the data of a row that has left the file", replaced)
    return RowComparison(changes, versions, index_rows)


def _read_streams(given: GivenRows, reader: storage.Reader) -> dict[str, storage.StoredRow]:
    """Return the streams of the given rows that are stored. With `remove_missing`, return all."""
    if given.remove_missing:
        rows = all_rows(reader, tables.STREAMS)
    else:
        rows = list(filter(None, get_all(reader, (tables.STREAMS + each.encode() for each in given.rows)).values()))
    return {row.key[1:].decode(): row for row in rows}


def _find_changes(
    schema: Schema, given: GivenRows, stored: Mapping[str, storage.StoredRow], reader: storage.Reader
) -> tuple[list[Change], dict[str, str]]:
    """Return the first two fields of a `RowComparison`."""
    wanted = {**dict.fromkeys(stored if given.remove_missing else ()), **given.rows}
    secret = storage.read_value(reader, tables.LOG_SECRET_KEY, bytes) or b""
    listed_at = 0 if given.as_of is None else dates.read_list_date(reader)
    changes, versions = [], {}
    for page in pages(wanted):
        records = dict(reading.records_at(reader, (stored[each].position for each in page if each in stored)))
        changed = []
        for row_id in page:
            sequence = streams.sequence_of(stored.get(row_id))
            last = records[stored[row_id].position].record if sequence else None
            draft = encode_operation(schema, row_id, "version", wanted[row_id])
            if isinstance(last, OperationRecord) and is_repeat(schema, last, draft):
                versions[row_id] = last.op_id
            else:
                changed.append((row_id, draft, sequence, last if isinstance(last, OperationRecord) else None))
        known = [row_id for row_id, *_ in changed if row_id in stored]
        epochs = streams.read_epochs(reader, known) if known else {}
        for row_id, draft, sequence, last in changed:
            if given.as_of is not None:
                dates.check_not_older(row_id, last, listed_at, as_of=given.as_of, now=given.now)
            history = (row_id, epochs.get(row_id, streams.FIRST_EPOCH).number, last and last.op_id)
            versions[row_id] = _name_version(secret, sequence + 1, history, schema.fingerprint(draft[1]))
            is_new = sequence == 0 or (sequence == 1 and last is not None and is_repeat(schema, last, (b"null", None)))
            changes.append(Change(row_id, versions[row_id], draft, sequence, is_new))
    return changes, versions


def _name_version(secret: bytes, sequence: int, history: tuple[object, ...], fingerprint: bytes) -> str:
    """Return the `op_id` of a version, which is also its `Row.version`. Keys depend on it, so never change this.

    A number alone would recur after a reset or a restore, and the new version would pass for one that was sent.
    The secret keeps the digest from revealing a row that has been erased.
    """
    digest = hmac.digest(secret, packing.encode((*history, fingerprint)), "sha256")
    return f"version-{sequence}-{digest[:8].hex()}"


def _check_complete(given: GivenRows, changes: list[Change]) -> None:
    """Refuse the rows of a file that was probably cut short."""
    rows = given.rows
    missing = sum(change.row_id not in rows for change in changes)
    if missing > given.remove_missing or (given.remove_missing and not rows):
        raise ValueError(
            f"{missing:,} stored rows are missing and {len(rows):,} remain, so nothing was done. Check that the file "
            f"is complete. If it is, pass None as the data of each missing row"
            + (f", or raise remove_missing={given.remove_missing}." if rows else ".")
        )


def _refuse(problem: str, pairs: list[tuple[str, str]]) -> None:
    """Raise if there are any pairs of a new ID and the stored one that it seems to replace."""
    if not pairs:
        return
    listed = ", ".join(f"{new!r} like {old!r}" for new, old in pairs[:_LISTED_PAIRS_MAX])
    others = f", and {len(pairs) - _LISTED_PAIRS_MAX:,} more" if len(pairs) > _LISTED_PAIRS_MAX else ""
    raise ValueError(
        f"a new ID {problem}, so nothing was done: {listed}{others}. Restore the old ID, or the row will be sent "
        "again. If each pair really is two rows, give both with their data, or run the call once with allow_lookalikes."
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
    metadata = encode_metadata(None if given.as_of is None else {dates.AS_OF: str(given.as_of)}, ctx.tracing)
    while True:
        for rows in pages(comparison.index_rows, _COMMIT_ROWS_MAX):
            yield storage.Decision(partial(spellings.add_to_index, rows))
        try:
            for batch in _batches(comparison.changes):
                operations = [NewOperation(each.row_id, each.version, "", each.draft, metadata) for each in batch]
                expected = {each.row_id: each.sequence for each in batch}
                yield from commit_operations(ctx, hooks, operations, expected, is_indivisible=True)
        # An overlapping call may have stored a version since we read. Compare again, or an older file could undo it.
        except (IdentityConflictError, SequenceConflictError):
            before, comparison = comparison, (yield from read)
            if comparison.changes == before.changes:  # Something else is in the way, and we would spin.
                raise
        else:
            break
    # Date the list last. If a restore's hold refuses this file, the older ones must still be accepted.
    if given.remove_missing and given.as_of is not None:
        yield from dates.date_list(given.as_of, given.now)
    return comparison.versions


def _batches(changes: list[Change]) -> Iterator[list[Change]]:
    batch: list[Change] = []
    size = 0
    for change in changes:
        size += len(change.draft[0])
        if size > _COMMIT_BYTES_MAX or len(batch) == _COMMIT_ROWS_MAX:
            yield batch
            batch, size = [], len(change.draft[0])
        batch.append(change)
    if batch:
        yield batch

"""Fuzz the contents of rows while keeping their checksums valid, as a faulty writer would."""

import shutil
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from hypothesis import example, given, strategies as st

import journal
from journal import Journal, JournalError
from journal._backends.lmdb.format import HEADER_KEY, OWNERS, log_key, with_checksum
from journal._base.format.tables import CURSORS, RESTORED_KEY, identity_key
from journal._engine.log.snapshots import read_snapshot
from journal._engine.log.streams import FIRST_EPOCH
from journal.errors import CompactedCursorError, EffectPrunedError, UnsupportedFormatError
from journal.testing.memory import temporary_directory
from tests.support.golden import GOLDEN, LONG_KEY, TUPLE_KEY
from tests.support.lmdb_files import read_rows, write_rows
from tests.support.stubs import RecordingLogger, unused

ROWS: Final = read_rows(GOLDEN)

Change = bytes | list[tuple[str, int, int]]
"""New content, or edits of the old content as (action, offset, byte)."""

edits = st.tuples(st.sampled_from(["replace", "insert", "truncate"]), st.integers(0, 600), st.integers(0, 255))
changes = st.lists(edits, max_size=4) | st.binary(max_size=40)


def apply(content: bytes, change: Change) -> bytes:
    if isinstance(change, bytes):
        return change
    for action, offset, byte in change:
        at, new = offset % (len(content) + 1), bytes([byte])
        rest = {"truncate": b"", "replace": new + content[at + 1 :], "insert": new + content[at:]}
        content = content[:at] + rest[action]
    return content


def queries(j: Journal) -> Iterator[Callable[[], object]]:
    """Yield calls that together read every table of the golden journal."""
    yield from (j.head, j.streams, j.store.floor, j.admin.restored, j.effects, j.unfinished, j.store.log)
    yield partial(j.cursor, "reader")
    yield partial(j.read, after=1)
    yield partial(j.step, "step", unused())
    for stream in ("compacted", "orders", "reset-é"):
        yield from (partial(method, stream) for method in (j.store.floor, j.store.epoch, j.sequence))
        yield partial(j.read, stream, after=1)
        yield partial(read_snapshot, j._store, stream, FIRST_EPOCH)
        yield partial(j._store.last_operation, stream, 2**40)
        yield partial(j._store.get, [identity_key(stream, 1, "1")])
    for key in ("pruned", "open", "uncertain", "cleared", LONG_KEY, TUPLE_KEY):
        yield from (partial(j.get_effect, key), partial(j.store.history, key))
    yield from (partial(j._store.owner_status, int.from_bytes(row[1:])) for row in ROWS if row.startswith(OWNERS))


@given(st.sampled_from(list(ROWS)), changes)
@example(log_key(1), b"")
@example(log_key(6), [("replace", 52, 255)]).via("an operation with invalid UTF-8")
@example(log_key(8), [("replace", 43, 8)]).via("an event that links to itself")
@example(log_key(8), [("replace", 43, 57)]).via("an event that links past the head")
@example(log_key(19), [("replace", 25, 255)]).via("a step with invalid UTF-8")
@example(RESTORED_KEY, b"")
@example(CURSORS + b"reader", b"")
def test_invalid_row_raises_only_journal_errors_and_fails_verification(key: bytes, change: Change) -> None:
    """`verify` never raises, and reports a problem if any query fails."""
    errors = []
    with temporary_directory() as directory:
        shutil.copy(GOLDEN / "data.mdb", directory)
        write_rows(directory, {key: with_checksum(key, apply(ROWS.get(key, b"")[:-4], change))})
        (directory / "owners.lock").touch()
        try:
            j = journal.open(directory, readonly=True, logger=RecordingLogger())
        except UnsupportedFormatError:
            assert key == HEADER_KEY
            return
        with j:
            for query in queries(j):
                try:
                    if isinstance(result := query(), Iterator):
                        list(result)
                except (CompactedCursorError, EffectPrunedError):
                    continue
                except JournalError as error:
                    errors.append(error)

            assert list(j.store.verify()) or not errors, errors

"""Checks the names in the lines of lost requests against their `content_digest`.

A log shipper may set `stream` to `stdout`, and a scrubber may mask part of a name. A restore would then hold a stream
that doesn't exist, and let the real one carry on without its lost request.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, product
from typing import Any, Final

from journal._base import storage
from journal._base.format import tables
from journal._engine.effects.after_restore import changes
from journal._engine.log.streams import read_epochs
from journal._ops.audit.log_reader import Line
from journal._ops.restore.log_coverage import LostPositions

_UNLOGGED_RESETS_MAX: Final = 1_000
"""How many of a stream's resets may be missing from the logs. An event's digest depends on its epoch."""


def spellings(logged: str) -> list[str]:
    """Return the names that a logged name may stand for. In logfmt, a line break looks like a backslash and an `n`."""
    return list(dict.fromkeys([logged, logged.replace("\\n", "\n")]))


def check_names(store: storage.Store, database: Any, lines: Iterable[Line]) -> Iterator[Line]:
    """Yield the lines, and raise `ValueError` if one contradicts its digest. That error can follow the last line.

    `database` is a temporary SQLite database, which bounds the memory.
    """
    (secret_row,) = store.get([tables.LOG_SECRET_KEY])
    if secret_row is None:
        yield from lines
        return
    secret = storage.decode_row(secret_row, bytes)
    lost = LostPositions(store)
    database.execute("CREATE TABLE resets (stream, position, epoch, PRIMARY KEY (stream, position))")
    database.execute("CREATE TABLE unmatched (stream, op_id, digest, position, path, number)")
    for line in lines:
        event, digest = line.fields["event"], line.text("content_digest")
        stream, op_id = line.text("stream"), line.text("op_id")
        # If the backup had no secret yet, the journal has made another one since, which says nothing about older lines.
        is_checked = line.position in lost and line.position > secret_row.position and not _is_masked(digest)
        if event == "stream_reset":
            values = [stream, line.position, line.integer("epoch")]
            database.execute("INSERT OR IGNORE INTO resets VALUES (?, ?, ?)", values)
        elif is_checked and event == "timers_changed":
            if not any(changes.is_of_command(secret, digest, key) for key in spellings(op_id)):
                raise _contradiction(f"op_id {op_id!r}", line.path, line.number)
        elif is_checked and event == "operation_committed" and not _matches(secret, digest, stream, op_id, [1]):
            # The stream may have been reset, and the line that says so can be in a later file.
            row = [stream, op_id, digest, line.position, line.path, line.number]
            database.execute("INSERT INTO unmatched VALUES (?, ?, ?, ?, ?, ?)", row)
        yield line
    _check_later_epochs(store, database, secret)


def _check_later_epochs(store: storage.Store, database: Any, secret: bytes) -> None:
    last_reset = "SELECT epoch FROM resets WHERE stream = ? AND position < ? ORDER BY position DESC LIMIT 1"
    for stream, op_id, digest, position, path, number in database.execute("SELECT * FROM unmatched"):
        logged = database.execute(last_reset, [stream, position]).fetchone()
        known = logged[0] if logged else _stored_epoch(store, stream)
        # The stored epoch can also be too high, if the stream has been reset since the restore.
        epochs = chain(range(known, known + _UNLOGGED_RESETS_MAX + 1), range(1, known)[-_UNLOGGED_RESETS_MAX:])
        if not _matches(secret, digest, stream, op_id, epochs):
            raise _contradiction(f"stream {stream!r} or op_id {op_id!r}", path, number)


def _stored_epoch(store: storage.Store, stream: str) -> int:
    return max(epoch.number for epoch in read_epochs(store, spellings(stream)).values())


def _matches(secret: bytes, digest: str, stream: str, op_id: str, epochs: Iterable[int]) -> bool:
    names = list(product(spellings(stream), spellings(op_id)))
    return any(changes.is_of_event(secret, digest, name, epoch, each_id) for epoch in epochs for name, each_id in names)


def _is_masked(digest: str) -> bool:
    """Return whether a scrubber has removed a digest, or replaced it with a text such as `***` or with zeros."""
    return not changes.DIGEST.fullmatch(digest) or len(set(digest)) == 1


def _contradiction(names: str, path: str, number: int) -> ValueError:
    return ValueError(
        f"the {names} in line {number} of {path} does not match its content_digest, so a log shipper or a scrubber "
        "has changed the line. Pass the original logs, or restore the line's original text."
    )

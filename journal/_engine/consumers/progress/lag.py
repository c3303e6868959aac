"""How far a saved cursor is behind.

The distance to the head does not show that, because most records are not events. The first unread event does.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Final

from journal._base import storage
from journal._base.primitives.requests import Context, DeadlineError, Read, Steps, Watch, bounded
from journal._base.primitives.validation import check_bool, check_int
from journal._engine.consumers.progress.deferred import has_passed
from journal._engine.log import reading
from journal._engine.log.cursors import cursor_key, read_row
from journal._engine.log.restores import check_not_lost
from journal._engine.log.streams import check_cursor, check_in_log, read_last_dropped
from journal.errors import CompactedCursorError
from recovery.retry import Duration, to_seconds

POLL_SECONDS: Final = 0.02
"""A caller of `wait_for_cursor` is usually answering a request."""
SKIP_RECORDS: Final = 1_000
"""An idle reader of all streams moves past this many unrelated records, so that they are not read again."""


def has_unread(reader: storage.Reader, stream: str | None, after: int) -> bool:
    """Return whether there is an event after a position, even a compacted one. A forgotten one does not count."""
    try:
        return reading.Scan(reader, stream, after).first() is not None
    except CompactedCursorError:
        return True


def has_had_events(reader: storage.Reader, stream: str | None) -> bool:
    """Return whether a new cursor would be behind any event, even a forgotten one."""
    last_dropped = partial(read_last_dropped, stream=stream)
    reader = storage.read_ahead(reader, *reading.Scan(reader, stream, 0).reads_of_first(), last_dropped)
    return has_unread(reader, stream, 0) or last_dropped(reader) > 0


def check_beginning(reader: storage.Reader, name: str, stream: str | None) -> None:
    """Raise `CompactedCursorError`, with the other ways to start, if the first events are gone."""
    try:
        check_cursor(reader, stream, 0)
    except CompactedCursorError as error:
        stream_argument = "" if stream is None else f", stream={stream!r}"
        error.problem = (
            f"consumer {name!r} cannot start at the beginning, because events are compacted through position "
            f"{error.floor}. To leave out all events up to there, first call "
            f"save_cursor({name!r}, {error.floor}{stream_argument}) on a handle from journal.open(). "
            "To leave out the later ones too, pass start='end'."
        )
        raise


def handled_through(
    reader: storage.Reader, stream: str | None, cursor: int, head: int, past_compacted: tuple[str, ...] = ()
) -> int:
    """Return the position before a cursor's first unread event, or `head` if it has none."""
    with contextlib.suppress(CompactedCursorError):
        first = reading.Scan(reader, stream, cursor, past_compacted=past_compacted).first()
        return first.position - 1 if first else head
    return cursor


def wait_for_cursor(ctx: Context, name: str, position: int, timeout: Duration, *, only: bool) -> Steps[None]:
    """Wait until a saved cursor has no unread event through a position. See `Journal.wait_for_cursor`."""
    check_bool(only, "only")
    read = Read(partial(_watch_unless_handled, name, check_int(position, "position"), only=only), is_long=True)
    seconds = to_seconds(timeout, "timeout")
    deadline = ctx.monotonic() + seconds
    try:
        yield from bounded(ctx, _wait_until(ctx, read, deadline), deadline)
    except DeadlineError:
        raise TimeoutError(
            f"cursor {name!r} did not reach position {position} within {seconds:g} seconds. "
            "Check that a consumer with this name is running, and look for its errors in the log."
        ) from None


def _wait_until(ctx: Context, read: Read[Watch | None], deadline: float) -> Steps[None]:
    while watch := (yield from read):
        if ctx.monotonic() >= deadline:
            raise DeadlineError
        watch.deadline = deadline
        yield from ctx.wait(watch)


def _watch_unless_handled(name: str, wanted: int, reader: storage.Reader, *, only: bool) -> Watch | None:
    """Return a watch for a cursor's next change, or `None` if it exists and has no unread event through a position."""
    head = reader.head()
    row = read_row(reader, name)
    reached = row.cursor if row else -1
    if row and reached < wanted:
        reached = handled_through(reader, row.stream, row.cursor, head)
    check_in_log(reader, wanted, head)
    check_not_lost(reader, wanted, max(head, reached))
    if reached >= wanted:
        return None
    # Read the cursor again after `has_passed`. An operator may have rewound it since our first read, which deletes the
    # rows of its deferred events. We would then report a waiting event as handled, because its row is missing.
    if only and row and has_passed(reader, name, row, wanted) and read_row(reader, name) == row:
        return None
    return Watch(after=head, cursor_key=cursor_key(name), cursor=row, poll_seconds=POLL_SECONDS)

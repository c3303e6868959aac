"""How far a saved cursor is behind.

The distance to the head does not show that, because most records are not events. The first unread event does.
"""

from __future__ import annotations

import contextlib
from functools import partial

from journal import _store
from journal._core.log import reading
from journal._core.log.cursors import read_row
from journal._core.log.restores import check_not_lost
from journal._core.log.streams import check_in_log
from journal._core.requests import Context, DeadlineError, Pause, Read, Steps
from journal._core.validation import check_int
from journal.errors import CompactedCursorError
from recovery.retry import Duration, to_seconds


def has_unread(reader: _store.Reader, stream: str | None, after: int) -> bool:
    """Return whether there is an event after a position, even a compacted one."""
    try:
        return reading.Scan(reader, stream, after).first() is not None
    except CompactedCursorError:
        return True


def wait_for_cursor(ctx: Context, name: str, position: int, timeout: Duration) -> Steps[None]:
    """Wait until a saved cursor has no unread event through a position. See `Journal.wait_for_cursor`.

    Of the calls that wait for one name, only one polls. Each of the others reads again when that one has seen enough.
    """
    read = Read(partial(_handled_through, name, check_int(position, "position")), is_long=True)
    pause = Pause(to_seconds(timeout, "timeout"))
    poller, latest = f"poller of {name}", f"position of {name}"
    try:
        while True:
            reached = ctx.polling[latest] = yield read
            if reached >= position:
                return
            yield pause
            while ctx.polling.setdefault(poller, pause) is not pause and ctx.polling[latest] < position:
                yield pause
    except DeadlineError:
        raise TimeoutError(
            f"cursor {name!r} did not reach position {position} within {pause.seconds:g} seconds; "
            "check that a consumer with this name is running, and look for its errors in the log"
        ) from None
    finally:
        if ctx.polling.get(poller) is pause:
            del ctx.polling[poller]


def _handled_through(name: str, wanted: int, reader: _store.Reader) -> int:
    """Return a position through which a cursor has no unread event, or -1 if the cursor does not exist yet."""
    head = reader.head()
    row = read_row(reader, name)
    reached = row.cursor if row else -1
    if row and reached < wanted:
        with contextlib.suppress(CompactedCursorError):
            first = reading.Scan(reader, row.stream, row.cursor).first()
            reached = first.position - 1 if first else head
    check_in_log(reader, wanted, head)
    check_not_lost(reader, wanted, max(head, reached))
    return reached

"""Checks of every way to continue from a cursor after a restore or a failover."""

import itertools
from collections.abc import Callable
from functools import partial

import pytest

from journal import Committed, Intent, Journal
from journal._base.storage import Write
from journal._engine.log.cursors import cursor_key, read_cursors
from journal.errors import InvalidCursorError
from tests.support.async_adapter import blocking
from tests.support.stubs import unused


def append(j: Journal, op_id: str) -> int:
    return int(j.append("s", {}, op_id=op_id).position)


def saved_cursors(j: Journal) -> list[tuple[str, int, str | None]]:
    """Return the name, position and stream of each saved cursor. No public call shows a cursor's own stream."""
    return [(saved.name, saved.cursor, saved.stream) for saved in read_cursors(j._store)]


def delete_running_cursor(j: Journal, name: str) -> None:
    """Delete the cursor of a running consumer, as `move_cursor` does if it takes the consumer's process for dead."""
    blocking(j)._run(write for write in [Write(rows=[(cursor_key(name), None)])])


def check_valid(j: Journal, cursor: int, *, unread: list[str]) -> None:
    """Check that every call accepts a cursor, and continues with the events whose IDs are `unread`."""
    assert [each.op_id for each in j.read(after=cursor)] == unread
    assert [each.op_id for each in itertools.islice(j.follow(after=cursor), len(unread))] == unread
    j.save_cursor("checked", cursor)
    j.wait_for_cursor("checked", cursor, timeout=0)
    j.admin.move_cursor("checked", None, actor="ann", reason="retired")
    _check_recovery(j, cursor, unread)


def check_lost(j: Journal, cursor: int, *, backup_head: int, unread: list[str]) -> None:
    """Check that `recover` continues with the events whose IDs are `unread`, and that readers refuse the cursor."""
    calls: list[Callable[[], object]] = [
        lambda: list(j.read(after=cursor)),
        lambda: list(j.read("empty", after=cursor)),
        lambda: next(j.follow(after=cursor)),
        lambda: j.save_cursor("checked", cursor),
        lambda: j.wait_for_cursor("checked", cursor, timeout=0),
        lambda: j.store.compact("s", cursor),
    ]
    for call in calls:
        with pytest.raises(InvalidCursorError, match="was lost") as caught:
            call()
        assert (caught.value.cursor, caught.value.backup_head) == (cursor, backup_head)
    _check_recovery(j, cursor, unread)


def _check_recovery(j: Journal, cursor: int, unread: list[str]) -> None:
    """Recover one event at a time, so that each cursor on the way is checked too."""
    seen: list[str] = []

    def intents(count: int, committed: Committed) -> list[Intent]:
        if len(seen) == count:
            return [Intent("stop here", unused(), idempotent=False)]
        seen.append(committed.op_id)
        return []

    for count in range(1, len(unread) + 1):
        assert j.head() > cursor
        cursor = j.recover(cursor, intents=partial(intents, count), on_unresolved="skip")
        assert seen == unread[:count]

"""Checks of every way to continue from a cursor after a restore or a failover."""

import itertools
from collections.abc import Callable

import pytest

from journal import Committed, Intent, Journal
from journal.errors import InvalidCursorError


def append(j: Journal, op_id: str) -> int:
    return int(j.append("s", {}, op_id=op_id).position)


def check_valid(j: Journal, cursor: int, *, unread: list[str]) -> None:
    """Check that every call accepts a cursor, and continues with the events whose IDs are `unread`."""
    assert [each.op_id for each in j.read(after=cursor)] == unread
    assert [each.op_id for each in itertools.islice(j.follow(after=cursor), len(unread))] == unread
    j.save_cursor("checked", cursor)
    j.wait_for_cursor("checked", cursor, timeout=0)
    j.delete_cursor("checked")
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
    seen = []

    def intents(committed: Committed) -> list[Intent]:
        seen.append(committed.op_id)
        return []

    for count in range(1, len(unread) + 1):
        assert j._wait(cursor) > cursor
        cursor = j.recover(cursor, intents=intents, limit=1)
        assert seen == unread[:count]

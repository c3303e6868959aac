"""Bugs that the check must find. The patches are never undone, so call these functions only in a client's process."""

import functools
from typing import Any

from journal._base.storage import EMPTY_STREAM, Conflict, Pending, Write
from journal._engine.runtime.group_commit import GroupCommit


def stale_guard(opened: Any) -> None:
    """Check the guards of sequences just before the commit, without the writer lock. Only a race shows this bug."""
    store = opened._store
    commit = GroupCommit.commit

    def check_and_commit(group: GroupCommit, writes: list[Pending], since: float = 0) -> None:
        for write in (pending.request for pending in writes):
            if isinstance(write, Write) and not Conflict.of(write, store.get(list(write.guards))).failed(write.guards):
                write.guards = {key: guard for key, guard in write.guards.items() if guard > EMPTY_STREAM}
        commit(group, writes, since)

    GroupCommit.commit = check_and_commit


def stale_state(opened: Any) -> None:
    """Return a cached state without looking for newer events."""
    opened.load = functools.cache(opened.load)

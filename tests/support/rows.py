"""Helpers that read and alter a journal's store directly, bypassing the core's checks."""

import time
from collections.abc import Callable
from typing import Any

from journal._base.format.packing import encode
from journal._base.format.records import SnapshotRow
from journal._base.format.tables import SNAPSHOTS
from journal._base.storage import Pending, Receipt, Write
from journal._engine.log.snapshots import read_snapshot
from journal._engine.log.streams import read_epoch
from tests.support.threads import TIMEOUT_SECONDS


def commit(j: Any, **fields: Any) -> None:
    """Commit a `Write` with the given fields."""
    pending = Pending(Write(**fields))
    j._store.commit(lambda: [pending], time.monotonic() + TIMEOUT_SECONDS)
    assert isinstance(pending.result, Receipt), pending.result


def snapshot_of(j: Any, stream: str = "s") -> SnapshotRow | None:
    return read_snapshot(j._store, stream, read_epoch(j._store, stream))


def save_snapshot(j: Any, row: object, stream: str = "s") -> None:
    commit(j, rows=[(SNAPSHOTS + stream.encode(), encode(row))])


def before_call(j: Any, method: str, action: Callable[[], object], *, skip: int = 0) -> None:
    """Run `action` once, before the next call of a store method after `skip` calls, as a concurrent caller could."""
    store = j._store

    def intercept(*arguments: Any) -> Any:
        delattr(store, method)
        original = getattr(store, method)
        if skip:
            before_call(j, method, action, skip=skip - 1)
        else:
            action()
        return original(*arguments)

    setattr(store, method, intercept)

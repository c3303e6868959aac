"""Helpers for the tests of the LMDB store: direct writes, and access to a closed journal's rows."""

import os
import time
import traceback
import warnings
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import lmdb

from journal._backends.lmdb.store import LmdbStore
from journal._base.codec.keys import encode_key
from journal._base.format.records import StepRecord
from journal._base.format.tables import STEPS
from journal._base.storage import Decision, Pending, SpaceClass, Write
from tests.support.threads import TIMEOUT_SECONDS

OpenStore = Callable[..., LmdbStore]


def step(name: str, size: int = 1, space_class: SpaceClass = SpaceClass.NEW_WORK) -> Write:
    """Return a write that appends one record, unless its name exists."""
    key = encode_key(name)
    return Write({STEPS + key: 0}, [StepRecord(key, 0, b"1" * size)], space_class=space_class)


def commit(store: LmdbStore, *requests: Write | Decision, timeout: float = TIMEOUT_SECONDS) -> list[type]:
    """Commit one batch and return the types of its results."""
    batch = [Pending(request) for request in requests]
    store.commit(batch.copy, time.monotonic() + timeout)
    return [type(pending.result) for pending in batch]


def read_rows(directory: Path) -> dict[bytes, bytes]:
    with lmdb.open(str(directory), readonly=True, lock=False, lib_version=0) as env, env.begin() as txn:
        return {bytes(key): bytes(value) for key, value in txn.cursor()}


def write_rows(directory: Path, rows: Mapping[bytes, bytes | None]) -> None:
    """Put rows as they are. `None` deletes a row."""
    with lmdb.open(str(directory), lock=False, lib_version=0) as env, env.begin(write=True) as txn:
        for key, value in rows.items():
            assert txn.delete(key) if value is None else txn.put(key, value)


def flip(directory: Path, row: bytes, offset: int, mask: int = 0xFF) -> None:
    """Change one byte of a row (its key followed by its value) in place."""
    file, changed = directory / "data.mdb", bytearray(row)
    changed[offset] ^= mask
    content = file.read_bytes()
    assert row in content
    file.write_bytes(content.replace(row, changed))


def in_child(function: Callable[[], Any]) -> None:
    """Call a function in a forked child, which then dies without closing anything."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # for forking with threads
        pid = os.fork()
    if pid == 0:
        try:
            _kept_open = function()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    assert os.waitpid(pid, 0)[1] == 0

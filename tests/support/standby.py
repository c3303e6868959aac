"""A failover that loses commits, without a server."""

import copy
from typing import Any

import pytest

from journal._base.storage import Conflict, Receipt, Write

_CONTENTS = ("_log", "_rows", "_sorted_keys", "_operations")


class Standby:
    """A copy of a journal in memory, which lacks all later commits."""

    def __init__(self, j: Any, patch: pytest.MonkeyPatch) -> None:
        self._store = j._store
        self._patch = patch
        self._contents = {name: copy.deepcopy(getattr(self._store, name)) for name in _CONTENTS}

    def promote(self) -> None:
        """Go back to the copy. From then on, refuse a write that names an earlier `restored_at`, as PostgreSQL does."""
        store, apply = self._store, self._store._apply

        def apply_unless_outdated(write: Write) -> Receipt | Conflict:
            if write.restored_at not in (None, store.restored_at):
                return Conflict.of(write, store.get(list(write.guards)))
            result: Receipt | Conflict = apply(write)
            return result

        with store.lock:
            vars(store).update(self._contents)
            store.restored_at += 1
            self._patch.setattr(store, "_apply", apply_unless_outdated)

"""The fake provider of effects."""

import json
import os
from pathlib import Path
from typing import Any

from journal._support import locks
from tests.support.journals import Key
from tests.support.threads import wait_until


class FileProvider:
    """A fake provider shared between processes. It records deliveries and lookups and does not deduplicate."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def _record(self, action: str, key: Key) -> None:
        line = json.dumps({"action": action, "key": key, "pid": os.getpid()}) + "\n"
        descriptor = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            if os.name == "nt":
                wait_until(locks.FileLock(descriptor).try_acquire)  # appending is not atomic on Windows
            os.write(descriptor, line.encode())
        finally:
            os.close(descriptor)

    def _pids(self, action: str, key: Key) -> list[int]:
        if not self.path.exists():
            return []
        lines = [json.loads(line) for line in self.path.read_text().splitlines()]
        return [line["pid"] for line in lines if line["action"] == action and to_key(line["key"]) == key]

    def deliver(self, key: Key) -> int:
        """Record a delivery and return the caller's PID as proof."""
        self._record("deliver", key)
        return os.getpid()

    def find(self, key: Key) -> int | None:
        """Record a lookup and return the proof of the first delivery, or `None`."""
        self._record("lookup", key)
        return next(iter(self.deliveries(key)), None)

    def deliveries(self, key: Key) -> list[int]:
        """Return the PID of each delivery, in order."""
        return self._pids("deliver", key)

    def lookups(self, key: Key) -> list[int]:
        """Return the PID of each lookup, in order."""
        return self._pids("lookup", key)


def to_key(value: Any) -> Key:
    """Convert a key decoded from JSON back to a string or tuple."""
    return tuple(value) if isinstance(value, list) else value

"""A fake external system that records requests in files, so its counts survive a crash of the caller."""

import contextlib
import fcntl
import hashlib
import pathlib
from collections.abc import Iterator
from typing import Literal, get_args

import msgspec

from tests.faults.crash.support.lines import append_line, read_lines

Kind = Literal["deduplicating", "queryable", "authoritative"]
"""The capabilities of a provider.

- `deduplicating`: answers a repeated key with the first result and does not deliver again.
- `queryable`: delivers every request and supports lookup by key. A miss is inconclusive.
- `authoritative`: like `queryable`, but a miss proves that nothing was delivered.
"""
KINDS: tuple[Kind, ...] = get_args(Kind)


class Request(msgspec.Struct, frozen=True):
    """A recorded request. `is_done` is false if it was deduplicated."""

    key: str
    message: str
    is_done: bool


class Provider:
    """A provider with one file per key. Any number of processes can use it concurrently."""

    def __init__(self, directory: pathlib.Path, kind: Kind) -> None:
        self.kind = kind
        self._directory = directory / kind
        self._directory.mkdir(parents=True, exist_ok=True)

    def deliver(self, key: str) -> str:
        """Handle a request and return the message ID."""
        with self._lock(key):
            earlier = self._requests(key)
            is_done = not earlier or self.kind != "deduplicating"
            message = f"{key} #{len(earlier)}" if is_done else earlier[0].message
            append_line(self._path(key), Request(key, message, is_done))
            return message

    def find(self, key: str) -> str | None:
        """Return the ID of the first message delivered for `key`, or `None`."""
        return next((request.message for request in self._requests(key)), None)

    def requests(self, key: str) -> int:
        return len(self._requests(key))

    def deliveries(self, key: str) -> int:
        return len(self.messages(key))

    def messages(self, key: str) -> list[str]:
        return [request.message for request in self._requests(key) if request.is_done]

    def known_keys(self) -> set[str]:
        return {line["key"] for path in self._directory.glob("*.jsonl") for line in read_lines(path)}

    def _requests(self, key: str) -> list[Request]:
        return msgspec.convert(read_lines(self._path(key)), list[Request])

    def _path(self, key: str) -> pathlib.Path:
        return self._directory / f"{hashlib.sha256(key.encode()).hexdigest()}.jsonl"

    @contextlib.contextmanager
    def _lock(self, key: str) -> Iterator[None]:
        with self._path(key).with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

"""The fake provider of effects. It records requests in files, so its counts survive a crash of the caller."""

import hashlib
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, get_args

from journal import Journal, NotPerformed
from tests.support.journals import Key
from tests.support.lines import append_line, read_lines

Kind = Literal["deduplicating", "queryable", "authoritative"]
"""The capabilities of a provider.

- `deduplicating`: answers a repeated key with the first result and does not deliver again.
- `queryable`: delivers every request and supports lookup by key. A miss is inconclusive.
- `authoritative`: like `queryable`, but a miss proves that nothing was delivered.
"""
KINDS: tuple[Kind, ...] = get_args(Kind)

if TYPE_CHECKING:  # A default needs Python 3.13.
    import typing_extensions

    Proof = typing_extensions.TypeVar("Proof", default=int)
else:
    Proof = TypeVar("Proof")


def sender_pid(_key: Key, _earlier: int) -> Any:
    return os.getpid()


def message_id(key: Key, earlier: int) -> str:
    return f"{key} #{earlier}"


class FileProvider(Generic[Proof]):
    """A provider that any number of processes can share through the directory `path`.

    `new_proof` is called with the key and the number of its earlier requests.
    """

    def __init__(
        self, path: Path, kind: Kind = "authoritative", new_proof: Callable[[Key, int], Proof] = sender_pid
    ) -> None:
        self.path = path
        self.kind = kind
        self._new_proof = new_proof
        path.mkdir(parents=True, exist_ok=True)

    def deliver(self, key: Key) -> Proof:
        """Record a request and return its proof."""
        proof = self._new_proof(key, self.requests(key))
        append_line(self._file(key, "requests"), (key, proof))
        return self.deliveries(key)[0] if self.kind == "deduplicating" else proof

    def find(self, key: Key) -> Proof | None:
        """Record a lookup and return the proof of the first delivery, or `None`."""
        append_line(self._file(key, "lookups"), os.getpid())
        return next(iter(self.deliveries(key)), None)

    def look_up(self, key: Key) -> Proof | None:
        """Act like `find`, but raise `NotPerformed` for a miss if the provider is authoritative."""
        proof = self.find(key)
        if proof is None and self.kind == "authoritative":
            raise NotPerformed("not found")
        return proof

    def effect(self, j: Journal, key: Key) -> Any:
        """Deliver `key` as an effect with a lookup."""
        return j.effect(key, run=lambda: self.deliver(key), reconcile=lambda: self.look_up(key))

    def requests(self, key: Key) -> int:
        """Count the requests, including those that were deduplicated."""
        return len(read_lines(self._file(key, "requests")))

    def deliveries(self, key: Key) -> list[Proof]:
        """Return the proof of each delivery, in order."""
        proofs = [proof for _, proof in read_lines(self._file(key, "requests"))]
        return proofs[:1] if self.kind == "deduplicating" else proofs

    def lookups(self, key: Key) -> list[int]:
        """Return the PID of each lookup, in order."""
        return read_lines(self._file(key, "lookups"))

    def known_keys(self) -> set[Any]:
        """Return the keys that were delivered."""
        return {to_key(key) for path in self.path.glob("*.requests") for key, _ in read_lines(path)}

    def received(self) -> list[tuple[Any, Proof]]:
        """Return the key and proof of each delivery, sorted."""
        return sorted((key, proof) for key in self.known_keys() for proof in self.deliveries(key))

    def _file(self, key: Key, suffix: str) -> Path:
        return self.path / f"{hashlib.sha256(json.dumps(key).encode()).hexdigest()}.{suffix}"


def to_key(value: Any) -> Key:
    """Convert a key decoded from JSON back to a string or tuple."""
    return tuple(value) if isinstance(value, list) else value

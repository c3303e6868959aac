"""The provider that the programs call. It knows nothing about the journal."""

from __future__ import annotations

import threading
import uuid
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

EFFECTS: Final = ("charge", "book", "mail", "label", "reserve")
STEPS: Final = ("balance", "new_id", "validate")
FUNCTIONS: Final = EFFECTS + STEPS
"""Each takes the name of a branch and a value. `reserve` and `validate` can fail permanently."""


class Declined(Exception):
    """A permanent failure."""


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """An effect that the provider has performed, or has declined if `answer` is `None`."""

    who: str
    function: str
    value: int | str
    answer: int | None
    idempotency_key: str | None

    def __str__(self) -> str:
        value = "ID" if self.function == "label" else self.value  # It is random.
        return f"{self.function}({value})" + " declined" * (self.answer is None)


class Provider:
    """Its answers depend on the earlier effects of the same branch, so equal calls get different ones."""

    def __init__(self, entries: Iterable[Entry] = (), on_entry: Callable[[Entry], object] = lambda _: None) -> None:
        self._entries: defaultdict[str, list[Entry]] = defaultdict(list)
        self._on_entry = on_entry
        self._lock = threading.Lock()
        for entry in entries:
            self._entries[entry.who].append(entry)

    def call(self, function: str, who: str, value: int | str, idempotency_key: str | None = None) -> int | str:
        """Answer a request. Only `book` recognizes the repetition of one that has succeeded."""
        if function == "new_id":
            return uuid.uuid4().hex
        with self._lock:
            answer = self._answer(function, who)
            earlier = self.find(who, idempotency_key) if idempotency_key else None
            if earlier and (function == "book" or earlier.answer is None):
                answer = earlier.answer
            elif function in EFFECTS:
                entry = Entry(who, function, value, answer, idempotency_key)
                self._on_entry(entry)
                self._entries[who].append(entry)
        if answer is None:
            raise Declined
        return answer

    def _answer(self, function: str, who: str) -> int | None:
        answer = (
            zlib.crc32(f"{function} {who} {len(self._entries[who])}".encode()) % 97 + 1
        )  # A lookup must not return 0.
        return None if function in ("reserve", "validate") and answer % 2 else answer

    def find(self, who: str, idempotency_key: str) -> Entry | None:
        return next((entry for entry in self._entries[who] if entry.idempotency_key == idempotency_key), None)

    def calls(self, job: str) -> dict[str, list[str]]:
        """Return the effects of each of a job's branches in order. Those that branches share have no order."""
        calls = {who: list(map(str, each)) for who, each in self._entries.items() if who.partition("/")[0] == job}
        calls.get(f"{job}/all", []).sort()
        return {who: calls[who] for who in sorted(calls) if calls[who]}

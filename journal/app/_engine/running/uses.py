"""Counts what the handler does in one execution.

Many of the counts become part of a stored key, so every replay has to count in the same way.
"""

from collections import Counter
from contextlib import AbstractContextManager
from typing import Any, Literal

from journal._format.records import CallKind
from journal.app._engine.running.branches import CallId

WaitKind = Literal["", "all", "any"]
"""Distinguishes `wait_all` and `wait_any` from `sleep` and `wait_for`, which share their numbers."""

UseKey = (
    # The calls of an effect, step or command that have one key.
    CallId
    # The uses of a call that have got a `Turn`.
    | tuple[Literal["turn"], CallId]
    # The uses of a call in a job that has to clean up.
    | tuple[Literal["cleanup"], CallId]
    # The waits that have one name.
    | tuple[WaitKind, str]
    # The values that were published under one name.
    | tuple[Literal["publish"], str]
    # The calls of `deliver`, `cancel` or `retry`, by their target and message ID.
    | tuple[Literal["action"], CallKind, tuple[str, ...], str]
    # The message IDs that were generated for one target.
    | tuple[Literal["delivery"], tuple[str, ...]]
    # The calls of a command, by its name and module.
    | tuple[Literal["command"], str, str]
    # The modules from which a command with one name was called.
    | tuple[Literal["command"], str]
    # The notes about dropped calls, for `CallRecord.cancellation_order`.
    | tuple[Literal["cancellation"]]
    # The calls that were ready to raise `Cancelled`.
    | tuple[Literal["raises_cancelled"]]
)


class Uses:
    """How often each call, or each name of a wait, was used in one execution. Threads may share it."""

    def __init__(self, lock: AbstractContextManager[Any]) -> None:
        self._lock = lock
        self._counts: Counter[UseKey] = Counter()

    def add(self, name: UseKey) -> int:
        """Count a use, and return the number of earlier ones."""
        with self._lock:
            earlier = self._counts[name]
            self._counts[name] = earlier + 1
            return earlier

    def __getitem__(self, name: UseKey) -> int:
        return self._counts[name]

    def __contains__(self, name: object) -> bool:
        return name in self._counts

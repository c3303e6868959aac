"""The events that have failed, with a `RetryQueue` for each provider, so that one outage doesn't set another's pace."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from recovery.scheduling.positions import Positions
from recovery.scheduling.retry_queue import Backoff, RetryQueue
from recovery.scheduling.rota import CircuitState, Rota

_UNNAMED: Final = ""
"""Stands for the provider of the failures that have none."""


class Retries:
    """Keeps the `Backoff` of each failed event. After `put`, an event can't become due until you `enqueue` it.

    `is_open` returns whether a provider's circuit is open. Call `wake` when that changes.

    Attributes:
        doubts: The failed events that are in doubt. Only this class changes it, or the next two.
        doubts_by_provider: Their number for each named provider that has any.
        crowded: The named providers whose circuits are closed, although they have a slow failure for each worker.
    """

    def __init__(self, concurrency: int, pause: Callable[[], float], is_open: Callable[[str], bool]) -> None:
        self.doubts = Positions()
        self.doubts_by_provider: Counter[str] = Counter()
        self.crowded: set[str] = set()
        self._concurrency = concurrency
        self._pause = pause
        self._is_open = is_open
        self._answers = 0
        self._backoffs: dict[int, Backoff] = {}
        self._queues = {_UNNAMED: self._new_queue()}
        self._slow_failures: Counter[str] = Counter()
        self._rota = Rota(self.state_of)

    def __len__(self) -> int:
        return len(self._backoffs)

    def __iter__(self) -> Iterator[int]:
        return iter(self._backoffs)

    def __contains__(self, position: int) -> bool:
        return position in self._backoffs

    def get(self, position: int) -> Backoff | None:
        """Return an event's backoff, if it has failed."""
        return self._backoffs.get(position)

    def failed_at(self, provider: str) -> Positions:
        """Return the events whose last failure was at a provider."""
        return self._queues[provider].failed if provider in self._queues else Positions()

    def state_of(self, provider: str) -> CircuitState:
        """Return the state of a provider's circuit."""
        if not self._is_open(provider):
            return "closed"
        return "hanging" if self._slow_failures[provider] else "open"

    def put(self, position: int, backoff: Backoff) -> None:
        """Give an event a new backoff."""
        self.remove(position)
        name = backoff.provider or _UNNAMED
        if name not in self._queues:
            self._queues[name] = self._new_queue()
        self._queues[name].add(position, backoff)
        self._backoffs[position] = backoff
        if backoff.is_in_doubt:
            self.doubts.add(position)
        self._count(backoff, 1)

    def remove(self, position: int) -> None:
        """Forget an event's backoff, if it has one."""
        backoff = self._backoffs.pop(position, None)
        if backoff is None:
            return
        self._queues[backoff.provider or _UNNAMED].remove(position)
        self.doubts.discard(position)
        self._count(backoff, -1)

    def _count(self, backoff: Backoff, change: int) -> None:
        """Bring what is known about a provider up to date, after one of its backoffs was added or removed."""
        provider = backoff.provider
        if provider is None:
            return
        if backoff.is_in_doubt:
            _add(self.doubts_by_provider, provider, change)
        if backoff.was_slow:
            _add(self._slow_failures, provider, change)
        self.wake(provider)
        if not self.failed_at(provider):
            del self._queues[provider]
            self._rota.remove(provider)

    def enqueue(self, position: int) -> None:
        """Let `take` return a failed event once it is due."""
        backoff = self._backoffs[position]
        name = backoff.provider or _UNNAMED
        self._queues[name].enqueue(position)
        self._rota.wake_at(name, backoff.due)

    def wake(self, provider: str) -> None:
        """Note that the state of a provider's circuit may have changed."""
        if provider in self._queues:
            self._rota.wake(provider)
        if self._slow_failures[provider] >= self._concurrency and not self._is_open(provider):
            self.crowded.add(provider)
        else:
            self.crowded.discard(provider)

    def take(self, now: float, state: CircuitState) -> int | None:
        """Return an event to retry now at a circuit in the given state. It keeps its backoff."""
        for name in self._rota.candidates(now, state):
            queue = self._queues[name]
            if position := queue.take(now):
                return position
            self._rota.sleep(name, queue.next_due())
        return None

    def next_due(self, state: CircuitState) -> float:
        """Return when to call `take` again."""
        return self._rota.next_due(state)

    def note_retry(self, position: int, *, has_failed: bool) -> None:
        """Count how a retry has ended, before its backoff changes."""
        if backoff := self.get(position):
            name = backoff.provider or _UNNAMED
            self._queues[name].note_retry(has_failed=has_failed)
            self._rota.wake(name)

    def note_answer(self) -> None:
        """Note that a provider has answered a new event, which shows that the outage isn't total."""
        self._answers += 1

    def _new_queue(self) -> RetryQueue:
        return RetryQueue(self._concurrency, self._pause, lambda: self._answers)


def _add(counts: Counter[str], provider: str, change: int) -> None:
    counts[provider] += change
    if not counts[provider]:
        del counts[provider]

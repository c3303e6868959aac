"""A circuit breaker and an in-doubt limit for each provider that intents name, so that one outage doesn't stop others.

The scheduler can't know which providers an event needs, because only `intents` tells, and perhaps one effect at a
time. An event therefore starts as usual, with the set of *open circuits*. If it comes to an effect that it would have
to begin at one of those, its turn ends, and it *waits* in that provider's queue. From there it only gets a turn if that
provider's breaker and limit allow one, and that turn may begin the effect.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec

from recovery.scheduling.breaker import Breaker
from recovery.scheduling.groups import Groups, OrderingGroup
from recovery.scheduling.positions import Positions
from recovery.scheduling.retry_queue import RetryQueue
from recovery.scheduling.turns import Turn

_FAILURES_TO_OPEN: Final = 2
"""The streak that opens a circuit. A single failure usually concerns only its own event."""
_TAKES_OLDEST: Final = (False, False, False, True)
"""Most turns go to the newest events, which are live traffic. Every fourth goes to the oldest, or that would starve."""
_REPORTED_MAX: Final = 10
"""The providers that a summary names. It's stored in the cursor's row, which has to stay small."""


class OpenCircuit(msgspec.Struct, frozen=True):
    """A provider that keeps failing or is at its in-doubt limit.

    Attributes:
        waiting: The number of groups that wait for it.
        first_waiting: The oldest of their heads, or 0.
    """

    provider: str
    waiting: int
    first_waiting: int
    is_at_limit: bool


class _Circuit:
    """The state of one provider. It only exists while the provider has failures or waiting events.

    Attributes:
        waiting: The heads that wait. They are sorted by position, because they arrive in any order.
        running: The number of running turns that were taken from `waiting`.
        is_failing: Whether failures have opened the circuit since the provider's last answer.
        is_throttled: Whether its last failure was a `RetryAfter`.
    """

    def __init__(self, breaker: Breaker) -> None:
        self.breaker = breaker
        self.waiting = Positions()
        self.running = 0
        self.is_failing = False
        self.is_throttled = False
        self._takes_oldest = itertools.cycle(_TAKES_OLDEST)

    def is_idle(self) -> bool:
        """Return whether a new circuit would behave in the same way."""
        return not self.waiting and not self.running and not self.breaker.streak

    def may_start(self, *, has_spare_worker: bool) -> bool:
        """Return whether a waiting event may start without being a probe."""
        if self.is_failing and not has_spare_worker:
            return False
        return self.breaker.allows(self.running)

    def probe_at(self, *, has_spare_worker: bool) -> float:
        """Return when the next probe may start. A lone one needs no spare worker, or the circuit might never close."""
        if self.running and not has_spare_worker:
            return math.inf
        return self.breaker.probe_at()

    def choose_head(self, *, is_probe: bool) -> int:
        """Return the waiting head that gets the next turn."""
        if next(self._takes_oldest):
            return self.waiting.first
        share = self.breaker.choose_probe() if is_probe else 0
        return self.waiting.from_end(share)


class Providers:
    """Decides at which providers a turn may begin an effect, and which waiting event goes next.

    `turns` has the scheduler's running turns by position, and `doubts_max` is the in-doubt limit of each provider.
    Where a method takes `has_spare_worker`, that is whether another trial would leave half of the workers to the rest.

    Attributes:
        circuits: The providers that have failures or waiting events. Only this class changes it.
        queues: Those of them that have waiting events, in the order in which they get their next turns.
        trials: The running turns that were taken from the queue of a failing provider. They may all hang.
    """

    def __init__(
        self,
        groups: Groups,
        retries: RetryQueue,
        turns: Mapping[int, Turn[Any]],
        doubts_max: int,
        new_breaker: Callable[[], Breaker],
    ) -> None:
        self.circuits: dict[str, _Circuit] = {}
        self.queues: dict[str, _Circuit] = {}
        self.trials: set[int] = set()
        self._groups = groups
        self._retries = retries
        self._turns = turns
        self._doubts_max = doubts_max
        self._new_breaker = new_breaker
        self._places: dict[OrderingGroup, tuple[str, int]] = {}  # the provider and the head of each waiting group

    # Waiting

    def add(self, group: OrderingGroup, provider: str) -> None:
        """Let a group's head wait for a provider."""
        circuit = self.queues[provider] = self._circuit(provider)
        circuit.waiting.add(group.head)
        self._places[group] = (provider, group.head)
        if circuit.waiting.from_end(0) == group.head:
            circuit.breaker.note_arrival()

    def remove(self, group: OrderingGroup) -> None:
        """Take a group out of its provider's queue, if it is waiting. It may have got another head since."""
        if group not in self._places:
            return
        provider, position = self._places.pop(group)
        circuit = self.circuits[provider]
        circuit.waiting.discard(position)
        if not circuit.waiting:
            del self.queues[provider]
        self._forget_if_idle(provider)

    def is_waiting(self, group: OrderingGroup) -> bool:
        """Return whether a group is in a provider's queue."""
        return group in self._places

    def waiting_heads(self) -> list[int]:
        """Return the heads of all waiting groups."""
        return [head for _, head in self._places.values()]

    # Choosing

    def choose(self, now: float, *, has_spare_worker: bool) -> Turn[Any] | None:
        """Return the turn of a waiting event that may start now, if there is one. It keeps waiting until `start`."""
        for provider, circuit in self.queues.items():
            is_probe = not circuit.may_start(has_spare_worker=has_spare_worker)
            if is_probe and now < circuit.probe_at(has_spare_worker=has_spare_worker):
                continue
            if not self._may_add_doubt(provider):
                continue
            head = circuit.choose_head(is_probe=is_probe)
            group = self._groups.with_head(head)
            if group is None:
                raise AssertionError(f"event {head} waits for a provider, but isn't the head of a group")
            self.queues[provider] = self.queues.pop(provider)  # The providers take turns.
            return Turn(head, group, "probe" if is_probe else "new", now, waited_for=provider)
        return None

    def next_due(self, *, has_spare_worker: bool) -> float:
        """Return when to call `choose` again after it has returned `None`."""
        due = math.inf
        for provider, circuit in self.queues.items():
            probe_at = circuit.probe_at(has_spare_worker=has_spare_worker)
            if probe_at < due and self._may_add_doubt(provider):
                due = probe_at
        return due

    def open_circuits(self, turn: Turn[Any]) -> frozenset[str]:
        """Return the providers at which a turn that is about to start must not begin an effect.

        Any other provider stays within its limit even if this turn and all the running ones end in doubt there.
        """
        providers = {provider for provider, circuit in self.circuits.items() if circuit.is_failing}
        for provider, doubts in self._retries.doubts_by_provider.items():
            if doubts + len(self._turns) >= self._doubts_max:
                providers.add(provider)
        backoff = self._retries.get(turn.position)
        exempt = turn.waited_for if backoff is None else backoff.provider
        return frozenset(providers - {exempt})

    def _may_add_doubt(self, provider: str) -> bool:
        """Return whether a provider's limit holds even if each turn that may reach it, and one more, ends in doubt."""
        room = self._doubts_max - self._retries.doubts_by_provider[provider]
        # These two tests spare us the loop below, unless the provider is close to its limit.
        if room <= 0:
            return False
        if room > len(self._turns):
            return True
        # Count only the turns that can add a doubt here. Busy traffic elsewhere could otherwise starve this queue.
        reaching = (turn for turn in self._turns.values() if provider not in turn.open_circuits)
        return room > sum(not self._is_in_doubt_at(turn.position, provider) for turn in reaching)

    def _is_in_doubt_at(self, position: int, provider: str) -> bool:
        backoff = self._retries.get(position)
        return backoff is not None and backoff.is_in_doubt and backoff.provider == provider

    # Following a turn

    def start(self, turn: Turn[Any], provider: str) -> None:
        """Note that a turn from a provider's queue has started."""
        circuit = self.circuits[provider]
        circuit.running += 1
        self.remove(turn.group)
        if circuit.is_failing:
            self.trials.add(turn.position)
        if turn.kind == "probe":
            circuit.breaker.start_probe(turn.started_at)

    def end(self, turn: Turn[Any], provider: str) -> None:
        """Note that a turn from a provider's queue has ended."""
        circuit = self.circuits[provider]
        circuit.running -= 1
        self.trials.discard(turn.position)
        if turn.kind == "probe":
            circuit.breaker.end_probe()
        self._forget_if_idle(provider)

    def note_failure(self, turn: Turn[Any], provider: str, now: float, retry_after: float) -> None:
        """Count a turn that has failed at a provider. `retry_after` is the delay that it has asked for, or 0."""
        previous = self._retries.get(turn.position)
        has_failed_here_before = previous is not None and previous.provider == provider
        if has_failed_here_before:  # One dead tenant's retries say nothing about the provider's other tenants.
            if circuit := self.circuits.get(provider):
                circuit.is_throttled = retry_after > 0
            return
        circuit = self._circuit(provider)
        circuit.is_throttled = retry_after > 0
        circuit.breaker.note_failure()
        if circuit.breaker.streak >= _FAILURES_TO_OPEN:
            circuit.is_failing = True
        if turn.kind == "probe" and turn.waited_for == provider:
            circuit.breaker.note_failed_probe(now, retry_after)

    def note_answer(self, provider: str) -> None:
        """Close a provider's circuit, because it has answered."""
        if circuit := self.circuits.get(provider):
            circuit.is_failing = False
            circuit.breaker.note_answer()
            self._forget_if_idle(provider)

    def note_settled(self) -> None:
        """Allow one more attempt at each failing provider, because some event has settled with an answer.

        An effect that is never attempted can neither run out of time nor be passed as uncertain. With only probes, a
        dead gateway for text messages would therefore block the payments behind them for the whole outage.
        """
        for circuit in self.circuits.values():
            if circuit.is_failing and not circuit.is_throttled:
                circuit.breaker.allow_one_more()

    def _circuit(self, provider: str) -> _Circuit:
        if provider not in self.circuits:
            self.circuits[provider] = _Circuit(self._new_breaker())
        return self.circuits[provider]

    def _forget_if_idle(self, provider: str) -> None:
        if self.circuits[provider].is_idle():
            del self.circuits[provider]

    # Reporting

    def summary(self) -> tuple[OpenCircuit, ...]:
        """Return the providers that are at their limit, or whose failures keep events waiting, longest wait first."""
        doubts = self._retries.doubts_by_provider
        at_limit = {provider for provider in doubts if doubts[provider] >= self._doubts_max}
        failing = {provider for provider, circuit in self.queues.items() if circuit.is_failing}
        found = []
        for provider in at_limit | failing:
            waiting = self.queues[provider].waiting if provider in self.queues else Positions()
            found.append(OpenCircuit(provider, len(waiting), waiting.first, is_at_limit=provider in at_limit))
        found.sort(key=lambda each: (each.first_waiting or math.inf, each.provider))
        return tuple(found[:_REPORTED_MAX])

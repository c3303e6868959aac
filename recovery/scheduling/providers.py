"""A circuit breaker and an in-doubt limit for each provider that intents name, so that one outage doesn't stop others.

The scheduler can't know which providers an event needs, because only `intents` tells, and perhaps one effect at a
time. An event therefore starts as usual, with a set of *open circuits*. If it comes to an effect that it would have to
begin at one of those, its turn ends, and it *waits* in that provider's queue. From there it only gets a turn if that
provider's breaker and limit allow one, and that turn may begin the effect.

Naming a provider must never make things worse. Without names, any answer resets the consumer's breaker, so here any
answer resets the breaker of every provider. An effect that is never attempted can neither run out of time nor be passed
as uncertain, and a dead gateway for text messages would otherwise block the payments behind them.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Container, Mapping
from typing import Any, Final

import msgspec

from recovery.scheduling.breaker import Breaker
from recovery.scheduling.groups import Groups, OrderingGroup
from recovery.scheduling.positions import Positions
from recovery.scheduling.retries import Retries
from recovery.scheduling.rota import CircuitState, Rota
from recovery.scheduling.turns import Turn

_FAILURES_TO_OPEN: Final = 2
"""The events that have to fail in a row to open a circuit. A single failure usually concerns only its own event."""
_TAKES_OLDEST: Final = (False, False, False, True)
"""Most turns go to the newest events, which are live traffic. Every fourth goes to the oldest, or that would starve."""
_REPORTED_MAX: Final = 10
"""The providers that a summary names. It's stored in the cursor's row, which has to stay small."""


class OpenCircuit(msgspec.Struct, frozen=True):
    """A provider that keeps failing or is at its in-doubt limit.

    Attributes:
        waiting: The number of groups that wait for their first attempt there.
        first_waiting: The oldest of their heads, or 0.
        failed: The number of groups whose heads have failed there.
        first_failed: The oldest of those heads, or 0.
    """

    provider: str
    waiting: int
    first_waiting: int
    is_at_limit: bool
    failed: int
    first_failed: int


class _Circuit:
    """The state of one provider. It only exists while events wait for the provider or have failed there.

    Attributes:
        waiting: The heads that wait. They are sorted by position, because they arrive in any order.
        running: The number of running turns that were taken from `waiting`.
        failures: The number of events that have failed for the first time since the provider's last answer.
        counted: The failed events whose first failure in this process has been counted.
    """

    def __init__(self, breaker: Breaker) -> None:
        self.breaker = breaker
        self.waiting = Positions()
        self.running = 0
        self.failures = 0
        self.counted: set[int] = set()
        self._takes_oldest = itertools.cycle(_TAKES_OLDEST)

    def probe_at(self) -> float:
        """Return when the next probe of this provider may start."""
        return self.breaker.probe_at()

    def choose_head(self, *, is_probe: bool) -> int:
        """Return the waiting head that gets the next turn."""
        if next(self._takes_oldest):
            return self.waiting.first
        share = self.breaker.choose_probe() if is_probe else 0
        return self.waiting.from_end(share)


class _OpenCircuits(msgspec.Struct, frozen=True):
    """The providers at which one turn must not begin an effect. `groups` may change while the turn's worker reads."""

    exempt: str | None
    groups: tuple[Container[object], ...]

    def __contains__(self, provider: object) -> bool:
        return provider != self.exempt and any(provider in group for group in self.groups)


class Providers:
    """Decides at which providers a turn may begin an effect, and which waiting event goes next.

    `turns` has the scheduler's running turns by position, and `doubts_max` is the in-doubt limit of each provider.

    Attributes:
        circuits: The providers that have failed or waiting events. Only this class changes it, or `open`.
        open: Those whose circuits are open, in the order in which they opened.
        changes: Each provider whose circuit has opened (`True`) or closed, until the caller removes it.
    """

    def __init__(
        self,
        groups: Groups,
        retries: Retries,
        turns: Mapping[int, Turn[Any]],
        doubts_max: int,
        new_breaker: Callable[[], Breaker],
    ) -> None:
        self.circuits: dict[str, _Circuit] = {}
        self.open: dict[str, None] = {}
        self.changes: list[tuple[str, bool]] = []
        self._groups = groups
        self._retries = retries
        self._turns = turns
        self._doubts_max = doubts_max
        self._new_breaker = new_breaker
        self._places: dict[OrderingGroup, tuple[str, int]] = {}  # the provider and the head of each waiting group
        self._rota = Rota(retries.state_of)
        self._without_room: dict[str, None] = {}  # They sleep until a turn ends or a backoff changes.
        self._awaiting_answer: dict[str, None] = {}  # Any provider's next answer resets their breakers.

    # Waiting

    def add(self, group: OrderingGroup, provider: str) -> None:
        """Let a group's head wait for a provider."""
        circuit = self._circuit(provider)
        circuit.waiting.add(group.head)
        self._places[group] = (provider, group.head)
        if circuit.waiting.from_end(0) == group.head:
            circuit.breaker.note_arrival()
        self._update(provider)

    def remove(self, group: OrderingGroup) -> None:
        """Take a group out of its provider's queue, if it is waiting. It may have got another head since."""
        if group in self._places:
            provider, position = self._places.pop(group)
            self.circuits[provider].waiting.discard(position)
            self._update(provider)

    def is_waiting(self, group: OrderingGroup) -> bool:
        """Return whether a group is in a provider's queue."""
        return group in self._places

    def waiting_heads(self) -> list[int]:
        """Return the heads of all waiting groups."""
        return [head for _, head in self._places.values()]

    # Choosing

    def choose(self, now: float, state: CircuitState, *, only_probes: bool, may_expose: bool) -> Turn[Any] | None:
        """Return the turn of an event that waits at a circuit in the given state. It keeps waiting until `start`.

        `may_expose` is whether the turn may reach a provider that is `Retries.crowded`.
        """
        for provider in self._rota.candidates(now, state):
            circuit = self.circuits[provider]
            is_probe = only_probes or not circuit.breaker.allows(circuit.running)
            if is_probe and now < circuit.probe_at():
                self._rota.sleep(provider, circuit.probe_at())
            elif not self._may_add_doubt(provider) or (provider in self._retries.crowded and not may_expose):
                self._rota.sleep(provider, math.inf)
                self._without_room[provider] = None
            else:
                head = circuit.choose_head(is_probe=is_probe)
                group = self._groups.with_head(head)
                if group is None:
                    raise AssertionError(f"event {head} waits for a provider, but isn't the head of a group")
                return Turn(head, group, "probe" if is_probe else "new", now, waited_for=provider)
        return None

    def next_due(self, state: CircuitState) -> float:
        """Return when to call `choose` again."""
        return self._rota.next_due(state)

    def restrict(self, turn: Turn[Any], *, may_expose: bool) -> None:
        """Set the providers at which a turn that is about to start must not begin an effect.

        Any other provider stays within its limit even if this turn and all the running ones end in doubt there. A
        turn that can reach a crowded provider counts as exposed.
        """
        backoff = self._retries.get(turn.position)
        exempt = turn.waited_for if backoff is None else backoff.provider
        room_needed = self._doubts_max - len(self._turns)
        near_limit = {
            provider for provider, doubts in self._retries.doubts_by_provider.items() if doubts >= room_needed
        }
        turn.near_limit = frozenset(near_limit - {exempt})
        if turn.risk is None and may_expose and not self._retries.crowded <= turn.near_limit:
            turn.risk = "exposed"
        crowded = () if turn.risk else self._retries.crowded
        turn.open_circuits = _OpenCircuits(exempt, (self.open, turn.near_limit, crowded))

    def _may_add_doubt(self, provider: str) -> bool:
        """Return whether a provider's limit holds even if each turn that may reach it, and one more, ends in doubt."""
        room = self._doubts_max - self._retries.doubts_by_provider[provider]
        # These two tests spare us the loop below, unless the provider is close to its limit.
        if room <= 0:
            return False
        if room > len(self._turns):
            return True
        # Count only the turns that can add a doubt here. Busy traffic elsewhere could otherwise starve this queue.
        reaching = (turn for turn in self._turns.values() if provider not in turn.near_limit)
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
        if turn.kind == "probe":
            circuit.breaker.start_probe(turn.started_at)

    def end(self, turn: Turn[Any], provider: str) -> None:
        """Note that a turn from a provider's queue has ended."""
        circuit = self.circuits[provider]
        circuit.running -= 1
        if turn.kind == "probe":
            circuit.breaker.end_probe()
        self._update(provider)

    def note_room(self) -> None:
        """Look again at the providers that had no room for another turn."""
        for provider in self._without_room:
            self._rota.wake(provider)
        self._without_room.clear()

    def note_failure(self, turn: Turn[Any], provider: str, now: float, retry_after: float) -> None:
        """Count a turn that has failed at a provider. `retry_after` is the delay that it has asked for, or 0."""
        circuit = self._circuit(provider)
        if retry_after:  # It has asked us to slow down, whatever other providers do.
            self._awaiting_answer.pop(provider, None)
        else:
            self._awaiting_answer[provider] = None
        if turn.position in circuit.counted:  # One dead tenant's retries say nothing about the other tenants.
            return
        circuit.counted.add(turn.position)
        circuit.failures += 1
        circuit.breaker.note_failure()
        if turn.kind == "probe" and turn.waited_for == provider:
            circuit.breaker.note_failed_probe(now, retry_after)
        if circuit.failures >= _FAILURES_TO_OPEN:
            self._set_open(provider, is_open=True)

    def note_backoff(self, position: int, provider: str) -> None:
        """Note that an event's backoff at a provider was added, changed or removed."""
        if circuit := self.circuits.get(provider):
            backoff = self._retries.get(position)
            if backoff is None or backoff.provider != provider:
                circuit.counted.discard(position)
            self._update(provider)

    def note_answer(self, provider: str) -> None:
        """Close a provider's circuit, because it has answered."""
        if circuit := self.circuits.get(provider):
            circuit.failures = 0
            circuit.breaker.note_answer()
            self._set_open(provider, is_open=False)
            self._update(provider)

    def reset_breakers(self) -> None:
        """Let each failing provider have more attempts, because an event has made progress with an answer."""
        for provider in list(self._awaiting_answer):
            self.circuits[provider].breaker.note_answer()
            self._update(provider)
        self._awaiting_answer.clear()

    def _circuit(self, provider: str) -> _Circuit:
        if provider not in self.circuits:
            self.circuits[provider] = _Circuit(self._new_breaker())
        return self.circuits[provider]

    def _set_open(self, provider: str, *, is_open: bool) -> None:
        if is_open == (provider in self.open):
            return
        if is_open:
            self.open[provider] = None
        else:
            del self.open[provider]
        self.changes.append((provider, is_open))
        self._retries.wake(provider)
        if self.circuits[provider].waiting:
            self._rota.wake(provider)

    def _update(self, provider: str) -> None:
        """Put a provider in line if events wait for it, and forget it once no event concerns it."""
        circuit = self.circuits[provider]
        if circuit.waiting:
            if provider not in self._without_room:  # It would get ahead of the others that wait for room.
                self._rota.wake(provider)
            return
        self._rota.remove(provider)
        self._without_room.pop(provider, None)
        if not circuit.running and not circuit.counted:
            self._set_open(provider, is_open=False)
            self._awaiting_answer.pop(provider, None)
            del self.circuits[provider]

    # Reporting

    def summary(self) -> tuple[OpenCircuit, ...]:
        """Describe the providers that are at their limit, and then those that have been failing for longest."""
        doubts = self._retries.doubts_by_provider
        at_limit = sorted(provider for provider in doubts if doubts[provider] >= self._doubts_max)
        failing = itertools.chain(self.open, sorted(self._retries.crowded))
        others = (provider for provider in failing if provider not in at_limit)
        found = []
        for provider in itertools.islice(itertools.chain(at_limit, others), _REPORTED_MAX):
            waiting = self.circuits[provider].waiting if provider in self.circuits else Positions()
            failed = self._retries.failed_at(provider)
            is_at_limit = provider in at_limit
            found.append(OpenCircuit(provider, len(waiting), waiting.first, is_at_limit, len(failed), failed.first))
        return tuple(found)

"""The providers' books. They know an effect by its event and step, and only deduplicate by the idempotency key."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from journal import NotPerformed, current_attempt
from tests.faults.simulation.processes import current_call
from tests.faults.simulation.releases.programs import Step
from tests.support.stubs import Boom

if TYPE_CHECKING:
    from tests.faults.simulation.releases.workload import ReleaseSimulation

TROUBLES: Final = ("refuses", "refuses", "loses requests", "loses replies")
REQUEST_SECONDS: Final = 0.02
SLOW_SECONDS: Final = 3


class DeclinedError(Exception):
    """A permanent failure."""


class Books:
    """What the providers have done for one event.

    Attributes:
        answered: By step, the labels of the keys under which it was carried out or declined.
        declined: The names of the steps that are always declined.
    """

    def __init__(self, sim: ReleaseSimulation, event: str) -> None:
        self.answered: defaultdict[str, list[str]] = defaultdict(list)
        self.declined: set[str] = set()
        self._sim = sim
        self._event = event
        self._idempotency_keys: set[str] = set()

    def send(self, step: Step, label: str) -> str:
        """Send a request, and wait for the reply."""
        sim = self._sim
        self._begin(f"sends {self._event} {step.name}:{label}")
        trouble = sim.random.choice(TROUBLES) if sim.injects("request-fails") else None
        if trouble in (None, "loses replies"):
            self._receive(step, label)
        sim.sleep(SLOW_SECONDS if step.provider == "slow" else REQUEST_SECONDS)
        if trouble == "refuses":
            raise NotPerformed("connection refused")
        if trouble:
            raise Boom("no answer")
        if step.name in self.declined:
            raise DeclinedError
        return "done"

    def look_up(self, step: Step, label: str) -> str:
        """Search for the request that was sent under one key."""
        self._begin(f"looks up {self._event} {step.name}:{label}")
        self._sim.sleep(REQUEST_SECONDS)
        if not self.has_done(step.name, label):
            raise NotPerformed("not found")
        return "done"

    def has_done(self, name: str, label: str) -> bool:
        return name not in self.declined and label in self.answered[name]

    def _receive(self, step: Step, label: str) -> None:
        sim, answered = self._sim, self.answered[step.name]
        if not answered and sim.chance(sim.decline_share):
            self.declined.add(step.name)
        key = current_attempt().idempotency_key
        if key in self._idempotency_keys and (step.kind == "idempotent" or step.name in self.declined):
            return
        self._idempotency_keys.add(key)
        answered.append(label)
        sim.log(f"{self._event} {step.name} is {'declined' if step.name in self.declined else 'done'}")
        sim.check(len(answered) == 1, "step was repeated", self._event, step.name, answered)

    def _begin(self, text: str) -> None:
        self._sim.check_alive()
        self._sim.log(f"{current_call.get()} {text}")

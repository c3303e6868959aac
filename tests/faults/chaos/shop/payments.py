"""Outages of the shop's payments provider, and the evidence that its circuit opened while the others carried on."""

import itertools
import math
import time
from functools import partial
from typing import Final, NamedTuple

from journal import Journal
from recovery.scheduling.slots import EXTRA_AFTER_SECONDS
from tests.faults.chaos.faults import Faults
from tests.faults.chaos.provider import Outcome, Provider
from tests.faults.chaos.shop.conditions import DEBIT
from tests.faults.chaos.shop.shop import CURSOR, PAYMENTS
from tests.faults.chaos.supervisor import Deck

CYCLE_SECONDS_MAX: Final = 60
"""The provider is down for the middle third of each cycle, which is long enough for several kills."""
OUTCOMES: Final[tuple[Outcome, ...]] = ("rejected", "request lost", "reply lost")
"""What happens to all requests and lookups, in one outage after another.

A short campaign only gets the first. A lost reply could carry out the debit or the hold that it expects to fail.
"""
SCOPES: Final = ((PAYMENTS,), ("charge", DEBIT))
"""What is down, in one outage after another. In a partial outage, the provider's other calls and its lookups work."""
SLOW_SECONDS: Final = 1.2 * EXTRA_AFTER_SECONDS
"""Delays all the provider's replies in a partial outage, so that the consumer moves those calls to extra threads."""


class Sample(NamedTuple):
    """A time at which `status` has listed the circuit as open, and the worker that then ran the shop's consumer."""

    at: float
    pid: int | None
    is_at_limit: bool


class PaymentOutages:
    """Play the `deck`, and call `sample` regularly while the provider is down. The counts rest on its results."""

    def __init__(self, provider: Provider, faults: Faults) -> None:
        self._provider = provider
        self._faults = faults
        # These are kept apart from `faults`, which the checks accept as excuses for an outcome that wasn't recorded.
        self._outages = Faults()
        self._outcomes = itertools.cycle(OUTCOMES)
        self._scopes = itertools.cycle(SCOPES)
        self._samples: list[Sample] = []

    def deck(self, seconds: float) -> Deck:
        """Return a deck that takes the provider down for a third of `seconds`."""
        cycles = math.ceil(seconds / CYCLE_SECONDS_MAX)
        return Deck([partial(self._run_cycle, seconds / cycles)], pause_seconds_max=0)

    def _run_cycle(self, seconds: float) -> None:
        outcome = next(self._outcomes)
        scope = next(self._scopes)
        time.sleep(seconds / 3)
        is_partial = PAYMENTS not in scope
        with self._outages.during(f"{outcome}, in part" if is_partial else outcome):
            self._provider.down = dict.fromkeys(scope, outcome)
            self._provider.slow = {PAYMENTS: SLOW_SECONDS} if is_partial else {}
            time.sleep(seconds / 3)
            self._provider.down = {}
            self._provider.slow = {}
        time.sleep(seconds / 3)

    def sample(self, journal: Journal) -> None:
        (shop,) = (cursor for cursor in journal.admin.status().cursors if cursor.name == CURSOR)
        for circuit in shop.open_circuits:
            if circuit.provider == PAYMENTS:
                self._samples.append(Sample(time.time(), shop.pid, circuit.is_at_limit))

    def counts(self) -> dict[str, int]:
        """Return what has happened during the outages. A long run must include each of these."""
        kills = [fault for fault in self._faults if fault.kind == "SIGKILL"]
        answered = [entry.request for entry in self._provider.entries if entry.outcome == "answered"]
        elsewhere = [request for request in answered if request.provider not in (None, PAYMENTS)]
        payments = [entry for entry in self._provider.entries if entry.request.provider == PAYMENTS]
        return {
            "slow calls in a partial outage": sum(
                entry.answered_at - entry.arrived_at >= SLOW_SECONDS and self._was_partial(entry.arrived_at)
                for entry in payments
            ),
            "outages that opened the circuit": self._count_outages(self._samples),
            "kills": sum(bool(self._outages.between(kill.started_at, kill.started_at)) for kill in kills),
            "kills with an open circuit": sum(self._was_open(kill.pid, kill.started_at) for kill in kills),
            "effects past an open circuit": sum(self._was_open(each.pid, each.started_at) for each in elsewhere),
        }

    def describe(self) -> str:
        seconds = sum(outage.ended_at - outage.started_at for outage in self._outages)
        at_limit = self._count_outages([each for each in self._samples if each.is_at_limit])
        kinds = dict(self._outages.kinds())
        return f"{seconds:.0f} s in {len(self._outages)} outages, {at_limit} of them at the in-doubt limit: {kinds}"

    def _count_outages(self, samples: list[Sample]) -> int:
        """Return the number of outages that include any of the samples."""
        return sum(any(each.started_at <= sample.at <= each.ended_at for sample in samples) for each in self._outages)

    def _was_partial(self, at: float) -> bool:
        return any(outage.kind.endswith("in part") for outage in self._outages.between(at, at))

    def _was_open(self, pid: int | None, at: float) -> bool:
        """Return whether a worker's circuit had opened in the outage that was going on at a given time."""
        for outage in self._outages.between(at, at):
            if any(sample.pid == pid and outage.started_at <= sample.at <= at for sample in self._samples):
                return True
        return False

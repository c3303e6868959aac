"""The effects of the shop's events. The invariants use the providers' own records, which no restore changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from journal import Accepted, Committed, EffectFailedError, Intent, NotPerformed
from journal._codec.keys import decode_key
from journal._format.records import FAILED, INTENT, UNCERTAIN, VIA_RESOLVE, StoredEffectEvent
from journal.errors import EffectConflictError, EffectInFlightError
from tests.faults.simulation.processes import current_call
from tests.faults.simulation.providers import Declined, Provider
from tests.faults.simulation.shop.requests import kind_of

if TYPE_CHECKING:
    from tests.faults.simulation.shop.workload import ShopSimulation


class Step(NamedTuple):
    """An effect. If it has an `undo`, it is a charge, and those steps replace the later ones after a decline."""

    name: str
    undo: tuple[Step, ...] | None = None


Plan = tuple[Step, ...]
Key = tuple[str, str, str]
"""A stream, the ID of an event and the name of a step."""

_SECOND_CARD: Final = (Step("second card", undo=(Step("suspend"),)), Step("extend"))
PLANS: Final[dict[str, Plan]] = {
    "paid": (Step("reserve"), Step("charge", undo=(Step("release"), Step("apologize"))), Step("ship")),
    "renewed": (Step("charge", undo=_SECOND_CARD), Step("extend")),
    "expired": (Step("mail"),),
}
HANDLED: Final = "failures handled"
NESTED: Final = "failures handled within a compensation"
TAKEN_OVER: Final = "unfinished compensations taken over by another process"
RECORDED_AGAIN: Final = "handled failures recorded again after a restore"
IN_DOUBT: Final = "declines of a charge that had succeeded"
OVERRULINGS: Final = "rejected attempts to overrule a handled failure"
CHARGED: Final = "charges that succeeded"
COUNTS: Final = (CHARGED, HANDLED, NESTED, TAKEN_OVER, RECORDED_AGAIN, IN_DOUBT, OVERRULINGS)


class StepProvider(Provider):
    """A provider that never lies. It declines each charge at random, so a forbidden repeat may well succeed.

    Attributes:
        handled_by: The owner numbers of the processes that have called the step's `on_permanent_failure`.
    """

    def __init__(self, sim: ShopSimulation, key: Key, *, is_charge: bool) -> None:
        super().__init__(sim, key)
        self.handled_by: set[int] = set()
        self.is_unreliable = False
        self._is_charge = is_charge
        # Only a charge's lookup can be inconclusive. `on_uncertain="continue"` may thus never pass a missing step.
        lookups = ["authoritative", "queryable"] if is_charge else ["authoritative"]
        self.lookup = sim.random.choice([*lookups, ""] if self.deduplicates else lookups)

    def _receive(self, sent_at: int) -> Any:
        sim = self.sim
        if self._is_charge and sim.chance(0.5):
            sim.log(f"{self.key} is declined")
            sim.coverage[IN_DOUBT] += bool(self.deliveries)
            return Declined("card declined")
        reply = super()._receive(sent_at)
        sim.check(len(self.deliveries) <= 1, "duplicate delivery", self.key)
        sim.check(not (self.deliveries and self.handled_by), "charge succeeded after it was compensated", self.key)
        return reply

    def cancel_requests(self) -> None:
        """Make sure that no request arrives that is still on its way."""
        self.cancelled_through = self.requests


class Sagas:
    """Provides the consumers' `intents`, and the operator who decides what they cannot."""

    def __init__(self, sim: ShopSimulation) -> None:
        self.providers: dict[Key, StepProvider] = {}
        self._sim = sim
        self._is_lazy = sim.chance(0.5)
        sim.coverage.update(dict.fromkeys(COUNTS, 0))

    def intents(self, event: Committed[str]) -> Iterable[Intent]:
        """Return the effects of an event."""
        return self._intents_of(event, PLANS.get(kind_of(event.data), ()))

    def _intents_of(self, event: Committed[str], plan: Plan) -> Iterable[Intent]:
        self._sim.may_raise()
        intents = (self._intent(event, step) for step in plan)
        return intents if self._is_lazy else list(intents)

    def _intent(self, event: Committed[str], step: Step) -> Intent:
        provider = self._provider(event, step)
        options: dict[str, Any] = {"idempotent": provider.idempotent}
        if step.undo is not None:
            options["permanent"] = Declined
            options["on_permanent_failure"] = partial(self._compensate, event, provider, step.undo)
        reconcile = partial(self._look_up, provider) if provider.lookup else None
        return Intent(provider.key, partial(self._run, event, provider), reconcile, **options)

    def _provider(self, event: Committed[str], step: Step) -> StepProvider:
        key = (event.stream, event.op_id, step.name)
        if key not in self.providers:
            self.providers[key] = StepProvider(self._sim, key, is_charge=step.undo is not None)
            self._sim.providers[key] = self.providers[key]
        return self.providers[key]

    def _path(self, event: Committed[str]) -> Iterator[StepProvider]:
        """Yield the steps that the event needs, given the failures that were handled so far."""
        steps = list(PLANS.get(kind_of(event.data), ()))
        while steps:
            step = steps.pop(0)
            provider = self._provider(event, step)
            if provider.handled_by:
                steps = list(step.undo or ())
            else:
                yield provider

    def _missing(self, event: Committed[str]) -> list[Key]:
        return [provider.key for provider in self._path(event) if not provider.deliveries]

    def _run(self, event: Committed[str], provider: StepProvider) -> Any:
        check, key = self._sim.check, provider.key
        if not current_call.get().process.is_killed:
            check(not provider.handled_by, "charge was sent again after it was compensated", key)
            check(provider in self._path(event), "replaced intent ran", key)
            check(provider.deliveries or self._missing(event)[:1] == [key], "step ran ahead of an earlier one", key)
            for earlier in self._sim.events():
                if earlier.stream == event.stream and earlier.position < event.position:
                    check(not self._missing(earlier), "event started ahead of an unfinished saga", key, earlier.op_id)
        return provider.run()

    def _look_up(self, provider: StepProvider) -> Any:
        is_restored_failure = provider.handled_by and not self._has_failed(provider.key)
        if is_restored_failure and not current_call.get().process.is_killed:
            self._sim.check(False, "charge was looked up after it was compensated", provider.key)
        return provider.reconcile()

    def _compensate(
        self, event: Committed[str], provider: StepProvider, undo: Plan, error: EffectFailedError
    ) -> Iterable[Intent]:
        sim, key, process = self._sim, provider.key, current_call.get().process
        if process.is_killed:
            return []
        sim.log(f"{process} handles the failure of {key}")
        sim.check(error.key == key, "handler got the error of another effect", key, error)
        sim.check(not provider.deliveries, "successful charge was compensated", key)
        sim.check(self._has_failed(key), "handler ran before the failure was recorded", key)
        if not provider.handled_by:
            sim.coverage[HANDLED if key[-1] == "charge" else NESTED] += 1
        elif process.owner not in provider.handled_by:
            sim.coverage[TAKEN_OVER] += bool(self._missing(event))
        provider.handled_by.add(process.owner)
        return self._intents_of(event, undo)

    def _has_failed(self, key: Key) -> bool:
        return any(_is_handled(entry) for entry in self._sim.audit.history(key))

    def check_record(self, entry: StoredEffectEvent) -> None:
        """Check that no record follows a handled failure, and that a restore doesn't change the outcome."""
        sim = self._sim
        key: Any = decode_key(entry.key)
        earlier = [row.record for row in sim.audit.events[key][:-1]]
        sim.check(not any(map(_is_handled, earlier)), "handled failure changed", key)
        # If the backup has the charge as uncertain, the operator repeats the resolution that preceded its failure.
        is_repeated_resolution = entry.phase is FAILED and entry.via is VIA_RESOLVE
        if self.providers[key].handled_by and entry.phase is not INTENT and not is_repeated_resolution:
            sim.check(_is_handled(entry), "charge got another outcome after it was compensated", key)
            sim.coverage[RECORDED_AGAIN] += 1

    def uncertain_keys(self) -> list[Key]:
        """Return the keys of the effects that need an operator."""
        records = self._sim.audit.events
        return [key for key in self.providers if records[key] and records[key][-1].record.phase is UNCERTAIN]

    def resolve_doubts(self) -> None:
        """Check the provider of each uncertain effect, and record the truth."""
        sim = self._sim
        if sim.awaits_confirmation():
            return
        for key in self.uncertain_keys():
            provider = self.providers[key]
            provider.cancel_requests()
            outcome = Accepted(provider.proof) if provider.deliveries else NotPerformed("checked")
            sim.start("resolve", self._resolution(key, outcome), errors=(EffectConflictError, EffectInFlightError))

    def overrule(self) -> None:
        """Try to allow another attempt of a charge that was compensated."""
        sim = self._sim
        keys = [key for key in self.providers if self._has_failed(key)]
        if not keys:
            return
        key = sim.random.choice(keys)
        clear = methodcaller("clear_effect", key, reason="try again")
        action = sim.random.choice((clear, self._resolution(key, NotPerformed("checked"))))

        def fail(_: object) -> None:
            sim.check(False, "handled failure was overruled", key)

        sim.start("overrule", action, fail, (EffectConflictError, EffectInFlightError))

    def _resolution(self, key: Key, outcome: object) -> methodcaller:
        return methodcaller("resolve", key, outcome, expected_position=self._sim.audit.position(key), reason="checked")

    def check_finished(self, event: Committed[str]) -> None:
        """Check that the providers have each step on the event's path once, and no other step."""
        sim = self._sim
        expected = {provider.key: 1 for provider in self._path(event)}
        steps = [provider for key, provider in self.providers.items() if key[:2] == (event.stream, event.op_id)]
        delivered = {provider.key: len(provider.deliveries) for provider in steps if provider.deliveries}
        sim.check(delivered == expected, "saga neither finished nor was compensated", delivered, expected)
        for key in expected:
            sim.audit.check_settled(key)
            sim.coverage[CHARGED] += key[-1] in ("charge", "second card")


def _is_handled(entry: StoredEffectEvent) -> bool:
    return (entry.phase, entry.reason) == (FAILED, "handled")

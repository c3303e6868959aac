"""Streams whose providers are down for a long time while the others work, and the operator who attends to them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from journal import Accepted, Committed, NotPerformed
from journal._base.format.records import ACCEPTED
from journal.admin import Admin
from journal.errors import EffectConflictError, EffectInFlightError
from tests.faults.simulation.providers import Provider
from tests.faults.simulation.simulation import Events
from tests.faults.simulation.waiting import CURSOR
from tests.support.stubs import Boom

if TYPE_CHECKING:
    from tests.faults.simulation.consumers import ConsumerSimulation

TENANTS_MIN: Final = 12
TENANTS_PER_NAME: Final = 10
"""A stream has one failed event at a time, so it takes many streams to reach the limits of several providers."""
EVENTS_MAX: Final = 40
TIMEOUTS: Final = (("reply-lost", "lookup-fails"), ("request-lost", "lookup-fails"))
"""The outages that leave an event in doubt."""
OUTAGES: Final = (
    *2 * TIMEOUTS,
    ("request-rejected",),
    ("throttled",),
    ("reply-lost", "retry-throttled"),
    ("intents-raises",),
    ("order-raises",),
)
"""The faults that an outage causes for every event of one stream, or for the effects of one named provider."""
SIGNED: Final[dict[str, Any]] = {"actor": "ada", "reason": "checked"}
ACTIONS: Final = "actions of an operator"


class SdkProvider(Provider):
    """Has keys and a lookup that can always tell, so its intent doesn't need `on_uncertain="continue"`."""

    def __init__(self, sim: ConsumerSimulation, key: Any) -> None:
        super().__init__(sim, key)
        self.deduplicates = True
        self.window = sim.random.choice((30, 200, 1_000)) if sim.uses_time else None
        self.lookup = "authoritative"
        self.on_uncertain = None


class KeylessProvider(Provider):
    """Has no idempotency keys, so each of its timeouts counts for the in-doubt limits."""

    def __init__(self, sim: ConsumerSimulation, key: Any) -> None:
        super().__init__(sim, key)
        self.deduplicates = False
        self.window = None
        self.lookup = self.lookup or "authoritative"


class Tenants:
    """Adds its events to a simulation.

    Attributes:
        names: The providers that intents may name. All tenants share them, and each can have an outage of its own.
    """

    def __init__(self, sim: ConsumerSimulation, name_count: int) -> None:
        self.names = [f"provider-{number}" for number in range(name_count)]
        self._sim = sim
        count = sim._settings.get("tenants") or max(TENANTS_MIN, TENANTS_PER_NAME * name_count)
        self._tenants = [f"tenant-{number}" for number in range(count)]
        self._retired: set[str] = set()
        self._outages: dict[str, list[str]] = {each: [] for each in self._tenants + self.names}
        self._appended = 0
        self._sdk_share = sim.setting("sdks", 0, 0.3, 0.8)
        for _ in range(sim.setting("outages", 1, 4, 8)):
            self._break()
        for name in self.names[1:]:  # The first one starts out healthy.
            self._start_outage(name, sim.random.choice(TIMEOUTS if sim.chance(0.8) else OUTAGES))

    def events(self) -> Events:
        """Return the things that can happen, with their weights."""
        return {self._break: (1, 3), self._repair: (0, 1, 3), self._operate: (0, 4, 12)}

    def may_raise(self, fault: str, event: Committed) -> None:
        """Raise if an event's stream has an outage with this fault."""
        if fault in self._outages.get(event.stream, ()):
            raise Boom(fault)

    def has_more(self) -> bool:
        """Return whether `append` would add another event."""
        return self._appended < EVENTS_MAX

    def append(self) -> None:
        """Append one or a few events to a stream. Some have no effect."""
        sim = self._sim
        tenant = sim.random.choice(self._tenants)
        if tenant in self._retired:
            return
        op_ids = []
        for _ in range(min(sim.random.choice((1, 1, 2)), EVENTS_MAX - self._appended)):
            self._appended += 1
            op_ids.append(f"event-{self._appended}")
            effect_counts = (1, 1, 2) if self.names else (0, 1, 1, 1, 1, 2)
            for index in range(sim.random.choice(effect_counts)):
                self._add_provider(tenant, op_ids[-1], index)
        if op_ids:
            sim.append(tenant, op_ids)

    def _add_provider(self, tenant: str, op_id: str, index: int) -> None:
        sim, key = self._sim, (tenant, op_id, index)
        provider_type: type[Provider] = SdkProvider if sim.chance(self._sdk_share) else Provider
        if self.names and sim.chance(0.8):
            provider_type = KeylessProvider
        provider = sim.add_provider(key, provider_type)
        provider.outage = self._outages[tenant]
        if self.names and sim.chance(0.9):
            provider.name = sim.random.choice(self.names)
            if sim.chance(0.9):  # The others depend on their tenant, so a failing provider sometimes answers.
                provider.outage = self._outages[provider.name]

    def break_all(self, faults: tuple[str, ...]) -> None:
        """Give every tenant the same outage."""
        for tenant in self._tenants:
            self._start_outage(tenant, faults)

    def retire(self, tenant: str) -> None:
        """Append no further events to a stream."""
        self._retired.add(tenant)

    def repair_all(self) -> None:
        """End every outage."""
        for outage in self._outages.values():
            outage.clear()

    def retry_parked(self) -> None:
        """Ask for a retry of each parked event that has none queued."""
        for position, action in self._sim.waiting.parked.items():
            if action != "retry":
                self._act(f"retry {position}", partial(Admin.retry_consumer, name=CURSOR, position=position))

    def _break(self) -> None:
        choose = self._sim.random.choice
        self._start_outage(choose(list(self._outages)), choose(OUTAGES))

    def _start_outage(self, party: str, faults: tuple[str, ...]) -> None:
        self._outages[party][:] = faults
        self._sim.log(f"{party} has the outage {self._outages[party]}")

    def _repair(self) -> None:
        party = self._sim.random.choice([each for each, faults in self._outages.items() if faults] or self._tenants)
        self._outages[party].clear()
        self._sim.log(f"{party} works")

    def _operate(self) -> None:
        """Act on an event that has failed or was parked, or sometimes on any."""
        sim = self._sim
        listed = [*sim.waiting.failed, *sim.waiting.parked]
        events = [event for event in sim.events() if event.position in listed or sim.chance(0.05)]
        if not events:
            return
        event = sim.random.choice(events)
        position = event.position
        match sim.random.choice(("park", "retry", "retry", "answer", "answer", "end the delays")):
            case "park":
                self._act(f"park {position}", partial(Admin.park_event, name=CURSOR, position=position, force=True))
            case "retry":
                self._act(f"retry {position}", partial(Admin.retry_consumer, name=CURSOR, position=position))
            case "answer":
                for provider in sim.providers_of(event.record):
                    self._answer(provider)
            case name:
                self._act(name, partial(Admin.retry_consumer, name=CURSOR))

    def _answer(self, provider: Provider) -> None:
        """Record what the provider has, unless the effect is new or accepted."""
        records = self._sim.audit.events[provider.key]
        if not records or records[-1].record.phase is ACCEPTED:
            return
        outcome = Accepted(provider.proof) if provider.deliveries else NotPerformed("checked")
        resend = not provider.deliveries and self._sim.chance(0.5)
        options: dict[str, Any] = {"outcome": outcome, "resend": resend, "expected_position": records[-1].position}
        self._act(f"answer {provider.key}", partial(Admin.resolve, key=provider.key, **options))

    def _act(self, name: str, action: Callable[..., object]) -> None:
        def count(result: object) -> None:
            self._sim.coverage[ACTIONS] += result is not False

        rejections = (ValueError, EffectConflictError, EffectInFlightError)
        self._sim.start(name, lambda j: action(j.admin, **SIGNED), count, rejections, is_sync=True)

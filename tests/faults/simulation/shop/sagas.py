"""The effects and commands of the shop's events. The invariants use the records in `steps`, and not the journal's."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextvars import Context
from datetime import timedelta
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Final

from journal import Committed, EffectFailedError, Execute, Intent, NotPerformed, Refused
from journal._base.codec.keys import decode_key
from journal._base.format.records import FAILED, INTENT, UNCERTAIN, VIA_RESOLVE, StoredEffectEvent
from journal.errors import EffectConflictError, EffectInFlightError
from tests.faults.simulation.processes import current_call
from tests.faults.simulation.providers import THROTTLE_COUNTS, Declined
from tests.faults.simulation.scheduler import Thread
from tests.faults.simulation.shop import repeats, steps
from tests.faults.simulation.shop.plans import PLANS, Key, Plan, Step
from tests.faults.simulation.shop.repeats import KeyedProvider
from tests.faults.simulation.shop.requests import Order, kind_of, subject_of
from tests.faults.simulation.shop.steps import StepCommand, StepProvider, perform_step

if TYPE_CHECKING:
    from tests.faults.simulation.shop.workload import ShopSimulation

Items = Iterable[Intent | Execute]

HANDLED: Final = "failures handled"
NESTED: Final = "failures handled within a compensation"
TAKEN_OVER: Final = "unfinished compensations taken over by another process"
RECORDED_AGAIN: Final = "handled failures recorded again after a restore"
OVERRULINGS: Final = "rejected attempts to overrule a handled failure"
CHARGED: Final = "charges that succeeded"
GIVE_UPS_HANDLED: Final = "effects compensated after giving up"
CANCELLED: Final = "effects given up after a cancellation"
LAPSED: Final = "effects given up after a deadline"
UNCERTAIN_GIVE_UPS: Final = "effects that became uncertain by giving up"
SHIPPED: Final = "confirmed orders shipped"
REFUNDED: Final = "refused orders refunded"
COUNTS: Final = (CHARGED, HANDLED, NESTED, TAKEN_OVER, RECORDED_AGAIN, OVERRULINGS)
GIVING_UP_COUNTS: Final = (GIVE_UPS_HANDLED, CANCELLED, LAPSED, UNCERTAIN_GIVE_UPS, SHIPPED, REFUNDED)


class Sagas:
    """Provides the consumers' `intents`, and the operator who decides what they cannot."""

    def __init__(self, sim: ShopSimulation) -> None:
        self.providers: dict[Key, StepProvider] = {}
        self.commands: dict[Key, StepCommand] = {}
        self._sim = sim
        self._is_lazy = sim.chance(0.5)
        counts = [*COUNTS, *GIVING_UP_COUNTS, *steps.COUNTS, *repeats.COUNTS, *THROTTLE_COUNTS]
        sim.coverage.update(dict.fromkeys(counts, 0))

    # The service

    def intents(self, event: Committed[str]) -> Items:
        """Return the effects and commands of an event."""
        return self._items_of(event, PLANS.get(kind_of(event.data), ()))

    def _items_of(self, event: Committed[str], plan: Plan) -> Items:
        self._sim.may_raise()
        items = (self._execute(event, step) if step.is_command else self._intent(event, step) for step in plan)
        return items if self._is_lazy else list(items)

    def _execute(self, event: Committed[str], step: Step) -> Execute:
        command = self._command(event, step)
        on_refused = None if step.undo is None else partial(self._handle_refusal, event, command, step.undo)
        return Execute(perform_step, *command.key, name=step.name, on_refused=on_refused)

    def _intent(self, event: Committed[str], step: Step) -> Intent:
        provider = self._provider(event, step)
        options: dict[str, Any] = {
            "idempotent": provider.idempotent,
            "grace": provider.grace,
            "on_uncertain": provider.on_uncertain,
        }
        if step.is_charge:
            options["permanent"] = Declined
        if step.undo is not None:
            options["on_permanent_failure"] = partial(self._compensate, event, provider, step.undo)
        if step.can_be_unwanted:
            options["give_up_if"] = self._condition(event, provider)
        if provider.patience is not None:
            options["give_up_after"] = timedelta(seconds=provider.patience)
        if step.is_repeated:
            options["reconcile"] = "repeat"
        elif provider.lookup:
            options["reconcile"] = partial(self._look_up, provider)
        had_ended = step.can_be_unwanted and self._sim.has_ended(event.op_id)
        run = partial(self._run, event, provider, built_at=self._sim.seconds, had_ended=had_ended)
        return Intent(provider.key, run, **options)

    def _condition(self, event: Committed[str], provider: StepProvider) -> Callable[[], Any]:
        """Return the `give_up_if` that suits the API of the current call."""
        call = current_call.get()

        def decide(order: Order) -> bool:
            is_unwanted = event.op_id in order.ended
            if is_unwanted:
                provider.unwanted_in.add(call)
            return is_unwanted

        def in_thread() -> bool:
            self._sim.may_raise()
            return decide(call.process.journal.load(event.stream).state)

        async def in_task() -> bool:
            loaded = await call.process.async_journal.load(event.stream)
            return decide(loaded.state)

        return in_thread if isinstance(call.runner, Thread) else in_task

    def _provider(self, event: Committed[str], step: Step) -> StepProvider:
        key = _key_of(event, step.name)
        if key not in self.providers:
            provider_type = KeyedProvider if step.is_repeated else StepProvider
            self.providers[key] = provider_type(self._sim, key, step)
            self._sim.providers[key] = self.providers[key]
        return self.providers[key]

    def _command(self, event: Committed[str], step: Step) -> StepCommand:
        key = _key_of(event, step.name)
        if key not in self.commands:
            self.commands[key] = StepCommand(self._sim, key, step)
        return self.commands[key]

    def _path(self, event: Committed[str]) -> Iterator[StepProvider | StepCommand]:
        """Yield the steps that the event needs, given those that were abandoned so far."""
        remaining = list(PLANS.get(kind_of(event.data), ()))
        while remaining:
            step = remaining.pop(0)
            record = self._command(event, step) if step.is_command else self._provider(event, step)
            if record.is_abandoned:
                remaining = list(step.undo or ())
            else:
                yield record

    def _missing(self, event: Committed[str]) -> list[Key]:
        return [record.key for record in self._path(event) if not record.deliveries]

    def _run(self, event: Committed[str], provider: StepProvider, *, built_at: int, had_ended: bool) -> Any:
        """Send a request. The keyword arguments describe the moment at which the intent was built."""
        check, key = self._sim.check, provider.key
        if not current_call.get().process.is_killed:
            provider.check_wanted()
            if provider.step.can_be_unwanted and not provider.may_be_sent_after_ending:
                check(not had_ended, "effect was sent after its order had ended", key)
                self._sim.check_deadline(event, since=built_at)
            check(not provider.handled_by, "charge was sent again after it was compensated", key)
            self._check_turn(event, provider)
            if provider.step.can_be_unwanted and self._sim.chance(0.3):  # Few would be cancelled just now by chance.
                Context().run(self._sim.cancel, event.stream, event.op_id)
        return provider.run()

    def _check_turn(self, event: Committed[str], record: StepProvider | StepCommand) -> None:
        check, key = self._sim.check, record.key
        check(record in self._path(event), "replaced intent ran", key)
        check(record.deliveries or self._missing(event)[:1] == [key], "step ran ahead of an earlier one", key)
        for earlier in self._sim.events():
            if earlier.stream == event.stream and earlier.position < event.position:
                check(not self._missing(earlier), "event started ahead of an unfinished saga", key, earlier.op_id)

    def _look_up(self, provider: StepProvider) -> Any:
        is_restored_failure = provider.handled_by and not self._has_failed(provider.key)
        if is_restored_failure and not current_call.get().process.is_killed:
            self._sim.check(False, "charge was looked up after it was compensated", provider.key)
        return provider.reconcile()

    def _compensate(self, event: Committed[str], provider: StepProvider, undo: Plan, error: EffectFailedError) -> Items:
        sim, key, process = self._sim, provider.key, current_call.get().process
        if process.is_killed:
            return []
        sim.log(f"{process} handles the failure of {key}")
        sim.check(error.key == key, "handler got the error of another effect", key, error)
        sim.check(error.error_type == (provider.gave_up or "Declined"), "handler got the wrong cause", key, error)
        sim.check(not provider.deliveries, "effect that happened was compensated", key)
        sim.check(self._has_failed(key), "handler ran before the failure was recorded", key)
        if not provider.handled_by:
            sim.coverage[NESTED if key[-1] == "second card" else HANDLED] += 1
            sim.coverage[GIVE_UPS_HANDLED] += provider.gave_up is not None
        elif process.owner not in provider.handled_by:
            sim.coverage[TAKEN_OVER] += bool(self._missing(event))
        provider.handled_by.add(process.owner)
        return self._items_of(event, undo)

    def _handle_refusal(self, event: Committed[str], command: StepCommand, undo: Plan, error: Refused) -> Items:
        sim, process = self._sim, current_call.get().process
        if process.is_killed:
            return []
        sim.log(f"{process} handles the refusal of {command.key}: {error}")
        sim.check(not command.deliveries, "command that happened was compensated", command.key)
        command.handled_by.add(process.owner)
        return self._items_of(event, undo)

    # The commits

    def _has_failed(self, key: Key) -> bool:
        return any(_is_handled(entry) for entry in self._sim.audit.history(key))

    def check_record(self, entry: StoredEffectEvent) -> None:
        """Check that no record follows a handled failure, and that a restore doesn't change the outcome."""
        sim = self._sim
        key: Any = decode_key(entry.key)
        provider = self.providers[key]
        earlier = [row.record for row in sim.audit.events[key][:-1]]
        sim.check(not any(map(_is_handled, earlier)), "handled failure changed", key)
        # If the backup has the charge as uncertain, the operator repeats the resolution that preceded its failure.
        is_repeated_resolution = entry.phase is FAILED and entry.via is VIA_RESOLVE
        if provider.handled_by and entry.phase is not INTENT and not is_repeated_resolution:
            sim.check(_is_handled(entry), "charge got another outcome after it was compensated", key)
            sim.coverage[RECORDED_AGAIN] += 1
        provider.check_record(entry)
        if entry.gave_up is not None:
            self._note_give_up(provider, entry, entry.gave_up)

    def _note_give_up(self, provider: StepProvider, entry: StoredEffectEvent, cause: str) -> None:
        sim = self._sim
        if entry.phase is UNCERTAIN:
            sim.coverage[UNCERTAIN_GIVE_UPS] += 1
            return
        if cause == "Unwanted" and not provider.gave_up:
            _, _, op_id, _ = provider.key
            is_cancelled = any(event.data == f"cancelled {op_id}" for event in sim.events())
            sim.coverage[CANCELLED if is_cancelled else LAPSED] += 1
        provider.give_up(cause, is_in_doubt=entry.may_have_happened)

    def check_command(self, stream: str, data: str, op_id: str) -> None:
        """Check the event of a step's command, which has just been committed."""
        for event in self._sim.events():
            if (event.stream, event.op_id) == (stream, subject_of(data)):
                command = self.commands[_key_of(event, kind_of(data))]
                command.store(op_id)
                self._check_turn(event, command)

    def note_restore(self) -> None:
        """Note that the journal may have lost any record, and that no request is still on its way."""
        for provider in self.providers.values():
            provider.cancel_requests()
            provider.is_rewound = True

    # The operator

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
            self.providers[key].is_resent = True
            sim.resolve_truthfully(key)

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

        sim.start("overrule", action, fail, (EffectConflictError, EffectInFlightError), is_sync=action is not clear)

    def _resolution(self, key: Key, outcome: object) -> Callable[[Any], None]:
        position = self._sim.audit.position(key)
        return lambda j: j.admin.resolve(key, outcome, expected_position=position, actor="ann", reason="checked")

    # The outcome

    def check_finished(self, event: Committed[str]) -> None:
        """Check that each step on the event's path has happened once, and no other step."""
        sim = self._sim
        expected = {record.key: 1 for record in self._path(event)}
        happened = self._count_happened(event)
        names = {name for *_, name in happened}
        sim.check(not names >= {"ship", "refund"}, "order was both shipped and refunded", happened)
        sim.check(happened == expected, "saga neither finished nor was compensated", happened, expected)
        for key in expected:
            if key in self.providers:
                sim.audit.check_settled(key)
            sim.coverage[CHARGED] += key[-1] in ("charge", "second card")
        sim.coverage[SHIPPED] += names >= {"confirm", "ship"}
        sim.coverage[REFUNDED] += "refund" in names

    def _count_happened(self, event: Committed[str]) -> dict[Key, int]:
        """Return how often each step of an event has happened, apart from those that were given up in doubt."""
        counts: dict[Key, int] = {}
        for key, provider in self.providers.items():
            if key == _key_of(event, key[-1]) and not provider.is_in_doubt:
                counts[key] = len(provider.deliveries)
        for key, command in self.commands.items():
            if key == _key_of(event, key[-1]):
                counts[key] = command.count_stored()
        return {key: count for key, count in counts.items() if count}

    def count_listed_failures(self) -> int:
        """Return how many effects have failed or given up in a way that an operator should see."""
        count = 0
        for key, provider in self.providers.items():
            history = self._sim.audit.history(key)
            if history and provider.gave_up and provider.step.undo is None:
                count += provider.gave_up == "GivenUp" or history[-1].may_have_happened
            count += bool(history) and provider.has_failed
        return count


def _key_of(event: Committed[str], name: str) -> Key:
    return event.stream, event.epoch, event.op_id, name


def _is_handled(entry: StoredEffectEvent) -> bool:
    return (entry.phase, entry.reason) == (FAILED, "handled")

"""The workload for `consumer` and `projection`, which run beside the calls of the effects workload."""

from __future__ import annotations

from functools import partial
from operator import methodcaller
from typing import Any, Final
from zlib import crc32

from journal import Committed, Intent, Retry
from journal._base.codec.keys import decode_key
from journal._base.format.records import INTENT, VIA_RECONCILE, OperationRecord, StoredEffectEvent
from journal._base.storage import StoredRow
from journal._engine.consumers.progress.failures import FatalError
from journal._engine.log.cursors import read_cursor
from tests.faults.simulation.audit import is_open
from tests.faults.simulation.effects import STREAMS, EffectSimulation
from tests.faults.simulation.processes import Call, Process, current_call
from tests.faults.simulation.providers import THROTTLE_COUNTS, Provider
from tests.faults.simulation.scheduler import pause
from tests.faults.simulation.simulation import Events, consumer_call
from tests.faults.simulation.tenants import ACTIONS, Tenants
from tests.faults.simulation.waiting import CURSOR, RunningEffect, Start, Waiting
from tests.support.attempts import current_entry
from tests.support.stubs import Boom

CATCH_UP_STEPS_MAX: Final = 5_000
"""Without faults, the consumers reach the end of the log within this many steps."""
UNBLOCKING_STEPS_MAX: Final = 30_000
"""The same after an outage, whose retries and probes keep their pace at first."""
ATTENDANCE_STEPS: Final = 300
"""How often the operator looks at such a consumer."""
SLOW_STEPS_MAX: Final = 200
"""A slow effect leaves time to append, read and run another event, and to save the cursor."""
LATE_STREAMS: Final = (*STREAMS, "refunds", "parcels")
LATE_EVENTS_MAX: Final = 12
"""Bounds the events that arrive during slow effects, since each of them can have a slow effect too."""
RETRIES: Final = (Retry(initial=0.1, maximum=0.5), Retry(stuck_after=2, initial=0.5, maximum=3))
METHODS: Final = {"consume": "consumer", "project": "projection"}
"""The method that advances each cursor."""
READ_ON: Final = "events started by reading on"
"""Such an event was appended after the start of an effect that the same consumer is still running."""
RESUMED: Final = "blocked events resumed by {}"
RESUMERS: Final = ("another consumer", "another concurrency", "a single worker", "recover")
KILLS: Final = "kills of a consumer with blocked groups"
RESTORES: Final = "restores with blocked groups"
NAMED: Final = "histories that named providers"


class ConsumerSimulation(EffectSimulation):
    """Processes compete for two cursors.

    There are three scenarios. In "mixed", direct calls and frequent faults disturb the consumers. In "live", effects
    are slow and faults are rare, so that a consumer reads on. In "blocked", some `Tenants` fail for a long time.
    In some of those histories, intents name their providers, which have long outages too.
    """

    name = "consumers"
    has_delays = True
    has_timers = True
    rejections = (ValueError,)  # An operator's action may no longer apply.

    def set_up(self) -> Events:
        self._stream = self.random.choice((None, None, *STREAMS))
        self._view: list[int] = []  # The positions in the read model. A restore does not change it.
        self._ever_applied: set[int] = set()
        self._was_rebuilt = False
        self._last_calls: dict[tuple[Process, str], Call] = {}
        self._late_events = 0
        self._last_readers: dict[int, Reader] = {}  # by the position of an event
        self.waiting = Waiting(self)
        self._scenario = self.setting("scenario", "mixed", "live", "blocked", "blocked")
        name_count = self.setting("names", 0, 0, 0, 2, 3, 6) if self._scenario == "blocked" else 0
        self.tenants = Tenants(self, name_count)
        self.coverage.update(dict.fromkeys([READ_ON, *map(RESUMED.format, RESUMERS), ACTIONS, KILLS, RESTORES], 0))
        self.coverage.update(dict.fromkeys(THROTTLE_COUNTS, 0))
        self.coverage[NAMED] = int(name_count > 0)
        self._calls_max += 2 * self._processes_max
        if self._scenario == "blocked":
            return self._set_up_tenants()
        if self._scenario == "live":
            self._stream = None
            self._settings = {"steps": 1_500} | self._settings
            self._fault_levels = (0.0, 0.0, 0.0, 0.02)
            self.event_probabilities = (0.005, 0.02)
            self._consume()
            self._append_late_event()
        consumers: Events = {self._consume: (8,), self._project: (8,), self._rebuild: (0, 1), self.restore: (0, 1)}
        return super().set_up() | consumers

    def _set_up_tenants(self) -> Events:
        self._stream = None
        self._op_ids = []
        self._settings = {"steps": 4_000, "unstorable-result": 0} | self._settings
        self._fault_levels = (0.0, 0.0, 0.0, 0.02)
        self.fault_probabilities["retry-throttled"] = self.setting("retry-throttled", 0, 0.5)
        self._calls_max += 4
        self.stall_probability = min(self.stall_probability, 0.02)
        self.event_probabilities = (0.02, 0.04)
        self._consume()
        backlogs = (8 * len(self.tenants.names),) if self.tenants.names else (1, 8, 20)
        while len(self.providers) < self.setting("backlog", *backlogs) and self.tenants.has_more():
            self.tenants.append()
        faults: Events = {self._kill: (0, 1, 3), self._shut_down: (0, 1, 3), self._silence: (0, 0, 1)}
        faults |= {self.interrupt: (0, 0, 1), self.restore: (0, 0, 1), self.confirm: (4,), self._resolve: (0, 1)}
        return self.tenants.events() | faults | {self._consume: (12,), self._recover_by_name: (0, 1, 4)}

    def start_random_call(self) -> None:
        if self._scenario == "blocked":
            self.tenants.append()
        elif self.chance(0.3):  # Otherwise direct calls would leave few effects for the consumer.
            super().start_random_call()
        else:
            self._append_some()

    def checked_step(self) -> None:
        writes = len(self.writes)
        super().checked_step()
        if len(self.writes) > writes:
            self._check_cursors()

    def check_commit(self, rows: list[StoredRow]) -> None:
        # A lookup after a restore commits the intent of the lost attempt together with its outcome, and starts nothing.
        self._is_probe = getattr(rows[-1].record, "via", None) is VIA_RECONCILE

    def check_record(self, process: Process, row: StoredRow) -> None:
        entry = row.record
        is_intent = isinstance(entry, StoredEffectEvent) and (entry.phase, entry.consumer) == (INTENT, CURSOR)
        if is_intent and not self._is_probe and not self._is_wanted_without_cursor(process, entry):
            self.waiting.check_intent(entry)

    def _is_wanted_without_cursor(self, process: Process, intent: StoredEffectEvent) -> bool:
        """Return whether a direct call, or a `recover` without a name, may have written an intent.

        Such a retry inherits the cursor's name from the earlier attempt, but isn't bound by its parked events.
        """
        key = decode_key(intent.key)
        callers = [call for call in self.calls if call.process is process and key in call.acquired]
        return any(not call.name.startswith(("consume", "recover by name")) for call in callers)

    def events(self, through: int | None = None) -> list[StoredRow]:
        """Return the events that the consumers read, up to a position."""
        rows = (row for row in self.audit.through(through) if type(row.record) is OperationRecord)
        return [row for row in rows if self._stream in (None, row.record.stream)]

    def _check_cursors(self) -> None:
        self.waiting.check_saved()
        for row in self.events(read_cursor(self.store, "project")):
            self.check(row.position in self._ever_applied, "saved cursor is past an unapplied event", row.position)

    def _kill(self) -> None:
        process = self.any_process()
        self.coverage[KILLS] += bool(self.waiting.failed) and process.owner == self.waiting.row.owner
        process.kill()

    def restore(self) -> None:
        super().restore()
        self.waiting.timed_out.clear()
        self.waiting.check_saved()
        self.coverage[RESTORES] += bool(self.waiting.failed)

    def _serve(self, name: str, **options: Any) -> None:
        process = self.any_process()
        last = self._last_calls.get((process, name))
        if last in self.calls:
            return
        if last and last.interrupts > 1 and name in process.journal._ctx.consumers:
            return  # A second cancellation does not wait until the name is released.

        def check(_: None) -> None:
            self.check(process.is_closing, "consumer ended silently", name)

        serve = consumer_call(METHODS[name], name, stream=self._stream, **options)
        self.start(name, serve, check, process=process)
        self._last_calls[process, name] = self.calls[-1]

    def _consume(self) -> None:
        choices = {"mixed": (1, 1, 4), "live": (2, 4), "blocked": (1, 2, 2, 2, 3, 4)}[self._scenario]
        if self.tenants.names:
            choices = (1, 2, 2, 2, 2, 2, 3)  # The limits of more workers would be out of reach.
        reader = Reader(self, "consume", self.random.choice(choices))
        self._serve("consume", retry=self.random.choice(RETRIES), **reader.options)

    def _recover_by_name(self) -> None:
        reader = Reader(self, "recover", self.random.choice((1, 1, 3)))
        self.start("recover by name", methodcaller("recover", CURSOR, **reader.options), errors=(Boom,))

    def note_turn(self, reader: Reader, position: int) -> None:
        """Count the blocked events that another call takes over."""
        previous = self._last_readers.get(position, reader)
        self._last_readers[position] = reader
        if previous is reader or not previous.isolates or position not in self.waiting.failed:
            return
        if not reader.isolates:
            resumer = "recover" if reader.method == "recover" else "a single worker"
        else:
            resumer = "another consumer" if reader.concurrency == previous.concurrency else "another concurrency"
        self.coverage[RESUMED.format(resumer)] += 1

    def delay_reply(self) -> None:
        """Keep an effect running while more events arrive, if the scenario asks for that."""
        if self._scenario == "blocked" and self.has_faults and self.chance(0.05):
            pause(self.random.randrange(3 * SLOW_STEPS_MAX))
        for _ in range(2 if self._scenario == "live" else 0):
            if self.has_faults and not current_call.get().process.is_closing:
                self._append_late_event()
                pause(self.random.randrange(SLOW_STEPS_MAX))

    def _append_late_event(self) -> None:
        if self._late_events == LATE_EVENTS_MAX:
            return
        self._late_events += 1
        stream = self.random.choice(LATE_STREAMS)
        op_id = f"late-{self._late_events}"
        self.add_provider((stream, op_id, 0))
        self.append(stream, [op_id])

    def _project(self) -> None:
        previous = 0

        def checkpoint() -> int:
            nonlocal previous
            self.may_raise()
            previous = max(self._view, default=0)
            pause()
            return previous

        def apply(events: list[Committed]) -> None:
            self.may_raise()
            if current_call.get().process.is_killed or max(self._view, default=0) != previous:
                raise Boom("the transaction was rolled back")
            self._add_to_view([event.position for event in events])
            self.may_raise()

        self._serve("project", apply=apply, checkpoint=checkpoint)

    def _add_to_view(self, positions: list[int]) -> None:
        self.log(f"{current_call.get()} applies {positions}")
        self._view += positions
        self._ever_applied.update(positions)
        self.check(not self._has_lost_events(), "read model continued from a lost checkpoint", self._view)
        expected = [row.position for row in self.events(positions[-1])]
        self.check(self._view == expected, "read model did not apply each event once", self._view, expected)

    def _has_lost_events(self) -> bool:
        return not {row.position for row in self.audit.log}.issuperset(self._view)

    def _rebuild(self) -> None:
        self.log("the read model is emptied")
        self._view.clear()
        self._was_rebuilt = True
        self.start("rebuild", methodcaller("save_cursor", "project", 0))

    def _check_error(self, call: Call, error: BaseException, expected: tuple[type[Exception], ...]) -> None:
        # The `save_cursor` of a rebuild may fail, or come too late to explain the checkpoint.
        super()._check_error(call, error, (*expected, FatalError) if self._was_rebuilt else expected)

    def check_survivors(self) -> None:
        """Check that the consumers finish every blocked event by themselves, once its cause is gone.

        Only a bare intent that has become uncertain needs an operator.
        """
        self.tenants.repair_all()
        if self._scenario != "blocked":
            return
        for process in self.processes:
            ctx = process.journal._ctx  # For a store in memory, no thread retries its postponed writes.
            if ctx.unsent or ctx.postponed or process in self.audit.excused:
                process.kill()
        end = self.steps + UNBLOCKING_STEPS_MAX
        while self.waiting.parked or any(row.position > self.waiting.row.cursor for row in self.events()):
            self.check(self.steps < end, "blocked event never ran")
            self.clock_offset += 100  # This ends a grace period.
            self.confirm()
            self.resolve_bare_doubts()
            self.tenants.retry_parked()
            self._consume()
            for _ in range(ATTENDANCE_STEPS):
                self.checked_step()

    def recover_and_check(self) -> None:
        super().recover_and_check()
        if self._has_lost_events():
            self._view.clear()
        self._consume()
        self._project()
        last = max((row.position for row in self.events()), default=0)
        end = self.steps + CATCH_UP_STEPS_MAX
        while self._slowest_position() < last:
            self.check(self.steps < end, "consumer did not catch up")
            self.checked_step()
        self.any_process().shut_down()
        self.drain(self.checked_step)

    def _slowest_position(self) -> int:
        return min(read_cursor(self.store, "consume"), read_cursor(self.store, "project"), max(self._view, default=0))


class Reader:
    """One call of `consumer`, or of `recover` with the same name, with its callbacks.

    Attributes:
        isolates: Whether a failure blocks only its own group.
    """

    def __init__(self, sim: ConsumerSimulation, method: str, concurrency: int) -> None:
        self.method = method
        self.concurrency = concurrency
        self.isolates = method == "consume" and concurrency > 1
        self._sim = sim
        self._running: list[RunningEffect] = []
        self._unordered: set[int] = set()
        self._groups = sim.random.choice((None, None, None, 3, 100))  # Without a number, each stream is one.
        self.options = {
            "intents": self._intents,
            "start": "beginning",
            "concurrency": concurrency,
            "ordered_by": "stream" if self._groups is None else self._order,
        }

    def _group_of(self, stream: str) -> object:
        return stream if self._groups is None else crc32(stream.encode()) % self._groups

    def _order(self, event: Committed) -> object:
        self._unordered.add(event.position)
        self._sim.tenants.may_raise("order-raises", event)
        self._unordered.remove(event.position)
        return self._group_of(event.stream)

    def _intents(self, event: Committed) -> list[Intent]:
        sim, process = self._sim, current_call.get().process
        start: Start | None = None
        full_providers: set[str | None] = set()
        # An event without a group is asked whether it has any work, and starts none.
        if not process.is_killed and event.position not in self._unordered:
            sim.waiting.check_order(event.position)
            sim.note_turn(self, event.position)
            sim.coverage[READ_ON] += any(effect.head < event.position for effect in self._running)
            if self.isolates:
                start = Start(event.position, process, self.concurrency, self._running, self._group_of)
                sim.waiting.check_in_doubt_limit(start)
                full_providers = sim.waiting.find_full_providers(start)
        sim.may_raise()
        sim.tenants.may_raise("intents-raises", event)
        intents = []
        for provider in sim.providers_of(event):
            # The resend of a parked event may find its effect in doubt, which it may settle at any provider.
            was_in_doubt = is_open(sim.audit.history(provider.key))
            held_back = start if provider.name in full_providers else None
            run = partial(self._run, provider, event.position, held_back, was_in_doubt=was_in_doubt)
            intents.append(provider.intent_with(run))
        return intents

    def _run(self, provider: Provider, position: int, held_back: Start | None, *, was_in_doubt: bool) -> Any:
        """Run an effect. `held_back` is the start of its turn, if its provider was at the in-doubt limit then."""
        adds_doubt = not (was_in_doubt or current_entry().may_have_happened)
        if adds_doubt and held_back:
            has_room_now = provider.name not in self._sim.waiting.find_full_providers(held_back)
            self._sim.check(has_room_now, "effect began beyond its provider's limit", provider.key)
        effect = RunningEffect(position, self._sim.audit.head, provider.name, adds_doubt)
        is_awaited = provider.run_timeout is None  # After its `run_timeout`, an effect can outlast its turn.
        if is_awaited:
            self._running.append(effect)
        try:
            proof = provider.run()
            if is_awaited:
                self._sim.delay_reply()
            return proof
        except Boom:
            if self.isolates:
                self._sim.waiting.timed_out.add(current_entry())
            raise
        finally:
            if is_awaited:
                self._running.remove(effect)

"""The workload for `consume` and `project`, which run beside the calls of the effects workload."""

from __future__ import annotations

from functools import partial
from operator import methodcaller
from typing import Any, Final

from journal import Committed, Intent
from journal._core.consumers.progress.failures import FatalError
from journal._core.log.cursors import read_cursor
from journal._format.records import OperationRecord
from journal._store import Row
from tests.faults.simulation.audit import SETTLED
from tests.faults.simulation.effects import STREAMS, EffectSimulation
from tests.faults.simulation.processes import Call, Process, current_call
from tests.faults.simulation.providers import Provider
from tests.faults.simulation.scheduler import pause
from tests.faults.simulation.simulation import Events
from tests.support.stubs import Boom

CATCH_UP_STEPS_MAX: Final = 5_000
"""Without faults, the consumers reach the end of the log within this many steps."""
SLOW_STEPS_MAX: Final = 200
"""A slow effect leaves time to append, read and run another event, and to save the cursor."""
LATE_STREAMS: Final = (*STREAMS, "refunds", "parcels")
LATE_EVENTS_MAX: Final = 12
"""Bounds the events that arrive during slow effects, since each of them can have a slow effect too."""
READ_ON: Final = "events started by reading on"
"""Such an event was appended after the start of an effect that the same consumer is still running."""


class ConsumerSimulation(EffectSimulation):
    """Processes compete for two cursors. Each cursor is named after the method that advances it."""

    name = "consumers"
    has_delays = True

    def set_up(self) -> Events:
        self._stream = self.random.choice((None, None, *STREAMS))
        self._view: list[int] = []  # The positions in the read model. A restore does not change it.
        self._ever_applied: set[int] = set()
        self._was_rebuilt = False
        self._last_calls: dict[tuple[Process, str], Call] = {}
        self._late_events = 0
        self._is_live = self.setting("live", False, True)
        """Whether effects are slow and faults are rare, so that a concurrent consumer's round lasts."""
        if self._is_live:
            self._stream = None
            self._settings = {"steps": 1_500} | self._settings
            self._fault_levels = (0.0, 0.0, 0.0, 0.02)
            self.event_probabilities = (0.005, 0.02)
            self._consume()
            self._append_late_event()
        self.coverage[READ_ON] = 0
        self._calls_max += 2 * self._processes_max
        consumers: Events = {self._consume: (8,), self._project: (8,), self._rebuild: (0, 1), self.restore: (0, 1)}
        return super().set_up() | consumers

    def start_random_call(self) -> None:
        if self.chance(0.3):  # Otherwise direct calls would leave few effects for the consumer.
            super().start_random_call()
        else:
            self._append_some()

    def checked_step(self) -> None:
        writes = len(self.writes)
        super().checked_step()
        if len(self.writes) > writes:
            self._check_cursors()

    def _events(self, through: int | None = None) -> list[Row]:
        rows = (row for row in self.audit.through(through) if type(row.record) is OperationRecord)
        return [row for row in rows if self._stream in (None, row.record.stream)]

    def _check_cursors(self) -> None:
        for row in self._events(read_cursor(self.store, "consume")):
            self._check_settled(row, "saved cursor is past an unsettled effect")
        for row in self._events(read_cursor(self.store, "project")):
            self.check(row.position in self._ever_applied, "saved cursor is past an unapplied event", row.position)

    def _check_order(self, event: Committed) -> None:
        for row in self._events(event.position - 1):
            if row.record.stream == event.stream:
                self._check_settled(row, "event started ahead of an earlier one of its stream")

    def _check_settled(self, row: Row, violation: str) -> None:
        for provider in self.providers_of(row.record):
            has_settled = any(event.record.phase in SETTLED for event in self.audit.events[provider.key])
            self.check(has_settled, violation, provider.key)

    def _serve(self, name: str, **options: Any) -> None:
        process = self.any_process()
        last = self._last_calls.get((process, name))
        if last in self.calls:
            return
        if last and last.interrupts > 1 and name in process.journal._ctx.consumers:
            return  # A second cancellation does not wait until the name is released.

        def check(_: None) -> None:
            self.check(process.is_closing, "consumer ended silently", name)

        serve = methodcaller(name, name, stream=self._stream, **options)
        self.start(name, serve, check, process=process)
        self._last_calls[process, name] = self.calls[-1]

    def _consume(self) -> None:
        concurrency = self.random.choice((2, 4) if self._is_live else (1, 1, 4))
        running: list[tuple[Provider, int]] = []  # Each effect has the head at its start.

        def run(provider: Provider) -> Any:
            effect = (provider, self.audit.head)
            running.append(effect)
            try:
                proof = provider.run()
                if self._is_live and provider.run_timeout is None:
                    self._delay_reply()
                return proof
            finally:
                running.remove(effect)

        def intents(event: Committed) -> list[Intent]:
            self.may_raise()
            if not current_call.get().process.is_killed:
                self._check_order(event)
                # After its `run_timeout`, an effect can outlast its round.
                heads = [head for provider, head in running if provider.run_timeout is None]
                self.coverage[READ_ON] += any(head < event.position for head in heads)
            return [provider.intent_with(partial(run, provider)) for provider in self.providers_of(event)]

        self._serve("consume", intents=intents, start="beginning", on_uncertain="continue", concurrency=concurrency)

    def _delay_reply(self) -> None:
        """Keep an effect running while two more events arrive."""
        for _ in range(2):
            if self.has_faults and not current_call.get().process.is_closing:
                self._append_late_event()
                pause(self.random.randrange(SLOW_STEPS_MAX))

    def _append_late_event(self) -> None:
        if self._late_events == LATE_EVENTS_MAX:
            return
        self._late_events += 1
        stream = self.random.choice(LATE_STREAMS)
        op_id = f"late-{self._late_events}"
        self.providers[stream, op_id, 0] = Provider(self, (stream, op_id, 0))
        self._append(stream, [op_id])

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
        expected = [row.position for row in self._events(positions[-1])]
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

    def recover_and_check(self) -> None:
        super().recover_and_check()
        if self._has_lost_events():
            self._view.clear()
        self._consume()
        self._project()
        last = max((row.position for row in self._events()), default=0)
        end = self.steps + CATCH_UP_STEPS_MAX
        while self._slowest_position() < last:
            self.check(self.steps < end, "consumer did not catch up")
            self.checked_step()
        self.any_process().shut_down()
        self.drain(self.checked_step)

    def _slowest_position(self) -> int:
        return min(read_cursor(self.store, "consume"), read_cursor(self.store, "project"), max(self._view, default=0))

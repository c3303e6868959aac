"""Some releases with faults, and then as many without faults as the programmer needs to finish every event."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from operator import methodcaller
from typing import Any, Final

import pytest

from journal import Committed, Intent, Journal, Retry, Stop
from journal._base.format.records import UNCERTAIN
from journal._engine.effects.ledger import is_permanent
from journal._engine.log.cursors import read_cursor
from recovery.settler import Settler
from tests.faults.simulation.processes import Observer, current_call
from tests.faults.simulation.releases import advice
from tests.faults.simulation.releases.books import Books, DeclinedError
from tests.faults.simulation.releases.programs import CHANGES, Program, Step, find_label
from tests.faults.simulation.releases.replays import Replay
from tests.faults.simulation.runs import RunSimulation
from tests.faults.simulation.simulation import Events, consumer_call

CURSOR: Final = "orders"
METHODS: Final = ("consumer", "recover", "keep_going")
RETRY: Final = Retry(initial=1, maximum=8)
RUN_SECONDS: Final = (0.2, 1, 4, 10)
"""How long a release runs while there are faults. Most end with unfinished events."""
CALM_RUN_SECONDS: Final = 30
CALM_RELEASES_MAX: Final = 60
RUN_STEPS_MAX: Final = 50_000
GAP_SECONDS: Final = 600
"""The time between two releases, which outlasts any backoff."""
MIXES: Final = ((), ("insert",), ("remove",), ("insert", "insert", "rename"), ("randomize",), CHANGES, CHANGES)
"""The changes that the releases of one history choose from."""
INSERTIONS: Final = "steps that began in front of a begun one"
REMOVALS: Final = "steps that began although a finished one was gone"
STOPS: Final = "stops for {}"


class ReleaseSimulation(RunSimulation):
    """Each release runs in one or two new processes, as a consumer or as a named `recover`.

    Attributes:
        books: By the ID of an event, what the providers have done for it.
        decline_share: The share of the steps that are declined.
    """

    name = "releases"

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        super().__init__(seed, settings)
        self._fault_levels = (0.0, 0.0, 0.0, 0.0, 0.01)
        self.fault_probabilities = {"always-silent": 0, "request-fails": self.setting("request-fails", 0, 0.3, 0.5)}
        self.decline_share = self.setting("declines", 0, 0.1, 0.3)
        self.books: dict[str, Books] = {}
        self._changes = self.setting("changes", *MIXES)
        self._methods = self.setting("methods", METHODS, METHODS, *((method,) for method in METHODS))
        self._program = Program(self.random, self.setting("generators", 0, 0, 0.5, 1))
        self._last_programs: dict[str, Program] = {}  # by event, the release that was last asked for its intents
        self._first_reasons: dict[str, str | None] = {}  # by event, why it could stop when the release started
        self._stops: dict[str, Stop] = {}  # by event, the release's last stop that needs a person
        self._last_position = 0
        self.coverage.clear()
        # The other situations are too rare for CI's sample, so they are only counted once they occur.
        self.coverage.update(dict.fromkeys([INSERTIONS, advice.OLD_KEYS, advice.OLD_INTENTS], 0))

    def patch_runtime(self, patch: pytest.MonkeyPatch) -> None:
        real_init = Settler.__init__

        # A consumer only saves its latest failure, and we want to judge each one at the moment when it occurs.
        def observe(settler: Any, source: Any, options: Any, halts: Any, on_failure: Callable[..., None]) -> None:
            def note(work: Any, failure: Stop | BaseException) -> None:
                if isinstance(failure, Stop) and not current_call.get().process.is_killed:
                    self._check_stop(failure)
                on_failure(work, failure)

            real_init(settler, source, options, halts, note)

        super().patch_runtime(patch)
        patch.setattr(Settler, "__init__", observe)

    # The service

    def start_random_call(self) -> None:
        """Start a process of the current release."""
        method, concurrency = self.random.choice(self._methods), self.setting("concurrency", 1, 1, 2, 4)
        options = {"intents": partial(self._intents, self._program), "start": "beginning", "concurrency": concurrency}
        if method == "consumer":
            call = consumer_call("consumer", CURSOR, retry=RETRY, **options)
        else:
            call = methodcaller("recover", CURSOR, keep_going=method == "keep_going", **options)
        self.start(f"{method} with {concurrency}", call, process=self.process_type(self))

    def _intents(self, program: Program, event: Committed) -> Iterable[Intent]:
        self._last_programs[event.op_id] = program
        return self._produce(program, event.op_id, None)

    def _produce(self, program: Program, event: str, parent: str | None, _error: object = None) -> Iterable[Intent]:
        intents = (self._intent(program, event, step) for step in program.returned(event, parent))
        return intents if parent in program.generators else list(intents)

    def _intent(self, program: Program, event: str, step: Step) -> Intent:
        label = find_label(step, lambda old: self._observer.get_effect((event, step.name, old)))
        label = label or f"{self.random.getrandbits(32):08x}"
        return Intent(
            (event, step.name, label),
            partial(self._run, program, event, step, label),
            reconcile=partial(self.books[event].look_up, step, label) if step.kind == "looked-up" else None,
            idempotent="forever" if step.kind == "idempotent" else None,
            on_uncertain="continue" if step.kind == "continued" else None,
            permanent=DeclinedError,
            on_permanent_failure=partial(self._produce, program, event, step.name) if step.has_handler else None,
            provider=step.provider,
        )

    def _run(self, program: Program, event: str, step: Step, label: str) -> str:
        if len(self.audit.events[event, step.name, label]) == 1:
            replay = Replay(self, program, event)
            self.coverage[INSERTIONS] += step in replay.path and replay.has_begun_behind(step)
            if any(each.step.is_removed for each in replay.missing):
                self.coverage[REMOVALS] += 1
        return self.books[event].send(step, label)

    def _check_stop(self, stop: Stop) -> None:
        event = stop.op_id
        self.log(f"{current_call.get()} stops as {stop.reason} at {stop.key} in {self._program.describe(event)}")
        self.check(stop.reason not in ("conflict", "corrupt", "skipped"), "needless stop", stop)
        if stop.reason == "orphaned":
            # Another process of the release may have moved the event on since this one read it.
            reason = Replay(self, self._program, event).find_reason_to_stop() or self._first_reasons[event]
            self.check(reason, "needless stop", stop)
            self.check(self.audit.events.get(stop.key), "stop names a key without a record", stop)
            if event not in self._stops:
                self.coverage[STOPS.format(reason)] += 1
        if stop.reason in ("orphaned", "uncertain"):
            self._stops[event] = stop

    # The releases with faults

    def set_up(self) -> Events:
        self._observer = Observer(self).journal
        return {}

    def _run_with_faults(self) -> None:
        self.set_up()
        for _ in range(self.setting("releases", 3, 4, 6)):
            self._append(self.random.randint(0, 2) if self.books else self.setting("events", 1, 3, 6))
            self._run_release(self.random.choice(RUN_SECONDS))
            if self.chance(0.6):
                self._follow_advice()
            for _ in range(self.random.choice((1, 1, 2)) if self._changes else 0):
                self._change()

    def _append(self, count: int) -> None:
        events = [f"order-{len(self.books) + number}" for number in range(count)]
        self.books |= {event: Books(self, event) for event in events}

        def append(j: Journal) -> None:
            for event in events:
                stream = "shared" if self.chance(0.3) else event
                self._last_position = j.append(stream, None, op_id=event).position

        self.run_command("append", append)

    def _change(self) -> None:
        program = self._program.copy()
        program.change(self.random, self.random.choice(self._changes))
        is_hidden = any(Replay(self, program, event).has_hidden_rename() for event in self.books)
        if not is_hidden or self._settings.get("hidden-renames"):
            self._program = program

    def _follow_advice(self) -> None:
        stopped, self._program = self._program, self._program.copy()
        for stop in self._stops.values():
            advice.follow_advice(self, stop, stopped, self._program)

    def run_command(self, name: str, command: Callable[[Journal], object]) -> None:
        """Run a function in a process of its own, without faults, while nothing else is running."""
        had_faults, self.has_faults = self.has_faults, False
        self.start(name, command, is_sync=True, process=(process := self.process_type(self)))
        self.drain(self.checked_step)
        process.close()
        self.has_faults = had_faults

    def _run_release(self, seconds: float) -> None:
        """Run the current release for at most this long, and wait until all its processes have ended."""
        self.clock_offset += GAP_SECONDS
        self.log(f"release {self._program.number} is {self._program.describe()}")
        self._stops.clear()
        self._first_reasons = {event: Replay(self, self._program, event).find_reason_to_stop() for event in self.books}
        may_overlap = not self._program.has_random_key or self._settings.get("mixed-keys")
        for _ in range(2 if self.has_faults and may_overlap and self.chance(0.3) else 1):
            self.start_random_call()
        kill_probability = self.random.choice((0, 0.003, 0.02)) if self.has_faults else 0
        end, last_step = self.monotonic() + seconds, self.steps + RUN_STEPS_MAX
        while self._is_running() and self.monotonic() < end and not self._is_finished():
            self.check(self.steps < last_step, "livelock")
            if self.chance(kill_probability):
                self.random.choice(self.calls).process.kill()
            self.checked_step()
        for process in self.processes:
            if not process.is_closing:
                (process.kill if self.has_faults and self.chance(0.5) else process.shut_down)()
        for call in self.calls:
            if call.process.is_killed and call.runner is not None:  # Nothing else would wake an idle consumer.
                call.runner.cancel()
        self.drain(self.checked_step)

    def _is_running(self) -> bool:
        return any(not call.process.is_killed for call in self.calls)

    def _is_finished(self) -> bool:
        return read_cursor(self.store, CURSOR) >= self._last_position

    # The releases without faults

    def recover_and_check(self) -> None:
        self.log("faults end")
        self.has_faults, self.stall_probability = False, 0
        for _ in range(CALM_RELEASES_MAX):
            self._run_release(CALM_RUN_SECONDS)
            if self._is_finished():
                break
            self._follow_advice()
        self.check(self._is_finished(), "advice doesn't finish an event", self._stops)
        for event in self.books:
            self._check_nothing_is_lost(event)
            for each in Replay(self, self._program, event).begun.values():
                self.check(not each.is_in_doubt or each.step.kind == "continued", "effect was left in doubt", each)

    def _check_nothing_is_lost(self, event: str, parent: str | None = None) -> None:
        """Check that the providers have answered each step of the release that settled an event, up to a decline."""
        program = self._last_programs.get(event, self._program)
        replay = Replay(self, program, event)
        for step in program.returned(event, parent):
            records = replay.records_of(step)
            was_passed = step.kind == "continued" and any(record.phase is UNCERTAIN for record in records)
            self.check(self.books[event].answered[step.name] or was_passed, "step was lost", event, step.name)
            if any(map(is_permanent, records)):
                self._check_nothing_is_lost(event, step.name)
                return

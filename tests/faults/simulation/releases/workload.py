"""Some releases with faults, and then as many without faults as the programmer needs to finish every event."""

from __future__ import annotations

import math
from collections import defaultdict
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
from tests.faults.simulation.processes import Observer, Process, current_call
from tests.faults.simulation.releases import advice
from tests.faults.simulation.releases.books import Books, DeclinedError
from tests.faults.simulation.releases.programs import CHANGES, KEY_CHANGES, Program, Step, find_label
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
OVERLAP_SECONDS: Final = 0.1
"""How long `intents` takes while releases overlap, so that both read an event before either has begun it."""
MIXES: Final = ((), ("insert",), ("remove",), ("insert", "insert", "rename"), ("randomize",), CHANGES, CHANGES)
"""The changes that the releases of one history choose from."""
INSERTIONS: Final = "steps that began in front of a begun one"
REMOVALS: Final = "steps that began although a finished one was gone"
RACES: Final = "steps that began while another process was about to begin them under another key"
STOPS: Final = "stops for {}"


class ReleaseSimulation(RunSimulation):
    """Each release runs in one or two new processes, as a consumer or as a named `recover`.

    In a rolling deployment, a process of the previous release takes the same events at the same time.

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
        self._has_silent_hosts = self.setting("silent", False, True)
        self._methods = self.setting("methods", METHODS, METHODS, *((method,) for method in METHODS))
        self._program = Program(self.random, self.setting("generators", 0, 0, 0.5, 1))
        self._last_programs: dict[str, Program] = {}  # by event, the release that was last asked for its intents
        self._programs: dict[Process, Program] = {}
        # By release and event, why the event could stop when the release started.
        self._first_reasons: dict[tuple[Program, str], str | None] = {}
        # By event and step, the label that each process of the running releases has last asked for.
        self._labels: defaultdict[tuple[str, str], dict[Process, str]] = defaultdict(dict)
        self._stops: dict[str, Stop] = {}  # by event, the release's last stop that needs a person
        self._last_position = 0
        self.coverage.clear()
        # The other situations are too rare for CI's sample, so they are only counted once they occur.
        self.coverage.update(dict.fromkeys([INSERTIONS, RACES, advice.OLD_KEYS, advice.OLD_INTENTS], 0))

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
        self._start_process(self._program)

    def _start_process(self, program: Program) -> None:
        method, concurrency = self.random.choice(self._methods), self.setting("concurrency", 1, 1, 2, 4)
        options = {"intents": partial(self._intents, program), "start": "beginning", "concurrency": concurrency}
        if method == "consumer":
            call = consumer_call("consumer", CURSOR, retry=RETRY, **options)
        else:
            call = methodcaller("recover", CURSOR, keep_going=method == "keep_going", **options)
        process = self.process_type(self)
        self._programs[process] = program
        self.start(f"{method} of release {program.number} with {concurrency}", call, process=process)

    def _intents(self, program: Program, event: Committed) -> Iterable[Intent]:
        self._last_programs[event.op_id] = program
        if any(self._programs[call.process] is not program for call in self.calls):
            self.sleep(OVERLAP_SECONDS)
        return self._produce(program, event.op_id, None)

    def _produce(self, program: Program, event: str, parent: str | None, _error: object = None) -> Iterable[Intent]:
        intents = (self._intent(program, event, step) for step in program.returned(event, parent))
        return intents if parent in program.generators else list(intents)

    def _intent(self, program: Program, event: str, step: Step) -> Intent:
        label = find_label(step, lambda old: self._observer.get_effect((event, step.name, old)))
        label = label or f"{self.random.getrandbits(32):08x}"
        self._labels[event, step.name][current_call.get().process] = label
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
            self.coverage[RACES] += len(set(self._labels[event, step.name].values())) > 1
            self.coverage[INSERTIONS] += step in replay.path and replay.has_begun_behind(step)
            if any(each.step.is_removed for each in replay.missing):
                self.coverage[REMOVALS] += 1
        return self.books[event].send(step, label)

    def _check_stop(self, stop: Stop) -> None:
        event, program = stop.op_id, self._programs[current_call.get().process]
        self.log(f"{current_call.get()} stops as {stop.reason} at {stop.key} in {program.describe(event)}")
        self.check(stop.reason not in ("conflict", "corrupt", "skipped"), "needless stop", stop)
        if stop.reason == "orphaned":
            # Another process may have moved the event on since this one read it.
            reason = Replay(self, program, event).find_reason_to_stop() or self._first_reasons[program, event]
            self.check(reason, "needless stop", stop)
            self.check(self.audit.events.get(stop.key), "stop names a key without a record", stop)
            if event not in self._stops:
                self.coverage[STOPS.format(reason)] += 1
        if stop.reason in ("orphaned", "uncertain") and program is self._program:  # Nobody corrects an old release.
            self._stops[event] = stop

    # The releases with faults

    def set_up(self) -> Events:
        self._observer = Observer(self).journal
        return {}

    def _run_with_faults(self) -> None:
        self.set_up()
        for number in range(self.setting("releases", 3, 4, 6)):
            self._append(self.random.randint(0, 2) if self.books else self.setting("events", 1, 3, 6))
            overlaps = self.chance(0.3 if number else 0.8)  # Later, an earlier stop often blocks the new events.
            self._run_release(self.random.choice(RUN_SECONDS), self._roll_out() if overlaps else None)
            if self.chance(0.6):
                self._follow_advice()
            for _ in range(self.random.choice((1, 1, 2)) if self._changes else 0):
                self._change(self.random.choice(self._changes))

    def _append(self, count: int) -> None:
        events = [f"order-{len(self.books) + number}" for number in range(count)]
        self.books |= {event: Books(self, event) for event in events}

        def append(j: Journal) -> None:
            for event in events:
                stream = "shared" if self.chance(0.3) else event
                self._last_position = j.append(stream, None, op_id=event).position

        self.run_command("append", append)

    def _roll_out(self) -> Program | None:
        """Make a release that only changes keys, and return the previous one, which keeps running beside it."""
        previous, changes = self._program, [change for change in self._changes if change in KEY_CHANGES]
        may_hide = any(Replay(self, previous, event).has_pending_insertion() for event in self.books)
        if not changes or (may_hide and not self._settings.get("hidden-renames")):
            return None
        self._change(self.random.choice(changes), is_first=self.chance(0.7))  # Both processes get there together.
        return previous

    def _change(self, change: str, *, is_first: bool = False) -> None:
        program = self._program.copy()
        program.change(self.random, change, is_first=is_first)
        is_hidden = any(Replay(self, program, event).has_hidden_rename() for event in self.books)
        if not is_hidden or self._settings.get("hidden-renames"):
            self._program = program

    def _follow_advice(self) -> None:
        stopped, self._program = self._program, self._program.copy()
        for stop in self._stops.values():
            advice.follow_advice(self, stop, stopped, self._program)

    def _run_release(self, seconds: float, previous: Program | None = None) -> None:
        """Run the current release, and any `previous` one, for at most this long. Wait until they have ended."""
        self.clock_offset += GAP_SECONDS
        self._stops.clear()
        self._labels.clear()
        for program in filter(None, (previous, self._program)):
            self.log(f"release {program.number} is {program.describe()}")
            for event in self.books:
                self._first_reasons[program, event] = Replay(self, program, event).find_reason_to_stop()
            self._start_process(program)
            if previous and self._has_silent_hosts:  # Otherwise, the second of two consumers would stand by.
                self.calls[-1].process.silent_until = math.inf
        if self.has_faults and self.chance(0.3):
            self.start_random_call()
        kill_probability = self.random.choice((0, 0.003, 0.02)) if self.has_faults else 0
        end, last_step = self.monotonic() + seconds, self.steps + RUN_STEPS_MAX
        while self._is_running() and self.monotonic() < end and not self._is_finished():
            self.check(self.steps < last_step, "livelock")
            if self.chance(kill_probability):
                self.random.choice(self.calls).process.kill()
            self.checked_step()
        self.end_processes()
        for process in self.processes:
            process.silent_until = -1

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

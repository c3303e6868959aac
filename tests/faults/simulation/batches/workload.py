"""Some nights with faults, then some without, and finally an operator who attends to whatever is still left."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, cast

import pytest

from journal import AsyncJournal, Committed, Intent, Journal, Leftover, Settled
from journal._base.format.records import OperationRecord
from journal._base.storage import StoredRow as LogRow
from journal._ops.reports import leftovers
from tests.faults.simulation.batches.books import KINDS, OUTAGES
from tests.faults.simulation.batches.checks import Checks
from tests.faults.simulation.batches.operator import CURSOR, Operator
from tests.faults.simulation.batches.rows import ACTIONS, Row
from tests.faults.simulation.processes import Observer, Process, current_call
from tests.faults.simulation.runs import RunSimulation, WakingProcess
from tests.faults.simulation.scheduler import pause
from tests.faults.simulation.simulation import Events

HOUR_SECONDS: Final = 3_600
GAPS_SECONDS: Final = (1, HOUR_SECONDS, 24 * HOUR_SECONDS)
"""The time between two runs. The longest outlasts an idempotency key."""
DISTURBED_STEPS_PER_ROW: Final = 100
NIGHT_STEPS_MAX: Final = 50_000
STALL_STEPS: Final = 300
"""Enough for an operator's action, or for a short run."""
CALLS_MAX: Final = 3
CALM_RUNS_MAX: Final = 3
"""Without faults, a row that doesn't need an operator is finished after this many runs."""
ATTENDED_RUNS_MAX: Final = 10
PRESETS: Final[dict[int, dict[str, Any]]] = {
    1: {"rows": 20, "kinds": ["bare"], "troubles": 0, "request-fails": 0.9, "names": False, "operate": 0},
    2: {"kinds": ["idempotent", "looked-up"], "troubles": 0, "correct": 0, "operate": 0},
    3: {"rows": 2, "troubles": 0.5, "report-stalls": 0.1},
}
"""Random settings would rarely reach the in-doubt limit, leave rows without an alarm, or race with an operator."""
PRESET_PERIOD: Final = 8
KILLS: Final = "runs that were killed"
OVERLAPS: Final = "runs that began during another"


class Script(WakingProcess):
    """The process of one run.

    Attributes:
        is_reporting: Whether its run has begun to read what is left.
    """

    sim: BatchSimulation
    is_reporting = False

    def _store(self) -> Any:
        # The reads for `left` are so few that another process would hardly ever finish an action between two of them.
        if self.is_reporting and self.sim.injects("report-stalls"):
            self.is_reporting, self.sim.is_report_stalled = False, True
            pause(STALL_STEPS)
        return super()._store()


class BatchSimulation(RunSimulation):
    """Each run is a new process, which appends what has changed in the list and then calls `recover` once.

    Attributes:
        kinds: The kinds of intent that rows may have.
        trouble_share: The share of the destinations that a provider rejects, defers or fails at.
        handler_share: The share of the rows that have `on_permanent_failure`.
        gives_up: Whether an effect gives up once its destination has been corrected.
        observer: A handle through which the checks read, without letting another thread run.
        outages: By provider, how all its requests fail.
    """

    name = "batches"
    process_type = Script
    rejections = (ValueError,)  # An operator's action may no longer apply.

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        super().__init__(seed, settings or PRESETS.get(seed % PRESET_PERIOD))
        self._fault_levels = (0.0, 0.0, 0.0, 0.0, 0.01)
        self.fault_probabilities = {"always-silent": 0, "request-fails": self.setting("request-fails", 0, 0.1, 0.3)}
        self.fault_probabilities["report-stalls"] = self.setting("report-stalls", 0, 0.05)
        self.is_report_stalled = False
        self.kinds = self.setting("kinds", list(KINDS), list(KINDS), ["bare"], self.random.sample(list(KINDS), 2))
        self.trouble_share = self.setting("troubles", 0, 0.2, 0.5)
        self.handler_share = self.setting("handlers", 0, 0, 0.5)
        self.gives_up = self.setting("gives-up", False, True)
        self.names_providers = self.setting("names", False, False, True)
        self.outages: dict[str, str] = {}
        self.operator = Operator(self)
        streams = [f"row-{number}" for number in range(self.setting("rows", 2, 4, 4, 4, 8, 8, 20))]
        self.rows = {stream: Row(self, stream) for stream in streams}
        self._left: Sequence[Leftover] = ()
        self._started = 0  # the number of calls so far
        self.coverage.clear()
        self.coverage.update({KILLS: 0, OVERLAPS: 0})

    def patch_runtime(self, patch: pytest.MonkeyPatch) -> None:
        real_report = leftovers.report

        def report(*arguments: Any, **options: Any) -> Any:
            cast("Script", current_call.get().process).is_reporting = True
            return real_report(*arguments, **options)

        super().patch_runtime(patch)
        patch.setattr(leftovers, "report", report)

    def check_record(self, process: Process, row: LogRow) -> None:
        if isinstance(row.record, OperationRecord):
            self.log(f"{process} appends version {row.record.op_id} of {row.record.stream} at {row.position}")
            self.rows[row.record.stream].positions.append(row.position)

    # The script

    def start(self, *arguments: Any, **options: Any) -> None:
        self._started += 1
        super().start(*arguments, **options)

    def start_random_call(self) -> None:
        """Start a run of the script."""
        options: dict[str, Any] = {"intents": self._intents, "start": "beginning", "keep_going": True}
        options["concurrency"] = self.setting("concurrency", 1, 1, 3, 8)
        if self.has_faults:
            options |= self.random.choice(({}, {}, {}, {"max_sleep": 0}, {"max_sleep": 5}, {"timeout": 2}))
        changes = [
            (row.stream, str(number), version)
            for row in self.rows.values()
            for number, version in enumerate(row.versions)
            if number >= len(row.positions)
        ]
        process, is_alone, number = Script(self), not self.calls, self._started + 1
        self.coverage[OVERLAPS] += any(call.name.startswith("run") for call in self.calls)
        self.log(f"{process} starts with {options | {'intents': ...}}")

        def count_versions() -> dict[Row, int]:
            return {row: len(row.positions) for row in self.rows.values() if row.positions}

        def check(versions: dict[Row, int], settled: Settled) -> None:
            if not process.is_killed:
                self._left = settled.left
                self.log(
                    f"{process} leaves {[(each.position, each.state, each.needs_operator) for each in self._left]}"
                )
                self.checks.check_left(settled.left, versions)
                if is_alone and number == self._started:
                    self.checks.check_status(settled.left)

        def run(j: Journal) -> None:
            with j:
                for stream, op_id, version in changes:
                    j.append(stream, version, op_id=op_id)
                check(count_versions(), j.recover(CURSOR, **options))

        async def run_async(j: AsyncJournal) -> None:
            try:
                for stream, op_id, version in changes:
                    await j.append(stream, version, op_id=op_id)
                check(count_versions(), await j.recover(CURSOR, **options))
            finally:
                process.shut_down()

        self.start("run", lambda j: run(j) if isinstance(j, Journal) else run_async(j), process=process)

    def _intents(self, event: Committed) -> list[Intent]:
        return self.rows[event.stream].intents(event)

    # The nights with faults

    def set_up(self) -> Events:
        self.observer = Observer(self).journal
        self.checks = Checks(self)
        return {
            self._overlap: (0, 2, 4),
            self._kill: (0, 1, 3),
            self.interrupt: (0, 0, 1),
            self._correct: (0, 2, 6),
            self._operate: (0, 3, 8),
            self._change_outage: (0, 1),
            self._change_row: (1,),
        }

    def _run_with_faults(self) -> None:
        weights = {event: self.setting(event.__name__.lstrip("_"), *each) for event, each in self.set_up().items()}
        probability = self.random.choice((0.02, 0.1, 0.2)) / len(self.rows)
        for _ in range(self.random.choice((2, 3, 4))):
            for event in (self._correct, self._operate, self._change_outage, self._change_row):
                for _ in range(self.random.randint(0, weights[event])):
                    event()
            if self.chance(0.7):
                self.drain(self.checked_step)
            self.start_random_call()
            self._disturb_calls(weights, probability)
            self._wait(self.random.choice(GAPS_SECONDS))

    def _disturb_calls(self, weights: dict[Callable[[], None], int], probability: float) -> None:
        """Step until all calls have ended. The disturbances end first, or each run could start another."""
        began = self.steps
        while self.calls:
            may_disturb = self.steps < began + DISTURBED_STEPS_PER_ROW * len(self.rows)
            if may_disturb and self.chance(probability):
                self.random.choices(list(weights), list(weights.values()))[0]()
            if self.is_report_stalled:
                self.is_report_stalled = False
                self.random.choice((self._operate, self._operate, self._operate, self._overlap))()
            self.check(self.steps < began + NIGHT_STEPS_MAX and not self.is_idle(), "run never ends")
            self.checked_step()

    def _wait(self, seconds: float) -> None:
        if seconds >= HOUR_SECONDS:  # Let the late requests arrive first.
            self.drain(self.checked_step)
        self.log(f"{seconds} seconds pass")
        self.clock_offset += int(seconds)
        self.checks.check_between_runs()

    def _overlap(self) -> None:
        if len(self.calls) < CALLS_MAX:
            self.start_random_call()

    def _kill(self) -> None:
        call = self.random.choice(self.calls)
        self.coverage[KILLS] += call.name.startswith("run") and not call.process.is_killed
        call.process.kill()

    def _correct(self) -> None:
        streams = [item.stream for item in self._left] if self.chance(0.8) else []
        self.rows[self.random.choice(streams or list(self.rows))].correct()

    def _operate(self) -> None:
        if self._left:
            self.operator.meddle(self.random.choice(self._left))

    def _change_outage(self) -> None:
        action = self.random.choice(ACTIONS)
        if not self.outages.pop(action, None):
            self.outages[action] = self.random.choice(OUTAGES)
        self.log(f"the outages are {self.outages}")

    def _change_row(self) -> None:
        """Repair a row, or close an account to which a request may already have been sent."""
        row = self.random.choice(list(self.rows.values()))
        if self.chance(0.7):
            row.repair()
        else:
            book = self.random.choice(row.books)
            book.troubles[row.versions[-1][book.action]] = "rejects"

    # The nights without faults

    def recover_and_check(self) -> None:
        self.drain(self.checked_step)
        self.log("faults end")
        self.has_faults, self.stall_probability = False, 0
        self.outages.clear()
        self._run_unattended()
        for row in self.rows.values():
            row.repair()
        self._run_unattended()
        self.checks.check_only_operator_can_help(self._left)
        self.raise_violation()

        for _ in range(ATTENDED_RUNS_MAX):
            if not self._left:
                break
            self.operator.attend(self._left)
            self._run_alone()
        self.check(not self._left, "operator cannot finish a row", self._left)

        before = self._count_work()
        self._run_alone()
        self.check(not self._left and self._count_work() == before, "run did something after the end")

    def _run_unattended(self) -> None:
        for _ in range(CALM_RUNS_MAX):
            if not self._run_alone():
                break
        self.checks.check_healthy_rows(self._left)

    def _run_alone(self) -> Sequence[Leftover]:
        self._wait(HOUR_SECONDS)
        self.start_random_call()
        self.drain(self.checked_step)
        return self._left

    def _count_work(self) -> tuple[int, int]:
        return len(self.audit.log), sum(book.requests for row in self.rows.values() for book in row.books)

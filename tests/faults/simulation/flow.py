"""Limits, pauses, priorities, debouncing, delays and a schedule for the workload `jobs`, and their invariants.

Each simulation uses a random few of them. They need a clock that never goes back.
"""

from __future__ import annotations

import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

import journal
from journal._codec.keys import decode_key
from journal._format.job_index import split_count_key
from journal._format.records import (
    INTENT,
    VIA_RECONCILE,
    CallRecord,
    JobRecord,
    LimitRecord,
    OperationRecord,
    PauseRecord,
    StoredEffectEvent,
)
from journal._store import Row
from journal.admin import Admin
from journal.app._engine.limits.limits import read_slots
from tests.faults.simulation.processes import Process, current_call
from tests.faults.simulation.scheduler import SECOND

if TYPE_CHECKING:
    from tests.faults.simulation.application import AppProcess
    from tests.faults.simulation.jobs import JobSimulation

TICK_SECONDS: Final = 150
TICKS: Final = "schedule/tick"
PAUSABLE: Final[tuple[Any, ...]] = (("handler", "fulfil"), ("effect", "charge"), ("effect", "shared"))
LIMITED_CALLS: Final = ("shared", "charge", "step")
"""The calls that take the limit "provider". The last two also take "customers", by their order's queue."""
_BOUNDS: Final = ({"concurrency": 1}, {"concurrency": 2}, {"rate": (2, 60)}, {"concurrency": 1, "rate": (3, 200)})


class Flow:
    """The options of one simulation's app, and the checks for them."""

    def __init__(self, sim: JobSimulation) -> None:
        self.sim = sim
        choose = sim.random.choice
        self.bounds: dict[str, Any] = {name: choose(_BOUNDS) for name in ("provider", "customers", "executions")}
        self.limits_calls = self._uses("call limits")
        self.limits_handler = self._uses("handler limit")
        self.is_limit_by_queue = sim.chance(0.5)
        self.is_throttled = self._uses("RetryAfter")
        self.has_pauses = self._uses("pauses")
        self.has_schedule = self._uses("schedule")
        self.schedule: dict[str, Any] = {"missed": choose(("latest", "all")), "overlap": sim.chance(0.5)}
        self.debounce = choose(((0, None), (50, None), (50, 80))) if self._uses("debounce") else None
        self.priorities = {order: choose((0, 1, 2)) for order in sim.plans} if self._uses("priorities") else {}
        self.delays = {order: sim.now() + choose((0, 100, 2_000)) * SECOND for order in sim.plans}
        if not self._uses("delays") or self.debounce:
            self.delays.clear()
        self._running: list[tuple[Process, tuple[str, str]]] = []

    def _uses(self, feature: str) -> bool:
        return bool(self.sim.uses_time and self.sim.setting(feature, True, False, False))

    # Declarations

    def declare(self, app: journal.App) -> dict[str, Any]:
        """Declare the limits and the schedule. Return the `limit` option of the calls and of the handler, by name."""
        options: dict[str, Any] = {}
        queue_of = self.sim.queues.__getitem__
        if self.limits_calls:
            provider = app.limit("provider", **self.bounds["provider"])
            customers = app.limit("customers", **self.bounds["customers"]).by(lambda order: queue_of(order))  # noqa: PLW0108 - named
            options |= {"shared": provider, "charge": [provider, customers], "step": [provider, customers]}
        if self.limits_handler:
            executions = app.limit("executions", **self.bounds["executions"])
            options["fulfil"] = executions.by(queue_of) if self.is_limit_by_queue else executions
        if self.has_schedule:
            app.schedule(TICK_SECONDS, name="tick", **self.schedule)(lambda _: None)
        return options

    def handler_options(self) -> dict[str, Any]:
        """Return the options that decide which of the handler's jobs runs next."""
        options: dict[str, Any] = {"priority": self.priorities.__getitem__ if self.priorities else None}
        if self.sim.is_ordered:
            options["ordered_by"] = self.sim.queues.__getitem__
        if self.debounce:
            options["debounce"] = self.debounce if self.debounce[1] else self.debounce[0]
        return options

    def delay(self, order: str) -> datetime | None:
        """Return the `delay` with which an order is submitted."""
        return datetime.fromtimestamp(self.delays[order] // SECOND, UTC) if self.delays else None

    # The operator

    def pause_or_resume(self) -> None:
        """Pause or resume the handler or an effect."""
        self._set_paused(self.sim.random.choice(("pause", "resume")), self.sim.random.choice(PAUSABLE))

    def _set_paused(self, action: str, target: tuple[Any, str]) -> None:
        def act(process: AppProcess) -> None:
            first = self.sim.audit.head
            getattr(Admin(process.app.journal), action)(*target, actor="ann", reason="checked")
            ends = [first, *(row.position for row in self.sim.audit.log if row.position > first)]
            states = {self._is_paused(target, end) for end in ends}
            self.sim.check(process.is_killed or (action == "pause") in states, f"{action} was lost", target)

        self.sim.start_in_app(f"{action} {target}", act)

    def _is_paused(self, target: tuple[str, str], through: int | None = None) -> bool:
        records = (row.record for row in reversed(self.sim.audit.through(through)) if type(row.record) is PauseRecord)
        return next((pause.state == "paused" for pause in records if (pause.kind, pause.name) == target), False)

    def resume_all(self) -> None:
        """End every pause."""
        for target in filter(self._is_paused, PAUSABLE):
            self._set_paused("resume", target)

    def wind_down(self) -> None:
        """End the pauses, and retire the schedule once it has caught up, so that the work is finite."""
        sim = self.sim
        self.resume_all()
        sim.drain(sim.checked_step)
        if self.has_schedule:
            sim.recover_once()
            sim.clock_offset += TICK_SECONDS
            sim.recover_once()
            ticks = self._ticks()
            sim.check(ticks and _time_of(ticks[-1]) > sim.now() - TICK_SECONDS * SECOND, "tick was lost", ticks)
            sim.check(all(map(sim.is_finished, ticks)), "tick did not run", ticks)
            self.has_schedule = False
            sim.any_process().kill()

    # Invariants

    @contextlib.contextmanager
    def calling(self, process: Process, name: str, order: str) -> Iterator[None]:
        """Check the concurrency of an attempt or a lookup. A dead or silent process holds no slot."""
        counts = [("provider", "")] if self.limits_calls and name in LIMITED_CALLS else []
        if counts and name != "shared":
            counts.append(("customers", self.sim.queues[order]))
        self._running += [(process, count) for count in counts]
        for count in counts:
            holders = [holder for holder, held in self._running if held == count and _holds_slots(holder)]
            self.sim.check(len(holders) <= self._concurrency(count[0]), "concurrency was exceeded", count, holders)
        try:
            yield
        finally:
            for count in counts:
                self._running.remove((process, count))

    def _concurrency(self, limit: str) -> float:
        concurrency: float = self.bounds[limit].get("concurrency", float("inf"))
        return concurrency

    def check_commit(self, rows: list[Row]) -> None:
        """Check records that were committed together, and that the audit's log does not have yet."""
        started = [row.record.count for row in rows if type(row.record) is LimitRecord and self._check_starts(row)]
        limits = {split_count_key(count)[0] for count in started}
        is_probe = getattr(rows[-1].record, "via", None) is VIA_RECONCILE
        for record in (row.record for row in rows):
            if type(record) is StoredEffectEvent and record.phase is INTENT and not is_probe:
                key: Any = decode_key(record.key)
                name = key[3] if key[0] == "fulfil" else key[0]
                self.sim.check(not self._is_paused(("effect", name)), "paused effect was started", key)
                if self.limits_calls and name in LIMITED_CALLS and "rate" in self.bounds["provider"]:
                    self.sim.check("provider" in limits, "start was not counted", key)
            elif type(record) is JobRecord and (record.handler, record.status) == ("fulfil", "running"):
                if self.limits_handler and "rate" in self.bounds["executions"] and not self._was_delayed(record):
                    self.sim.check("executions" in limits, "start was not counted", record.op_id)
            elif type(record) is OperationRecord and record.stream == TICKS:
                self._check_tick(record, [row.record.op_id for row in rows if type(row.record) is OperationRecord])

    def _was_delayed(self, job: JobRecord) -> bool:
        """Return whether a job's last execution ended in line for the limit of a call."""
        was_delayed = False
        for record in (
            row.record for row in self.sim.audit.rows(JobRecord) if row.record.event_position == job.event_position
        ):
            if record.status == "running":
                was_delayed = False
            elif record.status == "waiting" and record.limited_since:
                was_delayed = True
        return was_delayed

    def _check_starts(self, row: Row) -> bool:
        """Check a count's rate by the recorded times of all of its starts. Return whether `row` adds a start."""
        limit = row.record
        if not limit.rate:
            return False
        versions = [old for old in self.sim.audit.rows(LimitRecord) if old.record.count == limit.count]
        starts: Counter[int] = Counter()
        for version in (*versions, row):
            starts.update(self._new_starts(version.record))
            starts.subtract(self._moved_starts(version.record))
        times = sorted(starts.elements())
        for first, last in zip(times, times[limit.rate :], strict=False):
            self.sim.check(last - first >= limit.period, "rate was exceeded", limit.count, times)
        return bool(self._new_starts(limit))

    def _new_starts(self, limit: LimitRecord) -> list[int]:
        before = defaultdict(int, self.sim.audit.at(limit.previous).record.starts if limit.previous else ())
        return [at for at, number in limit.starts for _ in range(number - before[at])]

    def _moved_starts(self, limit: LimitRecord) -> Counter[int]:
        """Return the recent starts that a record has taken back, to count them again."""
        before = self.sim.audit.at(limit.previous).record.starts if limit.previous else ()
        recent = Counter({at: number for at, number in before if at > limit.at - limit.period})
        return recent - Counter(dict(limit.starts))

    def _ticks(self) -> list[str]:
        return [row.record.op_id for row in self.sim.audit.rows(OperationRecord) if row.record.stream == TICKS]

    def _check_tick(self, tick: OperationRecord, of_commit: list[str]) -> None:
        check, at = self.sim.check, _time_of(tick.op_id)
        earlier = [*self._ticks(), *of_commit[: of_commit.index(tick.op_id)]]
        check(at <= self.sim.now() and at % (TICK_SECONDS * SECOND) == 0, "tick was not due", tick.op_id)
        if earlier:
            gap = (at - _time_of(earlier[-1])) // SECOND
            check(gap == TICK_SECONDS if self.schedule["missed"] == "all" else gap > 0, "wrong tick", tick.op_id)
        check(self.schedule["overlap"] or all(map(self.sim.is_finished, earlier)), "ticks overlap", tick.op_id)

    def check_job(self, job: JobRecord, last: JobRecord | None) -> None:
        """Check a new record of a job of the handler "fulfil"."""
        if job.status == "running":
            self._check_claim(job)
        elif job.reason == "superseded":
            submitted, queues = self.sim.submitted(), self.sim.queues
            later = [order for order in submitted[submitted.index(job.op_id) + 1 :] if order in queues]
            is_replaced = any(queues[order] == queues[job.op_id] for order in later)
            self.sim.check(self.debounce and is_replaced, "last operation was superseded", job.op_id)
            self.sim.check(last is None or not self._has_started(job.op_id), "started job was superseded", job.op_id)

    def _has_started(self, order: str) -> bool:
        """Return whether a job has recorded a call, or was claimed and no restore has postponed its start since."""
        calls_of_jobs = [row.record for row in self.sim.audit.rows(CallRecord) if row.record.job]
        if any(self.sim.order_of(call) == order for call in calls_of_jobs):
            return True
        rows = [row for row in self.sim.audit.rows(JobRecord) if row.record.op_id == order]
        last_claim = max((row.position for row in rows if row.record.owner), default=0)
        last_postponement = max((row.position for row in rows if row.record.reason == "restored"), default=0)
        return last_claim > last_postponement

    def _check_claim(self, job: JobRecord) -> None:
        sim, order = self.sim, job.op_id
        others = [other for name in sim.plans if name != order and (other := sim.job(name))]
        sim.check(not self._is_paused(("handler", "fulfil")), "paused handler was started", order)
        sim.check(job.parent or job.at >= self.delays.get(order, 0), "delayed job started early", order)
        if self.debounce:
            quiet, maximum = self.debounce
            due_at = job.submitted_at + quiet * SECOND
            if maximum:
                first = min(each.submitted_at for each in (job, *others) if sim.queues[each.op_id] == sim.queues[order])
                due_at = min(due_at, first + maximum * SECOND)
            sim.check(job.at >= due_at, "debounced job started early", order)
        if self.limits_handler:
            peers = [
                each for each in others if not self.is_limit_by_queue or sim.queues[each.op_id] == sim.queues[order]
            ]
            running = [each.op_id for each in peers if each.owner and _holds_slots(sim.processes[each.owner - 1])]
            sim.check(len(running) < self._concurrency("executions"), "concurrency was exceeded", order, running)
        elif self.priorities and not sim.has_faults:
            priority = job.priority if self.debounce else self.priorities[order]  # A burst has its highest priority.
            for other in filter(self._was_ready_before_call, others):
                sim.check(self.priorities[other.op_id] <= priority, "priority was ignored", order)

    def _was_ready_before_call(self, job: JobRecord) -> bool:
        is_ready = job.status == "pending" and job.place == "ready" and not job.assignee and not job.deaths
        return is_ready and job is self.sim.job(job.op_id, current_call.get().first_head)

    def check_end(self) -> None:
        """Check that no live process has kept a slot, now that all jobs have finished."""
        slots = read_slots(self.sim.store)
        self.sim.check(not slots, "slot was not freed", slots)


def _holds_slots(process: Process) -> bool:
    return not process.closed_reason and process.silent_until < 0


def _time_of(tick: str) -> int:
    return int(datetime.fromisoformat(tick).timestamp()) * SECOND

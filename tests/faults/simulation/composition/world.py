"""Runs a generated application: its processes, its provider and its operator."""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

from greenlet import getcurrent

import journal
from journal._storage.memory import MemoryStore
from journal._store import Pending, Receipt
from journal.admin import Admin
from tests.faults.simulation.composition.rules import BrokenRuleError, Job, Request, Rules
from tests.faults.simulation.composition.runtime import (
    POLL_SECONDS,
    JumpingScheduler,
    LivelockError,
    jumping_runtime,
)
from tests.faults.simulation.composition.source import (
    DAY,
    FORGET_SECONDS,
    HOUR,
    READ_MODEL,
    SCHEDULE,
    Application,
    Fulfil,
    Order,
    Pack,
    Ship,
    declarations,
    place,
)
from tests.faults.simulation.processes import SILENT_LOGGER, Process
from tests.faults.simulation.scheduler import SECOND, Thread, pause
from tests.support import stock

OPERATOR: Final[dict[str, Any]] = {"actor": "operator", "reason": "simulation"}
IMPORTS: Final = {
    "datetime": datetime,
    "Order": Order,
    "Retry": journal.Retry,
    "Committed": journal.Committed,
    "Pack": Pack,
    "Ship": Ship,
    "Fulfil": Fulfil,
    "place": place,
    "stock": stock,
}
JUMP_SECONDS_MAX: Final = 12 * HOUR
FINISH_SECONDS_MAX: Final = 2 * DAY
"""Once nothing is in its way, a job finishes within this time."""
IDLE_SECONDS_MAX: Final = 30 * DAY
"""Bounds the wait for a moment without jobs. A backlog shrinks slowly if each tick's jobs last almost to the next."""


class Release(NamedTuple):
    """What a deployment can change. `extra` is added to every limit, and `handlers` are those that the worker runs."""

    handlers: tuple[str, ...] | None = None
    extra: int = 0
    has_schedule: bool = True


class AppProcess(Process):
    """A process that has run the application's source. Other threads run only around its commits."""

    sim: Any
    _watcher: Any = None

    def __init__(self, world: World, release: Release) -> None:
        self.sim, self.release = world, release
        world.processes.append(self)
        self.owner = len(world.processes)
        self.is_restored = self.is_remote = self.is_closing = False
        self.closed_reason = None
        self.killed_at, self.silent_until = math.inf, -1
        application = world.application
        options: dict[str, Any] = {}
        if application.retention:
            options = {"retention": application.retention, "forget_after": FORGET_SECONDS}
        if application.has_events:
            options |= {"state": stock.REDUCER, "events": Pack | Ship | Fulfil | stock.Moved}
        self.app = journal.App(
            self.location, concurrency=application.concurrency, clock=world.now, logger=SILENT_LOGGER, **options
        )
        provider = SimpleNamespace(request=self._request, work=world.sleep, work_async=asyncio.sleep)
        self.names: dict[str, Any] = {**IMPORTS, "app": self.app, "provider": provider, "release": release}
        self.names["audit"] = world.rules.events
        self.names["chance"] = random.Random(f"{application.seed} {self.owner}")
        exec(world.code, self.names)
        for callee in application.callees:
            self.names[callee.name] = self._noting(callee.name, self.names[callee.name])
        self.handlers = [name for name in release.handlers or world.declared if name in self.names]
        self._watcher = self.app._opener.get().handle.watcher
        self._stack = contextlib.ExitStack()

    def start_worker(self) -> None:
        self._stack.enter_context(self.app.worker(handlers=self.handlers, shutdown_timeout=30))

    def next_at(self) -> float:
        """Return the time of the worker's next timer or tick, by the wall clock."""
        workers: Any = self.app._opener.workers
        return min((worker._services.next_at() / SECOND for worker in workers), default=math.inf)

    def kill(self) -> None:
        super().kill()
        workers: Any = self.app._opener.workers
        for worker in workers:
            worker._is_stopping = True

    def _clean_up(self) -> None:
        self._stack.close()
        self.app.close()

    def _noting(self, name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(customer: str, job: str, *wording: int) -> Any:
            if not self.is_killed:
                self.sim.rules.note_call(name, job)
            return function(customer, job, *wording)

        return call

    @contextlib.contextmanager
    def _request(self, name: str, customer: str, job: str) -> Iterator[None]:
        rules = self.sim.rules
        if self.is_killed:
            raise ConnectionError("killed")
        request = Request(rules.callees[name], customer, job, self)
        try:
            rules.start(request)
            yield
        finally:
            rules.end(request)
        if not self.is_killed:
            is_deduplicated = self.sim.application.is_idempotent and not request.callee.is_step
            rules.perform(request, journal.current_attempt().idempotency_key if is_deduplicated else None)

    def _store(self) -> Any:
        if self.closed_reason is not None:
            raise journal.errors.JournalClosedError(self.location)
        return self.sim.store

    def commit(self, writes: Sequence[Pending], since: float = 0) -> None:
        self.sim.before_commit(self)
        for write in writes:
            if write.result is None and self.closed_reason is not None:
                write.result = journal.errors.JournalClosedError(self.location)
            elif write.result is None:
                self.sim.store.commit([write].copy, 0)
                result: Any = write.result  # The commit has set it.
                if isinstance(result, Receipt):
                    self.sim.committed(result.write.records)
        pause()
        if self._watcher:
            self._watcher.committed(writes)


class World(JumpingScheduler):
    """One run of an application. Its events are calls of the methods from `run` on."""

    def __init__(self, application: Application) -> None:
        super().__init__(application.seed)
        self.application = application
        self.code = compile(declarations(application), "<application>", "exec")
        self.store = MemoryStore()
        self.processes: list[AppProcess] = []
        self.workers: list[AppProcess] = []
        self.rules = Rules(self)
        self.declared = list(self.rules.handlers)
        if application.has_read_model:
            self.declared.append(READ_MODEL)
        self.stalled_until = self.changed_at = 0.0
        self._commits = self._clock_error_max = 0
        self._stalls: dict[int, int] = {}
        self._is_slow = False
        self._client: AppProcess | None = None

    def play(self) -> Rules:
        """Run the events and then finish all jobs. Raise `BrokenRuleError` if an invariant fails."""
        with jumping_runtime(self):
            try:
                self.deploy((None,), 0, True)
                for event in self.application.events:
                    self.log(f"{event.method}{event.arguments}")
                    getattr(self, event.method)(*event.arguments)
                self.finish()
                self.rules.raise_if_broken()
            except (LivelockError, journal.JournalError) as error:
                raise BrokenRuleError(f"no {type(error).__name__} is raised", str(error)) from error
            finally:
                self._end_threads()
        return self.rules

    def _end_threads(self) -> None:
        trace, self.trace, self.steps = self.trace, [], 0
        self.sleeping.clear()
        for process in self.processes:
            process.kill()
        for thread in self.threads:
            thread.wake()
        for _ in range(10):
            if self.threads or asyncio.all_tasks(self.loop):
                self.move_to(self.time + HOUR)
        self.loop.close()
        self.rules.events.close()
        self.trace = trace

    def log(self, text: str) -> None:
        self.trace.append(f"{self.time:>10}  {text}")

    def before_commit(self, process: AppProcess) -> None:
        """Delay a commit, or kill its process."""
        if self._is_slow and process is self._client:
            self.run(POLL_SECONDS)
        pause()
        if process in self.workers and not process.is_killed and getcurrent() is not self._script():
            self._commits += 1
            if self._commits in self.application.kills:
                process.kill()
                self.rules.note_kill()
            if self._commits in self._stalls:
                self.stalled_until = max(self.stalled_until, self.time + self._stalls[self._commits])
        if isinstance(getcurrent(), Thread) and self.time < self.stalled_until:
            self.sleep(self.stalled_until - self.time)

    def _script(self) -> object:
        return None if self.loop.is_running() else self.loop.greenlet

    def committed(self, records: Sequence[Any]) -> None:
        self.changed_at = self.time
        self.rules.observe(records, self.store.head())

    def _start_worker(self, release: Release) -> None:
        process = AppProcess(self, release)
        self.workers.append(process)
        self.rules.note_deployment()
        process.start_worker()

    def _restart_killed(self) -> None:
        for process in [process for process in self.workers if process.is_killed]:
            self.workers.remove(process)
            self._start_worker(process.release)

    def _any_process(self) -> AppProcess:
        self._restart_killed()
        if self.workers and self.application.seed % 4:
            return self.workers[0]
        return self._separate_process()

    def _separate_process(self) -> AppProcess:
        self._client = self._client or AppProcess(self, Release(has_schedule=False))
        return self._client

    def admin(self) -> Admin:
        return Admin(self._any_process().app.journal)

    def _next_moment(self) -> float:
        if self.changed_at >= self.time or self.rules.is_work_overdue():
            return self.time
        # It is not known what a thread polls for, so the intervals grow.
        soon = self.time + max((self.time - self.changed_at) / 2, POLL_SECONDS)
        offset = self.time - self.wall()
        moments = [self.alarms[waiter] for waiter in self.timers]
        moments += [process.next_at() + offset for process in self.workers]
        moments += [self.time + JUMP_SECONDS_MAX, self.rules.next_moment()]
        return min(moment if moment > self.time else soon for moment in moments)

    def _advance(self, end: float) -> None:
        self._restart_killed()
        self.run_threads()
        self.rules.raise_if_broken()
        if self.time < end:
            self.move_to(min(self._next_moment(), end))
            self.rules.raise_if_broken()

    def run(self, seconds: float) -> None:
        end = self.time + seconds
        self._advance(end)
        while self.time < end:
            self._advance(end)

    def submit(self, handler: str, order: Order) -> None:
        is_known = order.id in self.rules.jobs
        self.rules.orders[order.id] = order
        if handler in self.application.reactions:
            self._place(handler, order)
            return
        self._any_process().names[handler].submit(order, id=order.id)
        self.rules.require(is_known or order.id in self.rules.jobs, "a new or forgotten ID makes a job", order.id)

    def _place(self, handler: str, order: Order) -> None:
        """Execute a command, and retry it. An event's ID is never forgotten, so each round has its own keys."""
        for _ in range(2):
            is_retry = order.id in self.rules.events.stored
            key = f"{order.id}.{self.rules.round}"
            events: Any = self._any_process().app.journal.execute(place, handler, order, key=key)
            self.rules.events.note_result(order.id, events, is_retry=is_retry)

    def rebuild(self) -> None:
        """Rebuild the read model in a thread, because a worker may be using its database."""
        thread = Thread(self, self._separate_process().names[READ_MODEL].rebuild)
        self.run(0)
        while not thread.dead:
            self.run(POLL_SECONDS)

    def _send(self, job: Job, number: int) -> bool:
        try:
            handle = self._any_process().names[job.handler.name].job(job.op_id)
            return bool(handle.deliver("answer", "yes", id=str(number)))
        except journal.errors.JobNotFoundError:
            return False

    def deliver(self, job_id: str) -> None:
        if job := self.rules.jobs.get(job_id):
            job.messages.append((self.wall(), self._send(job, len(job.messages))))

    def cancel(self, job_id: str, children: bool) -> None:
        """Cancel a job from a process whose commits are slow, so that workers act between them."""
        self.run(0)
        if job := self.rules.jobs.get(job_id):
            handle = self._separate_process().names[job.handler.name].job(job.op_id)
            self._is_slow = True
            with contextlib.suppress(journal.errors.JobNotFoundError), self.rules.cancelling(job, children=children):
                handle.cancel(children=children)
            self._is_slow = False

    def pause(self, kind: Any, name: str) -> None:
        self.admin().pause(kind, name, **OPERATOR)
        self.rules.paused.setdefault(name, (kind, self.time))

    def resume(self, kind: Any, name: str) -> None:
        self.admin().resume(kind, name, **OPERATOR)
        self.rules.note_resumption(name)

    def break_provider(self) -> None:
        self.rules.is_provider_down = True

    def repair(self) -> None:
        """End the outage, and retry the parked jobs."""
        self.rules.is_provider_down = False
        for job in [job for job in self.rules.jobs.values() if job.status == "parked"]:
            self.admin().retry(job.handler.name, job.op_id, **OPERATOR)

    def stall(self, seconds: int, commits: int) -> None:
        """Let workers make some more commits, and then make their commits wait."""
        self._stalls[self._commits + commits + 1] = seconds

    def set_clock(self, error: int) -> None:
        self.run(0)
        self.clock_error = error
        self._clock_error_max = max(self._clock_error_max, error)
        self.changed_at = self.time
        self.rules.note_clock_step()

    def deploy(self, workers: tuple[tuple[str, ...] | None, ...], extra: int, has_schedule: bool) -> None:
        """Start new workers while the old ones are shutting down."""
        for process in self.workers:
            if not process.is_killed:
                process.shut_down()
        self.workers = []
        self.rules.note_deployment()
        for handlers in workers * self.application.workers:
            if has_schedule or handlers != (SCHEDULE,):
                self._start_worker(Release(handlers, extra, has_schedule))

    def stop_workers(self, seconds: int) -> None:
        releases = [process.release for process in self.workers]
        self.deploy((), 0, True)
        self.run(seconds)
        for release in releases:
            self._start_worker(release)

    def finish(self) -> None:
        """Remove every obstacle, and run until the jobs have finished."""
        if self.clock_error:
            self.set_clock(0)
        for name, (kind, _) in list(self.rules.paused.items()):
            self.resume(kind, name)
        if not any(set(process.handlers) == set(self.declared) for process in self.workers):
            self.deploy((None,), 0, True)
        start = self.time
        self.run(POLL_SECONDS)
        while (jobs := self.rules.unfinished()) or self.rules.events.backlog() or self.time < self.rules.watched_until:
            oldest = min((job.submitted_at for job in jobs), default=self.time)
            end = max(start, oldest) + FINISH_SECONDS_MAX
            self.rules.require(self.time < end, "every job finishes", *jobs)
            self.rules.require(self.time < start + IDLE_SECONDS_MAX, "the application becomes idle", *jobs)
            self.repair()
            for job in jobs:
                if job.reason == "message" and job.due_at is None and not job.messages:
                    self.deliver(job.id)
            self._advance(end)
        for job in self.rules.jobs.values():
            for number in job.unread():
                self.rules.require(not self._send(job, number), "an unread message is refused the next time", job)

    def forget(self) -> None:
        """Finish the jobs, and wait until their IDs and keys are forgotten."""
        if self.application.retention:
            self.finish()
            if self.rules.has_requests():  # Those of cancelled jobs
                self.run(HOUR)
                self.finish()
            self.rules.forget()
            self.run(FORGET_SECONDS + 2 * HOUR + self._clock_error_max)

"""The invariants. They are checked against the provider's record and job statuses, never against a limit's state."""

from __future__ import annotations

import contextlib
import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

import msgspec

from journal import NotPerformed, RetryAfter
from journal._format.records import JobRecord, OperationRecord
from tests.faults.simulation.composition.events import EventRules, Trigger
from tests.faults.simulation.composition.source import (
    DAY,
    DEBOUNCE_SECONDS,
    FORGET_SECONDS,
    HOUR,
    SCHEDULE,
    TICK_SECONDS,
    Application,
    Callee,
    Handler,
    Limit,
    Order,
)
from tests.faults.simulation.scheduler import SECOND, ViolationError
from tests.support.stock import STOCK

if TYPE_CHECKING:
    from tests.faults.simulation.composition.world import AppProcess, World

FINISHED: Final = ("completed", "failed", "cancelled")
PATIENCE_SECONDS: Final = 2
"""Work that could start does so within this time. It takes a poll to wake a job, and another to claim it."""
NOTICE_SECONDS: Final = 6
"""Within this time, workers notice that another has died, and capacity that was set aside for a job is used or free."""
RESERVATION_SECONDS: Final = 5
"""A limit keeps room for a woken job for this long, if its workers are busy."""
CORRECTION_SECONDS: Final = 30
"""A rate that a wrong clock has counted is corrected at its next use, which can delay a job by this much."""

Count = tuple[Limit, str]
"""A limit, and the customer if it is by customer."""


class BrokenRuleError(ViolationError):
    """Raised if an application breaks a rule."""

    def __init__(self, rule: str, details: str) -> None:
        super().__init__(f"{rule}: {details}")
        self.rule = rule
        self.application: Application | None = None
        self.trace: list[str] = []


@dataclass(eq=False)
class Request:
    """A request that the provider is working on."""

    callee: Callee
    customer: str
    job: str
    process: AppProcess


@dataclass(eq=False, repr=False)
class Job:
    """What is known of a job.

    Attributes:
        op_id: Its ID in the journal. That differs from `id` for the job of a reaction.
        priority: The highest `own_priority` of this job and of those that it has replaced.
        burst_at: When the first of the jobs was submitted that this one has replaced, or else this one.
        changed_at: When its status last changed.
        woken_at: When it left the line of its handler's limit, if it has been waiting for a worker since then.
        is_counted: Whether its last run ended at the limit of a call, so that its handler's rate ignores the next.
        call: The last effect or step that its handler has called.
        called_at: When it made its first call.
        messages: When each message was sent, and whether it was accepted.
        deadline: That of its wait for a message.
    """

    id: str
    op_id: str
    handler: Handler
    customer: str
    own_priority: int
    priority: int
    submitted_at: float
    burst_at: float
    changed_at: float
    status: str = "pending"
    reason: str | None = None
    due_at: float | None = None
    woken_at: float | None = None
    owner: int = 0
    has_started: bool = False
    is_under_way: bool = False
    is_counted: bool = False
    call: Callee | None = None
    called_at: float = 0
    messages: list[tuple[float, bool]] = field(default_factory=list)
    deadline: float = math.inf
    result: Any = None

    def __repr__(self) -> str:
        return f"{self.id} of {self.handler.name} ({self.status}, {self.reason})"

    def unread(self) -> list[int]:
        """Return the numbers of the messages that were accepted, but that the job has completed without."""
        accepted = [number for number, (_, is_accepted) in enumerate(self.messages) if is_accepted]
        return accepted[self.result.count("yes") :] if self.status == "completed" else []


class Rules:
    """The provider, its record, and a model of what may and must happen."""

    def __init__(self, world: World) -> None:
        self.world = world
        application = self.application = world.application
        self.limits = {limit.name: limit for limit in application.limits}
        self.callees = {callee.name: callee for callee in application.callees}
        self.handlers = {handler.name: handler for handler in application.handlers}
        self.orders: dict[str, Order] = {}
        self.jobs: dict[str, Job] = {}
        self.events = EventRules(self)
        self.paused: dict[str, tuple[str, float]] = {}
        self.is_provider_down = False
        self.has_met_full_limit = False
        self.watched_until = 0.0
        self.round = 0
        self.calls: defaultdict[tuple[int, str], list[str]] = defaultdict(list)
        """The requests that the provider has performed for each job, apart from those that jobs share."""
        self.results: dict[tuple[int, str], Any] = {}
        self._broken: list[BrokenRuleError] = []
        self._requests: list[Request] = []
        self._starts: defaultdict[Count, list[float]] = defaultdict(list)
        self._holds: dict[object, tuple[float, float]] = {}
        self._lifted: set[object] = set()
        self._refused: set[str] = set()
        self._keys: set[str] = set()
        self._shared: dict[tuple[str, str], float] = {}
        self._cancelled: dict[str, float] = {}
        self._doomed: list[Job] = []
        self._overdue: dict[str, float] = {}
        self._disturbed_at = self._stepped_at = -math.inf
        self._ticks: set[str] = set()
        self._declared_since: float | None = None
        self._undeclared_since: float | None = None
        self._afresh_at = -math.inf

    def require(self, condition: object, rule: str, *values: object) -> None:
        """Note a broken rule. The journal could catch an immediate exception."""
        if not condition:
            self._broken.append(BrokenRuleError(rule, ", ".join(map(repr, values))))

    def raise_if_broken(self) -> None:
        if self._broken:
            raise self._broken[0]

    def unfinished(self) -> list[Job]:
        return [job for job in self.jobs.values() if job.status not in FINISHED]

    # The operator

    def note_deployment(self) -> None:
        world = self.world
        self._disturbed_at = world.time if world.time > 1 else -math.inf
        if any(process.release.has_schedule for process in world.workers):
            if self._undeclared_since is not None and world.time - self._undeclared_since > DAY + HOUR:
                self._afresh_at = world.wall()
            self._declared_since, self._undeclared_since = self._declared_since or world.wall(), None
        elif world.workers:
            self._declared_since, self._undeclared_since = None, self._undeclared_since or world.time
        else:
            self._undeclared_since = None

    def note_resumption(self, name: str) -> None:
        self.paused.pop(name, None)
        self._disturbed_at = self.world.time
        self._lifted.update(self._holds)  # It ends some of the delays that `RetryAfter` has asked for.

    def note_kill(self) -> None:
        self._lifted.update(self._holds)  # The worker may not have stored its `RetryAfter`.

    def note_clock_step(self) -> None:
        self._stepped_at = self._disturbed_at = self.world.time
        self._declared_since = self._declared_since and self.world.wall()
        if SCHEDULE in self.handlers:
            self.watched_until = self.world.time + TICK_SECONDS + NOTICE_SECONDS

    @contextlib.contextmanager
    def cancelling(self, job: Job, *, children: bool) -> Iterator[None]:
        """Check the cancellation in the `with` block."""
        tree = [each for each in self.unfinished() if each is job or (children and each.id.startswith(f"{job.id}/"))]
        self._doomed = [each for each in tree if any(ahead in tree for ahead in self._ahead(each) if _is_stuck(ahead))]
        try:
            yield
        finally:
            self._doomed = []
            self._disturbed_at = self.world.time
        self._cancelled[f"{job.id}/" if children else job.id] = self.world.time

    def forget(self) -> None:
        self.round += 1
        self.jobs.clear()
        self.events.stored.clear()
        self.events.order_ids.clear()
        self._keys.clear()
        self._cancelled.clear()
        for key in self._shared:
            self._shared[key] = -math.inf

    # The provider

    def note_call(self, name: str, job_id: str) -> None:
        job = self.jobs.get(job_id)
        if job and not any(request.job == job_id for request in self._live_requests()):
            job.called_at = job.called_at or self.world.time
            job.call = self.callees[name]
            for count in self._counts(job.call.limits, job.customer):
                self.has_met_full_limit |= 0 < count[0].concurrency <= self._holders(count)

    def start(self, request: Request) -> None:
        """Check that a request may start. Raise the provider's refusal, if any."""
        now, callee = self.world.time, request.callee
        self.world.log(f"{request.process} starts {callee.name} for {request.job} ({request.customer})")
        self._requests.append(request)
        self._overdue.clear()
        counts = self._counts(callee.limits, request.customer)
        self._take(counts, callee.name)
        _, paused_at = self.paused.get(callee.name, ("", math.inf))
        self.require(now <= paused_at, "a paused effect does not start", callee.name)
        for scope in self._scopes(callee, request.customer, request.job) - self._lifted:
            since, until = self._holds.get(scope, (0, 0))
            self.require(not max(since, self.world.stalled_until) < now < until, "RetryAfter is obeyed", callee.name)
        for prefix, at in self._cancelled.items():
            is_cancelled = request.job == prefix or (prefix[-1] == "/" and f"{request.job}/".startswith(prefix))
            is_late = now > max(at, self.world.stalled_until) + PATIENCE_SECONDS
            self.require(not (is_cancelled and is_late), "a cancellation reaches every descendant", request.job)
        if job := self.jobs.get(request.job):
            self.require(job not in self._doomed, "cancelling a tree starts none of its jobs", job)
            if counts:
                self._check_line_of_call(job, callee, counts)
        if callee.retry_after and request.customer == "bob" and callee.name not in self._refused:
            self._refused.add(callee.name)
            self._hold(request)
            raise RetryAfter(callee.retry_after)
        if callee.is_fragile and self.is_provider_down:
            raise NotPerformed("the provider is down")

    def _hold(self, request: Request) -> None:
        now, scopes = self.world.time, self._scopes(request.callee, request.customer, request.job)
        narrow = {count for count in self._counts(request.callee.limits, request.customer) if count[1]}
        for scope in narrow or scopes:
            since, until = self._holds.get(scope, (0, 0))
            if until <= now or scope in self._lifted:
                since = now
            self._holds[scope] = since, max(until, now + request.callee.retry_after)
            if until <= now:
                self._lifted.discard(scope)

    def end(self, request: Request) -> None:
        self._requests.remove(request)
        self.world.changed_at = self.world.time

    def perform(self, request: Request, key: str | None) -> None:
        """Record a request that has succeeded."""
        callee, now = request.callee, self.world.time
        if key in self._keys:
            return
        if key is not None:
            self._keys.add(key)
        may_repeat: object = callee.is_step and self.application.kills
        if callee.is_once_per_customer:
            last = self._shared.get((callee.name, request.customer), -math.inf)
            may_be_forgotten = now - last >= FORGET_SECONDS or self._stepped_at > 0
            may_repeat = may_repeat or (callee.is_step and len(self.world.processes) > 1)  # They share a result.
            may_repeat = may_repeat or last < 0 or (self.application.retention and may_be_forgotten)
            self.require(may_repeat, "a call with once_per runs once", callee.name, request.customer)
            self._shared[callee.name, request.customer] = now
        elif job := self.jobs.get(request.job):
            calls = self.calls[self.round, job.id]
            calls.append(callee.name)
            allowed = sum(action.target == callee.name for action in job.handler.body)
            self.require(may_repeat or calls.count(callee.name) <= allowed, "no call is repeated", callee.name, job)

    # Limits

    def _counts(self, names: tuple[str, ...], customer: str) -> list[Count]:
        return [(self.limits[name], customer * self.limits[name].is_by_customer) for name in names]

    def _scopes(self, callee: Callee, customer: str, job: str) -> set[object]:
        """Return the things whose hold delays a call."""
        own = callee.name, customer if callee.is_once_per_customer and not callee.is_step else job
        return {*self._counts(callee.limits, customer)} or {own}

    def has_requests(self) -> bool:
        return bool(self._live_requests())

    def _live_requests(self) -> list[Request]:
        return [request for request in self._requests if not request.process.is_killed]

    def _holders(self, count: Count, *, with_killed: bool = True) -> int:
        """Return the slots in use. A call shares the slot of its caller."""
        requests = self._live_requests()
        holders = {each.job for each in requests if count in self._counts(each.callee.limits, each.customer)}
        running = [job for job in self.jobs.values() if job.status == "running"]
        running = [job for job in running if with_killed or not self.world.processes[job.owner - 1].is_killed]
        return len(holders) + sum(count in self._counts(job.handler.limits, job.customer) for job in running)

    def _take(self, counts: list[Count], name: str, *, is_start: bool = True) -> None:
        now = self.world.time
        extra = max(process.release.extra for process in self.world.processes)
        for count in counts:
            limit, _ = count
            starts = self._starts[count]
            if is_start:
                starts.append(now)
            recent = sum(at > max(now - limit.period, self._stepped_at) for at in starts)
            self.require(not limit.rate or recent <= limit.rate + extra, "a rate is kept", limit.name, name)
            is_kept = not limit.concurrency or self._holders(count, with_killed=False) <= limit.concurrency + extra
            self.require(is_kept, "a concurrency is kept", limit.name, name)

    def _has_room(self, counts: list[Count], *, is_start: bool = True) -> bool:
        extra = min(process.release.extra for process in self.world.workers)
        for count in counts:
            limit, _ = count
            # A start may be counted although a kill, a stall or a step of the clock kept it from the provider.
            if limit.rate and self.world.time < self._calm_since() + limit.period:
                return False
            recent = sum(at > self.world.time - limit.period for at in self._starts[count])
            if (is_start and 0 < limit.rate <= recent - extra) or 0 < limit.concurrency <= self._holders(count) - extra:
                return False
        return True

    def _calm_since(self) -> float:
        killed_at = self._disturbed_at if self.application.kills else -math.inf
        return max(self._stepped_at + CORRECTION_SECONDS, self.world.stalled_until or -math.inf, killed_at)

    def _is_open(self, callee: Callee, job: Job) -> bool:
        """Return whether nothing but a limit keeps a call from starting."""
        if callee.name in self.paused:
            return False
        for scope in self._scopes(callee, job.customer, job.id) & self._holds.keys():
            since, until = self._holds[scope]
            if until + max(self.world.stalled_until - since, 0) > self.world.time:  # A stall delays its commit.
                return False
        return not (callee.is_once_per_customer and any(request.callee is callee for request in self._live_requests()))

    # Jobs

    def observe(self, records: Sequence[Any], head: int) -> None:
        """Check the events, the submissions and the changes of jobs in the commit that ends at `head`."""
        claimed = []
        for position, record in enumerate(records, head - len(records) + 1):
            if isinstance(record, OperationRecord) and record.stream.startswith((STOCK, "to-")):
                self.events.add(record, position)
            elif isinstance(record, OperationRecord):
                self._add(record)
            elif (
                isinstance(record, JobRecord)
                and (job := self.jobs.get(self._id(record)))
                and job.status not in FINISHED
            ):
                if record.status == "running" and (job.status, job.owner) != ("running", record.owner):
                    claimed.append((job, not job.has_started))
                self._update(job, record)
        for job, is_new in claimed:
            self._check_claim(job, is_new=is_new)

    def _id(self, record: OperationRecord | JobRecord) -> str:
        return self.events.order_ids.get(record.op_id, record.op_id)

    def _add(self, record: OperationRecord) -> None:
        now, handler = self.world.time, self.handlers[record.stream.rpartition("/")[2]]
        job_id = self._id(record)
        order = self.orders.get(job_id.partition("/")[0], Order(""))
        priority = order.priority * handler.has_priority
        job = Job(job_id, record.op_id, handler, order.customer, priority, priority, now, now, now)
        if handler.is_reaction:
            self.events.note_job(Trigger(handler.name, record.op_id))
        if handler.name == SCHEDULE:
            self.require(job.id not in self._ticks, "no tick runs twice", job)
            is_stale = datetime.fromisoformat(job.id).timestamp() < self._afresh_at - 1 and self._stepped_at < 0
            self.require(not is_stale, "a schedule that returns after a day starts afresh", job)
            self._ticks.add(job.id)
        self.jobs[job.id] = job
        if handler.is_debounced:
            self._join_burst(job)

    def _join_burst(self, job: Job) -> None:
        """Give a debounced job the age and priority of the jobs that it will replace."""
        replaced = [each for each in self._ahead(job) if not each.has_started]
        job.burst_at = min([job.submitted_at, *(each.burst_at for each in replaced)])
        job.priority = max([job.own_priority, *(each.priority for each in replaced)])

    def _update(self, job: Job, record: JobRecord) -> None:
        if (job.status, job.reason) != (record.status, record.reason):
            self.world.log(f"{job.id} is {record.status} ({record.reason})")
            job.changed_at = self.world.time
            is_woken = (job.status, job.reason) == ("pending", "limit") and record.status == "pending"
            job.woken_at = self.world.time if is_woken else None
        if job.status == "running" and record.status != "running":
            job.is_counted = bool(record.reason == "limit" and not record.due_at and job.call and job.call.limits)
        job.status, job.reason, job.owner = record.status, record.reason, record.owner
        job.due_at = record.due_at and record.due_at / SECOND
        if job.status == "running" and not job.has_started:
            self._note_start(job)
        job.is_under_way = job.status == "running" or (job.is_under_way and job.status in ("waiting", "pending"))
        if job.reason == "message" and job.due_at:
            job.deadline = job.due_at
        # A retry would otherwise hide a mistake in the simulated runtime.
        has_mistake = (record.error or "").startswith(("AttributeError", "NameError", "TypeError"))
        self.require(not has_mistake, "no job fails because of a programming mistake", job, record.error)
        if job.status in ("parked", "failed"):
            is_expected = job.reason == "retries-exhausted" and job.call and job.call.is_fragile
            rule = f"no job needs an operator ({job.reason}, {(record.error or '').partition(':')[0][:30]})"
            self.require(is_expected, rule, job, record.error)
        elif job.status == "completed":
            job.result = self.results[self.round, job.id] = msgspec.json.decode(record.result or b"")
            self._check_completion(job)
        elif job.status == "cancelled" and not any(each.method == "cancel" for each in self.application.events):
            is_replaced = job.handler.is_debounced and any(job in self._peers(each) for each in self.unfinished())
            self.require(is_replaced, "only a newer job of a burst cancels a job", job)

    def _note_start(self, job: Job) -> None:
        job.has_started = True
        if job.handler.is_debounced:
            # A due job can start before a worker has noticed a newer one, which then begins another burst.
            for newer in self.unfinished():
                if job in self._peers(newer):
                    self._join_burst(newer)

    def _check_completion(self, job: Job) -> None:
        calls = Counter(self.calls[self.round, job.id])
        for index, action in enumerate(job.handler.body):
            if action.kind == "call":
                calls[action.target] -= 1
                is_done = calls[action.target] >= 0 or (action.target, job.customer) in self._shared
                self.require(is_done, "no call is lost", action.target, job)
            elif action.kind == "command" or action.target in self.application.reactions:
                name = f"{job.id}/{action.target or action.kind}.{index}"
                self.require(name in self.events.stored, "no command is lost", name)
            elif action.target:
                self.require(f"{job.id}/{action.target}.{index}" in self.jobs, "no child is lost", job)
            elif action.kind == "message":
                first = min((at for at, _ in job.messages), default=math.inf)
                is_right = first == job.deadline or ("yes" in job.result) == (first < job.deadline)
                is_right |= job.deadline == math.inf and action.seconds * self.world.stalled_until > 0  # never stored
                self.require(is_right, "a message counts if it was stored before the deadline", job)

    def _peers(self, job: Job) -> list[Job]:
        """Return the earlier jobs with the same `ordered_by` value."""
        if not (job.handler.is_ordered or job.handler.is_debounced):
            return []
        jobs = list(self.jobs.values())
        return [
            each for each in jobs[: jobs.index(job)] if each.handler is job.handler and each.customer == job.customer
        ]

    def _ahead(self, job: Job) -> list[Job]:
        return [each for each in self._peers(job) if each.status not in FINISHED]

    def _ready_at(self, job: Job) -> float:
        """Return since when a job that has not started has been due, and first of those with its `ordered_by` value."""
        if self._ahead(job):
            return math.inf
        at = job.submitted_at
        if job.handler.is_debounced:
            at = min(at + DEBOUNCE_SECONDS[0], job.burst_at + DEBOUNCE_SECONDS[1])
        is_debounced = job.handler.is_debounced
        return max([at, *(each.changed_at for each in self._peers(job) if each.has_started or not is_debounced)])

    def _check_claim(self, job: Job, *, is_new: bool) -> None:
        self._overdue.clear()
        counts = self._counts(job.handler.limits, job.customer)
        self._take(counts, job.handler.name, is_start=not job.is_counted)
        self.require(job.handler.name not in self.paused, "a paused handler does not start", job)
        self.require(not self._ahead(job), "jobs with one ordered_by value run in order", job)
        others = [each for each in self.unfinished() if each.handler is job.handler and each is not job]
        if job.handler.forbids_overlap:
            self.require(not any(each.is_under_way for each in others), "overlap=False does not overlap", job)
        elif is_new and len(self.world.processes) == 1:
            for other in others:
                if other.has_started or self._counts(other.handler.limits, other.customer) != counts:
                    continue
                ready_at = max(self._ready_at(other), self.world.stalled_until) + PATIENCE_SECONDS
                is_older = other.priority == job.priority and ready_at < job.burst_at and self._stepped_at < 0
                is_urgent = other.priority > job.priority and ready_at + NOTICE_SECONDS * bool(counts) < self.world.time
                is_first = is_urgent or (is_older and not self._may_pass(job, other))
                self.require(not is_first, "priority and then age order a handler's jobs", job, other)

    def _may_pass(self, job: Job, older: Job) -> bool:
        """Return whether `job` was due when `older` was woken, and the limit no longer keeps room for `older`."""
        if older.woken_at is None:
            return False
        has_expired = older.woken_at + RESERVATION_SECONDS <= self.world.time
        return has_expired and self._ready_at(job) <= older.woken_at

    def _check_line_of_call(self, job: Job, callee: Callee, counts: list[Count]) -> None:
        for other in self.unfinished():
            if other.reason != "limit" or other.call is not callee or other.handler.limits:
                continue
            if self._counts(callee.limits, other.customer) != counts or not self._workers_for(other):
                continue
            since = max(other.changed_at, self._disturbed_at, self.world.stalled_until)
            if since + PATIENCE_SECONDS < self.world.time and self._is_open(callee, other):
                is_earlier = since < job.called_at and self._stepped_at < 0
                is_older = other.submitted_at < job.burst_at and is_earlier
                is_first = other.priority > job.priority or (other.priority == job.priority and is_older)
                self.require(not is_first, "priority and then age order a limit's line", job, other)

    # Progress

    def _workers_for(self, job: Job) -> list[AppProcess]:
        if job.handler.name in self.paused:
            return []
        return [process for process in self.world.workers if job.handler.name in process.handlers]

    def _could_run(self, job: Job) -> bool:
        busy = Counter(each.owner for each in self.jobs.values() if each.status == "running")
        busy.update(each.process.owner for each in self._live_requests() if self._is_abandoned(each))
        if all(busy[process.owner] >= self.application.concurrency for process in self._workers_for(job)):
            return False
        has_rates = any(limit.rate for limit in self.limits.values())
        if has_rates and self._stepped_at > 0 and self.world.time < job.changed_at + CORRECTION_SECONDS:
            return False
        # The line for a customer's slot in a handler's limit moves only as fast as the rate of that same limit.
        is_start = not job.is_counted or (job.status, job.reason) == ("pending", "limit")
        has_room = self._has_room(self._counts(job.handler.limits, job.customer), is_start=is_start)
        if job.status in ("running", "parked") or not has_room:
            return False
        if job.handler.forbids_overlap and any(
            each.handler is job.handler for each in self.unfinished() if each != job
        ):
            return False
        if not job.has_started:
            return self._ready_at(job) <= self.world.time
        if job.reason in ("sleep", "message"):
            return (job.due_at or math.inf) <= self.world.wall() or (job.reason == "message" and bool(job.messages))
        if job.reason in ("job", "in-flight") or (self.application.kills and job.reason != "limit"):
            return False
        if job.call is None:
            return True
        return self._is_open(job.call, job) and self._has_room(self._counts(job.call.limits, job.customer))

    def _is_abandoned(self, request: Request) -> bool:
        return request.job not in self.jobs or self.jobs[request.job].status != "running"

    def _missing_tick(self) -> str | None:
        world, handler = self.world, self.handlers.get(SCHEDULE)
        if handler is None or SCHEDULE in self.paused or world.clock_error or self._declared_since is None:
            return None
        if not any(SCHEDULE in process.handlers for process in world.workers):
            return None
        if handler.forbids_overlap and any(job.handler is handler for job in self.unfinished()):
            return None
        at = world.wall() // TICK_SECONDS * TICK_SECONDS
        tick = f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"
        if at <= self._declared_since or tick in self._ticks:
            return None
        return None if self._stepped_at > 0 and world.admin().status().needs_operator else tick

    def is_work_overdue(self) -> bool:
        """Return whether something could start now. That breaks a rule if it lasts."""
        now = self.world.time
        work = {
            job.id: f"a job that could run does ({job.reason})" for job in self.unfinished() if self._could_run(job)
        }
        if tick := self._missing_tick():
            work[tick] = "a tick that is due gets a job"
        for name in sorted(self.events.backlog()):
            if any(name in process.handlers for process in self.world.workers):
                work[name] = "reactions and read models follow the events"
        self._overdue = {name: self._overdue.get(name, now) for name in work}
        for name, since in self._overdue.items():
            is_excused = now <= max(self._disturbed_at, self.world.stalled_until or -math.inf) + NOTICE_SECONDS
            self.require(is_excused or now - since <= PATIENCE_SECONDS, work[name], self.jobs.get(name, name))
        return bool(work)

    def next_moment(self) -> float:
        """Return when the passing of time next lets something start."""
        world = self.world
        moments = [until for _, until in self._holds.values()]
        if jobs := self.unfinished():
            moments += [at + limit.period for (limit, _), starts in self._starts.items() if limit.rate for at in starts]
            moments += [self._calm_since() + limit.period for limit in self.limits.values() if limit.rate]
            moments += [self._ready_at(job) for job in jobs if job.handler.is_debounced and not job.has_started]
        if SCHEDULE in self.handlers:
            moments.append(world.time + TICK_SECONDS - world.wall() % TICK_SECONDS)
        return min((moment for moment in moments if moment > world.time), default=math.inf)


def _is_stuck(job: Job) -> bool:
    """Return whether a job stays as it is until the operator acts."""
    return job.status == "parked" or (job.reason == "message" and job.due_at is None and not job.messages)

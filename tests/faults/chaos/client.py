"""The client that submits the load and remembers what it expects, and the operator."""

import contextlib
import itertools
import math
import random
import sched
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, Literal, TypeVar

import journal
from journal import Accepted, Committed, NotPerformed
from journal.admin import Admin
from journal.errors import (
    EffectConflictError,
    EffectInFlightError,
    JobNotFoundError,
    JournalBusyError,
    JournalUnavailableError,
)
from journal.values import EffectRecord, JobInfo, LogEntry
from tests.faults.chaos import coupons, ledger, notices, purchases, service
from tests.faults.chaos.faults import Fault, Faults, seconds_without
from tests.faults.chaos.outages import Outages
from tests.faults.chaos.provider import DEBIT, Provider
from tests.faults.chaos.service import Service, Site
from tests.support.lines import read_lines
from tests.support.processes import Processes
from tests.support.threads import TIMEOUT_SECONDS

T = TypeVar("T")

REFUSAL: Final = "a refusal followed a charge"
POLL_SECONDS: Final = 1
RESEND_SECONDS_MAX: Final = 3 * notices.PERIOD.total_seconds()
"""The longest absence of the operator. Some refusals must become old enough to be forgotten."""
OUTAGE_SECONDS: Final = (8, 20)
"""The range of an outage's length. Several workers take the cursor meanwhile."""
CALM_SECONDS_MAX: Final = 15
REPORT_SECONDS: Final = 5
"""How long a worker without faults may take to record an outcome that it knows. A later kill is no excuse."""


@dataclass
class Expectation:
    """What the client knows about a job that it has submitted, or about a tick. Times are in seconds since the epoch.

    Attributes:
        texts: The key of each effect that the job must perform, with its text if the client knows that.
        not_before: The end of the job's delay.
        endings: The statuses with which the job may end.
        status: The final status, or "expired" if the job was deleted before the client saw how it ended.
        is_rewound: Whether an asynchronous failover may have lost some of the job's records.
    """

    handler: str
    id: str
    texts: dict[str, str | None]
    not_before: float = 0
    cancelled_at: float = math.inf
    endings: tuple[str, ...] = ("completed",)
    status: str | None = None
    receipts: dict[str, str] = field(default_factory=dict)
    is_rewound: bool = False


def patiently(call: Callable[[], T]) -> T:
    """Repeat a call until the journal is available."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return call()
        except (JournalUnavailableError, JournalBusyError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def redeem_without_the_tag(site: Site, name: str) -> None:
    """Append in a process of a release that lacks the tag. The commands that follow must build it again."""

    def redeem() -> None:
        with journal.open(site.location, events=service.EVENTS, logger=service.FileLogger(site)) as old:
            coupons.redeem_first(old, name)

    patiently(redeem)


class Client:
    """Acts in the thread that calls `run_due`, and holds `lock` meanwhile.

    Attributes:
        jobs: By ID, in the order of submission.
        interventions: For each effect that the operator had to resolve, the reason why its outcome was unknown.
        pauses: When each handler or effect, whose name is the `kind`, was certainly paused.
        parked_without_cause: Jobs that were parked for a reason that no fault can justify.
    """

    def __init__(
        self, processes: Processes, site: Site, provider: Provider, faults: Faults, rng: random.Random, load: float
    ) -> None:
        self.jobs: dict[str, Expectation] = {}
        self.interventions: list[tuple[str, str]] = []
        self.parked_without_cause: dict[str, JobInfo] = {}
        self.pauses: list[Fault] = []
        self.rebuilds = 0
        self._found_before_rebuilds: list[str] = []
        self.lock = threading.Lock()
        self.is_submitting = True
        self._site, self._provider, self._faults, self._rng = site, provider, faults, rng
        self._processes = processes
        self._service = Service(site)
        self.app = self._service.app
        self.notices = notices.Notices(provider, faults.between)
        self.outages = Outages(provider, self.notices, faults)
        self.app.journal.head()  # Opening the journal starts the schedule, which must precede the first expected tick.
        self._next_tick = math.floor(time.time()) + 1
        self._numbers = itertools.count()
        self._requests: list[tuple[Expectation, Callable[[], object]]] = []
        self._agenda = sched.scheduler()
        self._deck: list[Callable[[], None]] = []
        self._agenda.enter(0, 0, self._poll)
        self._load = load
        if load:
            self._agenda.enter(0, 0, self._purchases)  # Even the shortest run has events.
            self._agenda.enter(0, 0, self._submit_next)
        if site.is_long:
            self._agenda.enter(0, 0, self.append_notices)
            self._agenda.enter(0, 0, self._append_during_send)
            self._agenda.enter(0, 0, self._resend)
            self._agenda.enter(0, 0, self._sample_cursor)
        if site.is_long and load:
            self._agenda.enter(CALM_SECONDS_MAX, 0, self._alternate_outages, (True,))

    @property
    def _admin(self) -> Admin:
        return Admin(self.app.journal)  # The app has a new handle after the loss of its journal.

    def run_due(self) -> None:
        with self.lock:
            self._agenda.run(blocking=False)

    def unfinished(self) -> list[Expectation]:
        return [job for job in list(self.jobs.values()) if job.status is None]

    # The load

    def _submit_next(self) -> None:
        if not self.is_submitting:
            return
        if not self._deck:
            self._deck = [self._order] * 4 + [self._refund, self._chat, self._expense, self._bookings]
            self._deck += [self._shipment, self._subscription, self._repetition, self._pause, self._edits]
            self._deck += [self._signup, self._webhooks, self._invoices, self._trip, self._trial, self._handover]
            self._deck += [self._posters, self._purchases, self._rebuild, self._bill]
            if self._site.is_long:
                self._deck.append(self.append_notices)
            self._rng.shuffle(self._deck)
        self._deck.pop()()
        self._agenda.enter(1 / self._load, 0, self._submit_next)

    def _submit(self, handler: str, keys: list[str], delay: float = 0, name: str = "") -> Expectation:
        name = name or f"{handler}-{next(self._numbers)}"
        texts: dict[str, str | None] = {f"{name}/{key}": None for key in keys}
        job = self.jobs[name] = Expectation(handler, name, texts, time.time() + delay)
        self._request(job, partial(self._service.handlers[handler].submit, name, id=name, delay=delay or None))
        return job

    def _request(self, job: Expectation, request: Callable[[], T]) -> T:
        """Make a request, and keep it so that it can be repeated after a failover."""
        self._requests.append((job, request))
        return patiently(request)

    def _handle(self, job: Expectation) -> Any:
        return self._service.handlers[job.handler].job(job.id)

    def _reaction_handle(self, job: Expectation) -> Any:
        """Return a reaction's job once it reaches the provider. An earlier lookup would do the workers' relaying."""
        if any(entry.request.key in job.texts for entry in reversed(self._provider.entries)):
            for event in self.app.journal.read(purchases.ORDERS, backwards=True):
                if event.data.id == job.id:
                    return self._service.handlers[job.handler].job(event)
        return None

    def _purchases(self) -> None:
        """Execute commands whose reactions compete for coupons and the stock, and then cause a second reaction."""
        group = f"purchase-{next(self._numbers)}"
        names = [f"{group}-{number}" for number in range(3)]
        for name in names:
            for handler, job_id in zip(purchases.REACTIONS, (name, f"{name}.thanks"), strict=True):
                self.jobs[job_id] = Expectation(handler, job_id, {f"{job_id}/charge": None})
        self._request(
            self.jobs[names[0]], partial(self._processes.run, redeem_without_the_tag, self._site, f"{group}-old")
        )
        for name in names:
            self._request(self.jobs[name], partial(self._place, name))
        # Without a delay, the client would always be ahead of the workers.
        self._agenda.enter(self._rng.uniform(0, 0.1), 0, patiently, (partial(self._redeem, f"{group}-client"),))

    def _redeem(self, name: str) -> None:
        with contextlib.suppress(coupons.NoCouponLeft):
            self.app.journal.execute(coupons.redeem, name, key=name)

    def _place(self, name: str) -> None:
        self.app.journal.execute(purchases.place, name, key=name)

    def append_notices(self) -> None:
        """Append two events to each of two streams, so that some may run at once and others may not."""
        for stream in self._rng.sample(notices.STREAMS, 2) * 2:
            patiently(partial(self.notices.append, self.app.journal, stream, time.time()))

    def _append_during_send(self) -> None:
        """Append a notice while a concurrent consumer waits for the provider. Few would arrive then by chance."""
        if not self.is_submitting:
            return
        stream = self.notices.stream_to_read_on()
        if stream is not None:
            patiently(partial(self.notices.append, self.app.journal, stream, time.time()))
        self._agenda.enter(0.05 if stream is None else 0.5, 0, self._append_during_send)

    def begin_outage(self, *, is_wide: bool) -> None:
        """Block some streams, with a second notice behind the first of them."""
        streams = self.outages.begin(self._rng, is_wide=is_wide)
        for stream in [streams[0], *streams]:
            patiently(partial(self.notices.append, self.app.journal, stream, time.time()))

    def _alternate_outages(self, is_wide: bool) -> None:
        if self.is_submitting:
            self.begin_outage(is_wide=is_wide)
            seconds = self._rng.uniform(*OUTAGE_SECONDS)
            self._agenda.enter(seconds, 0, self.outages.end)
            seconds += self._rng.uniform(0, CALM_SECONDS_MAX)
            self._agenda.enter(seconds, 0, self._alternate_outages, (not is_wide,))

    def _sample_cursor(self) -> None:
        patiently(lambda: self.outages.sample(self.app.journal, list(self.app.journal.read(purchases.ORDERS))))
        self._agenda.enter(POLL_SECONDS / 2, 0, self._sample_cursor)

    def _order(self) -> None:
        self._submit("order", ["reserve", "charge", "mail"], delay=self._rng.choice([0, 0, 1.5]))

    def _bill(self) -> None:
        self._submit("bill", ["verdict"])

    def _refund(self) -> None:
        self._submit("refund", ["restock", "goods", "postage"])

    def _chat(self) -> None:
        job = self._submit("chat", [])
        for number in range(service.MESSAGES):
            text = job.texts[f"{job.id}/{number}"] = f"message {number}"
            deliver = partial(self._handle(job).deliver, "message", text, id=text)
            self._agenda.enter(number * 0.3, 0, self._request, (job, deliver))

    def _expense(self) -> None:
        job = self._submit("expense", ["charge"])

        self._agenda.enter(service.APPROVAL_TIMEOUT + self._rng.uniform(-0.3, 0.5), 0, self._approve, (job,))

    def _approve(self, job: Expectation) -> None:
        """Deliver a message close to the deadline. It must count if it is stored before then, and only then."""
        with contextlib.suppress(JobNotFoundError):  # It has expired.
            info, restored = patiently(self._handle(job).info), patiently(self.app.journal.restored)
            earliest, latest = job.not_before + service.APPROVAL_TIMEOUT, math.inf
            if info.wait == "approval" and info.due_at and (restored is None or restored.confirmed_at):
                earliest = latest = info.due_at / 1e9
            is_late = time.time() > latest
            is_stored = self._request(job, partial(self._handle(job).deliver, "approval", "approved"))
            if is_late or not is_stored:
                job.texts[f"{job.id}/charge"] = "expired"
            elif time.time() < earliest:
                job.texts[f"{job.id}/charge"] = "approved"

    def _bookings(self) -> None:
        for _ in range(4):
            self._submit("booking", ["charge"])

    def _shipment(self) -> None:
        parcels = [f"{number}/{action}" for number in range(service.PARCELS) for action in ("pack", "ship")]
        self._submit("shipment", [*parcels, "charge"])

    def _subscription(self) -> None:
        self._cancel_soon(self._submit("subscription", []))

    def _trip(self) -> None:
        self._cancel_soon(self._submit("trip", []))

    def _cancel_soon(self, job: Expectation) -> None:
        job.endings = ("cancelled",)

        def cancel() -> None:
            with contextlib.suppress(JobNotFoundError):  # An earlier try succeeded, and the job has expired.
                self._handle(job).cancel("no longer wanted", children=True)
            job.cancelled_at = time.time()

        self._agenda.enter(self._rng.uniform(0, 1.5), 0, self._request, (job, cancel))

    def _trial(self) -> None:
        self._submit("trial", ["charge"]).endings = ("failed",)

    def _signup(self) -> None:
        self._submit("signup", ["deposit", "fee"])

    def _webhooks(self) -> None:
        for _ in range(5):
            self._submit("webhook", ["render", "hook"])

    def _invoices(self) -> None:
        for _ in range(2):
            self._submit("invoice", ["stamp", "issue"])

    def _posters(self) -> None:
        """Submit more jobs in one commit than their limit has slots."""
        names = [f"poster-{next(self._numbers)}" for _ in range(2 * service.CONCURRENCY["proof"])]
        submit = partial(self._service.handlers["poster"].submit_all, [(name, name) for name in names])
        for name in names:
            self.jobs[name] = Expectation("poster", name, dict.fromkeys([f"{name}/proof", f"{name}/print"]))
            self._requests.append((self.jobs[name], submit))
        patiently(submit)

    def _edits(self) -> None:
        page = f"edit-{next(self._numbers)}"
        for version in range(2):
            self._submit("edit", [], name=f"{page}.{version}").endings = ("completed", "cancelled")
        self._submit("edit", ["charge"], name=f"{page}.last")

    def start_slow_handover(self) -> None:
        """Submit a job that is to run through a failover, and give it some time to start. Hold `lock`."""
        self._handover("slow_handover")
        deadline = time.monotonic() + 5
        while time.monotonic() < deadline:
            if patiently(lambda: any(info.handler == "slow_handover" for info in self.app.jobs(status="running"))):
                return
            time.sleep(0.1)

    def _handover(self, handler: str = "handover") -> None:
        """Expect a child and a message that only their sender can restore after a failover."""
        name = f"{handler}-{next(self._numbers)}"
        inbox = self._submit("inbox", [], name=f"{name}.inbox")
        inbox.texts[f"{inbox.id}/charge"] = name
        self._submit(handler, [], name=name)
        self.jobs[f"{name}.errand"] = Expectation("errand", f"{name}.errand", {f"{name}.errand/charge": None})

    def _repetition(self) -> None:
        """Submit an earlier job again. It may have expired by now."""
        if earlier := [job for job in self.jobs.values() if job.handler not in ("tick", "errand", "thanks")]:
            job = self._rng.choice(earlier)
            if job.handler == "purchase":
                patiently(partial(self._place, job.id))
            else:
                patiently(partial(self._service.handlers[job.handler].submit, job.id, id=job.id))

    def _expect_ticks(self) -> None:
        while self.is_submitting and self._next_tick <= time.time():
            at = datetime.fromtimestamp(self._next_tick, UTC)
            name = service.tick_id(at)
            self.jobs[name] = Expectation("tick", name, {f"{name}/charge": None}, self._next_tick)
            self._next_tick += 1

    def _poll(self) -> None:
        self._expect_ticks()
        for job in self.unfinished():
            patiently(partial(self._update, job))
        for info in patiently(lambda: list(self.app.jobs(status="parked"))):
            patiently(partial(self._attend_to, info))
        patiently(self._resolve_debits)
        self._agenda.enter(POLL_SECONDS, 0, self._poll)

    def _update(self, job: Expectation) -> None:
        handle = self._reaction_handle(job) if job.handler in purchases.REACTIONS else self._handle(job)
        if handle is None:
            return
        try:
            info = handle.info()
        except JobNotFoundError as error:
            if error.reason == "expired":
                job.status = "expired"
            return
        if info.status in ("completed", "failed", "cancelled"):
            job.status, job.receipts = info.status, info.result or {}

    def event_violations(self, *, is_final: bool = False) -> list[str]:
        """Check the events, the read model and the notices. Hold `lock`."""
        check = partial(purchases.violations, self.app.journal, self._site.directory, is_final=is_final)
        check_notices = partial(self.notices.violations, self.app.journal, is_final=is_final)
        return self._found_before_rebuilds + patiently(lambda: [*check(), *check_notices()])

    def wait_for_read_model(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):  # The final check reports the missing events.
            patiently(partial(self._service.read_model.wait, timeout=seconds))

    def events(self) -> list[Committed]:
        """Return all events but the notices."""
        return patiently(partial(notices.other_events, self.app.journal))

    def ledger_cursor(self) -> int:
        return patiently(partial(self.app.journal.cursor, ledger.CURSOR))

    def ledger_records(self, events: list[Committed]) -> dict[str, EffectRecord | None]:
        """Return the journal's record of each debit of the ledger."""
        keys = [key for event in events for key, action in ledger.effects_of(event).items() if action == DEBIT]
        return {key: patiently(partial(self.app.journal.record, key)) for key in keys}

    # The operator

    def _rebuild(self) -> None:
        self._found_before_rebuilds = list(dict.fromkeys(self.event_violations()))
        patiently(self._service.read_model.rebuild)
        self.rebuilds += 1

    def _resend(self) -> None:
        patiently(partial(self.notices.resend, self.app.journal))
        delay = self._rng.uniform(0, RESEND_SECONDS_MAX) if self.is_submitting else POLL_SECONDS
        self._agenda.enter(delay, 0, self._resend)

    def _pause(self) -> None:
        if self.pauses and self.pauses[-1].ended_at == math.inf:
            return
        kind, name = self._rng.choice(service.PAUSABLE)
        patiently(partial(self._admin.pause, kind, name, actor="operator", reason="an incident"))
        self.pauses.append(pause := Fault(name, None, time.time()))

        def resume() -> None:
            pause.ended_at = time.time()
            self._resume(kind, name)

        self._agenda.enter(self._rng.uniform(0, 2), 0, resume)

    def _resume(self, kind: Literal["handler", "effect"], name: str) -> None:
        patiently(partial(self._admin.resume, kind, name, actor="operator", reason="it is over"))

    def _resolve_debits(self) -> None:
        """Accept each charge that a lookup has found behind a refusal."""
        for record in list(self.app.journal.effects(phase="uncertain")):
            key = self._charged_and_declined(record.key)
            if key is None:
                continue
            with contextlib.suppress(EffectConflictError):
                self._admin.resolve(
                    record.key, "as-found", actor="operator", reason=REFUSAL, expected_position=record.position
                )
                self.interventions.append((key, REFUSAL))

    def _charged_and_declined(self, stored_key: object) -> str | None:
        """Return the provider's key of an effect, if it is a debit or notice that was both carried out and declined."""
        names = [stored_key]
        if isinstance(stored_key, tuple | list) and DEBIT in stored_key:  # One of its parts is the job's ID.
            names = [f"{part}/{DEBIT}" for part in stored_key]
        elif isinstance(stored_key, tuple | list) and notices.NOTIFY in stored_key:  # A resend has lost its reply.
            names = list(stored_key)
        entries = [entry for entry in self._provider.entries if entry.request.key in names]
        was_charged = any(entry.receipt for entry in entries)
        was_declined = any(entry.outcome == "declined" for entry in entries)
        return entries[0].request.key if was_charged and was_declined else None

    def _attend_to(self, info: JobInfo) -> None:
        """Resolve an effect from the provider's record, but only if no process can still report its outcome."""
        if info.reason == "uncertain" and self._charged_and_declined(info.key):
            return  # See `_resolve_debits`.
        if info.reason != "uncertain" or not isinstance(info.key, tuple) or "mail" not in info.key:
            self.parked_without_cause[info.id] = info
            return
        record, key = self.app.journal.record(info.key), f"{info.id}/mail"
        if record is None or record.phase != "uncertain":
            return
        started_at = max(event.at for event in self.app.journal.history(info.key) if event.phase == "intent") / 1e9
        cause = self._why_unknown(record, started_at)
        if cause is None or time.time() < started_at + service.RUN_TIMEOUT + service.GRACE:
            return
        receipts = [entry.receipt for entry in self._provider.entries if entry.request.key == key and entry.receipt]
        outcome = Accepted({key: receipts[0]}) if receipts else NotPerformed("not in the provider's record")
        with contextlib.suppress(EffectConflictError, EffectInFlightError):
            self._admin.resolve(info.key, outcome, actor="operator", reason=cause, expected_position=record.position)
            self.interventions.append((key, cause))

    def _why_unknown(self, record: EffectRecord, started_at: float) -> str | None:
        """Return why the worker of an uncertain attempt will never report its outcome, if it has a reason."""
        if self._was_unanswered(self._pid_of(record.owner), started_at):
            return "the provider did not answer"
        if self._faults.lost_history(started_at, record.last_at / 1e9):
            return "a failover lost the outcome"
        pid = self._pid_of(record.owner)
        end = self._faults.exit_of(pid)
        if end is None or end.ended_at == math.inf:
            return None
        others = [fault for fault in self._faults.between(started_at, end.ended_at, pid) if fault is not end]
        if not self._site.is_remote:  # Any suspended worker may hold the writer lock.
            others = [fault for fault in self._faults if fault.kind == "SIGSTOP"]
        if seconds_without(others, started_at, end.started_at) > REPORT_SECONDS:
            return None
        if end.kind == "SIGKILL":
            return "the worker was killed"
        return "the worker was stopped during an outage" if others and self._site.is_remote else None

    def cause_of(self, intent: LogEntry, verdict: LogEntry) -> Fault | None:
        """Return the fault that made an attempt uncertain, even if its worker reported the outcome afterwards."""
        if self._charged_and_declined(verdict.fields["key"]):
            return Fault(REFUSAL, None, intent.at / 1e9, verdict.at / 1e9)
        pid, start, end = self._pid_of(intent.fields["owner"]), intent.at / 1e9, verdict.at / 1e9
        if self._was_unanswered(pid, start):
            return Fault("no answer from the provider", pid, start, end)
        for absence in self.absences(pid, start, end):
            if absence.kind != "silence":
                return absence
            for fault in self._faults.between(absence.started_at - service.SILENCE, min(absence.ended_at, end), pid):
                if fault.kind != "SIGTERM":
                    return fault
        return None

    def absences(self, pid: int, start: float, end: float) -> list[Fault]:
        """Return the reasons for which others may take a worker for dead within a period, earliest first.

        These are its kill, a gap in its heartbeats, and a fault of the server, which can lose heartbeats.
        """
        found = Faults(fault for fault in self._faults if fault.kind == "SIGKILL" or fault.pid is None)
        heartbeats = read_lines(self._site.directory / f"heartbeats-{pid}.jsonl")
        for (sent_at, _), (_, answered_at) in itertools.pairwise([*heartbeats, (math.inf, math.inf)]):
            if sent_at + service.SILENCE < answered_at:
                found.append(Fault("silence", pid, sent_at + service.SILENCE, answered_at))
        # Another worker needs some time to act on what it has seen.
        return sorted(found.between(start - service.SILENCE, end, pid), key=lambda fault: fault.started_at)

    def _was_unanswered(self, pid: int, started_at: float) -> bool:
        lost = [entry.request for entry in self._provider.entries if entry.outcome in ("reply lost", "request lost")]
        return any(request.pid == pid and abs(request.started_at - started_at) < 1e-5 for request in lost)

    def _pid_of(self, owner: str) -> int:
        return int(dict(read_lines(self._site.directory / "owners.jsonl"))[owner])

    def repeat_requests(self, safe: set[str]) -> None:
        """After a failover, repeat all that was asked for the jobs whose IDs are not in `safe`. Hold `lock`."""
        self._expect_ticks()
        for kind, name in service.PAUSABLE:
            self._resume(kind, name)
        for job in self.jobs.values():
            if job.id not in safe:
                job.status, job.is_rewound = None, True
        for job, request in self._requests:
            if job.id not in safe:
                with contextlib.suppress(JobNotFoundError):  # It has expired.
                    patiently(request)

    def confirm_restore(self) -> None:
        patiently(
            partial(
                self._admin.confirm_restored,
                actor="operator",
                reason="all was submitted again",
                without_logs=True,
                look_up_for=0,
            )
        )
        assert (restored := patiently(self.app.journal.restored))
        assert restored.confirmed_at
        patiently(self._service.read_model.rebuild)  # It may have events that were lost.

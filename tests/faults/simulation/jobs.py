"""The workload for `App`, and the invariants of jobs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from operator import methodcaller
from typing import Any, Final

import msgspec

import journal
from journal._codec.keys import decode_key
from journal._format.records import FAILED, UNCERTAIN, CallRecord, JobRecord, MessageRecord, OperationRecord
from journal._store import Row
from tests.faults.simulation.application import EFFECTS, WAITS, AppProcess, Progress, effect_key
from tests.faults.simulation.audit import SETTLED, current_entry, is_open
from tests.faults.simulation.flow import Flow
from tests.faults.simulation.processes import Process, current_call
from tests.faults.simulation.providers import Provider
from tests.faults.simulation.scheduler import STEPS_PER_MONOTONIC_SECOND, pause
from tests.faults.simulation.simulation import EFFECT_ERRORS, Events, Simulation
from tests.faults.simulation.waits import Waits, children_of, is_unread
from tests.support.stubs import Boom

FINISHED: Final = ("completed", "cancelled")
ROUNDS_MAX: Final = 100
"""Without faults, this many recoveries and operator's decisions finish every job."""


class JobSimulation(Simulation):
    """Submits, cancels and retries jobs and delivers their events, while workers start, stop and die."""

    name = "jobs"
    process_type = AppProcess
    event_probabilities = (0.02, 0.05, 0.1)
    has_timers = True
    wait_timeout = 2

    def set_up(self) -> Events:
        choose, names = self.random.choice, [*EFFECTS, "sleep", "approval", "step"]
        orders = self.orders = [str(number) for number in range(self.setting("orders", 1, 2, 5))]
        self.plans = {order: self.random.sample(names, self.setting("calls", 2, 4, 7)) for order in orders}
        self.queues = {order: choose("aab") for order in orders}
        for order in orders if self.setting("messages", True, False, False, False) else ():
            self._add_to_plan(order, "messages")
        for order in orders[:2] if self.setting("children", True, False, False, False) else ():
            self._add_to_plan(order, "children")
            for child in children_of(order):
                self.plans[child], self.queues[child] = self.random.sample(names, choose((0, 1, 2))), child
        self.flow, self.waits = Flow(self), Waits(self)
        self.is_ordered = self.chance(0.3) or self.flow.debounce is not None
        self.is_deploying = self.setting("deploys", False, True)
        self.reorders = self.is_deploying and self.setting("reorders", False, True)
        self.async_probability = choose((0, 0.4, 1))
        self.awaited_alone = choose((WAITS, WAITS, ()))
        """The calls that an async handler does not gather with their neighbours."""
        self.retry = journal.Retry(attempts=choose((2, 10)), initial=10, maximum=50)
        self.on_uncertain: dict[str, Any] = {name: choose(("park", "raise", "continue")) for name in EFFECTS}
        self.approval_timeout = self.setting("approval-timeout", None, 0, 50)
        self.wake_times: dict[str, int] = {}
        self.fault_probabilities["run-interrupted"] = 0  # A task of `gather` would pass it to the event loop.
        self._acted_on: dict[tuple[str, str], Any] = {}
        self._runs: Counter[Any] = Counter()
        for name in EFFECTS:
            example = Provider(self, name)
            example.lookup = choose((example.lookup, example.lookup, ""))
            for order in self.plans:
                old, new = (effect_key(name, order, is_new=is_new) for is_new in (False, True))
                self.providers[old] = self.providers[new] = example.copy_for(old)
        for order in orders if self.chance(0.7) else ():
            self._submit(order)
        return {
            self.deliver: (2, 8),
            self.waits.deliver: (2, 8)
            if any({"messages", "children"} & {*self.plans[each]} for each in orders)
            else (0,),
            self.cancel: (0, 1, 4),
            self.waits.cancel_family: (0, 1, 2) if len(self.plans) > len(orders) else (0,),
            self.flow.pause_or_resume: (4, 12) if self.flow.has_pauses else (0,),
            self._retry: (0, 4),
            self.restore: (0, 0, 0, 1),
        }

    def _add_to_plan(self, order: str, name: str) -> None:
        self.plans[order].insert(self.random.randint(0, len(self.plans[order])), name)

    def provider(self, name: str, order: str) -> Provider:
        """Return the provider of a job's effect. It is the same for both versions of the app."""
        return self.providers[effect_key(name, order, is_new=False)]

    def restore(self) -> None:
        super().restore()
        self._acted_on.clear()
        self._runs.clear()

    def start_random_call(self) -> None:
        self.random.choices((self._submit, self._recover, self._work, self._call_directly), (2, 3, 2, 1))[0]()

    def start_in_app(self, name: str, function: Callable[[Any], Any], *checks: Any) -> None:
        self.start(name, lambda _: function(_process()), *checks, is_sync=True)

    def any_order(self) -> str:
        return self.random.choice(list(self.plans))

    def _submit(self, order: str = "") -> None:
        order = order or self.random.choice(self.orders)
        delay = self.flow.delay(order)
        self.start_in_app(f"submit {order}", lambda process: process.handler.submit(order, id=order, delay=delay))

    def _recover(self) -> None:
        def check(recovered: journal.values.Recovered) -> None:
            for row in self.audit.rows(OperationRecord):
                is_valid = row.position > recovered.cursor or self.is_finished(row.record.op_id)
                self.check(is_valid, "cursor is past an unfinished job", recovered)

        self.start_in_app("recover", lambda process: process.app.recover(), check)

    def _work(self, process: Process | None = None) -> None:
        def work(_: object) -> None:
            process = _process()
            with process.app.worker(shutdown_timeout=self.random.choice((0, 30))):
                while not process.is_closing and (not self.has_faults or self.chance(0.9)):
                    pause(20)

        self.start("worker", work, is_sync=True, process=process)

    def _call_directly(self) -> None:
        def call(process: AppProcess) -> None:
            if not process.is_async:
                process.functions["shared"]("0", None)

        errors = (
            *EFFECT_ERRORS,
            journal.EffectUncertainError,
            journal.errors.LimitExceededError,
            Boom,
            journal.NotPerformed,
        )
        self.start_in_app("direct call", call, lambda _: None, errors)

    def change(self, order: str, change: Any, check: Callable[[bool], None] = lambda _: None) -> None:
        errors = () if order in self.submitted() else (journal.errors.JobNotFoundError,)
        name = f"{str(change).removeprefix('operator.methodcaller')} for job {order}"
        self.start_in_app(name, lambda process: change(process.handler.job(order)), check, errors)

    def deliver(self, order: str = "") -> None:
        order, value = order or self.any_order(), self.random.choice(("yes", "no"))

        def check(is_delivered: bool) -> None:
            first = self._event(order)
            if not is_delivered and self.was_left_unread(order, "approval"):
                return
            self.check(is_delivered == (first == value) and (first or self.is_finished(order)), "wrong deliver", order)

        self.change(order, methodcaller("deliver", "approval", value), check)

    def cancel(self, order: str = "") -> None:
        order = order or self.any_order()
        self.change(order, methodcaller("cancel"), lambda _: self.check(self.is_finished(order), "cancel was lost"))

    def _retry(self) -> None:
        self.change(self.any_order(), methodcaller("retry", accept_changes=self.chance(0.5)))

    def submitted(self) -> list[str]:
        return [row.record.op_id for row in self.audit.rows(OperationRecord)]

    def job(self, order: str, before: int | None = None) -> Any:
        records = (row.record for row in reversed(self.audit.through(before)))
        return next((job for job in records if type(job) is JobRecord and job.op_id == order), None)

    def is_finished(self, order: str) -> bool:
        return (job := self.job(order)) is not None and job.status in FINISHED

    def order_of(self, record: CallRecord | MessageRecord) -> Any:
        return self.audit.at(int.from_bytes(record.job[:8])).record.op_id

    def was_left_unread(self, order: str, name: str, message_id: str | None = None) -> bool:
        marks = (row.record for row in self.audit.rows(MessageRecord) if is_unread(row.record))
        return any((self.order_of(mark), mark.name, mark.id) == (order, name, message_id) for mark in marks)

    def _event(self, order: str) -> Any:
        events = (row.record for row in self.audit.rows(MessageRecord) if row.record.name == "approval")
        values = (event.value for event in events if self.order_of(event) == order)
        return next((msgspec.json.decode(value) if value else "expired" for value in values), None)

    def check_commit(self, rows: list[Row]) -> None:
        self.flow.check_commit(rows)

    def check_record(self, process: Process, row: Row) -> None:
        record = row.record
        self.waits.check_record(process.owner, row)
        if isinstance(record, JobRecord):
            self.log(f"{process} sets job {record.op_id} to {record.status} ({record.reason}) at {row.position}")
            self._check_job(process, record, self.job(record.op_id))
        elif isinstance(record, MessageRecord) and is_unread(record):
            order = self.order_of(record)
            self.log(f"{process} marks the event {record.name!r} of job {order} as unread")
            self.check(self.is_finished(order), "unread event of an unfinished job", order)
        elif isinstance(record, MessageRecord):
            order = self.order_of(record)
            self.log(f"{process} writes the event {record.value!r} of job {order}")
            self.check(record.name != "approval" or self._event(order) is None, "event was replaced", order)
            self.check(not self.is_finished(order), "event for a finished job", order)

    def _check_job(self, process: Process, job: JobRecord, last: JobRecord | None) -> None:
        order = job.op_id
        self.check((self.audit.at(job.previous).record if job.previous else None) is last, "stale job", order)
        if last is not None:
            self.check(last.status not in FINISHED or job.status == last.status, "finished job was changed", order)
            if last.owner not in (0, process.owner, job.owner):
                owner = self.processes[last.owner - 1]
                self.check(owner.closed_reason or owner.silent_until >= 0, "claim of a live worker was taken", order)
        if job.handler != "fulfil":
            return
        self.flow.check_job(job, last)
        if job.status == "running":
            # The clock may have gone back since a worker found the job due.
            is_due = last is None or (
                (last.place == "ready" or last.is_sleeper) and (last.due_at or 0) <= max(last.at, job.at)
            )
            self.check(is_due, "job was not due", order)
            submitted = [other for other in self.submitted() if other in self.plans]
            for other in submitted[: submitted.index(order)] if self.is_ordered else ():
                has_ended = self.is_finished(other) and not self.job(other).owner
                self.check(has_ended or self.queues[other] != self.queues[order], "job ran out of order", order)
        elif job.reason == "diverged" or job.has_stalled:
            # A plain and an async handler make their calls in different orders. So may a branch after a rollback.
            may_differ = self.async_probability and (self.is_deploying or self.async_probability < 1)
            self.check(self.reorders or may_differ, "unchanged handler diverged", order, job.error)
        elif job.status == "completed":
            seen = msgspec.json.decode(job.result or b"")
            self._check_path(job, job.previous, set(seen))
            self._check_seen(order, seen)
            self.check(seen.keys() >= set(self.plans[order]) - {"extra"}, "job completed early", order)

    def check_run(self, process: Process, order: str, progress: Progress) -> None:
        """Check that a job may run an effect, given the progress of its execution."""
        intent = current_entry()
        position = next(row.position for row in self.audit.log if row.record == intent)
        job = self.job(order, position)
        self.check((job.status, job.owner) == ("running", process.owner), "effect started without a claim", order)
        self._runs[budget := (order, intent.key, job.generation)] += 1
        self.check(self._runs[budget] <= self.retry.attempts, "too many attempts", order)
        self._check_seen(order, progress.seen)
        claimed_at = next(row.position for row in self.audit.log if row.record is job)
        earlier = self._effect_calls(order, claimed_at).get(intent.key)
        if earlier is None or earlier.record.is_skipped:
            self._check_path(job, claimed_at, progress.called)

    def refund_attempt(self, order: str) -> None:
        """Do not count the current attempt, which raises `RetryAfter`."""
        self._runs[order, current_entry().key, self.job(order).generation] -= 1

    def _effect_calls(self, order: str, before: int) -> dict[bytes, Row]:
        """Return the last record of each of a job's effect calls, by key."""
        rows = (row for row in self.audit.rows(CallRecord) if row.position < before and row.record.kind == "effect")
        return {row.record.key: row for row in rows if row.record.job and self.order_of(row.record) == order}

    def _check_path(self, job: JobRecord, claimed_at: int, called: set[str]) -> None:
        """Check that an execution has called again each effect that may have happened, ever since its claim."""
        for key, row in self._effect_calls(job.op_id, claimed_at).items():
            call = row.record
            if call.name in called or call.is_skipped or (call.first or row.position) <= job.path_accepted_at:
                continue
            events = self.audit.events[decode_key(key)]
            ends = [claimed_at, *(event.position for event in events if event.position > claimed_at)]
            histories = [self.audit.history(decode_key(key), end) for end in ends]
            may_have_happened = all(is_open(each) or (each and each[-1].phase in SETTLED) for each in histories)
            self.check(not may_have_happened, "job took a second path", job.op_id, call.name)

    def _check_seen(self, order: str, seen: dict[str, Any]) -> None:
        self.check("suspended" not in seen, "job continued after its suspension", order)
        for name, value in seen.items():
            self.check(self._acted_on.setdefault((order, name), value) == value, "replay differs", order, name, value)
            if name == "approval":
                was_late = value == "expired" and not self.waits.count_in_time(order, "approval")
                self.check(value == self._event(order) or was_late, "job saw a wrong event", order)
            elif name == "messages":
                self.waits.check_messages(order, value)
            elif name == "children":
                self.waits.check_children(order, value)
            elif name in EFFECTS and value == (provider := self.provider(name, order)).proof:
                self.check(provider.deliveries, "job saw a success that did not happen", order, name)

    def check_survivors(self) -> None:
        """Check that background workers do all that they can, with the caches and slots that the faults have left."""
        if self.flow.has_schedule or not self.setting("survivors", True, False, False):
            return
        running = [process for process in self.processes if not process.is_closing]
        survivors = [process for process in running if process.can_commit][: self.random.choice((1, 2))]
        for process in running:
            if process not in survivors:
                process.kill()
        for _ in range(ROUNDS_MAX if survivors else 0):
            for process in survivors:
                if not any(call.process is process and call.name.startswith("worker") for call in self.calls):
                    self._work(process)
            self.flow.resume_all()
            head = len(self.audit.log)
            for _ in range(STEPS_PER_MONOTONIC_SECOND // 2):
                self.checked_step()
            if len(self.audit.log) == head:
                if not self._neglected(len(survivors)):
                    return
                self.clock_offset += 1_000
        self.check(not survivors, "workers neglect a job", self._neglected(len(survivors)))

    def _neglected(self, processes: int) -> list[Any]:
        """Return the jobs that wait for a worker or for the time, and not for an operator or another job."""
        blocks = {"message", "job", "restored"}
        if processes > 1:  # A process that could not record the end of an attempt keeps it in flight for the others.
            blocks.add("in-flight")
        jobs = {order: self.job(order) for order in self.submitted()}
        return [job or order for order, job in jobs.items() if job is None or not _is_at_rest(job, blocks)]

    def recover_once(self) -> None:
        """Run all work that is due."""
        self.finish("recover", lambda _: _process().app.recover(), is_sync=True)

    def recover_and_check(self) -> None:
        self.confirm()
        self.flow.wind_down()
        idle_rounds = 0
        for _ in range(ROUNDS_MAX):
            self.drain(self.checked_step)
            head = len(self.audit.log)
            self.clock_offset += 10_000
            if self.is_deploying and idle_rounds:
                self.any_process().kill()  # The next process has the other version.
            self.recover_once()
            for order in self.submitted():
                if job := self.job(order):  # A full limit leaves a new job without a record.
                    self._unblock(job)
            idle_rounds = 0 if self.calls or len(self.audit.log) > head else idle_rounds + 1
            if idle_rounds > self.is_deploying:
                break
        self.check(idle_rounds, "recovery never became idle")
        for order in self.submitted():
            job = self.job(order)
            self.check(self.is_finished(order) and not (job.owner or job.cancels_children), "job is stranded", job)
        self.flow.check_end()
        for key, provider in self.providers.items():
            history = self.audit.history(key)
            if history and history[-1].phase in SETTLED:
                self.audit.check_settled(key)
            elif is_open(history) and history[-1].reason != "permanent":
                calls = [row.record for row in self.audit.rows(CallRecord) if row.record.key == history[-1].key]
                has_given_up = any(call.failed_lookups >= self.retry.attempts for call in calls)
                is_repeatable = provider.deduplicates and not provider.window
                is_cancelled = any(call.job and self.job(self.order_of(call)).status == "cancelled" for call in calls)
                is_left_to_others = is_cancelled and history[-1].phase is FAILED
                self.check(has_given_up or is_repeatable or is_left_to_others, "open intent was not reconciled", key)

    def _unblock(self, job: JobRecord) -> None:
        """Do what an operator would do for a job that cannot continue on its own."""
        if job.reason == "retries-exhausted" or (job.reason == "uncertain" and not job.effect):
            self.change(job.op_id, methodcaller("retry"))
        elif job.reason == "diverged" and self.chance(0.5):
            self.change(job.op_id, methodcaller("retry", accept_changes=True))
        elif job.reason == "diverged":
            self.any_process().kill()
            self._recover()
        elif (job.reason, job.wait, job.due_at) == ("message", "message", None):
            self.waits.deliver_missing_message(job.op_id)
        elif job.reason == "message" and job.due_at is None:
            self.change(job.op_id, methodcaller("deliver", "approval", "yes"))
        elif job.reason == "uncertain":
            key = decode_key(job.effect or b"")
            history = self.audit.history(key)  # It is empty if a restore has lost the attempt.
            if history and (history[-1].phase is UNCERTAIN or history[-1].reason == "proof-rejected"):
                decision = {"expected_position": self.audit.position(key), "reason": "checked"}
                self.finish("resolve", methodcaller("resolve", key, journal.Accepted("found"), **decision))
            elif "cannot be stored" in (job.error or ""):  # A lookup's result was rejected, or a later one was stored.
                self.change(job.op_id, methodcaller("retry"))


def _is_at_rest(job: JobRecord, blocks: set[str]) -> bool:
    if job.owner or job.cancels_children or job.due_at is not None or job.place == "ready":
        return False
    return job.status in (*FINISHED, "parked") or job.place == "behind" or job.reason in blocks


def _process() -> Any:
    return current_call.get().process

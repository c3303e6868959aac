"""The parts of the workload `jobs` where a job takes queued messages or waits for children, and their invariants."""

from __future__ import annotations

import contextlib
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Final

import msgspec

import journal
from journal._format.records import FINISHED, CallRecord, JobRecord, MessageRecord, OperationRecord
from journal._store import Row

if TYPE_CHECKING:
    from tests.faults.simulation.application import AppProcess
    from tests.faults.simulation.jobs import JobSimulation

MESSAGE_IDS: Final = ("m1", "m2", "m3")
"""Each message's value is its ID."""
MESSAGES_TAKEN: Final = 2


def children_of(order: str) -> list[str]:
    """Return the IDs of the jobs that an order's job submits, if its plan has "children"."""
    return [f"{order}a", f"{order}b"]


def is_unread(message: MessageRecord) -> bool:
    """Return whether a record shows that a job has finished without reading an earlier message."""
    return message.value is None and message.error is not None


class Waits:
    """The handler's code for the calls "messages" and "children", the operator's, and the checks."""

    def __init__(self, sim: JobSimulation) -> None:
        self.sim = sim
        self.timeout = sim.random.choice((None, None, 0, 100))
        self.method = sim.random.choice(("result", "wait_any", "wait_all"))

    # The handler

    async def take_messages(self, process: AppProcess) -> list[str | None]:
        """Wait for messages in a loop."""
        options = {"timeout": self.timeout, "default": None}
        return [await process.invoke(process.app, "wait_for", "message", **options) for _ in range(MESSAGES_TAKEN)]

    async def run_children(self, process: AppProcess, order: str) -> dict[str, Any]:
        """Submit children. Return the result of each that the wait reports, or the name of the event that ends it."""
        jobs = await process.invoke(process.handler, "submit_all", [(child, child) for child in children_of(order)])
        if self.method == "wait_all":
            jobs = await process.invoke(process.app, "wait_all", "children", jobs, timeout=self.timeout)
        elif self.method == "wait_any":
            first = await process.invoke(process.app, "wait_any", "children", [*jobs, "nudge"], timeout=self.timeout)
            if not isinstance(first, journal.Job):
                return {first: None} if first else {}
            jobs = [first]
        results = dict.fromkeys(job.id for job in jobs)
        for job in jobs:
            with contextlib.suppress(journal.JobCancelledError):
                results[job.id] = await process.invoke(job, "result")
        return results

    # The operator

    def deliver(self, order: str = "", message: str = "") -> None:
        """Deliver a message, or the event that a `wait_any` accepts."""
        sim = self.sim
        order, message = order or sim.any_order(), message or sim.random.choice((*MESSAGE_IDS, "nudge"))
        name = "nudge" if message == "nudge" else "message"

        def check(is_delivered: bool) -> None:
            is_stored = message in self._delivered(order, name)
            if not is_delivered and sim.was_left_unread(order, name, message):
                return
            sim.check(is_delivered == is_stored and (is_stored or sim.is_finished(order)), "wrong deliver", order)

        sim.change(order, methodcaller("deliver", name, message, id=message), check)

    def deliver_missing_message(self, order: str) -> None:
        """Unblock a job that waits for a message."""
        delivered = self._delivered(order, "message")
        self.sim.check(len(delivered) == self._count_taken(order), "message did not wake its job", order)
        self.deliver(order, next((message for message in MESSAGE_IDS if message not in delivered), "m1"))

    def cancel_family(self) -> None:
        """Cancel a job with its children."""
        sim, order = self.sim, self.sim.any_order()

        def check(_: bool) -> None:
            sim.check(sim.is_finished(order) and not self._unfinished_children(order), "cancel was lost", order)

        sim.change(order, methodcaller("cancel", children=True), check)

    # Invariants

    def _delivered(self, order: str, name: str) -> dict[str, int]:
        """Return the position of each ID's value, in log order."""
        rows = (row for row in self.sim.audit.rows(MessageRecord) if row.record.name == name and row.record.id)
        return {
            row.record.id: row.position for row in rows if self.sim.order_of(row.record) == order and row.record.value
        }

    def count_in_time(self, order: str, name: str, *pending: CallRecord) -> int:
        """Count the values that came before the deadline of a job's last wait for them, which may be `pending`."""
        sim = self.sim
        calls = (row.record for row in sim.audit.rows(CallRecord) if row.record.name == name)
        deadline = [call.due_at for call in (*calls, *pending) if sim.order_of(call) == order][-1]
        values = (row.record for row in sim.audit.rows(MessageRecord) if row.record.name == name and row.record.value)
        return sum(sim.order_of(value) == order and (deadline is None or value.at < deadline) for value in values)

    def _count_taken(self, order: str) -> int:
        calls = (row.record for row in self.sim.audit.rows(CallRecord) if row.record.name == "message")
        answers = {call.key: call.answer for call in calls if self.sim.order_of(call) == order}
        return sum(map(bool, answers.values()))

    def _unfinished_children(self, order: str) -> list[str]:
        submitted = self.sim.submitted()
        return [child for child in children_of(order) if child in submitted and not self.sim.is_finished(child)]

    def check_record(self, owner: int, row: Row) -> None:
        """Check a record that a process has committed."""
        sim, record = self.sim, row.record
        if type(record) is MessageRecord and record.id and not is_unread(record):
            order = sim.order_of(record)
            sim.check(record.id not in self._delivered(order, record.name), "message was stored twice", order)
        elif type(record) is CallRecord and (record.name, record.answer) == ("message", ()):
            order = sim.order_of(record)
            is_empty = self.count_in_time(order, "message", record) <= self._count_taken(order)
            was_expired = record.previous and sim.audit.at(record.previous).record.answer == ()
            sim.check(is_empty or was_expired, "wait expired despite a message", order)
        elif type(record) is OperationRecord and record.op_id in children_of(record.op_id[0]):
            parent = sim.job(record.op_id[0])
            sim.check((parent.status, parent.owner) == ("running", owner), "child without a claim", record.op_id)
        elif type(record) is JobRecord and not record.cancels_children:
            last = sim.job(record.op_id)
            if last is not None and last.cancels_children:
                sim.check(not self._unfinished_children(record.op_id), "child was not cancelled", record.op_id)

    def check_messages(self, order: str, values: list[str | None]) -> None:
        """Check that a job has taken each message once, in log order."""
        taken = [value for value in values if value is not None]
        self.sim.check(taken == list(self._delivered(order, "message"))[: len(taken)], "wrong messages", order, values)
        self.sim.check(self.timeout is not None or taken == values, "wait without a timeout expired", order)

    def check_children(self, order: str, results: dict[str, Any]) -> None:
        """Check the result of `run_children`."""
        sim, children = self.sim, children_of(order)
        ready_at = self._delivered(order, "nudge")
        changed_at = ready_at.copy()  # A finished job can get further records, and the last one gives its place.
        for row in sim.audit.rows(JobRecord):
            if row.record.op_id in children and row.record.status in FINISHED:
                ready_at.setdefault(row.record.op_id, row.position)
                changed_at[row.record.op_id] = row.position
        sim.check(results.keys() <= ready_at.keys(), "wait ended early", order, results)
        if self.method == "wait_any" and results:
            (first,) = results
            sim.check(ready_at.get(first, 0) <= min(changed_at.values(), default=0), "source was not first", order)
        elif self.method == "result" or self.timeout is None:
            sim.check(list(results) == children, "wait ended early", order, results)
        for child in filter(results.__contains__, children):
            recorded = getattr(sim.job(child), "result", None) or b"null"
            sim.check(results[child] == msgspec.json.decode(recorded), "wrong result", child)

"""Chooses the next jobs of one worker, for all of its handlers at once.

Handlers take turns. Within a handler, the highest priority goes first, and then the kinds of lanes take turns. A lane
is in the order in which its jobs became due.
"""

from __future__ import annotations

import itertools
from collections import deque
from functools import partial
from typing import Any

import msgspec

from journal._core.requests import Read, Steps
from journal._core.stored_jobs import reading
from journal._format import job_index as keys
from journal._format.job_index import LaneKind
from journal._format.records import JobRecord
from journal._store import PAGE_RECORDS, TIME_MAX, Basis, Row, Write
from journal._support.redaction import error_text
from journal.app._engine.limits import limits
from journal.app._engine.model.declarations import AppContext, HandlerSpec
from journal.app._engine.queue import intake
from journal.app._engine.queue.lanes import Lane
from journal.app._engine.queue.view import Queue
from journal.errors import CorruptRecordError


class Choice(msgspec.Struct):
    """A job that was taken from a lane. It is claimed, unless it has a `write` that parks or delays it instead.

    Attributes:
        needs_slot: False if the job is expected to wait in line for a limit, and may do nothing else.
    """

    handler: HandlerSpec
    lane: Lane
    basis: Basis
    job: intake.NewJob
    payload: bytes
    counts: tuple[bytes, ...] = ()
    write: Write | None = None
    needs_slot: bool = True

    def to_write(self, app: AppContext, now: int, **fields: Any) -> Write:
        """Return the write that claims the job and sets `fields`, or else `write`."""
        write = self.write or intake.claim(app, self.handler, self.job, now, **fields)
        write.basis = self.basis
        return write


class Chooser:
    """Takes jobs from the lanes of a `Queue`, and remembers whose turn it is.

    Attributes:
        full_counts: The counts of limits for which the last round has put a job in line.
    """

    def __init__(self, app: AppContext, queue: Queue) -> None:
        self.full_counts: set[bytes] = set()
        self._ctx = app.ctx
        self._queue = queue
        self._turns: dict[tuple[str, int], int] = {}  # the last turn by handler and `LaneKind`, or 0 for any kind
        self._turn_numbers = itertools.count(1)

    def choose(self, slots: int, excluded: set[LaneKind], errors: list[BaseException]) -> Steps[list[Choice]]:
        """Take jobs from the lanes until `slots` of them can be claimed.

        `excluded` has the kinds that may not start. The errors of corrupt jobs are added to `errors`.
        """
        now = self._ctx.now()
        self._queue.open_sleepers(now)
        names = [name for name in self._queue.lanes.handlers() if self._queue.may_start(self._queue.handlers[name])]
        rotation = deque(sorted(names, key=lambda name: self._turns.get((name, 0), 0)))
        turns = self._turns.copy()  # Only a committed claim uses up a turn. See `use_turn`.
        chosen: dict[bytes, Choice] = {}
        checked: set[Lane] = set()
        yielding: deque[str] = deque()  # the handlers whose next jobs let all others go first
        while rotation or yielding:
            is_commit_full = len(chosen) >= PAGE_RECORDS + slots  # Jobs that take no slot need a bound too.
            if not slots or is_commit_full:
                break
            if not rotation:  # No other job needs the remaining slots.
                rotation = yielding.copy()
                yielding.clear()
                now = TIME_MAX  # No lane yields at this time.
            handler = self._queue.handlers[rotation.popleft()]
            try:
                lanes = yield from self._filled_lanes(handler, excluded, chosen, checked, slots)
                if not lanes:
                    continue
                if not (due := [lane for lane in lanes if not lane.is_yielding(now)]):
                    yielding.append(handler.name)
                    continue
                lane = min(due, key=partial(_rank, turns))
                choice = yield from self._prepare(handler, lane, lane.jobs.popleft())
            except CorruptRecordError as error:  # This round must still record how the running jobs have ended.
                errors.append(error)
                continue
            chosen.setdefault(keys.key_of(choice.job.row.record), choice)
            takes_slot = choice.write is None and choice.needs_slot
            if not takes_slot:  # The handler keeps its turn.
                rotation.appendleft(handler.name)
                continue
            slots -= 1
            rotation.append(handler.name)
            turns[handler.name, lane.kind] = next(self._turn_numbers)
            if lane.kind in (LaneKind.SUSPECT, LaneKind.ISOLATED):  # A worker runs only one such job at a time.
                excluded.add(lane.kind)
        return list(chosen.values())

    def use_turn(self, handler: str, kind: LaneKind) -> None:
        """Note that a job from one of a handler's lanes was claimed."""
        self._turns[handler, 0] = next(self._turn_numbers)
        self._turns[handler, kind] = next(self._turn_numbers)

    def _filled_lanes(
        self, handler: HandlerSpec, excluded: set[LaneKind], taken: dict[bytes, Choice], checked: set[Lane], slots: int
    ) -> Steps[list[Lane]]:
        """Return a handler's lanes that have a job. `checked` has those that were read in this round."""
        now = self._ctx.now()
        table, blocked = self._queue.lanes, self._queue.blocked
        lanes = [
            lane
            for lane in table.of(handler.name)
            if lane.kind not in excluded and blocked.get((handler.name, lane.kind is LaneKind.COUNTED), 0) <= now
        ]
        for lane in lanes:
            may_be_outdated = lane.is_contended and lane not in checked
            if lane.jobs and may_be_outdated:
                yield from lane.drop_claimed(slots)
                checked.add(lane)
            may_be_overtaken = lane not in checked and lane.is_yielding(now)
            needs_jobs = not lane.jobs or may_be_overtaken
            if lane.has_more and needs_jobs:
                yield from lane.refill(table.share(handler.name, lane), taken)
                checked.add(lane)
        return [lane for lane in lanes if lane.jobs]

    def _prepare(self, handler: HandlerSpec, lane: Lane, row: Row[JobRecord]) -> Steps[Choice]:
        """Call those of the handler's functions that have to succeed before a job is claimed."""
        ctx, record, payload = self._ctx, row.record, row.value
        needs_labels_or_priority = record.is_unprepared and bool(handler.labels or handler.priority)
        if handler.limits or needs_labels_or_priority:
            (payload,) = yield from Read(partial(reading.read_payloads, jobs=[row]), basis=lane.basis)
            row = msgspec.structs.replace(row, value=payload)  # A full limit puts the row back into its lane.
        job = intake.prepare(ctx, handler, row, payload)
        is_in_backlog = record.order is None
        if is_in_backlog:  # A handler with `ordered_by` gets its jobs from the intake instead.
            job.fields["order"] = b""
        choice = Choice(handler=handler, lane=lane, basis=lane.basis, job=job, payload=payload)
        if handler.limits and job.error is None:
            self._find_counts(choice)

        now = ctx.now()
        has_record = bool(row.position)
        has_waited = has_record and record.status == "waiting"  # Another host's clock may be ahead.
        is_delayed = record.is_new and record.not_before > now and not has_waited
        must_join_queue = has_record and is_in_backlog
        forbids_overlap = handler.schedule is not None and not handler.schedule.overlap
        if job.error is not None or is_delayed or must_join_queue:
            choice.write = intake.enqueue(job, now)
        elif forbids_overlap and not record.order:
            choice.write = yield from Read(partial(intake.join_schedule_group, job=job, at=now))
        return choice

    def _find_counts(self, choice: Choice) -> None:
        """Set `counts` and `needs_slot` for a job whose handler has limits.

        If a `by` function fails, set its `error`.
        """
        ctx, handler = self._ctx, choice.handler
        try:
            choice.counts = limits.counts_for(ctx, handler.limits, handler.schema.decode(choice.payload))
        except Exception as error:  # noqa: BLE001 - recorded
            choice.job.error = error_text(error, ctx.redact)
        was_in_line = bool(choice.job.row.record.awaited_limits)
        choice.needs_slot = was_in_line or self.full_counts.isdisjoint(choice.counts)


def _rank(turns: dict[tuple[str, int], int], lane: Lane) -> tuple[int, int, int, int]:
    """Order a handler's lanes by their first jobs: by priority, by whose turn it is, and by when they became due."""
    job = lane.jobs[0].record
    due_at = job.ready_at or job.due_at or job.at
    return (
        -job.priority,
        turns.get((job.handler, lane.kind), 0),
        due_at,
        job.ready_after or job.previous or job.event_position,
    )

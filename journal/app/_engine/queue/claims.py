"""Claims the next jobs of one worker.

A *round* is one commit. It records how the worker's last jobs have ended, claims those that `choosing` has selected,
and moves the cursors of the backlogs. Each of these is a separate write, so a conflict rejects only that part.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

import msgspec

from journal._core.requests import Steps, Together
from journal._core.stored_jobs.states import appended
from journal._format import job_index as keys
from journal._format.job_index import LaneKind
from journal._format.records import JobRecord
from journal._store import Conflict, Decision, Reader, Receipt, Row, Write
from journal.app._engine.changes.cancelling import cancel_if_below_mark
from journal.app._engine.model.declarations import AppContext
from journal.app._engine.queue import direct_claims, intake
from journal.app._engine.queue.choosing import Choice, Chooser
from journal.app._engine.queue.direct_claims import DirectClaim
from journal.app._engine.queue.lanes import Backlog
from journal.app._engine.queue.limited_claims import FullLimits, claim_limited
from journal.app._engine.queue.relay import RelayWrite
from journal.app._engine.queue.view import Queue

Result = Receipt | Conflict | BaseException


class Claim(msgspec.Struct, frozen=True):
    """A job that the worker has to execute. `payload` is its input as JSON, or empty if that was not read.

    `counts` are those of the handler's limits, in which the claim has counted a start.
    """

    row: Row[JobRecord]
    payload: bytes
    has_history: bool
    counts: tuple[bytes, ...] = ()


class Round(msgspec.Struct):
    """The result of `Claimer.claim`.

    Attributes:
        endings: The result of each write that recorded how a job has ended. It is empty if those were left to wait.
        changed: All records that the commit appended.
        errors: The errors that kept some jobs from being claimed, or their endings from being recorded.
        has_progressed: Whether another round may achieve something at once.
    """

    claims: list[Claim] = []
    endings: list[Result] = []
    changed: list[Row[Any]] = []
    errors: list[BaseException] = []
    has_progressed: bool = False


class _RoundPart(msgspec.Struct, frozen=True):
    """One of the writes of a round. `note` takes account of its result, and returns whether that is progress."""

    request: Write | Decision
    note: Callable[[Round, Result], bool]
    reports_error: bool = True  # whether an error belongs in `Round.errors`


class Claimer:
    """Commits the rounds of one worker, and tells its `Queue` their results. Only the dispatcher's thread uses it."""

    def __init__(self, app: AppContext, queue: Queue) -> None:
        self._app = app
        self._queue = queue
        self._chooser = Chooser(app, queue)

    def claim(
        self,
        slots: int,
        endings: Sequence[Write | Decision],
        *,
        is_busy: bool,
        has_suspect: bool,
        may_linger: bool,
        relayed: RelayWrite | None,
    ) -> Steps[Round]:
        """Claim up to `slots` jobs, and commit the `endings` of other jobs with them.

        The endings come first, but a remote store may reorder them. A limit then looks full until the next survey.

        `is_busy` is whether the worker is running any job, so that a cursor can wait for the commit of its result.
        `has_suspect` is whether one of those is a job whose process has died twice.
        With `may_linger`, nothing is committed if there are only the endings.
        `relayed` shares the commit and gets its result. Its new jobs are claimed too, if slots are left for all of
        them.
        """
        self._queue.take_submitted(0)  # If these held up the claims too, a loop that submits would stop all jobs.
        outcome = Round()
        excluded = {LaneKind.SUSPECT} if has_suspect else set()
        if self._queue.is_isolating:
            excluded.add(LaneKind.ISOLATED)
        choices = yield from self._chooser.choose(slots, excluded, outcome.errors)

        if may_linger and not choices and relayed is None:
            return outcome

        now = self._app.ctx.now()
        parts = [_RoundPart(ending, _note_ending) for ending in endings]
        parts += self._claims(choices, now)
        if parts or relayed or not is_busy:
            parts += self._cursors(now)
        if relayed is not None:  # After the cursors, because a direct claim moves them further.
            parts.append(_RoundPart(relayed.decision, partial(_note_relayed, relayed), reports_error=False))
            parts += self._direct_claim(relayed, slots - len(choices), now)
        if parts:
            results = yield from Together([part.request for part in parts])
            self._note_results(outcome, parts, results)
        self._queue.lanes.drop_idle()
        return outcome

    # The writes of a round

    def _claims(self, choices: list[Choice], now: int) -> Iterator[_RoundPart]:
        """Yield a write for each job, except that those with limits share one decision."""
        limited = []
        for choice in choices:
            if choice.counts and choice.write is None:
                limited.append(choice)
            elif choice.job.row.record.parent:
                yield _RoundPart(
                    Decision(partial(self._write_child, choice, now)), partial(self._note_choices, [choice])
                )
            else:
                yield _RoundPart(choice.to_write(self._app, now), partial(self._note_choices, [choice]))
        if limited:
            decision = Decision(partial(claim_limited, self._app, limited), merges=True)
            yield _RoundPart(decision, partial(self._note_choices, limited))

    def _write_child(self, choice: Choice, now: int, reader: Reader, _: object) -> Write:
        """Act like `Choice.to_write`, but cancel the job instead if its tree is being cancelled."""
        cancellation = cancel_if_below_mark(choice.job.row.record, now, reader)
        if cancellation.records:
            return cancellation
        return choice.to_write(self._app, now)

    def _cursors(self, now: int) -> Iterator[_RoundPart]:
        for name, backlog in self._queue.lanes.backlogs():
            if (position := backlog.take_cursor()) is not None:
                write = intake.save_cursor(self._queue.handlers[name], position, now)
                write.basis = backlog.basis
                yield _RoundPart(write, partial(_note_cursor, backlog))

    def _direct_claim(self, relayed: RelayWrite, slots: int, now: int) -> Iterator[_RoundPart]:
        if claim := direct_claims.plan(self._app, self._queue, relayed, slots, now):
            yield _RoundPart(claim.decision(), partial(self._note_direct_claim, claim, relayed))

    # Their results

    def _note_results(self, outcome: Round, parts: list[_RoundPart], results: list[Result]) -> None:
        outcome.changed = [row for result in results if isinstance(result, Receipt) for row in appended(result)]
        self._queue.observe(outcome.changed)
        advanced = [part.note(outcome, result) for part, result in zip(parts, results, strict=True)]
        reported = [result for part, result in zip(parts, results, strict=True) if part.reports_error]
        errors = [result for result in reported if isinstance(result, BaseException)]
        outcome.errors += errors
        outcome.has_progressed = bool(outcome.claims) or (any(advanced) and not errors)

    def _note_choices(self, choices: list[Choice], outcome: Round, result: Result) -> bool:
        """Take account of the write for some jobs. Return false if it found only that their limits are full."""
        if not isinstance(result, Receipt):
            for choice in choices:
                choice.lane.forget()
            self._queue.invalidate()
            return True
        if isinstance(full := result.write.answer, FullLimits):
            self._chooser.full_counts = full.counts
            self._queue.blocked.update(full.blocked)
        written = {keys.key_of(row.record): row for row in appended(result) if isinstance(row.record, JobRecord)}
        for choice in choices:
            row = written.get(keys.key_of(choice.job.row.record))
            if row is None:
                continue
            # A running job with `claim` is that of another execution, which has been asked to clean up.
            is_claimed = row.record.status == "running" and not row.record.claim
            if is_claimed:
                has_history = not choice.job.row.record.is_new
                started = () if choice.job.row.record.is_counted else choice.counts
                outcome.claims.append(Claim(row, choice.payload, has_history, started))
                self._chooser.use_turn(choice.handler.name, choice.lane.kind)
        for choice in reversed(choices):  # Unchanged jobs return to the front of their lanes, in their old order.
            if keys.key_of(choice.job.row.record) not in written:
                choice.lane.jobs.appendleft(choice.job.row)
        return bool(written) or not all(choice.needs_slot for choice in choices)

    def _note_direct_claim(self, claim: DirectClaim, relayed: RelayWrite, outcome: Round, result: Result) -> bool:
        for row in appended(result) if isinstance(result, Receipt) else ():
            job = row.record
            if isinstance(job, JobRecord):
                outcome.claims.append(Claim(row, claim.payload_of(job.stream, job.epoch, job.op_id), has_history=False))
                relayed.claimed_streams.add(job.stream)
                self._queue.lanes.note_cursor(job.handler, job.event_position)
                self._chooser.use_turn(job.handler, LaneKind.NEW)
        return True


def _note_ending(outcome: Round, result: Result) -> bool:
    outcome.endings.append(result)
    return True


def _note_relayed(relayed: RelayWrite, _: Round, result: Result) -> bool:
    relayed.result = result
    return True


def _note_cursor(backlog: Backlog, _: Round, result: Result) -> bool:
    if not isinstance(result, Receipt):
        backlog.forget()
        backlog.has_more = False
    return backlog.has_more  # The pages that were read may have had only cancelled jobs.

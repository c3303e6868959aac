"""One attempt at one event, from the scheduler's choice until the scheduler learns how it has ended."""

from __future__ import annotations

import contextlib
from functools import partial

import msgspec
from msgspec.structs import replace

from journal import _store
from journal._consumers.concurrent.attempts import Attempts
from journal._consumers.concurrent.feed import EventScheduler, Feed
from journal._consumers.concurrent.saver import Saver
from journal._consumers.events import crashes
from journal._consumers.events.effect_calls import ConsumerWork
from journal._consumers.progress.ownership import OwnedCursor
from journal._consumers.repairs import resolutions
from journal._consumers.repairs.known_actions import RETRY_CRASHES_MAX, KnownActions
from journal._core.requests import Context, CursorChangedError, CursorLostError, Read, Steps, is_outage
from journal._effects import ledger
from journal._format.records import ActionRow
from journal.errors import CorruptRecordError
from recovery import Stop
from recovery.halts import HaltedError, Halts
from recovery.scheduling.scheduler import UNORDERED, Turn


class RunningEvent(msgspec.Struct, frozen=True):
    """An event in its turn. If it was skipped, `resend` is the action that asks for this attempt."""

    turn: Turn[ConsumerWork]
    work: ConsumerWork
    resend: ActionRow | None


def note_failure(ctx: Context, halts: Halts, work: ConsumerWork, cause: Stop | BaseException) -> None:
    """Keep a failure on its event, unless it concerns the whole walk. This may be called from a worker."""
    if isinstance(cause, Stop):
        is_own = cause.reason != "timeout"
    elif isinstance(cause, Exception):
        is_own = not isinstance(cause, HaltedError | CursorLostError) and not is_outage(ctx, cause)
    else:
        halts.interrupt(cause)
        return
    if not is_own:
        halts.stop_all(cause)
    elif work.failure is None:
        work.failure = cause


class Turns(msgspec.Struct, frozen=True):
    """Begins and ends the turns. It has no state of its own, and leaves it to its caller to run an event."""

    ctx: Context
    cursor: OwnedCursor
    scheduler: EventScheduler
    actions: KnownActions
    feed: Feed
    attempts: Attempts
    saver: Saver

    def begin(self, turn: Turn[ConsumerWork]) -> Steps[RunningEvent | None]:
        """Return the event to run. If it cannot run now, or no longer has to, end the turn and return `None`."""
        position, resend = turn.position, None
        if position in self.actions.index.passed:
            retries = yield from Read(lambda store: dict(self.actions.read_retries([position], store)), is_long=True)
            resend = retries.get(position)
        if resend is not None and resend.action != "retry":
            yield from self.attempts.hold(turn, resolutions.held_stop(resend))
            self.saver.hurry()
            return None

        work = None
        if self.actions.is_wanted(position, self.cursor.row.cursor):
            work = turn.work or (yield from self.feed.read_again(position))
        if work is None:
            self.scheduler.settle(turn, has_answer=False)
            return None
        if turn.group.key is UNORDERED:
            key = yield from self.feed.find_key(work)
            if key is not UNORDERED:  # `ordered_by` no longer raises.
                self.scheduler.move(turn, key)
                return None
        if resend is not None and self.saver.crashes >= RETRY_CRASHES_MAX:
            yield from self._abandon_resend(turn, work, resend)
            return None
        if work.unfinished and not turn.is_alone and (yield from Read(partial(self._is_suspect, work))):
            self.scheduler.run_exclusively(turn)
            return None
        if resend is not None and self.cursor.row.crashes < self.saver.crashes:
            yield from self._restore_crashes(turn)
        work.fence = self.actions.fence
        return RunningEvent(turn, work, resend)

    def end(self, running: RunningEvent) -> Steps[None]:
        """Tell the scheduler how an event has ended. Raise `CursorChangedError` if an action has interrupted it."""
        turn, work = running.turn, running.work
        failure = work.failure
        if isinstance(failure, CursorChangedError):  # The action may concern another event, so this is no failure.
            self.scheduler.repeat(turn)
            raise failure
        if failure is not None:
            yield from self.attempts.fail(turn, work, failure)
            if turn.is_outdated:
                yield from self.attempts.wake([turn.position])
        elif not work.is_settled:  # The walk has halted.
            self.scheduler.repeat(turn)
        elif turn.group.key is UNORDERED and not self.scheduler.is_first(turn.position):
            self.scheduler.mark_unkeyed(turn, self.ctx.monotonic())
        else:
            has_answer = any(outcome not in ("reused", "uncertain") for outcome in work.outcomes)
            self.scheduler.settle(turn, has_answer=has_answer)
            if running.resend is not None and not turn.is_outdated:
                self.saver.add_result(turn.position, _result(running.resend, work, self.ctx.now()))
        if failure is not None or turn.kind == "retry":
            self.saver.hurry()

    def _abandon_resend(self, turn: Turn[ConsumerWork], work: ConsumerWork, resend: ActionRow) -> Steps[None]:
        """Mark a resend as failed. Its next turn then finds that it holds its group."""
        find = partial(resolutions.find_unfinished, name=self.cursor.name, position=turn.position)
        key = yield from Read(partial(find, encoded_keys=work.unfinished), is_long=True)
        self.saver.add_result(turn.position, replace(resend, action="failed", at=self.ctx.now(), key=key))
        self.scheduler.repeat(turn)

    def _restore_crashes(self, turn: Turn[ConsumerWork]) -> Steps[None]:
        """Store the count of deaths again before a resend, because even its `intents` may end the process."""
        try:
            yield from self.cursor.replace_row(replace(self.cursor.row, crashes=self.saver.crashes))
        except CursorChangedError:
            self.scheduler.repeat(turn)
            raise

    def _is_suspect(self, work: ConsumerWork, reader: _store.Reader) -> bool:
        """Return whether an event may end the process. The attempts whose failures were saved were no crashes."""
        saved = self.attempts.read(work.committed.position, reader).failure.count
        with contextlib.suppress(CorruptRecordError):  # The event raises it again, as its own failure.
            states = filter(None, (ledger.read_effect(reader, key) for key in set(work.unfinished)))
            own = (state.record for state in states if state.record.consumer == self.cursor.name)
            return any(crashes.is_suspect(replace(entry, attempts=entry.attempts - saved)) for entry in own)
        return False


def _result(resend: ActionRow, work: ConsumerWork, now: int) -> ActionRow:
    """Return the action that records how a resend has settled."""
    if "failed_permanently" not in work.outcomes:
        return replace(resend, action="ran", at=now, key=None)
    failed = work.effects[len(work.outcomes) - 1]
    return replace(resend, action="failed", at=now, key=failed.encoded_key)

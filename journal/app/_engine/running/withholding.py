"""Repeats in a replay the handler's own cancellations of calls, such as those by `asyncio.timeout`.

`CancelledCalls` notes in a call's record that the handler has cancelled or hidden it. In a replay, `Withholder` reads
that record, and holds the call back until the handler does so again. docs/internals/replay.md has an example.

The cancellation of a whole job is the subject of the module `cancellation`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from journal._core.requests import Block, Steps, Suspended
from journal._core.validation import nanoseconds
from journal._format.records import CallRecord
from journal.app._engine.running.branches import QUIET_SECONDS, CallReplay, OpenCall, Rank, call_id
from journal.app._engine.running.history import CallHistory
from journal.app._engine.running.matching import Matcher
from journal.app._engine.running.ordering import OutcomeOrder
from journal.app._engine.running.recording import JobRecorder
from journal.app._engine.running.uses import Uses


@dataclass(eq=False)
class CancelledCalls:
    """Takes the notes about the calls that the handler cancels or hides in one execution."""

    history: CallHistory
    recorder: JobRecorder
    replay: CallReplay
    matcher: Matcher
    uses: Uses
    order: OutcomeOrder
    monotonic: Callable[[], float]

    def note(self, open_call: OpenCall, **fields: Any) -> None:
        """Make replays withhold a call that the handler has cancelled, if the handler goes on to another call."""
        call, turn = open_call.call, open_call.turn
        if call is None:
            return
        if turn and not turn.is_first and not open_call.is_hidden:  # As in `Withholder.record_of_use`.
            call = turn.record
        # If the call had an outcome, only this replay was slow. That must not overwrite what the job first saw.
        if call_id(call) in self.replay.outcomes:
            return

        fields |= self._cancellation_fields(open_call, call)
        if not open_call.is_protected:
            self.recorder.notes.pop(call_id(call), None)  # The handler never saw a failure that was just pinned.
        elif self.recorder.with_note(call).seen_outcome:
            fields.pop("outcome", None)  # The failure has its place, and later outcomes may be in line behind it.
        # `is_skipped` applies only if the effect has no record yet, and so has not started.
        self.recorder.note(replace(call, is_skipped=call.kind == "effect"), fields)
        if open_call.is_dropped and turn and turn.call.kind == "effect":
            # The effect's own record stops showing that this use was skipped if a later use runs it.
            self.recorder.note(turn.record, fields | {"is_skipped": True})

    def _cancellation_fields(self, open_call: OpenCall, call: CallRecord) -> dict[str, Any]:
        """Return the `CallRecord` fields from which `Withholder` repeats a cancellation that happens now."""
        age = nanoseconds(self.monotonic() - self.replay.started_at)
        fields: dict[str, Any] = {
            "cancelled_after": age or 1,  # 0 would mean that the call was not cancelled.
            "expired_timeouts": tuple(number for number, each in enumerate(open_call.timeouts) if each.has_expired),
        }
        known = self.history.record_of(call) or call
        was_cancelled_before = known.cancelled_after and known.outcome
        if open_call.is_dropped and not was_cancelled_before:
            last_seen, claim = self.order.last_seen, self.recorder.claim.position
            fields["cancellation_order"] = (last_seen, claim, self.uses.add(("cancellation",)))
        if call.kind == "wait":
            fields["answer"] = None  # The handler never saw a value that the wait may just have taken.
        return fields

    def hide(self, open_call: OpenCall) -> None:
        """Note that a call's outcome will not reach the handler. The next equal call of an effect is the same call."""
        open_call.mark_hidden()
        open_call.wake()
        call = open_call.call
        if call is None or call.kind not in ("effect", "step"):  # `Execution.reach` calls this again at its start.
            return
        is_running = open_call in self.replay.open_calls
        if is_running:
            self.note(open_call)

        is_plain_step = call.kind == "step" and not call.is_command
        has_ended_without_acting = not is_running and not open_call.is_protected
        if is_plain_step or has_ended_without_acting:  # It is safe to run again as a new call.
            return
        is_latest_use = open_call.use == self.uses[call_id(call)]
        if is_latest_use:
            self.matcher.repeat(call)
        known = self.history.record_of(call) or call
        if open_call.use > known.hidden_uses:
            self.recorder.note(replace(call, is_skipped=True), {"hidden_uses": open_call.use})


@dataclass(eq=False)
class Withholder:
    """Holds back the calls that an earlier execution has cancelled or hidden.

    `check` raises `Suspended` if the execution is ending.
    """

    history: CallHistory
    recorder: JobRecorder
    replay: CallReplay
    monotonic: Callable[[], float]
    check: Callable[[], None]

    def record_of_use(self, open_call: OpenCall, call: CallRecord, first_use: CallRecord | None) -> CallRecord | None:
        """Return the record that shows how this use of a call ended before. `first_use` is from `CallReplay.reach`."""
        known = self.history.record_of(call)
        was_hidden = known is not None and 0 < open_call.use <= known.hidden_uses
        if was_hidden:
            return known
        if turn := open_call.turn:
            turn_record = self.history.record_of(turn.record)
            was_dropped = turn_record is not None and turn_record.is_skipped
            if was_dropped or not turn.is_first:
                return turn_record
        return first_use

    def withhold(self, open_call: OpenCall, recorded: CallRecord) -> Steps[None]:
        """Hold a call back until the handler cancels or hides it again, as the record of this use shows that it did.

        A replay is fast, so the call could otherwise win a race that it has lost. Raise `Suspended` if it is dropped.
        """
        # Only a record that was written after the call's answer has an `answer_position`.
        has_returned_answer = recorded.answer_position and not recorded.cancellation_order
        if has_returned_answer and recorded.kind in ("publish", "deliver", "cancel", "retry"):
            open_call.protect()  # The cancellation waits for the answer again.
        was_protected = open_call.is_protected

        call = recorded
        is_dropped_use = recorded.kind == "turn" and recorded.is_skipped
        if open_call.turn and is_dropped_use:
            call = self.history.record_of(open_call.turn.call) or recorded
            open_call.unprotect()  # Only another use can have acted.
        rank = self._cancellation_rank(open_call, recorded)  # The temporary protection below must not affect it.

        # The cancellation had to wait for an attempt, which then proved not to have happened. It waits again, so that
        # the other tasks get their outcomes in the same order.
        was_attempted = call.kind == "effect" and call.runs > 0
        was_refused = was_attempted and open_call.is_async and not open_call.is_protected
        if was_refused:
            open_call.protect()

        if recorded.expired_timeouts and open_call.is_async:  # A thread must leave them to the event loop.
            yield from self._expire_timeouts(open_call, recorded, rank)
        is_cancelled_or_hidden = yield from self._wait_until_cancelled_or_hidden(open_call, recorded)
        if not is_cancelled_or_hidden:
            if was_protected:
                open_call.protect()
            yield from self._forget_cancellation(open_call, recorded, call)
            return

        if was_refused:
            yield from self._repeat_refusal(open_call, recorded, rank)
        if open_call.is_dropped:
            raise Suspended  # The caller gets its cancellation instead.

    def _expire_timeouts(self, open_call: OpenCall, recorded: CallRecord, rank: Rank) -> Steps[None]:
        """Let the timeouts that had expired do so in the recorded order, however little time has passed."""
        yield from self.replay.take_turn(open_call, rank)
        for number, timeout in enumerate(open_call.timeouts):
            if number in recorded.expired_timeouts:
                timeout.expire()
        self.replay.give_way(open_call)

    def _wait_until_cancelled_or_hidden(self, open_call: OpenCall, recorded: CallRecord) -> Steps[bool]:
        """Return `True` once the call is cancelled or hidden, or `False` if that takes too long in this replay."""
        deadline = open_call.started_at + recorded.cancelled_after / 1e9 + QUIET_SECONDS
        while not (open_call.is_cancelled or open_call.is_hidden):
            self.check()
            seconds = deadline - self.monotonic()
            if seconds <= 0:
                return False
            yield Block(open_call, seconds)
        return True

    def _forget_cancellation(self, open_call: OpenCall, recorded: CallRecord, call: CallRecord) -> Steps[None]:
        """Record that the handler no longer cancels a use of `call`, so that later replays do not withhold it."""
        if call is recorded:
            yield from self.recorder.record(call, cancelled_after=0, cancellation_order=())
            return
        yield from self.recorder.record(recorded, cancelled_after=0, cancellation_order=(), is_skipped=False)
        if open_call.use == 1:  # The cancellation of the first use is also in the effect's own record.
            yield from self.recorder.record(call, cancelled_after=0, cancellation_order=())

    def _repeat_refusal(self, open_call: OpenCall, recorded: CallRecord, rank: Rank) -> Steps[None]:
        """End a call's protection at the point in the order at which its attempt proved not to have happened."""
        yield from self.replay.take_turn(open_call, rank)
        open_call.unprotect()
        open_call.call = None  # This keeps `CancelledCalls.note` from replacing the recorded end of the call.
        if recorded.cancellation_order:  # A use without a recorded place keeps its turn, and gets in line again.
            open_call.turn = None

    def _cancellation_rank(self, open_call: OpenCall, recorded: CallRecord) -> Rank:
        """Return the place of a recorded cancellation in the order of a replay."""
        if recorded.cancellation_order and not open_call.is_protected:
            last_seen, claim, number = recorded.cancellation_order
            return (last_seen, math.inf, claim, number)
        # If the call's end was not recorded, the other branches may have got their outcomes before it.
        rank = self.replay.outcomes.get(call_id(recorded), (recorded.outcome or math.inf, math.inf))
        if open_call.turn and recorded.outcome and not open_call.is_protected:
            return min(rank, (recorded.outcome, math.inf))  # The outcome may be that of a later use.
        return rank

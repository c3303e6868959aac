"""Gives the handler the outcomes of its calls in the order of the log, so that a replay can repeat that order.

`CallReplay` has the line in which the calls wait. This module finds the rank of each call, and stores a `turn` if one
use of a repeated call needs a position of its own.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterable
from functools import partial

from journal._codec.keys import encode_key
from journal._core.requests import Steps, Suspended
from journal._format import answers
from journal._format.records import CallRecord
from journal._store import digest
from journal.app._engine.model.declarations import AppContext
from journal.app._engine.running.branches import NEW_OUTCOME, UNRECORDED, CallReplay, OpenCall, Turn, call_id
from journal.app._engine.running.history import CallHistory
from journal.app._engine.running.recording import JobRecorder
from journal.app._engine.running.uses import Uses


class OutcomeOrder:
    """The order in which the calls of one execution return. Threads may share it.

    Attributes:
        last_seen: The highest position of an outcome that the handler has got.
    """

    def __init__(
        self, app: AppContext, history: CallHistory, recorder: JobRecorder, replay: CallReplay, uses: Uses
    ) -> None:
        self.last_seen = 0
        self._ctx = app.ctx
        self._history = history
        self._recorder = recorder
        self._replay = replay
        self._uses = uses
        self._lock = app.new_lock()

    def note_seen(self, position: int) -> int:
        """Note that the handler gets the outcome at a position, and return `last_seen`."""
        with self._lock:
            self.last_seen = max(self.last_seen, position)
            return self.last_seen

    # Before a call runs or is replayed

    def assign_turn(self, open_call: OpenCall, calls: Iterable[CallRecord]) -> None:
        """Count a use of the calls that tasks can repeat. A batch takes the turn of its most repeated call."""
        if not open_call.is_async:
            return
        repeatable = [call for call in calls if call.has_turns]
        if not repeatable:
            return
        uses = [(self._uses.add(("turn", call_id(call))), call) for call in repeatable]
        number, call = max(uses, key=lambda use: use[0])
        key = encode_key((call.kind, digest(call.key).hex(), number))
        record = CallRecord(call.job, "turn", key, call.name, age=call.age, is_main=call.is_main)
        open_call.turn = Turn(call, record, is_first=number == 0)
        if call_id(call) not in self._replay.outcomes:  # The turn may be that of a failure which is now retried.
            self._replay.outcomes.pop(("turn", key), None)

    def take_turn(self, open_call: OpenCall, call: CallRecord) -> Steps[None]:
        """Wait for the calls in progress whose outcomes were recorded before that of `call`.

        A failure may cancel other branches, so it also waits for the effects that they had started when it was seen.
        """
        rank = self._replay.outcomes.get(self._replay.place_of(open_call, call), UNRECORDED)
        follows = None
        if (row := self._history.calls.get(call_id(call))) and row.record.seen_outcome:
            follows = partial(self._history.started_before, row.position)
        yield from self._replay.take_turn(open_call, rank, follows)
        if rank[0] < math.inf:
            self.note_seen(int(rank[0]))

    # After a new outcome

    def keep_place(self, open_call: OpenCall, call: CallRecord) -> None:
        """Make later outcomes wait for an async call whose result has just been committed, whatever it does next."""
        if open_call.is_async and not self._repeated_turn(open_call):
            self.note_seen(self._history.calls[call_id(call)].position)
            self._replay.keep_place(open_call)

    def queue_outcome(self, open_call: OpenCall, *, may_record: bool) -> Steps[None]:
        """Before an async call returns a new outcome, let the tasks react to the earlier ones.

        Calls have to get in line in the order of the log. One that commits or reads between the commit of its result
        and this method therefore needs `keep_place`. Without `may_record`, no turn is stored.
        """
        if not open_call.has_place:
            turn = self._repeated_turn(open_call)
            call = turn.call if turn else open_call.call
            if call is None or self._replay.place_of(open_call, call) in self._replay.outcomes:
                return
            if turn:
                call = turn.record
                if may_record:
                    yield from self._record_turn(open_call, call)
            if not open_call.is_dropped and (row := self._history.calls.get(call_id(call))):
                self.note_seen(row.position)
            self._replay.give_way(open_call)
        yield from self._replay.take_turn(open_call, NEW_OUTCOME)

    def _repeated_turn(self, open_call: OpenCall) -> Turn | None:
        turn = open_call.turn
        return turn if turn and self._uses["turn", call_id(turn.call)] > 1 else None

    def _record_turn(self, open_call: OpenCall, record: CallRecord) -> Steps[None]:
        """Give a use of a repeated call a position in the log, if the handler gets its outcome among others."""
        may_race = open_call.timeouts or not self._replay.is_alone(open_call)
        if may_race and not open_call.is_dropped:
            self._replay.give_way(open_call)
            yield from self._recorder.record(record, answer=answers.EMPTY)

    # Timeouts

    def delay_timeout(self) -> Steps[None]:
        """Wait until no call is about to return. A timeout then neither cuts a replay short nor falls between calls."""
        turn = OpenCall(is_main=False, is_async=True, can_block=True, started_at=self._ctx.monotonic())
        with contextlib.suppress(Suspended):
            yield from self._replay.take_turn(turn, (math.inf, self._ctx.now()))

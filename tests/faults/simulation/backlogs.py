"""The workload in which consumers on a remote store read waiting events ahead, while an operator removes them."""

from __future__ import annotations

import math
from typing import Any, Final

import pytest

import journal
from journal._base.format.records import OperationRecord, StoredEffectEvent, is_erased
from journal._base.primitives.requests import Steps, Watch
from journal._base.storage import Receipt, StoredRow
from journal._engine.consumers.concurrent import feed, saver
from journal._engine.consumers.concurrent.feed import Backlog, Feed
from journal._engine.consumers.events.effect_calls import ConsumerWork
from journal._engine.consumers.repairs.known_actions import KnownActions
from journal._engine.log.streams import read_epoch
from journal._ops.retention import erasure
from recovery.requests import CursorLostError
from recovery.workers import Workers
from tests.faults.simulation.bugs import Bug
from tests.faults.simulation.consumers import ConsumerSimulation
from tests.faults.simulation.erasures import ErasedEvents
from tests.faults.simulation.processes import Call, Process, current_call
from tests.faults.simulation.simulation import Events
from tests.faults.simulation.tenants import SIGNED
from tests.faults.simulation.waiting import CURSOR, Waiting

USED: Final = "turns of events that were read ahead"
RACE: Final = "{} of events that were read ahead"
RACES: Final = ("parks", "dismissals", "erasures", "resets", "restores")
REJECTIONS: Final = (ValueError, journal.errors.InvalidCompactionError, journal.errors.EffectConflictError)


class RemoteProcess(Process):
    """Its consumers read ahead."""

    def __init__(self, sim: BacklogSimulation) -> None:
        super().__init__(sim)
        self.is_remote = True


class MovedCursor(Waiting):
    """The events through `skipped_through` needn't run, because the operator has moved the cursor past them."""

    skipped_through = 0

    def _has_settled(self, event: StoredRow[OperationRecord]) -> bool:
        return event.position <= self.skipped_through or super()._has_settled(event)


class BacklogSimulation(ConsumerSimulation):
    """A few tenants have long backlogs. The operator acts on the very events that a consumer has in memory."""

    name = "backlogs"
    process_type = RemoteProcess
    rejections = (*REJECTIONS, CursorLostError)  # The operator may move the cursor back while a call saves it.

    def set_up(self) -> Events:
        defaults = {"scenario": "blocked", "names": 0, "tenants": 4, "backlog": 30, "outages": 0, "repair": 12}
        self._settings = defaults | {"steps": 2_500, "restore": 0, "break": 0} | self._settings
        self._backlogs: dict[Call, Backlog] = {}
        self._removed: dict[Call, set[int]] = {}
        """The events that were gone when each coordinator last slept or collected a worker."""
        self._targets: set[str] = set()
        self._erased = ErasedEvents(self)
        events = super().set_up()
        self.waiting = self._waiting = MovedCursor(self)
        self.tenants.break_all(self.random.choice((("intents-raises",), ("request-rejected",))))
        self.coverage.clear()  # The other situations are for the workload that this one extends.
        self.coverage.update(dict.fromkeys([USED, *map(RACE.format, RACES)], 0))
        self._situations = set(self.coverage)
        self._race_probability = self.setting("races", 0, 0.002, 0.02)
        self._stall_share = self.setting("stalls", 0, 0.05, 0.3)
        self._overtaking_share = self.setting("overtaking", 0, 0.2)
        return events

    def patch_runtime(self, patch: pytest.MonkeyPatch) -> None:
        real_read, real_take, real_wake = Feed.read_again, Workers.take_ended, Workers.wake_on_end

        real_init = Backlog.__init__

        def init(backlog: Backlog, *arguments: Any) -> None:
            real_init(backlog, *arguments)
            self._backlogs[current_call.get()] = backlog

        def read_again(events: Feed, position: int) -> Steps[ConsumerWork | None]:
            call = current_call.get()
            ahead = events.backlog._ahead.get(position)
            work = yield from real_read(events, position)
            if work is not None:
                self.coverage[USED] += work is ahead
                self.check(position not in self._removed.get(call, ()), "removed event got a turn", position)
            return work

        def take_ended(workers: Workers[Any]) -> Any:
            self._race_with_coordinator()
            self._removed[current_call.get()] = self._find_removed()
            return real_take(workers)

        def wake_on_end(workers: Workers[Any], watch: Watch) -> None:
            call = current_call.get()
            self._removed[call] = self._find_removed()
            backlog = self._backlogs.get(call)
            if backlog is not None and backlog._ahead:
                self.check(watch.deadline <= backlog._expires_at, "events stay in memory while the consumer sleeps")
            real_wake(workers, watch)

        patch.setattr(saver, "SAVE_SECONDS", 10)  # A save would notice the operator's action first.
        patch.setattr(feed, "_KEEP_SECONDS", self.setting("keep", 1, 10))
        patch.setattr(erasure, "_BATCH_OPERATIONS", self.setting("batch", 2, 32))
        patch.setattr(Backlog, "__init__", init)
        patch.setattr(Feed, "read_again", read_again)
        patch.setattr(Workers, "take_ended", take_ended)
        patch.setattr(Workers, "wake_on_end", wake_on_end)

    def checked_step(self) -> None:
        if self.has_faults and (ahead := self._read_ahead()) and self.chance(self._race_probability):
            self._race(self.random.choice(sorted(ahead)), self.random.choices(RACES, (3, 1, 4, 4, 1))[0])
        super().checked_step()

    def check_record(self, process: Process, row: StoredRow) -> None:
        self._erased.check_record(row)
        super().check_record(process, row)

    def check_write(self, process: Process, receipt: Receipt) -> None:
        self._erased.note_write(receipt)

    def restore(self) -> None:
        super().restore()
        self._erased.note_restore()

    def check_survivors(self) -> None:
        """Let the backlogs drain for a while. A dismissed event never runs, so not all of them will end."""
        self.tenants.repair_all()
        self.confirm()
        self._consume()
        for _ in range(1_000):
            self.checked_step()

    def recover_and_check(self) -> None:
        """Keep only the counts of this workload. Its invariants were checked at each step."""
        for situation in set(self.coverage) - self._situations:
            del self.coverage[situation]

    def _read_ahead(self) -> set[int]:
        live = (backlog for call, backlog in self._backlogs.items() if call in self.calls)
        return {position for backlog in live if not backlog._ctx.store.is_closing for position in backlog._ahead}

    def _find_removed(self) -> set[int]:
        rows = (row for row in self.audit.rows(OperationRecord) if row.record.stream in self._targets)
        return {row.position for row in rows if self._is_removed(row.position, row.record.stream)}

    def _is_removed(self, position: int, stream: str) -> bool:
        is_reset = position <= read_epoch(self.store, stream).hidden_through
        return is_reset or is_erased(self.store.read_records([position])[0].record)

    def _race_with_coordinator(self) -> None:
        """Stall the calling coordinator while the operator removes an event, so that it can't follow the cursor."""
        if self.has_faults and (ahead := self._read_ahead()) and self.chance(self._stall_share):
            self._race(self.random.choice(sorted(ahead)), self.setting("removal", "erasures", "resets"))
            self.wait_for(self.calls[-1])

    def race_with_intent(self, intent: StoredEffectEvent) -> None:
        """Sometimes stall the calling worker while the operator erases the event whose effect it is starting."""
        if self.has_faults and self.chance(self._overtaking_share):
            self._race(intent.event_position, "erasures")
            self.wait_for(self.calls[-1])

    def _race(self, position: int, race: str) -> None:
        stream = self.audit.at(position).record.stream

        def act(j: Any) -> None:
            if race == "parks":
                j.admin.park_event(CURSOR, position, force=True, **SIGNED)
            elif race == "dismissals" or self.chance(0.3):
                j.admin.dismiss_stream(CURSOR, stream, force=True, **SIGNED)
            else:
                last = max(row.position for row in self.events() if row.record.stream == stream)
                self._waiting.skipped_through = max(self._waiting.skipped_through, last)
                j.save_cursor(CURSOR, last)
            if race == "erasures":
                j.admin.erase_stream(stream, **SIGNED)
            elif race == "resets":
                j.store.reset(stream)

        def count(_: object) -> None:
            self.coverage[RACE.format(race)] += 1

        if race == "restores":
            count(self.restore())
            return
        if race in ("erasures", "resets"):
            self._targets.add(stream)
            self.tenants.retire(stream)
        self.start(f"{race} of {position}", act, count, REJECTIONS, is_sync=True)


_STALLED: Final[dict[str, Any]] = {"races": 0, "keep": 10, "stalls": 0.3, "overtaking": 0}

BACKLOG_BUGS: Final = {
    "reset event is not confirmed": Bug(
        Backlog, "_confirm", lambda *_: None, "removed event", _STALLED | {"removal": "resets"}
    ),
    "erased event is not confirmed": Bug(
        Backlog, "_confirm", lambda *_: None, "removed event", _STALLED | {"removal": "erasures"}
    ),
    "what was read ahead never expires": Bug(Backlog, "drop_expired", lambda *_: math.inf, "stay in memory"),
    "park is ignored in a turn": Bug(
        KnownActions, "is_wanted", lambda *_: True, "parked event was started", {"races": 0.02, "stalls": 0}
    ),
}

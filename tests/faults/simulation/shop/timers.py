"""A model of the timers. It follows the committed requests and events, and shares no code with the journal.

All times are in seconds since the Unix epoch.
"""

from __future__ import annotations

import copy
from collections import Counter
from dataclasses import dataclass
from datetime import datetime
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from journal.values import Timer
from tests.faults.simulation.shop.requests import Cancel, Request, Schedule

if TYPE_CHECKING:
    from tests.faults.simulation.shop.workload import ShopSimulation

DAY: Final = 86_400
WEEK: Final = 7 * DAY
REPORTS: Final = "reports"
"""The stream of the cron, which has no other timers."""
CRON: Final = "*/5 * * * *"
CRON_SECONDS: Final = 300
CLOSE_RACE_SECONDS: Final = 30
CALL_STEPS_MAX: Final = 300
"""A call commits within this many steps of reading the clock."""

SET: Final = "timers set"
REPLACED: Final = "timers replaced"
SET_AGAIN: Final = "timers set again unchanged"
SET_AFTER_FIRING: Final = "timers set again after they had fired"
CANCELLED: Final = "timers cancelled"
JUST_IN_TIME: Final = "timers cancelled just before their deadline"
FIRED: Final = "timers fired"
FIRED_AGAIN: Final = "timers fired again after a restore"
FIRED_BY_HAND: Final = "lost timers fired by an operator"
RETRIED: Final = "timers fired after a failure"
HELD: Final = "timers over a week late"
RELEASED: Final = "timers fired after a release"
TICKS: Final = "ticks of the cron"
SKIPS: Final = "ticks that made up for several"
RECOUNTS: Final = "times that the cron followed the clock back"
COUNTS: Final = (SET, REPLACED, SET_AGAIN, CANCELLED, JUST_IN_TIME, FIRED, FIRED_AGAIN, FIRED_BY_HAND, RETRIED, HELD)


@dataclass
class Expected:
    """A timer that the journal must have.

    Attributes:
        origin: The request that set it, and the index of the action. This must determine the ID of its event.
        action: The action that set it.
        first_since: When it became its stream's first timer, or `None` while it isn't.
        was_in_time: Whether it has ever been due, but no more than a week late.
        was_unblocked: Whether it has ever been due while no timer held all the others.
        error: The error that the journal lists for it.
        is_stale: Whether its stream has changed since it failed with `Refused`.
        may_be_stale: Whether its stream has changed since `validate` first raised for it.
    """

    stream: str
    name: str | None
    event: str
    due: int
    origin: tuple[str, int]
    action: Schedule
    first_since: int | None = None
    was_in_time: bool = False
    was_unblocked: bool = False
    was_late: bool = False
    is_released: bool = False
    error: str = ""
    is_stale: bool = False
    may_be_stale: bool = False

    @property
    def needs_release(self) -> bool:
        """Whether it has been held ever since it became due."""
        return not (self.was_in_time and self.was_unblocked)


class TimerModel:
    """The timers that commands have set.

    Attributes:
        pending: In order of time, and then of setting.
    """

    def __init__(self, sim: ShopSimulation) -> None:
        self.pending: list[Expected] = []
        self._sim = sim
        self._spent: tuple[Schedule, ...] = ()  # These have fired, and do nothing if they are repeated.
        # Each backup starts with the number of writes before it.
        self._backups: list[tuple[int, list[Expected], tuple[Schedule, ...]]] = [(0, [], ())]
        self._times: dict[int, int] = {}  # by step
        self._ids: dict[tuple[str, int], str] = {}
        self._fired: set[tuple[str, int]] = set()
        self._rejected_events: set[str] = set()
        sim.coverage.update(dict.fromkeys([*COUNTS, RELEASED, SET_AFTER_FIRING], 0))

    def of_stream(self, stream: str) -> list[Expected]:
        """Return a stream's timers, in the order in which they must fire."""
        return [timer for timer in self.pending if timer.stream == stream]

    def apply(self, request: Request, began_at: int, sent_in: int) -> None:
        """Check and apply a command that has just committed, given its `now` and the step in which it was sent."""
        self.check_in_time(request)
        before = self.pending.copy()
        steps = range(sent_in + 1, self._sim.steps)
        for index, action in enumerate(request.actions):
            if action in self._spent:
                self._sim.coverage[SET_AFTER_FIRING] += 1
            elif isinstance(action, Schedule):
                due = action.seconds + (began_at if action.is_relative else 0)
                timer = Expected(action.stream, action.name, action.event, due, (request.key, index), action)
                timer.was_in_time = any(0 <= self._times[step] - due <= WEEK for step in steps)
                self._set(timer, before)
            elif isinstance(action, Cancel):
                self._cancel(action)

    def check_in_time(self, request: Request) -> None:
        """Check that a command that has just committed has not overtaken a timer that is due."""
        sim = self._sim
        is_direct_cancellation = request.is_direct and isinstance(request.actions[0], Cancel)
        if is_direct_cancellation or sim.awaits_confirmation():
            return
        for action in request.actions:
            if sim.is_held(action.stream):  # The command repeats a lost one, which was on time.
                continue
            for first in self.of_stream(action.stream)[:1]:
                sim.check(first.due > sim.seconds or first.error, "late command won", request, first)

    def _set(self, timer: Expected, before: list[Expected]) -> None:
        coverage = self._sim.coverage
        coverage[SET] += 1
        for old in before:
            if timer.name is None or (old.stream, old.name) != (timer.stream, timer.name):
                continue
            if old in self.pending:  # Otherwise the same command has cancelled it.
                self.pending.remove(old)
            if (old.event, old.due) == (timer.event, timer.due):
                timer.origin = old.origin
                coverage[SET_AGAIN] += 1
            else:
                coverage[REPLACED] += 1
        self.pending.append(timer)
        self.pending.sort(key=attrgetter("due"))

    def _cancel(self, action: Cancel) -> None:
        sim = self._sim
        for timer in self.of_stream(action.stream):
            if action.name in (None, timer.name):
                self.pending.remove(timer)
                sim.coverage[CANCELLED] += 1
                sim.coverage[JUST_IN_TIME] += 0 < timer.due - sim.seconds <= CLOSE_RACE_SECONDS

    def fire(self, stream: str, event: str, op_id: str, *, is_by_hand: bool) -> None:
        """Check a timer's event that has just committed."""
        sim, timers = self._sim, self.of_stream(stream)
        timer = next((each for each in timers if each.event == event), None)
        if timer is None:
            sim.check(False, "timer fired after it was cancelled, replaced or fired", stream, event)
            return
        if not is_by_hand:
            sim.check(not sim.awaits_confirmation(), "timer fired before the restore was confirmed", timer)
            sim.check(not sim.is_held(stream), "timer of a held stream fired", timer)
            sim.check(timer.due <= sim.seconds, "timer fired early", timer, sim.seconds)
            sim.check(timer is timers[0], "timer fired out of order", timer)
            sim.check(timer.is_released or not timer.needs_release, "held timer fired", timer)
            sim.check(not timer.is_stale, "refused timer fired after its stream had changed", timer)
        self._check_id(timer, op_id)
        self.pending.remove(timer)
        sim.coverage[FIRED_BY_HAND if is_by_hand else FIRED] += 1
        sim.coverage[FIRED_AGAIN] += timer.origin in self._fired
        sim.coverage[RETRIED] += bool(timer.error)
        sim.coverage[RELEASED] += timer.is_released and timer.needs_release
        self._fired.add(timer.origin)
        if timer.name is not None and not timer.action.is_relative:
            self._spent += (timer.action,)

    def _check_id(self, timer: Expected, op_id: str) -> None:
        """Check that neither a restore nor a repeated setting has changed the ID, and with it the effects' keys."""
        first_id = self._ids.setdefault(timer.origin, op_id)
        self._sim.check(op_id == first_id, "timer changed its ID", timer, first_id, op_id)

    def note_event(self, stream: str) -> None:
        """Note that a stream has a new event."""
        for timer in self.of_stream(stream):
            timer.is_stale |= timer.error.startswith("Refused")
            timer.may_be_stale |= timer.event in self._rejected_events

    def note_rejection(self, event: str) -> None:
        """Note that `validate` has raised for an event."""
        self._rejected_events.add(event)

    def note_time(self, *, is_releasing: bool, is_freeing: bool) -> None:
        """Work out which timers may fire now. Call this before each step.

        The arguments tell whether the operator is releasing late timers, and the streams that a restore holds.
        """
        now = self._times[self._sim.steps] = self._sim.seconds
        firsts: dict[str, Expected] = {}
        for timer in self.pending:
            if firsts.setdefault(timer.stream, timer) is not timer:
                timer.first_since = None
            elif timer.first_since is None:
                timer.first_since = self._latest_recent_time()
        holds_all = self._holds_all([timer for timer in firsts.values() if not self._sim.is_held(timer.stream)])
        for timer in self.pending:
            if timer.due > now:
                break
            is_late = now - timer.due > WEEK
            self._sim.coverage[HELD] += is_late and not timer.was_late
            timer.was_late |= is_late
            timer.was_in_time |= not is_late
            timer.was_unblocked |= not holds_all
            timer.is_released |= is_releasing and (is_late or holds_all)
            timer.is_released |= is_freeing and self._sim.is_held(timer.stream)  # The hold explains its delay.

    def _latest_recent_time(self) -> int:
        """Return the latest time that a running call may have read, before the clock went back."""
        steps = range(max(self._sim.steps - CALL_STEPS_MAX, 1), self._sim.steps + 1)
        return max(self._times[step] for step in steps)

    def _holds_all(self, firsts: list[Expected]) -> bool:
        """Return whether the earliest pending timer is certainly so late that the clock may be wrong."""
        pending = [timer for timer in firsts if not timer.error]
        for timer in pending:
            if timer.is_released or timer.first_since is None:
                return False
            holds_only_its_stream = timer.first_since - timer.due > WEEK
            if not holds_only_its_stream:
                return self._sim.seconds - max(timer.due, timer.first_since) > WEEK
        return False

    def compare(self, listed: list[Timer]) -> None:
        """Check that the journal lists exactly the expected timers."""
        check = self._sim.check
        stored = Counter((timer.stream, int(timer.at.timestamp())) for timer in listed)
        expected = Counter((timer.stream, timer.due) for timer in self.pending)
        check(not expected - stored, "timer was dropped", expected - stored)
        check(not stored - expected, "timer was kept after it was cancelled, replaced or fired", stored - expected)
        if stored != expected:
            return
        by_stream = attrgetter("stream")
        for timer, shown in zip(sorted(self.pending, key=by_stream), sorted(listed, key=by_stream), strict=True):
            check(timer.name in (None, shown.name), "timers are listed out of order", timer, shown)
            self._check_id(timer, shown.op_id)
            timer.error = shown.error or ""
            # A command can append an event after `validate` has refused the timer, but before that failure is recorded.
            # `note_event` doesn't see the error then, and the operator would never cancel the timer.
            timer.is_stale |= timer.may_be_stale and shown.state == "stale"
            check(not timer.error or timer.event in self._rejected_events, "timer failed without a cause", shown)

    def back_up(self, writes: int) -> None:
        """Remember the timers as they are after a number of writes."""
        self._backups.append((writes, [copy.copy(timer) for timer in self.pending], self._spent))

    def restore(self, writes: int) -> None:
        """Go back to the timers after a number of writes."""
        self._backups = [backup for backup in self._backups if backup[0] <= writes]
        _, pending, self._spent = self._backups[-1]
        self.pending = [copy.copy(timer) for timer in pending]


class CronModel:
    """The cron. Its declaration leaves no record in the log, so this checks each change of its listed time.

    Attributes:
        due: The next tick, or `None` if there is no cron.
    """

    def __init__(self, sim: ShopSimulation) -> None:
        self.due: int | None = None
        self._sim = sim
        self._visited: set[int] = set()  # Each of these ticks has been the latest at some time.
        sim.coverage.update(dict.fromkeys([TICKS, SKIPS, RECOUNTS], 0))

    def note_time(self) -> None:
        """Note the latest tick. Call this before each step."""
        self._visited.add(self._sim.seconds // CRON_SECONDS * CRON_SECONDS)

    def fire(self, op_id: str) -> None:
        """Check a tick that has just committed."""
        sim, tick = self._sim, _tick_of(op_id)
        if self.due is None:
            sim.check(False, "cron fired after it was cancelled", op_id)
            return
        sim.check(not sim.awaits_confirmation(), "cron fired before the restore was confirmed", op_id)
        sim.check(not sim.is_held(REPORTS), "cron of a held stream fired", op_id)
        sim.check(self.due <= tick <= sim.seconds, "cron fired early or out of order", tick, self.due, sim.seconds)
        sim.check(tick in self._visited, "cron made up for a tick that was never the latest", op_id)
        sim.coverage[TICKS] += 1
        sim.coverage[SKIPS] += tick > self.due
        self.due = tick + CRON_SECONDS

    def compare(self, due: int | None, *, is_declaring: bool) -> None:
        """Check the next tick that the journal lists."""
        sim, expected = self._sim, self.due
        self.due = due
        if due == expected:
            return
        if due is None:
            sim.check(False, "cron was dropped", expected)
            return
        previous = due - CRON_SECONDS
        sim.check(previous in self._visited, "cron counts from a time that the clock never showed", due)
        if expected is None:
            sim.check(is_declaring, "cron was kept after it was cancelled", due)
        elif due < expected:
            sim.coverage[RECOUNTS] += 1
        else:  # Without a new event, it may only pass a tick that fired before the clock went back.
            fired = [_tick_of(event.op_id) for event in sim.events() if event.stream == REPORTS]
            sim.check(previous in fired, "tick was dropped", previous)


def _tick_of(op_id: str) -> int:
    return int(datetime.fromisoformat(op_id.partition("@")[2]).timestamp())

"""Restores the waiting events at a start, and follows what an operator or a call of `recover` has done to the cursor.

It does so without waiting for the running events.
"""

from __future__ import annotations

from functools import partial
from itertools import islice

import msgspec

from journal import _store
from journal._consumers.concurrent.attempts import Attempts
from journal._consumers.concurrent.feed import EventScheduler, Feed
from journal._consumers.concurrent.saver import Saver
from journal._consumers.progress import deferred
from journal._consumers.progress.ownership import OwnedCursor
from journal._consumers.repairs import cursor_actions
from journal._consumers.repairs.known_actions import KnownActions
from journal._core.requests import CursorLostError, Read, Steps
from journal._format.records import ActionRow, CursorRow
from journal._format.tables import DEFERRED_EVENTS, RESOLVED_EVENTS


class Operators(msgspec.Struct, frozen=True):
    """Turns what others have stored into further turns for the cursor's events. It has no state of its own."""

    cursor: OwnedCursor
    scheduler: EventScheduler
    actions: KnownActions
    feed: Feed
    attempts: Attempts
    saver: Saver

    def resume(self) -> Steps[None]:
        """Give a new scheduler the events that an earlier walk has left waiting, and the queued resends."""
        cursor = self.cursor
        if cursor.row.cursor < self.scheduler.read_through:
            yield from self.feed.check_not_compacted()
        positions = yield from Read(partial(deferred.read_positions, kind=DEFERRED_EVENTS, name=cursor.name))
        while page := (yield from Read(lambda _: list(islice(positions, _store.PAGE_RECORDS)), is_long=True)):
            cursor.check_not_stopping()
            yield from self.feed.add_again([each for each in page if self.actions.is_wanted(each, cursor.row.cursor)])
            self.saver.delete_leftovers(each for each in page if not self.scheduler.is_deferred(each))
            self.scheduler.mark_saved()
        yield from self.feed.add_retries(self.actions.index.queued | self.actions.index.failed)
        yield from self.attempts.wake_all()  # A start may bring a fix.
        yield from self._follow([])

    def refresh(self) -> Steps[None]:
        """Go on from the cursor's current row. Raise `CursorLostError` if it was moved."""
        cursor, old = self.cursor, self.cursor.row
        first = self.actions.index.count
        row = yield from Read(cursor.read)
        cursor.check_no_failover()
        yield from Read(self.actions.read, is_long=True)
        new = yield from Read(partial(cursor_actions.read_actions, name=cursor.name, first=first), is_long=True)
        del new[max(self.actions.index.count - first, 0) :]  # The later ones have changed the row again.
        if row is None or _is_moved(old, row, new, self.scheduler.last_added):
            raise CursorLostError
        cursor.continue_from(row)
        if new:  # An action starts the count again.
            self.saver.crashes = 0

        # These have had a skip, a retry or a dismissal, or their resend has ended.
        positions = [each.position for each in new if each.position]
        yield from self.feed.add_retries(positions)
        if any(each.action == "retry" and not each.position for each in new):
            yield from self.attempts.wake_all()
        if row.cursor > old.cursor:  # The turn of each of these ends at once, which frees its group.
            yield from self.attempts.wake(
                each for each in self.scheduler.failed_after(old.cursor) if each <= row.cursor
            )
        yield from self._follow(positions)

    def _follow(self, positions: list[int]) -> Steps[None]:
        """Give some events another turn at once, and also those that have had an answer."""
        read = partial(deferred.read_positions, kind=RESOLVED_EVENTS, name=self.cursor.name)
        resolved = yield from Read(lambda store: list(read(store)), is_long=True)
        self.saver.delete_resolutions(resolved)
        yield from self.feed.add_again(resolved)  # It may have settled since the last save.
        for position in positions + resolved:
            self.scheduler.mark_outdated(position)
            self.saver.drop_result(position)
        yield from self.attempts.wake(positions + resolved)
        yield from self.attempts.adopt_retry_after()
        self.attempts.forget_missing()
        if self.saver.has_changes():  # `resolve` decides by the stored delay whether an answer wakes an event.
            self.saver.hurry()


def _is_moved(old: CursorRow, new: CursorRow, actions: list[ActionRow], last_read: int) -> bool:
    """Return whether a walk that has read up to a position cannot go on from a cursor's new row."""
    if any(each.action in ("move", "delete") for each in actions):
        return True
    if (new.owner, new.stream, new.kind, new.read_through) != (old.owner, old.stream, old.kind, old.read_through):
        return True
    return not old.cursor <= new.cursor <= max(last_read, old.cursor)

"""When a worker next has to look at the timers, and at the jobs that sleep."""

from __future__ import annotations

from collections.abc import Collection

from journal._core.stored_jobs import reading
from journal._format import job_index as keys
from journal._format.records import JobRecord
from journal._store import TIME_MAX, Reader, checked
from journal.app._engine.queue.lanes import TAKEOVER_NS


class DueTimes:
    """The times at which one worker has work with the jobs of `handlers`, even if the log does not change.

    Attributes:
        next_timer_at: When this worker should fire the first row of `TIMERS`.
        wake_times: By handler, when this worker should next read its jobs in `SLEEPERS`.
        is_first_worker: Whether no live worker has a lower ID.
    """

    def __init__(self, handlers: Collection[str]) -> None:
        self.next_timer_at = TIME_MAX
        self.wake_times: dict[str, int] = {}
        self.is_first_worker = True
        self._handlers = handlers

    def earliest(self) -> int:
        """Return the first of all the times."""
        return min([self.next_timer_at, *self.wake_times.values()])

    def read_timer(self, reader: Reader) -> int:
        """Return the current value for `next_timer_at`."""
        for row in checked(reader.scan(keys.TIMERS, keys.SLEEPERS, 1)):
            return self._firing_time(int.from_bytes(row.key[1:9]), row.record.at)
        return TIME_MAX

    def read_wake_times(self, reader: Reader) -> dict[str, int]:
        """Return the current value for `wake_times`."""
        return reading.read_wake_times(reader, self._handlers)

    def refresh_timer(self, reader: Reader) -> None:
        """Update `next_timer_at`."""
        self.next_timer_at = self.read_timer(reader)

    def note_written(self, job: JobRecord) -> None:
        """Take account of a record that this worker has written."""
        if job.place == "ready":  # It has no timer, even if it has kept its `due_at`.
            return
        if job.place == "checking":
            self.next_timer_at = 0
        elif job.is_sleeper:
            self.note_sleeper(job.handler, job.due_at or 0)
        elif job.due_at is not None:
            self.note_timer(job.due_at, job.at)

    def note_timer(self, due_at: int, written_at: int) -> None:
        """Take account of a new row of `TIMERS`."""
        self.next_timer_at = min(self.next_timer_at, self._firing_time(due_at, written_at))

    def note_sleeper(self, handler: str, due_at: int) -> None:
        """Take account of a time at which a sleeping job of a handler can be claimed."""
        if handler in self._handlers:
            self.wake_times[handler] = min(self.wake_times.get(handler, due_at), due_at)

    def take_awake(self, now: int) -> list[str]:
        """Return the handlers whose wake times have passed, and forget those times."""
        names = [name for name, due_at in self.wake_times.items() if due_at <= now]
        for name in names:
            del self.wake_times[name]
        return names

    def _firing_time(self, due_at: int, written_at: int) -> int:
        """Return when this worker should fire a timer.

        If all workers fired it at once, all but one would conflict. So the first worker is on time, and the others step
        in only if that one is busy or dead.
        """
        if self.is_first_worker:
            return due_at
        return max(due_at, written_at) + TAKEOVER_NS

"""Mutants that may survive, with reasons, by module and mutant name."""

from typing import Final

EQUIVALENT: Final[dict[str, dict[str, str]]] = {
    "journal._core.maintenance.resolution": {
        "clear_effect: return -> pass (3)": "the next iteration returns, unless a concurrent call has just restarted the key",
    },
    "journal._core.jobs.calls": {
        "JobCall._result: '' -> '?'": "a pinned failure always has an error",
        "JobCall.commit_intent: known and known.arguments and (self.call.request is None) -> known and self.call.request is None": (
            "a call has no request only if its stored arguments mean the same, so it has some"
        ),
    },
    "journal._core.jobs.changes": {
        "_finish: time > at -> time >= at": "the timer that releases the group is due at once",
    },
    "journal._core.jobs.lanes": {
        "Share.surplus: rank + distance -> rank - distance": (
            "the surplus is divided among the same workers in the other direction"
        ),
    },
    "journal._core.jobs.limits": {
        "Counts._has_earlier_waiter: rows[0].key[keys.TOPIC_PREFIX_BYTES:] < rank -> rows[0].key[keys.TOPIC_PREFIX_BYTES:] <= rank": (
            "only the waiting job itself has the same rank"
        ),
    },
    "journal._core.jobs.reading": {
        "first_unfinished: 1 -> 2": "it only changes a page size, or adds a position that is not the lowest",
    },
    "journal._core.jobs.replay": {
        "Replay.__init__: self.progress_at = self.started_at -> pass": "begin sets it before the handler starts",
        "Replay._hold_back: self._held_back.discard(turn) -> pass": (
            "a call that has gone on is woken once more, and checks its condition again"
        ),
    },
    "journal._core.jobs.step_calls": {
        "JobStep._result: result is None or not is_replay -> not is_replay": "is_replay implies a result",
    },
    "journal._core.jobs.waits": {
        "wait_for: event.record.value or b'' -> event.record.value": "a value that a wait has taken is never empty",
    },
    "journal.app.worker.dispatcher": {
        "Dispatcher.is_on_own_loop: return False -> pass": "the caller treats None as false",
        "Dispatcher._shut_down: self._commit_endings(shift) -> pass": (
            "the loop that follows commits the same endings, at most half a second later"
        ),
    },
    "journal.app.worker.runner": {
        "Runner.is_stuck: self._session.ctx.monotonic() > self._suspended_at + _STUCK_SECONDS -> self._session.ctx.monotonic() >= self._suspended_at + _STUCK_SECONDS": (
            "it differs only if two monotonic times are exactly equal"
        ),
    },
    "journal.app.worker.services": {
        "Services.survey: now >= self._surveyed_at + POLL_SECONDS -> now > self._surveyed_at + POLL_SECONDS": (
            "it differs only if two monotonic times are exactly equal"
        ),
        "Services.add_ticks: self._ticker.next_at() <= self._ctx.now() -> self._ticker.next_at() < self._ctx.now()": (
            "the next round adds that tick"
        ),
    },
}

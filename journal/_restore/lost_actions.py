"""Finds the operators' actions on consumers and timers that the old logs have, and that a restore has undone.

An action appends no record, so its position can't show whether the backup has it. Instead we compare the logged actions
with the stored ones, for each *subject*: a consumer's pause, its cursor, or one of its events.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final, NamedTuple

from journal._audit.log_reader import Line
from journal._consumers.progress import deferred
from journal._consumers.repairs.cursor_actions import is_resolution, read_actions
from journal._format.records import ActionRow, CursorRow, TimerRow
from journal._log import cursors
from journal._restore.log_coverage import LostPositions
from journal._store import Store
from journal._support.redaction import escape
from journal._timers import rows as timer_rows

_Subject = tuple[str, ...]
_PAUSE: Final[_Subject] = ("pause",)
_CURSOR: Final[_Subject] = ("cursor",)

_PROTECTED: Final = {
    "pause": "pause",
    "skip": "skip",
    "dismiss": "dismissal",
    "retry": "resend",
    "move": "move of the cursor",
    "delete": "deletion of the cursor",
}
"""The actions that a confirmation must not undo, each with its name in a message. `status` shows a lost resume."""
_NAMED_MAX: Final = 3
"""The actions that an error names. Dismissing a stream logs one for each of its events."""
_TIME: Final = re.compile("[0-9]{1,19}")


class LostAction(NamedTuple):
    """An action that nobody has repeated or taken back.

    Attributes:
        is_paused_since: Whether its consumer has a pause that is newer than the action.
        has_older_pause: Whether its consumer has an older one, which an operator could end without knowing of the loss.
    """

    line: Line
    consumer: str
    action: str
    is_paused_since: bool
    has_older_pause: bool


class _Logged(NamedTuple):
    """A `cursor_action` line. `at` is `None` in the logs of 1.0.0rc6."""

    line: Line
    action: str
    at: int | None


class LostActions:
    """Collects the actions in log lines, and compares them with a restored journal."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._lost = LostPositions(store)
        restore = store.latest_restore()
        self._restored_at = restore.at if restore else 0
        self._logged: dict[str, dict[_Subject, list[_Logged]]] = defaultdict(lambda: defaultdict(list))
        self._cancelled: dict[str, set[str]] = defaultdict(set)  # The IDs of the timers, by stream.

    def add(self, line: Line) -> None:
        """Note a line if it reports an action. Pass each file's lines in their order."""
        fields = line.fields
        match fields:
            case {"event": "cursor_action", "action": str(action), "consumer": consumer}:
                if subject := _subject_of(action, fields.get("stream"), fields.get("op_id")):
                    time = str(fields.get("action_at"))
                    at = int(time) if _TIME.fullmatch(time) else None
                    self._logged[str(consumer)][subject].append(_Logged(line, action, at))
            case {"event": "operator_action", "action": "pause_consumer", "consumer": consumer}:
                # This follows the pause's own line. For 1.0.0rc6, only its `head` shows that the backup is newer.
                if not self._lost.may_lack_action(line.position):
                    self._logged[str(consumer)][_PAUSE].append(_Logged(line, "backed up", None))
            case {"event": "operator_action", "action": "cancel_timer", "stream": stream, "op_id": op_id}:
                if self._lost.may_lack_action(line.position):
                    self._cancelled[str(stream)].add(str(op_id))

    def find(self) -> Iterator[LostAction]:
        """Yield the last logged action on each subject, if the restore has undone it."""
        for consumer, logged in self._logged.items():
            row, stored = self._read_consumer(consumer)
            if row is not None and row.kind in cursors.READ_MODEL_KINDS:
                continue
            if row is None and self._was_deleted(logged, stored[_CURSOR]):
                continue
            pause = stored[_PAUSE][-1] if _ends_with("pause", stored[_PAUSE]) else None
            for subject, history in logged.items():
                for last in _without_doubtful_releases(_last_unknown(history, stored[subject])):
                    if self._matters(consumer, row, last, stored[subject]) and self._is_undone(last, stored[subject]):
                        is_paused_since = pause is not None and self._is_newer(pause, last)
                        has_older_pause = pause is not None and not is_paused_since
                        yield LostAction(last.line, consumer, last.action, is_paused_since, has_older_pause)
                        break

    def find_cancelled_timers(self) -> Iterator[tuple[str, str]]:
        """Yield the stream and the logged ID of each timer that an operator has cancelled, and that is back."""
        for stream, op_ids in self._cancelled.items():
            timers = timer_rows.read_stream(self._store, stream)
            for op_id in sorted(op_ids):
                if any(self._was_cancelled(timer, op_id) for timer in timers):
                    yield stream, op_id

    def _was_cancelled(self, timer: TimerRow, op_id: str) -> bool:
        if timer.cron and op_id == escape(timer.name):
            return timer.since < self._restored_at  # The service may declare it again after the repeat.
        return op_id == escape(timer.op_id)

    def _matters(self, consumer: str, row: CursorRow | None, logged: _Logged, stored: list[ActionRow]) -> bool:
        """Return whether an action stops work, or releases work that the restored journal wouldn't do by itself."""
        if logged.action == "resume":
            return _ends_with("pause", stored)
        if logged.action != "retry":
            return logged.action in _PROTECTED
        if stored:
            return not _ends_with("retry", stored)
        # A consumer passes a permanent failure without storing an action.
        position = logged.line.position
        if row is None or position in self._lost:
            return False
        return deferred.has_passed(self._store, consumer, row, position)

    def _read_consumer(self, name: str) -> tuple[CursorRow | None, dict[_Subject, list[ActionRow]]]:
        """Return a consumer's cursor, and its stored actions by subject."""
        stored: dict[_Subject, list[ActionRow]] = defaultdict(list)
        row = cursors.read_row(self._store, name)
        for each in read_actions(self._store, name):
            if subject := _subject_of(each.action, each.stream, each.op_id):
                stored[subject].append(each)
        return row, stored

    def _was_deleted(self, logged: dict[_Subject, list[_Logged]], stored: list[ActionRow]) -> bool:
        """Return whether a missing cursor's last action was its deletion. If not, it may be newer than the backup."""
        history = sorted(chain.from_iterable(logged.values()), key=lambda each: each.line.number)
        deletions = [each for each in stored if each.action == "delete"]
        return all(
            last.action == "delete" or any(self._is_newer(each, last) for each in deletions)
            for last in _last_unknown(history, stored)
        )

    def _is_undone(self, logged: _Logged, stored: list[ActionRow]) -> bool:
        """Return whether the journal has neither an action, nor a later decision on the same subject."""
        if logged.action == "pause":
            if _ends_with("pause", stored):
                return False
        elif logged.at is None:
            is_stored = any(_looks_like(each, logged) for each in stored)
            if is_stored and not _ends_with("retry", stored):  # After a retry, the line may report a second dismissal.
                return False
        return not any(self._is_newer(each, logged) and self._replaces(each, logged) for each in stored)

    def _is_newer(self, stored: ActionRow, logged: _Logged) -> bool:
        is_since_restore = stored.at >= self._restored_at
        return is_since_restore or (logged.at is not None and stored.at > logged.at)

    def _replaces(self, later: ActionRow, logged: _Logged) -> bool:
        """Return whether a later action on the same subject repeats a logged one, or takes it back."""
        if logged.action == "dismiss":
            return later.action != "skip"  # A resend of all skipped events would include this one.
        if logged.action == "retry" and later.action == "skip":
            return not is_resolution(later)  # The resolution was repeated without its resend.
        if logged.action == "move" and later.position is not None:
            # Repeated events have new positions, so a lost target can only be compared with the end of the backup.
            survivor = self._lost.survivor_before(logged.line.position)
            return later.position >= (logged.line.position if survivor is None else survivor)
        return True


def check_actions(store: Store, lines: Iterable[Line]) -> Iterator[Line]:
    """Yield the lines. Then raise `ValueError` if a cancelled timer is back, or an unpaused consumer lost an action."""
    actions = LostActions(store)
    for line in lines:
        actions.add(line)
        yield line
    lost = [each for each in actions.find() if each.action in _PROTECTED and not each.is_paused_since]
    timers = list(actions.find_cancelled_timers())
    if lost or timers:
        raise ValueError(_describe_losses(lost, timers))


def _subject_of(action: str, stream: object, op_id: object) -> _Subject | None:
    """Return what an action decides on, if anything. A repeated event has a new position, so its ID identifies it."""
    if action in ("pause", "resume"):
        return _PAUSE
    if action in ("move", "delete"):
        return _CURSOR
    if action in ("skip", "dismiss", "retry", "ran") and stream is not None:
        return escape(str(stream)), escape(str(op_id))
    return None


def _last_unknown(history: list[_Logged], stored: list[ActionRow]) -> list[_Logged]:
    """Return the actions that may have been the last on a subject, apart from those that the journal certainly has.

    Lines without a time can be ordered only within their file, so any file's last line may be the last of all.
    """
    known = {(each.action, each.at) for each in stored}
    unknown = [each for each in history if (each.action, each.at) not in known]
    timed = sorted((each for each in unknown if each.at is not None), key=lambda each: each.at or 0)
    last_in_file = {each.line.path: each for each in unknown}
    return timed[-1:] + [each for each in last_in_file.values() if each.at is None]


def _without_doubtful_releases(lasts: list[_Logged]) -> list[_Logged]:
    """Drop a resend or resume without a time if another file may have taken it back, since a repeat would send work."""
    if len({each.action for each in lasts}) == 1:
        return lasts
    return [each for each in lasts if each.at is not None or each.action not in ("retry", "resume")]


def _ends_with(action: str, stored: list[ActionRow]) -> bool:
    return bool(stored) and stored[-1].action == action


def _looks_like(stored: ActionRow, logged: _Logged) -> bool:
    has_same_position = (stored.position or 0) == logged.line.position
    has_same_origin = str(stored.previous) == str(logged.line.fields.get("previous"))
    return stored.action == logged.action and has_same_position and has_same_origin


def _describe_losses(lost: list[LostAction], timers: list[tuple[str, str]]) -> str:
    names = [_describe(each) for each in lost]
    names += [f"the cancellation of timer {op_id!r} in stream {stream!r}" for stream, op_id in timers]
    named = ", ".join(names[:_NAMED_MAX])
    if len(names) > _NAMED_MAX:
        named += f", and {len(names) - _NAMED_MAX:,} more"
    message = f"the restore was not confirmed, because that would undo what an operator did after the backup: {named}."
    if timers:
        message += (
            " Cancel each timer again with `journal cancel-timer PATH STREAM OP_ID --reason TEXT`. "
            "If you now want its event, set a new timer after confirming."
        )
    if lost:
        message += (
            " Repeat each action that `journal store confirm-restored --dry-run` lists for these logs, or pause its "
            "consumer with `journal pause` until you have repeated it. If the consumer is newer than the backup, "
            "start it first."
        )
    if any(each.has_older_pause for each in lost):
        message += " A pause from before the backup doesn't count: resume that consumer, and pause it again."
    return message


def _describe(lost: LostAction) -> str:
    text = f"the {_PROTECTED[lost.action]}"
    if lost.action in ("skip", "dismiss", "retry"):
        text += f" of event {lost.line.fields.get('op_id')!r} in stream {lost.line.fields['stream']!r}"
    return f"{text} (consumer {lost.consumer!r})"

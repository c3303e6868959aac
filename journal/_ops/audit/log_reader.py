"""Reading a service's log files, for an audit or after a restore. Their content is not trusted."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, get_args

import msgspec

from journal._base.format.records import KINDS, StoredEffectEvent
from journal._engine.effects.after_restore.logged_effects import ACKNOWLEDGE_LOST
from journal._engine.effects.ledger import idempotency_keys
from journal._engine.logging.log_lines import Fields
from journal._engine.logging.log_writer import EFFECT_EVENTS, is_routine
from journal._ops.audit.log_files import read_file
from journal._ops.audit.log_parsing import find_line, has_several_events
from journal.errors import UnresolvedReason

EVENTS: Final = {
    "operation": "operation_committed",
    "durability/step": "step_recorded",
    "compaction": "stream_compacted",
    "reset": "stream_reset",
    "replica": "replica_bound",
    "tags": "tags_changed",
    **{phase.name.lower(): event for phase, (_, event) in EFFECT_EVENTS.items()},
}
"""The log event for each kind of record, and for each phase of an effect."""
ACTIONS_WITH_HEAD: Final = (ACKNOWLEDGE_LOST, "erase", "cancel_timer")
"""These may append no record. Their lines have the journal's `head`, to tell whether a backup is older."""
_COMMIT_EVENTS: Final = set(EVENTS.values())
REFERRING_EVENTS: Final[dict[str, tuple[str, ...]]] = {
    "effect_reused": ("key",),
    "effect_overtaken": ("key", "attempt"),
    "recovery_stopped": ("stream", "op_id"),
    "cursor_action": (),
}
"""The other events that always have a record's position, with the fields of that record that they always have too.

A field that the library writes only sometimes cannot be told from one that the application has bound.
"""
_EVENTS_WITH_HEAD: Final = ("timers_changed", "outbox_refused")
_ACTION_EVENTS: Final = ("operator_action", "cursor_action", *_EVENTS_WITH_HEAD)
"""These report changes that have no record of their own."""
_READ_EVENTS: Final = {*_COMMIT_EVENTS, *REFERRING_EVENTS, *_ACTION_EVENTS}
_PART_OF_EVENT: Final = re.compile("|".join([*sorted(_READ_EVENTS), "content_digest", "effect_digest"]))
"""An export may leave out the column with the event's name."""
_EVENT_LINES_MAX: Final = 100
"""How far apart an event's name and its journal's ID can be in an export that puts each field on its own line."""
_WARNING_EVENTS: Final = {event for level, event in EFFECT_EVENTS.values() if level == "warning"}
_KINDS: Final = set(KINDS.values())
_POSITION_LIMIT: Final = 2**63
"""Neither the journal nor SQLite stores larger integers."""


class JoinedLinesError(ValueError):
    """Raised when one line of a file has several log events."""


class Line(msgspec.Struct, frozen=True):
    """A parsed log line.

    Attributes:
        event: Empty if the line refers to a record but does not report its commit.
        fields: They include any that the application has bound. Their types depend on the log format, and `key` is the
            text of the key.
    """

    position: int
    path: str
    number: int
    event: str
    fields: Fields

    @property
    def is_acknowledgement(self) -> bool:
        """Whether it reports that an operator has acknowledged a missing effect."""
        return self.fields.get("event") == "operator_action" and self.fields.get("action") == ACKNOWLEDGE_LOST

    @property
    def is_about_effect(self) -> bool:
        """Whether it reports a change to the effect in its `key`."""
        return self.event.startswith("effect_") or self.is_acknowledgement

    def text(self, name: str) -> str:
        """Return a field as text that can be stored, or "" if the line lacks it."""
        return str(self.fields.get(name, "")).encode(errors="replace").decode()

    def integer(self, name: str) -> int:
        """Return a field that has a position, a sequence or a time, or 0 if the line lacks such a number."""
        text = self.text(name)
        is_number = text.isdecimal() and len(text) <= len(str(_POSITION_LIMIT))
        return int(text) if is_number and int(text) < _POSITION_LIMIT else 0


def read_lines(
    files: Iterable[str | os.PathLike[str]],
    journal_id: str,
    warn: Callable[[str], None],
    on_progress: Callable[[Path, int], None] = lambda *_: None,
) -> Iterator[Line]:
    """Yield the lines that refer to the journal's records or report an action, in the order of the files.

    An error can follow the last line, so act only after the iteration has ended. The line of an effect's commit has a
    `key` of type `str`. `on_progress` takes the current file and the bytes read from it. `warn` takes a message
    for each file that ends within a line, as after a crash. That line is skipped, unless it's the journal's first line
    in the file, or ends within a character.

    Raises:
        ValueError: A file or one of the journal's lines cannot be read, a line has several events or a changed key,
            or a file has only other lines.
    """
    paths = [Path(file) for file in files]
    for path in paths:
        yield from _checked_lines(path, journal_id, warn, partial(on_progress, path))


def read_texts(path: Path, journal_id: str, on_progress: Callable[[int], None]) -> Iterator[tuple[int, str]]:
    """Yield the numbered lines of a file. Raise `ValueError` if it is unreadable, or has events that aren't lines.

    An export such as CSV or indented JSON separates an event's name from the field `journal_id`. No single line of it
    looks like an event, so it would pass for a log in which nothing happened. What gives it away is an event's name
    near the journal's ID, both outside any event. Either of them alone can be the application's own text.
    """
    name_at = id_at = None
    has_events = False
    for number, text in read_file(path, on_progress):
        has_id_field = "journal_id" in text
        is_traceback = has_events and "journal-id" in text  # That is how `format_untrusted` spells the field.
        if not is_traceback:
            has_name = _PART_OF_EVENT.search(text) is not None
            has_events = has_events or (has_id_field and _has_event(text))
            is_cut_off = not text.endswith("\n") and journal_id not in text
            if has_name and not has_id_field and not is_cut_off:
                name_at = number
            if journal_id in text and not (has_id_field and (has_name or _has_event(text))):
                id_at = number
            elif (name_at or id_at) and has_id_field and _has_event(text):  # No export has a whole event in another.
                name_at = id_at = None
        if name_at and id_at and abs(name_at - id_at) <= _EVENT_LINES_MAX:
            raise ValueError(
                f"cannot read {path}: the log event at line {name_at} is split into columns or over several lines, "
                "or its fields were renamed. Pass the original logs, or export them as plain text or JSON Lines, "
                "with one event on each line."
            )
        yield number, text


def _has_event(text: str) -> bool:
    try:
        return bool(find_line(text, _READ_EVENTS))
    except (ValueError, RecursionError):
        return False


def _checked_lines(
    path: Path, journal_id: str, warn: Callable[[str], None], on_progress: Callable[[int], None]
) -> Iterator[Line]:
    number, is_related, is_format_known = 0, False, False
    for number, text in read_texts(path, journal_id, on_progress):
        is_related = is_related or journal_id in text
        try:
            where = (journal_id, str(path), number)
            if line := parse_line(text, *where) or _parse_operator_action(text, *where):
                _check_complete(line)
        except JoinedLinesError:
            raise ValueError(
                f"line {number} of {path} has several log events. "
                "Pass the original logs, or put each event on its own line."
            ) from None
        except (LookupError, ValueError, RecursionError):
            # An export can be one long line without a line break, which must not pass for a line that a crash cut off.
            if text.endswith("\n") or not is_format_known:
                raise ValueError(
                    f"cannot read line {number} of {path}: it is incomplete or has an unsupported format. "
                    "If the file is an export, pass the original logs, or export them with one event on each line. "
                    "Otherwise, check any effect that it names with the provider, then repair or delete the line."
                ) from None
            line = None
        is_format_known = is_format_known or line is not None or (journal_id in text and _has_event(text))
        if line:
            _check_key(line)
            yield line
        elif not text.endswith("\n"):  # The cut may have removed the journal's ID.
            warn(f"the last line of {path} is cut off; check any effect that it names with the provider")
    if number and not is_related:
        raise ValueError(
            f"{path} has no lines of journal {journal_id}. Omit the file only if its process did not use this journal."
        )


def _check_complete(line: Line) -> None:
    """Raise if a commit's line was cut, which could change its key or hide the next line. `kind` is written last."""
    fields = line.fields
    lacks_key = line.is_about_effect and not isinstance(fields["key"], str)
    if lacks_key or (line.event and str(fields["kind"]) not in _KINDS):
        raise ValueError(line.event)
    if fields["event"] in _ACTION_EVENTS:
        str(fields.get("stream")).encode()  # The stream may have to be held, and no real name has a lone surrogate.


def _check_key(line: Line) -> None:
    if has_changed_key(line):
        raise ValueError(
            f"the key in line {line.number} of {line.path} does not match its effect_digest, so one of them was quoted "
            "or masked, as in a CSV export. Pass the original logs, or restore the line's original text."
        )


def has_changed_key(line: Line) -> bool:
    """Return whether an intent's key contradicts its `effect_digest`. A line without a digest cannot be checked."""
    fields = line.fields
    if line.event != EVENTS["intent"] or fields.get("effect_digest") is None:
        return False
    return fields["effect_digest"] not in idempotency_keys(fields["journal_id"], str(fields.get("key")))


def _parse_operator_action(text: str, journal_id: str, path: str, number: int) -> Line | None:
    """Return the line of an action that refers to no record. Its position is the journal's head if it has one, or 0."""
    if journal_id not in text or not any(event in text for event in _ACTION_EVENTS):
        return None
    fields = _only_event(text, journal_id)
    if not fields and "journal_id" in text:
        raise ValueError(text)
    is_action_with_head = fields.get("event") == "operator_action" and fields.get("action") in ACTIONS_WITH_HEAD
    # In older logs, the lines of these events have no `head`.
    is_change_with_head = fields.get("event") in _EVENTS_WITH_HEAD and "head" in fields
    has_head = is_action_with_head or is_change_with_head
    is_on_consumer = fields.get("event") == "cursor_action" and fields.get("action") in ("pause", "resume", "delete")
    if not (has_head or is_on_consumer) or fields["journal_id"] != journal_id:
        return None
    head = int(str(fields["head"])) if has_head else 0
    return Line(position=min(head, _POSITION_LIMIT - 1), path=path, number=number, event="", fields=fields)


def is_warning(event: str, fields: Mapping[str, Any]) -> bool:
    """Return whether the line of a commit is logged even if info events are not."""
    return event in _WARNING_EVENTS and not is_routine(event, fields)


def shows_info_level(line: Line) -> bool:
    """Return whether a line proves that info events were logged."""
    return bool(line.event) and line.event not in _WARNING_EVENTS


def parse_line(text: str, journal_id: str, path: str, number: int) -> Line | None:
    """Return a line if it refers to a journal record. Raise `LookupError` or `ValueError` if it is unreadable."""
    if journal_id not in text or "journal_id" not in text:
        return None
    if "position" not in text and not any(event in text for event in _COMMIT_EVENTS):
        return None  # It is about no record. The application may have logged the ID itself.
    fields = _only_event(text, journal_id)
    event = fields["event"]
    has_digest = fields.get("effect_digest") or (fields.get("content_digest") and str(fields.get("kind")) in _KINDS)
    if has_digest and event not in _COMMIT_EVENTS:
        raise ValueError(event)  # Other text has run into the name of a commit's event, or has replaced it.
    reports_commit = _reports_commit(fields)
    refers_to_record = event in REFERRING_EVENTS and "position" in fields
    is_foreign = fields["journal_id"] != journal_id
    lacks_last_field = reports_commit and str(fields.get("kind")) not in _KINDS
    if is_foreign and lacks_last_field:
        raise ValueError(event)  # Another journal's torn line hides the text that has this journal's ID.
    if is_foreign or not (reports_commit or refers_to_record):
        return None
    position = int(str(fields["position"]))
    if abs(position) >= _POSITION_LIMIT:
        raise ValueError(position)
    return Line(position=position, path=path, number=number, event=event if reports_commit else "", fields=fields)


def _only_event(text: str, journal_id: str) -> Fields:
    """Return the fields of the library's event in a line. Raise `JoinedLinesError` if it has several."""
    if text.count("journal_id") > 1 and has_several_events(text):
        raise JoinedLinesError
    fields = find_line(text, _READ_EVENTS)
    has_malformed_id = bool(fields) and len(str(fields["journal_id"])) != len(journal_id)
    if has_malformed_id and any(event in text for event in _READ_EVENTS):
        raise ValueError(fields["journal_id"])  # It is not another journal's ID. A torn line has run into this one.
    return fields


def _reports_commit(fields: Fields) -> bool:
    """Return whether a line reports a record's commit, or is what remains of such a line."""
    event = fields["event"]
    if event != EVENTS["released"] or fields.get("kind") == KINDS[StoredEffectEvent]:
        return event in _COMMIT_EVENTS
    # A failed lookup logs this event too, but writes no record. Its line has `attempt` only if the application bound
    # it.
    has_whole_reason = fields.get("reason") in get_args(UnresolvedReason)
    return "attempt" in fields and not has_whole_reason

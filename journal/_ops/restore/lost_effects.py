"""Finds the effects that the old logs name at positions that a restore has lost."""

from __future__ import annotations

import os
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from itertools import groupby, starmap
from operator import attrgetter
from pathlib import Path
from typing import Final, NamedTuple, get_args

from journal._base import storage
from journal._base.format import tables
from journal._base.format.records import (
    COMMAND_KEY_PART,
    HANDLED,
    REFUSAL_KEY_PART,
    GapRecord,
    GiveUpCause,
    LoggedEffectRow,
    LostRow,
    OperationRecord,
)
from journal._base.support.escaping import escape
from journal._base.support.imports import late_import
from journal._base.support.sizes import TEXT_CHARS_MAX
from journal._engine.commands.endings import logged_ending_key
from journal._engine.effects.after_restore import changes
from journal._engine.effects.after_restore.rules import (
    DOUBTS,
    Report,
    has_open_attempt,
    logged_outcome,
    was_declined_in_doubt,
)
from journal._engine.log.metadata import IMPORTED, decode_metadata
from journal._ops.audit.log_reader import Line, read_lines
from journal._ops.restore.log_coverage import LostPositions, check_coverage
from journal._ops.restore.logged_names import check_names
from journal._ops.restore.loss_finder import LossFinder

_USED_CONTENTS: Final = """
    SELECT DISTINCT digest FROM contents
    WHERE (:may_lack_intents OR position <= (SELECT max(position) FROM lines WHERE report = 'intended'))
        AND NOT EXISTS (
            SELECT 1 FROM lines WHERE key = contents.key AND report = 'overruled' AND position > contents.position
        )
    ORDER BY digest
"""
"""No effect has used a content that was stored after the last intent, such as a wrong repeat that was then rejected.

A request no longer counts either once an operator has cleared its effect, which may then run with another.
"""
_ENDING_MARKS: Final = (f',"{COMMAND_KEY_PART}",', f',"{REFUSAL_KEY_PART}",')
"""One of these is in the logged key of the step that records how an `Execute` has ended."""


class _LostLine(NamedTuple):
    """An effect's log line at a position that a restore has lost. `not_before` is the time of that restore's backup."""

    key: str
    position: int
    not_before: int
    report: Report
    failure: str
    is_handled: bool
    gave_up: GiveUpCause | None
    gave_up_for: int


def read_logged(
    store: storage.Store,
    files: Iterable[str | os.PathLike[str]],
    max_missing: int | None,
    warn: Callable[..., None],
    on_progress: Callable[[Path, int], None] | None = None,
) -> Generator[LostRow | LoggedEffectRow | bytes | str]:
    """Yield what a confirmation has to store from the old logs, as `confirmation.Logged` describes.

    All files are read and checked before the first item is yielded.
    """
    may_lack_intents = LostPositions(store).has_earlier_logs

    def note_gap(text: str, **fields: int) -> None:
        nonlocal may_lack_intents
        may_lack_intents = True
        warn(text, **fields)

    lines = read_lines(files, store.journal_id, note_gap, on_progress or (lambda *_: None))
    lines = check_coverage(store, lines, note_gap, max_missing)
    with late_import():
        import sqlite3  # noqa: PLC0415
    # The lines of a key can be in any file and order. A temporary database sorts them in bounded memory.
    with closing(sqlite3.connect("", check_same_thread=False)) as database:
        database.execute(f"CREATE TABLE lines ({', '.join(_LostLine._fields)})")
        database.execute("CREATE TABLE contents (digest, position, key)")
        database.execute("CREATE TABLE endings (key PRIMARY KEY)")
        finder = LossFinder(store, database)
        for line, not_before in _lost_lines(store, finder.passing(check_names(store, database, lines))):
            if line.is_about_effect:
                database.execute("INSERT INTO lines VALUES (?, ?, ?, ?, ?, ?, ?, ?)", _lost_line(line, not_before))
            key = str(line.fields.get("key"))
            if line.event == "step_recorded" and any(mark in key for mark in _ENDING_MARKS):
                database.execute("INSERT OR IGNORE INTO endings VALUES (?)", [key])
            if changes.DIGEST.fullmatch(digest := str(line.fields.get("content_digest"))):
                database.execute("INSERT INTO contents VALUES (?, ?, ?)", [digest, line.position, key])
        database.execute("CREATE INDEX by_key ON lines (key, position)")
        yield from finder.losses_to_hold()
        used = database.execute(_USED_CONTENTS, {"may_lack_intents": may_lack_intents})
        yield from (digest for (digest,) in used)
        yield from (logged_ending_key(key) for (key,) in database.execute("SELECT key FROM endings"))
        # An acknowledgement has the position of the last record before it.
        rows = database.execute("SELECT DISTINCT * FROM lines ORDER BY key, position, report = 'acknowledged-lost'")
        for _, history in groupby(starmap(_LostLine, rows), attrgetter("key")):
            if row := _summarize(list(history)):
                yield row


def _lost_lines(store: storage.Store, lines: Iterable[Line]) -> Iterator[tuple[Line, int]]:
    """Yield the lines of the lost records and acknowledgements, each with the time of the backup that lacks it."""
    gaps = [
        (row.record, _backup_time(store, row.record)) for row in storage.checked(storage.scan_all(store, tables.GAPS))
    ]
    for line in lines:
        for gap, at in gaps:
            is_lost_record = bool(line.event) and gap.first <= line.position < gap.last
            is_lost_acknowledgement = line.is_acknowledgement and gap.backup_head <= line.position < gap.last
            if is_lost_record or is_lost_acknowledgement:
                yield line, at


def _backup_time(store: storage.Store, gap: GapRecord) -> int:
    """Return when the backup's last record was stored, or 0 if that is unknown."""
    if not gap.backup_head:
        return 0
    record = store.read_records([gap.backup_head])[0].record
    if not isinstance(record, OperationRecord):
        return getattr(record, "at", 0)
    if not record.payload:  # Erasure and compaction also remove the mark of an import.
        return 0
    return int(decode_metadata(record.metadata).get(IMPORTED, record.at))  # An imported `at` can be any time.


def _lost_line(line: Line, not_before: int) -> _LostLine:
    report = _report_of(line)
    failure = ""
    if report in ("declined", "unconfirmed", "found-after-refusal"):
        failure = _error_of(line) or "The old logs show that it failed permanently"
    return _LostLine(
        key=line.fields["key"],
        position=line.position,
        not_before=not_before,
        report=report,
        failure=failure,
        is_handled=report == "declined" and line.fields.get("reason") == HANDLED,
        gave_up=next((cause for cause in get_args(GiveUpCause) if cause == line.fields.get("gave_up")), None),
        gave_up_for=line.integer("gave_up_for"),
    )


def _error_of(line: Line) -> str:
    """Return the error in a line, if any, as text that is safe to store."""
    return escape(str(line.fields.get("error") or ""))[:TEXT_CHARS_MAX]


def _report_of(line: Line) -> Report:
    """Return what a line says about its effect."""
    if line.is_acknowledgement:
        return "acknowledged-lost"
    via = str(line.fields.get("via"))
    reason = str(line.fields.get("reason"))
    match line.event, via, reason:
        case ("effect_intended", _, _):
            return "intended"
        case ("effect_accepted", _, _) | ("effect_reported_late", _, "accepted"):
            return "accepted"
        case ("effect_cleared", _, _) | ("effect_failed", "resolve", _):  # An operator's reason can be any text.
            return "overruled"
        case ("effect_failed", _, "permanent" | "handled" | "compensation-failed"):
            return "declined"
        case ("effect_unresolved", _, "refusal-unconfirmed"):
            return "unconfirmed"
        case ("effect_failed", "reconcile", "not-performed"):
            return "disproved"
        case ("effect_failed", _, "not-performed" | "not-started" | "declined"):
            return "refused"
        case ("effect_uncertain", "reconcile", _):
            return next((doubt for doubt in DOUBTS if doubt == reason), "other")
    return "other"


def _summarize(history: list[_LostLine]) -> LoggedEffectRow | None:
    """Return the row for one key's sorted lines, or `None` if they show no attempt."""
    reports = _reports_of(history)
    outcome = logged_outcome(reports)
    if outcome is None:
        return None
    first = next(line for line in history if logged_outcome([line.report]))
    last = history[-1]
    # A line that only calls the effect uncertain does not undo a permanent failure.
    last_news = next(line for line in reversed(history) if line.report != "other")
    # These doubts refer to an attempt before an earlier restore, whose lines may be missing.
    earlier_doubts = ("result-lost", "success-denied", "attempt-lost", "acknowledged-lost")
    is_age_unknown = any(doubt in reports for doubt in earlier_doubts)
    return LoggedEffectRow(
        key=last.key,
        outcome=outcome,
        position=last.position,
        not_before=0 if is_age_unknown else first.not_before,
        is_overruled="overruled" in reports,
        failure=last_news.failure if outcome == "not-performed" else "",
        has_open_attempt=has_open_attempt(reports),
        is_failure_in_doubt=was_declined_in_doubt(reports),
        handled_failure=_handled_failure(history),
        acknowledgement="see the old logs" if last_news.report == "acknowledged-lost" else "",
        gave_up=last.gave_up or last_news.gave_up,
        gave_up_for=last.gave_up_for or last_news.gave_up_for,
    )


def _reports_of(history: list[_LostLine]) -> list[Report]:
    """Return what one key's lines say. Giving up counts as an attempt that was declined, but has logged no intent."""
    reports: list[Report] = []
    for line in history:
        if line.gave_up and line.report == "declined":
            reports.append("intended")
        reports.append(line.report)
    return reports


def _handled_failure(history: list[_LostLine]) -> str:
    """Return the error if one key's last attempt has ended in a handled failure, and otherwise ""."""
    for line in reversed(history):
        if line.is_handled:
            return line.failure
        if line.report == "intended":
            break
    return ""

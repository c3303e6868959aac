"""The rules of `journal audit logs`: which records need a log line, and which fields of the two have to match."""

from __future__ import annotations

import marshal
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec

from journal._base.codec.keys import key_text
from journal._base.support.times import to_nanoseconds
from journal._engine.log.metadata import IMPORTED
from journal._ops.audit.log_files import PROGRESS_STEP
from journal._ops.audit.log_parsing import is_logged_as
from journal._ops.audit.log_reader import (
    EVENTS,
    REFERRING_EVENTS,
    JoinedLinesError,
    Line,
    has_changed_key,
    is_warning,
    parse_line,
    read_texts,
    shows_info_level,
)
from journal.values import LogEntry

_IDENTITY_FIELDS: Final = ("key", "attempt", "stream", "sequence", "op_id")
"""Fields that identify what a line is about."""
_REQUIRED_FIELDS: Final = (*_IDENTITY_FIELDS, "actor")
"""Fields that the line of a commit must have, if its record has a value for them."""
_RECORD_FIELDS: Final = {
    *_IDENTITY_FIELDS,
    "position",
    "kind",
    "actor",
    "replica",
    "via",
    "reason",
    "error",
    "gave_up",
    "floor",
    "epoch",
}
"""Fields compared for the line that reports a record's commit. Other fields may have been added by the application."""


class _StoreLike(Protocol):
    """The part of `StoreAdmin` that an audit reads."""

    def log(self, *, after: int = 0) -> Iterator[LogEntry]: ...


class _JournalLike(Protocol):
    """The part of `Journal` that an audit reads."""

    @property
    def journal_id(self) -> str: ...
    @property
    def store(self) -> _StoreLike: ...
    def head(self) -> int: ...


class Discrepancy(msgspec.Struct, frozen=True):
    """A difference between the logs and the journal.

    `path` and `line` are `None` for a missing line, and `position` is `None` for a line that cannot be read.
    """

    position: int | None
    problem: str
    path: str | None = None
    line: int | None = None

    def __str__(self) -> str:
        where = "" if self.path is None else f"{self.path}:{self.line}: "
        return where + self.problem if self.position is None else f"{where}position {self.position}: {self.problem}"


class LogAudit:
    """Reports and counts differences. It sorts the lines in a temporary database, so its memory does not grow.

    With `since`, in nanoseconds, it ignores earlier records and their lines, and requires a line for each later record.
    An unreadable line then goes to `warn` instead of `on_found`.

    Attributes:
        missing: The number of records that need a line but have none.
        differences: The number of `findings` that are not about such a record.
    """

    def __init__(
        self,
        j: _JournalLike,
        database: sqlite3.Connection,
        on_found: Callable[[Discrepancy], None],
        *,
        warn: Callable[[str], None] = lambda _: None,
        since: int | None = None,
        complete: bool = False,
        max_missing: int = 0,
    ) -> None:
        self.lines = self.records = self.covered = self.findings = self.missing = self.differences = 0
        self._complete = complete
        self._max_missing = max_missing
        self._excused_intents: set[str] = set()
        self._journal = j
        self._initial_head = j.head()  # The lines of later records may be written after their file was read.
        self._has_period = since is not None
        self._after = 0 if since is None else _last_position_before(j, since)
        self._database = database
        self._on_found = on_found
        self._warn = warn
        self._has_info = False
        database.execute("CREATE TABLE lines (position, line)")

    def read(self, path: Path, on_progress: Callable[[int], None]) -> None:
        """Add the journal's lines from a file. Progress is in bytes."""
        self.lines += self._database.executemany(
            "INSERT INTO lines VALUES (?, ?)", self._rows(path, on_progress)
        ).rowcount

    def compare(self, on_progress: Callable[[int], None]) -> None:
        """Compare the lines that were read with the journal. Progress is in lines."""
        lines = self._sorted(on_progress)
        line = next(lines, None)
        has_started = False  # Only the line of a commit shows where the logs begin. Others can refer to old records.
        for entry in self._journal.store.log(after=self._after):
            if line is None and entry.position > self._initial_head:
                break
            has_lines_left = line is not None
            expected = _event_of(entry)
            is_covered = False
            while line and line.position <= entry.position:
                is_known_loss = self._has_period and entry.kind == "gap"
                if not is_known_loss and (problem := _compare(line, entry, expected)):
                    self._report(Discrepancy(line.position, problem, line.path, line.number))
                has_started |= bool(line.event)
                is_covered |= line.position == entry.position and line.event == expected
                line = next(lines, None)
            if entry.position > self._initial_head and not is_covered:
                continue
            self.records += expected is not None or entry.kind == "corrupt"
            self.covered += is_covered
            self._check_excused_intent(entry)
            if expected is not None and not is_covered:
                self._note_uncovered(entry, expected, is_inside=has_started and has_lines_left)
        head = self._journal.head()
        while line:
            problem = f"{_no_record(line)}; the journal ends at position {head}"
            self._report(Discrepancy(line.position, problem, line.path, line.number))
            line = next(lines, None)

    def _note_uncovered(self, entry: LogEntry, expected: str, *, is_inside: bool) -> None:
        """Report a record without a line, if it needs one. `is_inside` means that lines precede and follow it."""
        is_level_logged = self._has_info or is_warning(expected, entry.fields)
        needs_line = self._has_period or (is_inside and is_level_logged)
        if needs_line:
            self._report(Discrepancy(entry.position, _no_line(entry, expected)), is_missing_line=True)
        if needs_line or self._complete:
            self._count_missing(entry)

    def _count_missing(self, entry: LogEntry) -> None:
        self.missing += 1
        if entry.fields.get("phase") == "intent" and self.missing <= self._max_missing:
            self._excused_intents.add(key_text(entry.fields["key"]))

    def _check_excused_intent(self, entry: LogEntry) -> None:
        """Report if the record that follows an unlogged intent shows that its process survived and ran the effect."""
        if "phase" not in entry.fields:
            return
        key = key_text(entry.fields["key"])
        ends_run = entry.fields.get("via") == "run" and entry.fields["phase"] != "intent"
        if ends_run and key in self._excused_intents:
            self._report(
                Discrepancy(entry.position, f"{key} ran, so a kill does not explain its intent's missing line")
            )
        self._excused_intents.discard(key)

    def _rows(self, path: Path, on_progress: Callable[[int], None]) -> Iterator[tuple[int, bytes]]:
        for number, text in read_texts(path, self._journal.journal_id, on_progress):
            try:
                line = parse_line(text, self._journal.journal_id, str(path), number)
            except JoinedLinesError:
                problem = "cannot read this log line; it has several log events, and each needs its own line"
                self._report_unreadable_line(Discrepancy(None, problem, str(path), number))
                continue
            except (LookupError, ValueError, RecursionError):
                problem = "cannot read this log line; it is incomplete or has an unsupported format"
                self._report_unreadable_line(Discrepancy(None, problem, str(path), number))
                continue
            if line and not self._is_before_period(line):
                self._has_info = self._has_info or shows_info_level(line)
                yield line.position, marshal.dumps(msgspec.structs.astuple(line))

    def _is_before_period(self, line: Line) -> bool:
        return self._has_period and line.position <= self._after

    def _report_unreadable_line(self, discrepancy: Discrepancy) -> None:
        if self._has_period:  # Its age is unknown. If a record of the period needs it, that record is reported.
            self._warn(str(discrepancy))
        else:
            self._report(discrepancy)

    def _sorted(self, on_progress: Callable[[int], None]) -> Iterator[Line]:
        for done, (line,) in enumerate(self._database.execute("SELECT line FROM lines ORDER BY position, rowid")):
            if done % PROGRESS_STEP == 0:
                on_progress(done)
            yield Line(*marshal.loads(line))  # noqa: S302 - written by `_rows`

    def _report(self, discrepancy: Discrepancy, *, is_missing_line: bool = False) -> None:
        self.findings += 1
        self.differences += not is_missing_line
        self._on_found(discrepancy)


def _last_position_before(j: _JournalLike, since: int) -> int:
    """Return the position after which a period starts. Times need not grow with positions, so this cannot bisect."""
    position = 0
    for entry in j.store.log():
        if entry.kind in ("pruned", "corrupt"):
            continue  # Neither has its original time. A pruned record has the time of the pruning.
        stored_at = int(entry.fields.get("metadata", {}).get(IMPORTED, to_nanoseconds(entry.at)))
        if stored_at >= since:
            break
        position = entry.position
    return position


def _event_of(entry: LogEntry) -> str | None:
    return EVENTS.get(entry.fields.get("phase", entry.kind))


def _subject_of(entry: LogEntry) -> str:
    fields = entry.fields
    if "op_id" not in fields and fields.get("key") is not None:
        return key_text(fields["key"])
    return str(fields.get("op_id") or fields.get("stream") or entry.kind)


def _no_line(entry: LogEntry, expected: str) -> str:
    """Describe a record whose line is missing, with the likely cause if an operator wrote the record."""
    problem = f"missing log line {expected} for {_subject_of(entry)}"
    if entry.fields.get("via") != "resolve":
        return problem
    return (
        f"{problem}. An operator resolved it, which `journal resolve` and `journal ui` log to a file only with "
        "JOURNAL_LOG or --log. Include that file in the audit."
    )


def _no_record(line: Line) -> str:
    """Describe a line whose record does not exist, so that an operator can repeat the work."""
    fields = line.fields
    names = [f"{name}={fields[name]!r}" for name in ("event", *_IDENTITY_FIELDS) if name in fields]
    return f"no such record ({', '.join(names)})"


def _compare(line: Line, entry: LogEntry, expected: str | None) -> str:
    """Describe how a line differs from the first record at or after its position, or return an empty string."""
    if line.position < entry.fields.get("first", entry.position):
        return _no_record(line)
    if entry.kind == "gap" and line.position < entry.position:
        return f"{_no_record(line)}; it was lost in a restore"
    if entry.kind in ("pruned", "corrupt"):
        return ""
    if line.event and line.event != expected:
        return f"the log has {line.event}, but the journal has {expected}"
    compared = _RECORD_FIELDS if line.event else REFERRING_EVENTS[line.fields["event"]]
    required = _REQUIRED_FIELDS if line.event else ()
    for name, value in _written_fields(entry).items():
        logged = line.fields.get(name)
        is_compared = name in required or (name in line.fields and name in compared)
        if is_compared and logged != value and not is_logged_as(value, logged):
            return f"the log has {name} {logged!r}, but the journal has {value!r}"
    if has_changed_key(line):
        return "the log's key does not match its effect_digest, so a restore would refuse this line"
    return ""


def _written_fields(entry: LogEntry) -> dict[str, Any]:
    """Return a record's fields as they are logged. The library omits `None`, so the application may use those names."""
    fields = {name: value for name, value in entry.fields.items() if value is not None}
    fields.update(kind=entry.kind, position=entry.position)
    if "key" in fields:
        fields["key"] = key_text(fields["key"])
    if entry.kind != "reset":
        fields.pop("epoch", None)
    return fields

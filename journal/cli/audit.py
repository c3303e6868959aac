"""`journal audit providers` and `journal audit logs`.

Only log lines with the journal's ID are compared. They are JSON, or contain the library's standard logging message. With
structlog's JSONRenderer, `event` is the event name. With ProcessorFormatter on a standard logging handler, `event` is a
message whose first word is the event name.
"""

from __future__ import annotations

import ast
import gzip
import re
import zlib
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
import typer

from journal import Journal, JournalError
from journal._codec.keys import key_text
from journal._core.reports.log_entries import APP_EVENTS, APP_KINDS, JOB_EVENTS, app_event
from journal._support.redaction import error_text
from journal.cli import common
from journal.cli.progress import progress
from journal.cli.worker import AppName, import_app
from journal.values import LogEntry

EVENTS: Final = {
    "operation": "operation_committed",
    "durability/step": "step_recorded",
    "compaction": "stream_compacted",
    "reset": "stream_reset",
    "private": "stream_made_private",
    "replica": "replica_bound",
    "tombstones": "tombstones_recorded",
    "intent": "effect_intended",
    "accepted": "effect_accepted",
    "uncertain": "effect_uncertain",
    "failed": "effect_failed",
    "released": "effect_unresolved",
    "cleared": "effect_cleared",
    "late": "effect_reported_late",
}
"""The log event for each kind of record that is not an app's, and for each phase of an effect."""
_COMMIT_EVENTS: Final = {
    *EVENTS.values(),
    *JOB_EVENTS.values(),
    "job_erased",
    *(event for _, event in APP_EVENTS.values()),
}
_WARNING_PHASES: Final = {"uncertain", "failed", "released", "late"}
_IDENTITY_FIELDS: Final = ("key", "attempt", "stream", "sequence", "op_id", "handler")
"""Fields compared for every line that refers to a position."""
_OPERATION_FIELDS: Final = ("stream", "sequence", "op_id", "actor")
"""Fields that the line of an operation must have, unless they are `None`."""
_JOB_FIELDS: Final = ("status", "operation_position", "due_at", "effect", "step", "wait", "note")
_RECORD_FIELDS: Final = (
    *_JOB_FIELDS,
    *_IDENTITY_FIELDS,
    "kind",
    "actor",
    "replica",
    "via",
    "reason",
    "error",
    "floor",
    "epoch",
)
"""Fields compared for the line that reports a record's commit. Other fields may have been added by the application."""
_FIELD: Final = re.compile(r""" (\w+)=('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|-?\d[\d.]*|True|False)""")
_MESSAGE: Final = re.compile(rf"\b(\w+)(?= journal_id=')((?:{_FIELD.pattern})+)")
_UNIT_SECONDS: Final = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}
_GZIP_MAGIC: Final = b"\x1f\x8b"


class Line(msgspec.Struct, frozen=True):
    """A parsed log line. `event` is empty if the line refers to a record but does not report its commit."""

    path: str
    number: int
    event: str
    fields: dict[str, Any]


class Discrepancy(msgspec.Struct, frozen=True):
    """A difference between the logs and the journal. `path` and `line` are `None` for a missing line."""

    position: int
    problem: str
    path: str | None = None
    line: int | None = None

    def __str__(self) -> str:
        where = "" if self.path is None else f"{self.path}:{self.line}: "
        return f"{where}position {self.position}: {self.problem}"


def _parse_time(text: str) -> datetime | float:
    """Parse a time, or a duration before now as seconds."""
    if duration := re.fullmatch(r"(\d{1,9})([smhd])", text):
        return int(duration[1]) * _UNIT_SECONDS[duration[2]]
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise typer.BadParameter(
            f"{text} is not a time; pass one such as 2027-01-31T02:00, or a duration such as 24h or 7d"
        ) from None
    return moment.replace(tzinfo=moment.tzinfo or UTC)


def providers(
    target: AppName,
    *,
    since: Annotated[
        Any,
        typer.Option(
            "--since",
            metavar="TIME",
            parser=_parse_time,
            help="The start of the period: `2027-01-31T02:00` (UTC), or `24h` ago.",
        ),
    ],
    until: Annotated[
        Any, typer.Option("--until", metavar="TIME", parser=_parse_time, help="The end of the period. Defaults to now.")
    ] = None,
    as_json: common.AsJson = False,
) -> None:
    """Ask the providers what they have done, to find lost and duplicated effects.

    Each `@effect.audit` function lists its provider's records. The command reports effects that are missing there,
    duplicated, unknown to the journal, or found although they are uncertain or failed.

    Exits with 1 if there are differences.
    """
    app = import_app(target)
    with common.handle_errors(), progress("comparing", hidden=as_json):
        try:
            findings = list(app.audit(since, until))
        except JournalError:
            raise
        except Exception as error:  # noqa: BLE001 - an uncaught one would exit with 1, which means findings
            redact = app._options.get("redact")  # noqa: SLF001 - private to users
            common.fail(f"the audit did not finish: {error_text(error, redact)}")
    for finding in findings:
        if as_json:
            common.print_json(msgspec.to_builtins(finding, enc_hook=repr))  # A result can be any object.
        else:
            common.print_line(f"{finding.kind}: {finding.problem}")
    common.conclude(bool(findings), "no differences found", as_json)


def logs(
    path: common.JournalPath,
    files: Annotated[
        list[Path],
        typer.Argument(
            metavar="LOG",
            exists=True,
            dir_okay=False,
            help="Log files from `logging` or in JSON Lines format, optionally gzipped.",
        ),
    ],
    as_json: common.AsJson = False,
) -> None:
    """Check that your service's log files match the journal's records.

    Every log line must match its record. Every record between the first and the last line must have a log line. If the
    logs have no info events, only warnings are required.

    Exits with 1 if there are differences.
    """
    with common.open_journal(path) as j:
        with progress("reading logs", hidden=as_json):
            read = list(_read_logs(files, j.journal_id))
        lines = defaultdict(list)
        for line in filter(None, read):
            lines[line.fields["position"]].append(line)
        if read and not lines:
            common.fail(
                "the logs have an unsupported format; write them with logging.basicConfig or structlog's JSONRenderer"
            )
        if not lines:
            common.fail(
                f"the logs have no events for journal {j.journal_id}; "
                "pass the logs of the service that uses it, written at level info or warning"
            )
        found, first, last = False, min(lines), max(lines)
        if not as_json and (first > 1 or last < j.head()):
            common.warn(f"the logs cover only positions {first} to {last} of {j.head()}; the others are not checked")
        with progress("comparing", len(lines), hidden=as_json) as on_progress:
            for discrepancy in discrepancies(j, lines, on_progress):
                found = True
                common.print_item(discrepancy, str(discrepancy), as_json)
    common.conclude(found, f"no differences found (lines checked: {sum(map(len, lines.values()))})", as_json)


def discrepancies(
    j: Journal, lines: Mapping[int, list[Line]], on_progress: Callable[[int], None]
) -> Iterator[Discrepancy]:
    """Yield the differences between the journal and `lines`, which are grouped by position."""
    positions = sorted(lines)
    head, first, last = j.head(), positions[0], positions[-1]
    info_events = _COMMIT_EVENTS - {EVENTS[phase] for phase in _WARNING_PHASES}
    has_info = any(
        line.event in info_events and "error" not in line.fields for found in lines.values() for line in found
    )
    for entry in j.log(after=max(0, min(first - 1, head))):
        if entry.kind == "gap":
            lost = [position for position in positions if entry.fields["first"] <= position < entry.position]
            yield from _without_record(lines, lost, "it was lost in a restore")
        if entry.position > last:
            break
        on_progress(bisect_right(positions, entry.position))
        fields = entry.fields
        expected = _event_of(entry)
        matching = lines.get(entry.position, [])
        for line in matching:
            if problem := _compare(line, entry, expected):
                yield Discrepancy(entry.position, problem, line.path, line.number)
        is_warning = fields.get("phase") in _WARNING_PHASES or (fields.get("error") and not fields.get("is_due"))
        if expected and (has_info or is_warning) and all(line.event != expected for line in matching):
            yield Discrepancy(entry.position, f"missing log line {expected} for {_subject_of(entry)}")
    outside = [position for position in positions if not 1 <= position <= head]
    yield from _without_record(lines, outside, f"the journal ends at position {head}")


def _without_record(lines: Mapping[int, list[Line]], positions: list[int], reason: str) -> Iterator[Discrepancy]:
    for position in positions:
        for line in lines[position]:
            yield Discrepancy(position, f"no such record; {reason}", line.path, line.number)


def _event_of(entry: LogEntry) -> str | None:
    if entry.kind in APP_KINDS:
        return app_event(entry.kind, entry.fields)[1]
    return EVENTS.get(entry.fields.get("phase", entry.kind))


def _subject_of(entry: LogEntry) -> str:
    fields = entry.fields
    if "op_id" not in fields and fields.get("key") is not None:
        return key_text(fields["key"])
    return str(fields.get("op_id") or fields.get("stream") or entry.kind)


def _compare(line: Line, entry: LogEntry, expected: str | None) -> str:
    """Describe how a line differs from its record. Return an empty string if it matches or cannot be compared."""
    if entry.kind in ("pruned", "corrupt"):
        return ""
    if line.event and line.event != expected:
        return f"the log has {line.event}, but the journal has {expected}"
    fields = {**entry.fields, "kind": entry.kind}
    if fields.get("erased"):
        fields = {name: value for name, value in fields.items() if value is not None}
    if fields.get("key") is not None:
        fields["key"] = key_text(fields["key"])
    if "through" in fields:
        fields["floor"] = fields["through"]
    for name in _RECORD_FIELDS if line.event else _IDENTITY_FIELDS:
        is_required = line.event == EVENTS["operation"] and name in _OPERATION_FIELDS
        if name in fields and (is_required or name in line.fields) and line.fields.get(name) != fields[name]:
            return f"the log has {name} {line.fields.get(name)!r}, but the journal has {fields[name]!r}"
    return ""


def _read_logs(paths: list[Path], journal_id: str) -> Iterator[Line | None]:
    for path in paths:
        try:
            yield from _read_log(path, journal_id)
        except (OSError, EOFError, zlib.error) as error:
            # Skipping the file would report all of its lines as missing.
            common.fail(f"cannot read {path}: {error}; nothing was compared; pass an intact copy or omit the file")


def _read_log(path: Path, journal_id: str) -> Iterator[Line | None]:
    """Yield the journal's lines, or `None` for a line that contains its ID in an unsupported format."""
    with path.open("rb") as file:
        # Peek, because a pipe cannot be rewound.
        is_gzip = file.peek(len(_GZIP_MAGIC)).startswith(_GZIP_MAGIC)
        for number, text in enumerate(gzip.GzipFile(fileobj=file) if is_gzip else file, 1):
            if journal_id.encode() not in text:
                continue
            fields = _parse_line(text)
            event, position = fields.get("event"), fields.get("position")
            if fields.get("journal_id") != journal_id or not isinstance(event, str):
                yield None
            elif type(position) is int:
                event = event.partition(" ")[0]
                # A failed reconcile writes no record. Its line has the intent's position and no attempt.
                reconcile_failed = event == EVENTS["released"] and "attempt" not in fields
                reports_commit = event in _COMMIT_EVENTS and not reconcile_failed
                yield Line(str(path), number, event if reports_commit else "", fields)


def _parse_line(text: bytes) -> dict[str, Any]:
    """Parse a line. Return an empty dict if its format is unsupported."""
    try:
        fields = msgspec.json.decode(text)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return _parse_message(text.decode(errors="replace"))
    if not isinstance(fields, dict):
        return {}
    has_fields = "journal_id" in fields and "event" in fields
    return fields if has_fields else _parse_message("\n".join(map(str, fields.values())))


def _parse_message(text: str) -> dict[str, Any]:
    if not (found := _MESSAGE.search(text)):
        return {}
    try:
        return {"event": found[1]} | {name: ast.literal_eval(value) for name, value in _FIELD.findall(found[2])}
    except (SyntaxError, ValueError):
        return {}

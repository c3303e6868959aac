"""Converts a journal of format 8 that `App` has used, once all its jobs have finished.

`App` ran a *job* for each *input* in a handler's *private* stream, which readers skipped. A *reaction* was a handler
whose inputs were copies of events. The effects and steps of jobs are ordinary records, and stay as they are. Everything
else about jobs moves to the history file.
"""

import heapq
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain
from operator import itemgetter
from typing import Any, Final, get_args

import msgspec
from contents import Contents, Log, build, require_confirmed
from dump import ConversionError, Dump, OldRecord

from journal._backends.upgrade import is_job_row
from journal._base.codec.canonical import plain_form
from journal._base.codec.keys import encoded_key_text
from journal._base.format import records, tables
from journal._base.format.packing import DIGEST_BYTES, digest, encode
from journal._base.storage import StoredRow

_KEPT_KINDS: Final = {
    kind.__name__: kind for kind in get_args(records.LogRecord) if kind is not records.SubmissionRecord
}
_APP_ROWS: Final = (
    *(tables.META + name for name in (b"confirmations", b"lost-in/", b"hold-ended/", b"swept")),
    tables.CURSORS + b"handler:",
)
_LOCAL_ROWS: Final = (tables.META + b"journal", tables.MOVE_KEY, tables.MIRROR_KEY)
"""The rows that describe the old location. The last one is also the prefix of the mirror's mark."""
_JSON_FIELDS: Final = frozenset({"payload", "metadata", "result", "arguments", "value"})
_EXPIRED_INPUT: Final = 1
"""The tag of an event's tombstone in a `TombstoneRecord`. Any other is that of an effect or step."""


@dataclass
class _Handler:
    """What the log says about a handler. It had a job for each event of `stream`, up to `through`."""

    stream: str | None = None
    through: int = 0
    at: int = 0


@dataclass
class _Survey:
    """What we have to know about the whole log before we can convert its first record."""

    private_streams: set[str] = field(default_factory=set)
    handlers: dict[str, _Handler] = field(default_factory=dict)
    schedules: set[str] = field(default_factory=set)
    expired_inputs: dict[int, records.OperationRecord] = field(default_factory=dict)
    last_events: dict[str, int] = field(default_factory=dict)
    last_resets: dict[str, OldRecord] = field(default_factory=dict)
    incomplete_jobs: dict[tuple[str, int], str] = field(default_factory=dict)
    """The status of each job that has failed or was cancelled, by its handler and the position of its input."""
    last_at: int = 0

    def add(self, old: OldRecord) -> None:
        fields = old.fields
        self.last_at = fields.get("at", self.last_at)
        if old.kind == "OperationRecord":
            self.last_events[fields["stream"]] = old.position
        elif old.kind == "ResetRecord":
            self.last_resets[fields["stream"]] = old

        if old.kind == "PrivateRecord" or fields.get("is_private"):
            self.private_streams.add(fields["stream"])
        elif old.kind == "JobRecord":
            self._advance(fields["handler"], fields["event_position"], fields["at"]).stream = fields["stream"]
            job = (fields["handler"], fields["event_position"])
            if fields["status"] in ("failed", "cancelled"):
                self.incomplete_jobs[job] = fields["status"]
            else:  # It may have been retried since.
                self.incomplete_jobs.pop(job, None)
        elif old.kind == "PauseRecord" and fields["state"] == "retired":
            # Retention may have deleted the last jobs, but `retire` has settled every event before this record.
            self._advance(fields["name"], old.position, fields["at"])
        elif old.kind == "ScheduleRecord":
            self.schedules.add(fields["name"])
        elif old.kind == "TombstoneRecord":
            self.expired_inputs.update(_expired_inputs(fields["tombstones"]))

    def _advance(self, name: str, position: int, at: int) -> _Handler:
        handler = self.handlers.setdefault(name, _Handler())
        handler.through, handler.at = max(handler.through, position), at
        return handler

    def is_private(self, old: OldRecord) -> bool:
        return old.fields.get("stream") in self.private_streams

    def reads_events(self, name: str) -> bool:
        """Return whether a handler ran for ordinary events, as those of the first formats did."""
        stream = self.handlers[name].stream
        return self.private_streams.isdisjoint([stream] if stream else [name, f"on/{name}", f"schedule/{name}"])


def convert(dump: Dump) -> Contents:
    """Return the contents of the new journal."""
    survey = _Survey()
    for old in dump.records():
        survey.add(old)
    notes = [f"Schedule {name!r} is gone. If you still need it, use j.cron()." for name in sorted(survey.schedules)]
    counts = Counter((name, status) for (name, _), status in survey.incomplete_jobs.items())
    for (name, status), count in sorted(counts.items()):
        notes.append(
            f"{status.capitalize()} jobs of {name!r}: {count:,}. Nothing will finish their work. To check them, "
            f'search the history for "status":"{status}".'
        )
    return Contents(_log(dump, survey), _rows(dump, survey, notes), _history(dump, survey), notes)


def _log(dump: Dump, survey: _Survey) -> Log:
    # An expired input returns to its position, which a pruned record has covered since.
    expired = sorted(survey.expired_inputs.items())
    yield from heapq.merge(_kept_records(dump, survey), expired, key=itemgetter(0))
    # One old record held many tombstones. Today each needs a position, and the only free ones are after the head.
    yield from enumerate(chain(_expired_effects(dump), _erasure_marks(survey)), dump.header().head + 1)


def _kept_records(dump: Dump, survey: _Survey) -> Log:
    for old in dump.records():
        if old.position in survey.expired_inputs:
            continue
        if old.kind == "OperationRecord" and survey.is_private(old):
            yield old.position, _erased_input(old.fields)
        elif not _is_history(old, survey) and old.kind != "TombstoneRecord":
            yield old.position, build(_KEPT_KINDS[old.kind], old.fields)


def _is_history(old: OldRecord, survey: _Survey) -> bool:
    if old.kind in ("OperationRecord", "CompactionRecord"):
        return survey.is_private(old)
    return old.kind not in _KEPT_KINDS and old.kind != "TombstoneRecord"


def _erased_input(fields: dict[str, Any]) -> records.OperationRecord:
    """Return a job's input as an erased event.

    As an ordinary event, it would reach every consumer, which could repeat the job's effects under other keys. Readers
    skip an erased event, but `append` still recognizes its ID.
    """
    fingerprint = fields["fingerprint"].removeprefix(records.ERASED_PREFIX)
    if payload := fields["payload"]:
        fingerprint = digest(plain_form(msgspec.json.decode(payload)) or payload) + digest(payload)
    erased = {"payload": b"", "metadata": b"", "fingerprint": records.ERASED_PREFIX + fingerprint}
    return build(records.OperationRecord, fields | erased)


def _erasure_marks(survey: _Survey) -> Iterator[records.CompactionRecord]:
    """Yield the record that `erase_stream` would leave for each stream whose inputs we have erased.

    Without it, a reducer would report the inputs as missing. After a reset, `append` would also accept the ID of a
    finished job again, and a consumer would repeat that job.
    """
    last_inputs = dict(survey.last_events)
    for position, event in survey.expired_inputs.items():
        last_inputs[event.stream] = max(position, last_inputs.get(event.stream, 0))
    for stream in sorted(last_inputs.keys() & survey.private_streams):
        reset = survey.last_resets.get(stream)
        yield records.CompactionRecord(
            stream,
            epoch=reset.fields["epoch"] if reset else 1,
            at=survey.last_at,
            previous=0,
            epoch_position=reset.position if reset else 0,
            last_dropped=0,
            floor=0,
            is_state_erased=reset is None or last_inputs[stream] > reset.position,
            has_erasures=True,
        )


def _expired_inputs(tombstones: list[list[Any]]) -> Iterator[tuple[int, records.OperationRecord]]:
    """Yield an erased event for each input that retention has deleted, but whose ID it has kept."""
    for tag, at, *values in tombstones:
        if tag == _EXPIRED_INPUT:
            stream, epoch, op_id, actor, sequence, position, fingerprint = values[:7]
            event = records.OperationRecord(
                stream,
                epoch,
                op_id,
                actor,
                at,
                payload_hash=bytes(DIGEST_BYTES),
                payload=b"",
                sequence=sequence,
                fingerprint=records.ERASED_PREFIX + fingerprint.removeprefix(records.ERASED_PREFIX),
            )
            yield position, event


def _expired_effects(dump: Dump) -> Iterator[records.PrunedRecord]:
    """Yield a tombstone for each effect or step that retention has deleted, so that it doesn't run again."""
    for old in dump.records():
        for tag, at, *values in old.fields.get("tombstones", ()):
            if tag != _EXPIRED_INPUT:
                key, guarantee, attempts = values[:3]
                fields = {"first": 0, "at": at, "key": key, "guarantee": guarantee, "attempts": attempts}
                yield build(records.PrunedRecord, fields)


def _rows(dump: Dump, survey: _Survey, notes: list[str]) -> Iterator[StoredRow]:
    """Yield the rows that are kept or added, and add to `notes` what has changed."""
    cursors = set()
    for row in dump.rows():
        table, name, value = row.key[:1], row.key[1:].decode(errors="replace"), row.value
        if row.key == tables.RESTORED_KEY:
            require_confirmed(value)
        elif row.key == tables.MIRROR_KEY:
            notes.append("The new journal has no mirror. Start one in a new directory.")
        elif table in (tables.OUTBOX, tables.UNCHECKED):
            raise ConversionError(
                "The outbox has entries, which may be jobs. Run your old program's worker until they have finished."
            )
        # The compaction record that belongs to a private stream's deletion has gone to the history.
        is_obsolete = table == tables.DELETIONS and name in survey.private_streams
        if is_obsolete or is_job_row(row.key) or row.key.startswith(_APP_ROWS + _LOCAL_ROWS):
            continue
        if table == tables.CURSORS:
            cursors.add(name)
            cursor = msgspec.msgpack.decode(value, type=records.CursorRow)
            if cursor.kind == "reaction":  # It moved in the commit that created the jobs, so a consumer can take over.
                value = encode(records.CursorRow(cursor.cursor, None, cursor.at))
                notes.append(_successor_note(name))
        yield StoredRow(row.key, row.position, value=value)

    # A handler's successor derives other keys, so it would repeat the effects of any event that the handler has seen.
    head = dump.header().head
    for name in filter(survey.reads_events, survey.handlers):
        handler = survey.handlers[name]
        if name in cursors:
            notes.append(f"Handler {name!r} got to position {handler.through}. Start its successor after that.")
        else:
            cursor = records.CursorRow(handler.through, handler.stream, handler.at)
            yield StoredRow(tables.CURSORS + name.encode(), head, value=encode(cursor))
            notes.append(_successor_note(name, handler.stream))


def _successor_note(cursor: str, stream: str | None = None) -> str:
    arguments = f"{cursor!r}, stream={stream!r}" if stream else repr(cursor)
    return (
        f"The cursor {cursor!r} marks the last event that had a job. Continue with j.consumer({arguments}, ...). "
        "If nothing takes over, delete the cursor, because it blocks compaction."
    )


def _history(dump: Dump, survey: _Survey) -> Iterator[bytes]:
    for old in dump.records():
        if _is_history(old, survey):
            kind = "Input" if old.kind == "OperationRecord" else old.kind.removesuffix("Record")
            yield msgspec.json.encode({"position": old.position, "record": kind, **_readable(old.fields)}) + b"\n"


def _readable(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Decode the fields that someone would search for. Any other bytes appear in Base64."""
    readable = dict(fields)
    for name in fields.keys() & _JSON_FIELDS:
        # Stored JSON can contain line breaks.
        readable[name] = msgspec.Raw(msgspec.json.format(fields[name], indent=-1)) if fields[name] else None
    if job := fields.get("job"):  # The position of its input, the length of its handler's name, and that name.
        readable["job"] = {"handler": job[9:].decode(), "event_position": int.from_bytes(job[:8])}
    if fields.get("kind") in ("effect", "step") and "key" in fields:
        readable["key"] = encoded_key_text(fields["key"])
    return readable

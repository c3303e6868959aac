"""What kind of thing an event or a key is. No other report may tell a saga or a list's row from ordinary events.

A report runs without the application's code, so it goes by the tags and IDs that those layers store. A key's form alone
may choose a label, but never a forecast, because the application can spell its own keys in the same way.
"""

from __future__ import annotations

import re
from typing import Final, Literal, NamedTuple

import msgspec

from journal._base.codec.keys import decode_key
from journal._base.codec.names import CLASS_FIELD
from journal._base.codec.text import truncate
from journal._base.format.records import OperationRecord, StoredEffectEvent
from journal._base.storage import Reader
from journal._engine.log import reading
from journal.errors import StoredKey
from journal.values import Committed

_WORDS: Final = re.compile(rb'"([A-Za-z][A-Za-z _-]{0,39})"')
"""Matches the JSON of an event that is only a name, such as "placed" or "timed out"."""
_GENERATED_ID: Final = re.compile(r"#|[0-9a-f]{12}|.{41}")
"""Finds what marks the ID of a timer's or a command's event, a UUID, or any other ID that is too long to read."""
_ROW_VERSION: Final = re.compile(r"version-\d+-[0-9a-f]{16}")
"""Matches the ID that `run_rows` gives to a version of a row."""
_NAME_CHARS_MAX: Final = 100
"""The sender of a webhook chooses its `type`, which can be as long as the event."""

Work = Literal["row", "saga"]
"""A stream that is one piece of work."""


class SagaAction(NamedTuple):
    """What the key of a saga's effect says. `undo` is `None` for the step itself, and "" for its only undo."""

    step: str
    undo: str | None


class _Names(msgspec.Struct, rename={"class_name": CLASS_FIELD}):
    class_name: str | None = None
    type: str | None = None


class _SagaTag(msgspec.Struct):
    type: str
    kind: str = "started"


def stored_name(payload: bytes) -> str | None:
    """Return the name of an event's type, if it is stored in the journal's own field or in msgspec's default one."""
    try:
        names = msgspec.json.decode(payload, type=_Names)
    except msgspec.DecodeError:
        return None
    name = names.class_name or names.type
    return name and truncate(name, _NAME_CHARS_MAX)


def type_of(event: OperationRecord) -> str | None:
    """Return an event's `stored_name`. If the event is just a few words, they are better than an unreadable ID."""
    words = _WORDS.fullmatch(event.payload)
    if words and has_generated_id(event):
        return words[1].decode()
    kind = _saga_kind(event)  # The class of a saga's events is the same for all kinds.
    return f"{event.stream.partition('/')[0]} {kind}" if kind else stored_name(event.payload)


def has_generated_id(event: OperationRecord) -> bool:
    """Return whether an event's ID is one that means nothing to a reader, such as a UUID or that of a saga's event."""
    return _GENERATED_ID.search(event.op_id) is not None or _saga_kind(event) is not None


def _saga_kind(event: OperationRecord) -> str | None:
    """Return the kind of a saga's event, such as "started" or "undone", or `None` for any other event."""
    saga, slash, _ = event.stream.partition("/")
    if not slash:
        return None
    try:
        tag = msgspec.json.decode(event.payload, type=_SagaTag)
    except msgspec.DecodeError:
        return None
    return tag.kind if tag.type in ("saga", f"{saga} started") else None


def work_of(event: OperationRecord) -> Work | None:
    """Return whether an event is a version of a row, whose ID is its stream, or belongs to a saga."""
    if _ROW_VERSION.fullmatch(event.op_id):
        return "row"
    return "saga" if _saga_kind(event) else None


def is_removal(event: OperationRecord | None) -> bool:
    """Return whether an event is the version that removes a row."""
    return event is not None and event.payload == b"null" and work_of(event) == "row"


def is_poll(event: Committed, consumer: str) -> bool:
    """Return whether an event looks like one in whose turns a saga polls."""
    return event.stream.startswith(f"{consumer}/") and event.op_id.startswith(("waiting@", "renewed@", "overdue@"))


def saga_action(key: StoredKey, event: OperationRecord | None) -> SagaAction | None:
    """Return the step or the undo that a key names. Without the effect's event, this goes by the key's form alone."""
    if event is not None and (key[:1] != (event.stream,) or work_of(event) != "saga"):
        return None
    match key:
        case (str(stream), "step", str(step)) if "/" in stream:
            return SagaAction(step, None)
        case (str(stream), "undo", str(step), *name) if "/" in stream:
            return SagaAction(step, str(name[0]) if name else "")
    return None


def find_saga_stop(reader: Reader, entry: StoredEffectEvent) -> str | None:
    """Return "cancelled" or "abandoned" if that has happened to an effect's saga, and keeps it from starting again."""
    key = decode_key(entry.key)
    action = saga_action(key, None)
    if action is None or not entry.event_position:
        return None
    # A notification follows the cancellation, so only a later one counts. An undo is what a cancellation asks for.
    kinds = ("abandoned", "cancelled") if action.undo is None else ("abandoned",)
    later = [each.position for each in reading.envelopes(reader, str(key[0]), entry.event_position)]
    events = (row.record for _, row in reading.records_at(reader, later))
    found = {_saga_kind(each) for each in events if isinstance(each, OperationRecord)}
    return next((kind for kind in kinds if kind in found), None)

"""Finds the events stored without a class name that would be misread after `events` changes from a class to a union.

A union reads such an event as the class that fits best. That must be the class that the event would get with its name.
It also never reaches an upcast for that name. A renamed class is reported too, because it looks just like another one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from journal._base.codec.encoding import encode_json
from journal._base.codec.errors import TypeMismatchError
from journal._base.codec.names import CLASS_FIELD, Name, Place
from journal._base.codec.payloads import decode_json
from journal._engine.evolution.changes import Misreading
from journal._engine.evolution.history import EVENTS, ShapeHistory
from journal._engine.log.schemas import Schema


class FormerSole(msgspec.Struct, frozen=True):
    """A class that was once the only type of events.

    Attributes:
        keys: The keys of all fields that it had while it was sole.
        name_field: The field to add to the JSON of its events, so that they select the class or its upcast.
    """

    name: str
    keys: set[str]
    name_field: dict[Place, Name]


def former_soles(schema: Schema, histories: Iterable[ShapeHistory]) -> list[FormerSole]:
    """Return the classes whose events without a name could now be read as another type."""
    is_union = len(schema.names.members) > 1
    soles = []
    for history in histories:
        roots = [shape.root for shape in history.shapes if shape.is_sole]
        may_be_misread = is_union or history.name in schema.upcasts
        if history.use == EVENTS and roots and may_be_misread:
            keys = {key for root in roots for key in root.fields}
            fields = list(_name_fields(schema, history.name)) or [{CLASS_FIELD: history.name}]
            soles += [FormerSole(history.name, keys, field) for field in fields]
    return soles


def find_misreading(schema: Schema, soles: list[FormerSole], payload: bytes) -> Misreading | None:
    """Report a stored event that fits one of `soles`, but that would be read differently with its name."""
    data = decode_json(payload)
    if type(data) is not dict or schema.is_upcast(payload):
        return None

    writers = [sole for sole in soles if data.keys() <= sole.keys]
    if not writers:
        return None

    named_payloads = [encode_json(sole.name_field | data) for sole in writers]
    named_classes = {_read_class(schema, each) for each in named_payloads} - {None}
    read_as = _read_class(schema, payload)
    is_right_class = read_as in named_classes
    if not named_classes:
        # An unreadable event may belong to another service, and raises an error if it does not.
        is_right_class = read_as is None or _has_discriminator(schema, data)
    misses_upcast = any(map(schema.is_upcast, named_payloads))
    if is_right_class and not misses_upcast:
        return None

    names = " or ".join(sorted({sole.name for sole in writers}))
    outcome = "unreadable" if read_as is None else f"read as {read_as.__name__}"
    if is_right_class:
        outcome += " without their upcast"
    problem = f"events were stored without a name while {names} was the only type, and would now be {outcome}"
    text = f"{problem}; {_advice(schema, soles, data, is_name_enough=bool(named_classes))}"
    return Misreading(text, cls=None, harmless_if=f"those events are meant to be {outcome}")


def _name_fields(schema: Schema, class_name: str) -> Iterator[dict[Place, Name]]:
    if class_name in schema.upcasts:
        yield {CLASS_FIELD: class_name}
        return
    class_fields = schema.names.class_fields()
    for member in schema.names.members:
        if getattr(member.cls, "__name__", "") != class_name:
            continue
        if member.cls in class_fields:
            yield {CLASS_FIELD: class_fields[member.cls]}
        elif member.place is not None:
            yield {member.place: member.choices[member.place][0]}


def _has_discriminator(schema: Schema, data: dict[str, Any]) -> bool:
    """Return whether an ordinary field of the sole class, such as `kind`, now selects a class."""
    return any(member.place in data for member in schema.names.select(data))


def _read_class(schema: Schema, payload: bytes) -> type | None:
    try:
        return type(schema.decode(payload))
    except TypeMismatchError:
        return None


def _advice(schema: Schema, soles: list[FormerSole], data: dict[str, Any], *, is_name_enough: bool) -> str:
    key = next(schema.names.upcast_keys(data))  # It is `None`, unless the class has an ordinary field called "type".
    is_still_sole = [member.place for member in schema.names.members] == [None]
    if is_still_sole:  # The upcast would get the new events too.
        return f"give the class a tag, and convert the old events with upcast={{{key!r}: ...}}"
    has_other_nameless_type = len(soles) > 1 or not all(member.is_model for member in schema.names.members)
    if has_other_nameless_type:
        return f"return the right class for each event from upcast={{{key!r}: ...}}, which also gets other types"
    if not is_name_enough:
        return f"convert them to the right class, with all its required fields, in upcast={{{key!r}: ...}}"
    # Unlike a constructor, this also converts nested values. An event that has the field keeps its own value.
    return f"add upcast={{{key!r}: lambda old: {soles[0].name_field!r} | old}}"

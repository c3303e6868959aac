"""Finds the events that a read model receives although its annotation leaves them out."""

from __future__ import annotations

from typing import Any, get_args

from journal._codec.types import class_of, union_members, unwrap
from journal._core.log.schemas import Schema
from journal.app.signatures import Function
from journal.values import Committed


def describe_omitted_types(name: str, function: Function, events: Schema) -> str | None:
    """Return the problem and its fix if the annotation of a read model's function omits an event type."""
    omitted = _omitted_types(function, events)
    if not omitted:
        return None
    return (
        f"read model {name!r} receives all events, but its annotation omits {', '.join(omitted)}; "
        "list every type in Committed[...], and test the type of event.data in the function"
    )


def _omitted_types(function: Function, events: Schema) -> list[str]:
    """Return the names of the event types that `Committed[...]` lacks. If that cannot be determined, return none."""
    declared = [member.cls for member in events.names.members]
    try:
        annotated = _annotated_classes(function)
        if Any in annotated or Any in declared:
            return []
        return [cls.__name__ for cls in declared if not issubclass(cls, annotated)]
    except Exception:  # noqa: BLE001 - an annotation may be meant only for type checkers, as a `Protocol` is
        return []


def _annotated_classes(function: Function) -> tuple[Any, ...]:
    _, event_parameter, *_ = function.signature.parameters
    classes: list[Any] = []
    for member in union_members(function.annotation(event_parameter)):
        arguments = get_args(unwrap(member))
        if class_of(member) is not Committed or not arguments:
            return (Any,)
        classes += map(class_of, union_members(arguments[0]))
    return tuple(classes)

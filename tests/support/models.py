"""Declares the classes of different releases with each supported library."""

import dataclasses
from decimal import Decimal
from typing import Any

import attrs
import msgspec
import pydantic


def _specs(fields: dict[str, Any]) -> list[Any]:
    """Return `(name, type)` or `(name, type, default)` for each field, given as a type or a type with a default."""
    return [(name, *field) if isinstance(field, tuple) else (name, field) for name, field in fields.items()]


def struct(name: str, /, *, tag: Any = None, forbid_unknown_fields: bool = False, **fields: Any) -> Any:
    return msgspec.defstruct(name, _specs(fields), tag=tag, forbid_unknown_fields=forbid_unknown_fields, kw_only=True)


def dataclass(name: str, /, **fields: Any) -> Any:
    return dataclasses.make_dataclass(name, _specs(fields), kw_only=True)


def attrs_class(name: str, /, **fields: Any) -> Any:
    attributes = {}
    for key, annotation, *default in _specs(fields):
        attributes[key] = attrs.field(type=annotation, default=default[0] if default else attrs.NOTHING)
    return attrs.make_class(name, attributes, kw_only=True)


def pydantic_model(name: str, /, **fields: Any) -> Any:
    return pydantic.create_model(name, **fields)


LIBRARIES = [struct, dataclass, attrs_class, pydantic_model]


def factory(model: Any, function: Any) -> Any:
    """Return a default that calls `function`, for one of `LIBRARIES`."""
    if model is attrs_class:
        return attrs.Factory(function)
    fields: dict[Any, Any] = {struct: msgspec.field, dataclass: dataclasses.field, pydantic_model: pydantic.Field}
    return fields[model](default_factory=function)


@dataclasses.dataclass
class Terms:
    days: int = 30
    notes: list[str] = dataclasses.field(default_factory=list)


# The type and the factory of fields that are the same in each read.
CONSTANT_FACTORIES: dict[str, tuple[Any, Any]] = {
    "empty_list": (list[str], list),
    "empty_dict": (dict[str, int], dict),
    "empty_text": (str, str),
    "zero": (Decimal, Decimal),
    "text_or_list": (str | list[str], list),
    "literal_text": (str, lambda: "EUR"),
    "literal_number": (int, lambda: 24 * 60),
    "none": (str | None, lambda: None),
    "copied_list": (list[str], ["mail"].copy),
    "nested_class": (Terms, Terms),
    "nested_instance": (Terms, lambda: Terms(days=7)),
}

"""Declares the classes of different releases with each supported library."""

import dataclasses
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

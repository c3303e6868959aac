"""The defaults of a class's fields.

A default is *generated* if it may differ in each read, like `uuid4()` or today's date. That is a guess, which can only
cause an error. No factory is called: it may have side effects, and two calls of `date.today` would agree anyway.
"""

from __future__ import annotations

import dataclasses
import datetime as dt
import sys
from decimal import Decimal
from types import CodeType, FunctionType
from typing import Any, Final
from uuid import UUID

import msgspec

from journal._base.codec import types as codec_types

_SCALARS: Final = (str, bytes, int, float, Decimal, dt.date, dt.datetime, dt.time, UUID)
"""A constant of these types needs no factory, so a factory probably returns a time or an ID."""
_PYDANTIC_TIMES: Final = ("AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime", "PastDate", "FutureDate")


class Factory(msgspec.Struct, frozen=True):
    """A default that a function or class computes."""

    function: object


def defaults_of(cls: Any) -> dict[str, object]:
    """Return the default of each optional field, by the name of its attribute. `UNSET` means that it stays absent."""
    defaults: dict[str, object] = {}
    if hasattr(cls, "__pydantic_fields__"):
        for name, info in cls.__pydantic_fields__.items():
            if not info.is_required():
                defaults[name] = Factory(info.default_factory) if info.default_factory else info.default
    elif issubclass(cls, msgspec.Struct):
        for info in msgspec.structs.fields(cls):
            if info.default is not msgspec.NODEFAULT:
                defaults[info.name] = info.default
            elif not info.required:
                defaults[info.name] = Factory(info.default_factory)
    elif dataclasses.is_dataclass(cls):
        for field in dataclasses.fields(cls):
            if field.default is not dataclasses.MISSING:
                defaults[field.name] = field.default
            elif field.default_factory is not dataclasses.MISSING:
                defaults[field.name] = Factory(field.default_factory)
    elif hasattr(cls, "__attrs_attrs__"):
        defaults = _attrs_defaults(cls)
    elif hasattr(cls, "__optional_keys__"):  # a TypedDict
        defaults = dict.fromkeys(cls.__optional_keys__, msgspec.UNSET)
    else:  # a NamedTuple
        defaults = getattr(cls, "_field_defaults", {})
    return defaults


def _attrs_defaults(cls: Any) -> dict[str, object]:
    attr = sys.modules["attr"]
    return {
        each.name: Factory(each.default.factory) if isinstance(each.default, attr.Factory) else each.default
        for each in cls.__attrs_attrs__
        if each.default is not attr.NOTHING
    }


def is_generated(default: object, annotation: Any) -> bool:
    """Return whether the default of a field with this annotation may differ in each read."""
    if not isinstance(default, Factory):
        return False
    if isinstance(default.function, type):
        return _has_generated_default(default.function)
    if _is_constant(default.function):
        return False
    return any(_is_scalar(codec_types.class_of(member)) for member in codec_types.union_members(annotation))


def _has_generated_default(cls: type) -> bool:
    try:
        hints = codec_types.field_types(cls) or {}
        defaults = defaults_of(cls)
    except NameError:  # pydantic can resolve more names than `typing`.
        return False
    return any(is_generated(defaults.get(name), hint) for name, hint in hints.items())


def _is_constant(function: object) -> bool:
    """Return whether a function refers to nothing outside itself, like `lambda: "EUR"`."""
    if not isinstance(function, FunctionType):
        return False
    has_bound_values = function.__closure__ or function.__defaults__ or function.__kwdefaults__
    return not has_bound_values and not _uses_names(function.__code__)


def _uses_names(code: CodeType) -> bool:
    """Return whether a function, or one that is nested in it, uses a global or an attribute."""
    nested = [each for each in code.co_consts if isinstance(each, CodeType)]
    return bool(code.co_names) or any(map(_uses_names, nested))


def _is_scalar(cls: Any) -> bool:
    if codec_types.is_pydantic(cls):
        return cls.__name__ in _PYDANTIC_TIMES
    return cls in _SCALARS

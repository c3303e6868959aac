"""Introspection of declared types and of models: Structs, dataclasses, attrs classes and pydantic models."""

from __future__ import annotations

import dataclasses
import datetime as dt
import functools
import sys
import types
from collections.abc import Iterator
from decimal import Decimal
from enum import Enum
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NewType,
    NotRequired,
    Required,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)
from uuid import UUID

import msgspec
from msgspec import inspect

from journal._base.codec.errors import Path
from journal._base.support.imports import late_import
from journal.values import Committed

JSON_SCALARS: Final = frozenset({types.NoneType, bool, int, float, str})
TEXT_TYPES: Final = (bytes, bytearray, memoryview, Decimal, UUID, dt.datetime, dt.date, dt.time, dt.timedelta)
"""The types that msgspec encodes as strings."""
SCALARS: Final = JSON_SCALARS.union(TEXT_TYPES)
UNIONS: Final = (Union, types.UnionType)
_METADATA: Final = (Committed, "metadata")
"""The field that is left out of fingerprints and schema hashes. Adding it would change the stored ones."""
CACHED_TYPES_MAX: Final = 1_024
"""Bounds the caches if an application keeps creating classes."""


class Field(msgspec.Struct, frozen=True):
    """A field of a model."""

    name: str
    json_name: str
    argument: str | None = None
    """The name of the constructor's argument, if it has one."""
    compared: bool = True
    omitted: Any = msgspec.UNSET
    """The value for which the field is left out of the JSON."""
    is_excluded: bool = False
    """Whether pydantic always leaves the field out."""


@functools.lru_cache(CACHED_TYPES_MAX)
def model_fields(cls: Any) -> tuple[Field, ...] | None:
    """Return the fields of a model class, or `None` for any other type."""
    if not isinstance(cls, type) or issubclass(cls, Enum):
        return None
    if issubclass(cls, msgspec.Struct):
        names = cls.__struct_fields__
        config = cls.__struct_config__
        defaults = cls.__struct_defaults__ if config.omit_defaults and not config.array_like else ()
        omitted = (msgspec.UNSET,) * (len(names) - len(defaults)) + defaults
        return tuple(
            Field(name, json_name, name, compared=(cls, name) != _METADATA, omitted=default)
            for name, json_name, default in zip(names, cls.__struct_encode_fields__, omitted, strict=True)
        )
    if hasattr(cls, "__pydantic_fields__"):
        return tuple(
            Field(
                name,
                info.serialization_alias or name,
                omitted=None if info.default is None else msgspec.UNSET,
                is_excluded=bool(info.exclude),
            )
            for name, info in cls.__pydantic_fields__.items()
        )
    if dataclasses.is_dataclass(cls):
        return tuple(Field(f.name, f.name, f.name if f.init else None, f.compare) for f in dataclasses.fields(cls))
    if hasattr(cls, "__attrs_attrs__"):
        return tuple(Field(f.name, f.name, f.alias if f.init else None, f.eq) for f in cls.__attrs_attrs__)
    return None


def field_values(model: Any) -> dict[str, Any]:
    """Return a model's values by field name, including the extra fields of a pydantic model."""
    values = {field.name: getattr(model, field.name, msgspec.UNSET) for field in model_fields(model.__class__) or ()}
    return values | (getattr(model, "__pydantic_extra__", None) or {})


def struct_tag(cls: Any) -> dict[str, Any]:
    """Return `{tag_field: tag}` for a tagged Struct, and an empty dict for any other class."""
    config = getattr(cls, "__struct_config__", None)
    return {} if config is None or config.tag is None else {config.tag_field: config.tag}


def is_array_like(cls: Any) -> bool:
    """Return whether a class with named fields is stored as a JSON array."""
    return issubclass(cls, tuple) or (issubclass(cls, msgspec.Struct) and cls.__struct_config__.array_like)


def is_pydantic(cls: Any) -> bool:
    """Return whether pydantic defines how to validate a class, as it does for models, `SecretStr` and `HttpUrl`."""
    return (
        "pydantic" in sys.modules
        and not hasattr(cls, "__struct_fields__")
        and (hasattr(cls, "__get_pydantic_core_schema__") or hasattr(cls, "__pydantic_validator__"))
    )


@functools.lru_cache(CACHED_TYPES_MAX)
def pydantic_adapter(cls: Any) -> Any:
    """Return the `TypeAdapter` for a class that satisfies `is_pydantic`."""
    pydantic = sys.modules["pydantic"]
    if tuple(map(int, pydantic.VERSION.split(".")[:2])) < (2, 11):  # added validation by field name
        raise TypeError(f"pydantic 2.11 or later is required, found {pydantic.VERSION}")
    with late_import():
        from pydantic.type_adapter import TypeAdapter  # noqa: PLC0415
    return TypeAdapter(cls)


def is_secret(cls: Any) -> bool:
    """Return whether a class is one of pydantic's secret wrappers, such as `SecretStr`."""
    return hasattr(cls, "get_secret_value") and is_pydantic(cls)


def find_secret(annotation: Any, path: Path, seen: list[Any]) -> tuple[type, Path] | None:
    """Return the class and path of a secret wrapper in the stored parts of a type. `seen` collects visited types."""
    annotation, cls = unwrap(annotation), class_of(annotation)
    if is_secret(cls):
        return cls, path
    if cls is Literal or annotation in seen:
        return None
    seen.append(annotation)
    try:
        hints = field_types(annotation)
    except NameError:  # pydantic can resolve more names than `typing`. The values are checked too.
        return None
    if hints is not None:
        excluded = {field.name for field in model_fields(cls) or () if field.is_excluded}
        parts = [(hint, (*path, name)) for name, hint in hints.items() if name not in excluded]
    elif cls in UNIONS:
        parts = [(member, path) for member in get_args(annotation)]
    else:
        parts = [(argument, (*path, None)) for argument in get_args(annotation)]
    for part, part_path in parts:
        if found := find_secret(part, part_path, seen):
            return found
    return None


def unwrap(annotation: Any) -> Any:
    """Remove the outer aliases, qualifiers and metadata from an annotation."""
    origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if origin in (Annotated, Final, Required, NotRequired):
        return unwrap(arguments[0]) if arguments else Any
    if isinstance(annotation, TypeVar):
        return unwrap(annotation.__bound__ or Any)
    if isinstance(annotation, NewType):
        return unwrap(annotation.__supertype__)
    if type(origin).__name__ == "TypeAliasType":  # from Python 3.12 or typing_extensions
        return unwrap(_substitute(origin.__value__, annotation))
    return types.NoneType if annotation is None else annotation


def class_of(annotation: Any) -> Any:
    """Return an annotation without its arguments, such as `list` for `list[int]`."""
    annotation = unwrap(annotation)
    return get_origin(annotation) or annotation


def union_members(annotation: Any) -> list[Any]:
    """Return the members of a union, with nested unions flattened."""
    if class_of(annotation) not in UNIONS:
        return [annotation]
    return [member for argument in get_args(unwrap(annotation)) for member in union_members(argument)]


def alternatives(types: Any, what: str) -> list[Any]:
    """Return the members of argument `what`. Raise `TypeError` unless it is a class, or a union or tuple of them."""
    items = types if isinstance(types, tuple) else (types,)
    members = [member for item in items for member in union_members(item)]
    if not members or not all(isinstance(cls, type) and cls is not Any for cls in map(class_of, members)):
        raise TypeError(f"{what} must be a class, or a union or tuple of classes, not {types!r}")
    return members


def field_names(cls: Any) -> list[str] | None:
    """Return the names of the fields of a model, `TypedDict` or `NamedTuple`, or `None` for any other class."""
    if (fields := model_fields(cls)) is not None:
        return [field.name for field in fields]
    if hasattr(cls, "__required_keys__"):
        return list(cls.__annotations__)
    if hasattr(cls, "_fields"):
        return list(cls._fields)
    return None


def field_types(annotation: Any) -> dict[str, Any] | None:
    """Return the field annotations of a model, `TypedDict` or `NamedTuple`, or `None` for any other type."""
    cls = class_of(annotation)
    if hasattr(cls, "__pydantic_fields__"):
        return {name: info.annotation for name, info in cls.__pydantic_fields__.items()}
    names = field_names(cls)
    if names is None:
        return None
    hints = get_type_hints(cls, include_extras=True)
    for generic in (*reversed(getattr(cls, "__orig_bases__", ())), unwrap(annotation)):
        hints = {name: _substitute(hint, generic) for name, hint in hints.items()}
    return {name: hints.get(name, Any) for name in names}


def _substitute(annotation: Any, generic: Any) -> Any:
    """Replace the type variables in an annotation with the arguments of `generic`."""
    arguments = dict(zip(getattr(get_origin(generic), "__parameters__", ()), get_args(generic), strict=False))
    if isinstance(annotation, TypeVar):
        return arguments.get(annotation, annotation)
    if get_origin(annotation) and getattr(annotation, "__parameters__", ()):
        return annotation[tuple(arguments.get(variable, variable) for variable in annotation.__parameters__)]
    return annotation


def native_parts(annotation: Any) -> list[inspect.Type] | None:
    """Return msgspec's description of every part of a type, or `None` if msgspec cannot decode the type alone."""
    try:
        msgspec.json.Decoder(annotation)
        parts = list(_walk(inspect.type_info(annotation), set()))
    except TypeError:
        return None
    for part in parts:
        if isinstance(part, inspect.CustomType) and part.cls is not object:
            return None
        if isinstance(part, inspect.DataclassType) and is_pydantic(class_of(part.cls)):
            return None
    return parts


def _walk(node: object, seen: set[int]) -> Iterator[inspect.Type]:
    if isinstance(node, tuple):
        for child in node:
            yield from _walk(child, seen)
    elif isinstance(node, inspect.Field):
        yield from _walk(node.type, seen)
    elif isinstance(node, inspect.Type) and id(node) not in seen:
        seen.add(id(node))
        yield node
        yield from _walk(msgspec.structs.astuple(node), seen)


def describe_schema(annotation: Any, parents: tuple[Any, ...] = ()) -> object:
    """Describe the properties of a type that can change the meaning of stored JSON without causing an error.

    Class names, constraints, and the values of enums and literals are left out.
    """
    annotation, cls = unwrap(annotation), class_of(annotation)
    if annotation in parents:
        return parents.index(annotation)
    parents = (*parents, annotation)
    if cls in UNIONS:
        return frozenset(describe_schema(member, parents) for member in union_members(annotation))
    if cls is Literal or (isinstance(cls, type) and issubclass(cls, Enum)):
        return "choice"
    if (hints := field_types(annotation)) is not None:
        fields = model_fields(cls) or [Field(name, name) for name in hints]
        described = [
            (field.json_name, describe_schema(hints[field.name], parents), _describe_default(field.omitted))
            for field in fields
            if (cls, field.name) != _METADATA
        ]
        return "fields", tuple(described) if is_array_like(cls) else frozenset(described)
    is_standard = getattr(cls, "__module__", "").partition(".")[0] in sys.stdlib_module_names
    name = getattr(cls, "__name__", "") if is_standard else "custom"
    return name, *(describe_schema(argument, parents) for argument in get_args(annotation))


def _describe_default(default: object) -> object:
    try:
        return msgspec.json.encode(default, order="deterministic")
    except TypeError:  # UNSET, a factory, or a value that needs a hook
        return None

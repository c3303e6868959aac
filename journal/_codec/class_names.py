"""Checks that a value which was stored with the name of its class was decoded as that class.

msgspec and pydantic ignore `CLASS_FIELD` like any unknown field, and would accept another class with the same fields.
"""

from __future__ import annotations

from typing import Any, Final

from journal._codec.errors import Path, TypeMismatchError, format_path
from journal._codec.types import CLASS_FIELD, field_values, model_fields, struct_tag

CLASS_FIELD_JSON: Final = f'"{CLASS_FIELD}"'.encode()
"""JSON without these bytes needs no check."""


def check_class_names(data: Any, decoded: Any, path: Path = ()) -> None:
    """Raise `TypeMismatchError` if any object in plain JSON names another class than the one it was decoded as."""
    fields = model_fields(decoded.__class__)
    if getattr(decoded, "__pydantic_root_model__", False):
        if type(data) is not dict or data.get(CLASS_FIELD) != type(decoded).__name__:
            check_class_names(data, decoded.root, path)
    elif type(data) is list and fields is not None:
        check_class_names(data, [*struct_tag(type(decoded)), *field_values(decoded).values()], path)
    elif type(data) is list and isinstance(decoded, list | tuple | set | frozenset):
        for index, (item, decoded_item) in enumerate(zip(data, decoded, strict=False)):
            check_class_names(item, decoded_item, (*path, index))
    elif type(data) is dict and fields is not None:
        check_class_name(data, decoded, path)
        for field in fields:
            item = data.get(field.json_name, data.get(field.name))
            check_class_names(item, getattr(decoded, field.name, None), (*path, field.name))
    elif type(data) is dict and isinstance(decoded, dict):
        # A `TypedDict` can drop keys. Any other map keeps their order, but can convert them.
        for stored_key, (key, decoded_item) in zip(data, decoded.items(), strict=False):
            check_class_names(data.get(key, data[stored_key]), decoded_item, (*path, None))


def check_class_name(data: dict[str, Any], model: Any, path: Path) -> None:
    """Check the class of a model, but not the values of its fields."""
    cls = model.__class__
    if data.get(CLASS_FIELD) in (None, cls.__name__) or (fields := model_fields(cls)) is None:
        return
    has_tag = any(name in data for name in struct_tag(cls))  # A tag survives the renaming of its class.
    is_own_field = CLASS_FIELD in (*field_values(model), *(field.json_name for field in fields))
    if not has_tag and not is_own_field:
        raise TypeMismatchError(
            f"the {CLASS_FIELD!r} of the value at {format_path(path)} names a class other than {cls.__name__}"
        )

"""Conversion of any supported value to plain JSON, for values that msgspec cannot encode directly."""

from __future__ import annotations

import contextlib
import functools
import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from itertools import filterfalse
from pathlib import PurePath
from types import NoneType
from typing import Any, Final

import msgspec

from journal._base.codec import types as codec_types
from journal._base.codec.columns import MANY_ITEMS, SETS, columns_of
from journal._base.codec.depth import TOO_DEEP
from journal._base.codec.errors import (
    CLEAR_TEXT_ADVICE,
    CLEAR_TEXT_PROBLEM,
    Path,
    ValueRejectedError,
    format_path,
    key_path,
    rejected,
)
from journal._base.codec.names import CLASS_FIELD
from journal._base.support.sizes import VALUE_DEPTH_MAX
from journal.values import Committed, Cursor

EncodeHook = Callable[[Any], Any]
encode_json: Final = msgspec.json.Encoder().encode
_JSON_CLASSES: Final = codec_types.JSON_SCALARS | {list, dict}
_AMENDED_CLASSES: Final = SETS | {NoneType, msgspec.UnsetType}
"""Apart from secrets, `_amend` changes only sets and unset fields, which have one of these classes."""


class Encoder(msgspec.Struct, frozen=True):
    """Converts values to plain JSON. Maps keep their order, and sets are sorted."""

    hook: EncodeHook | None
    named_classes: Mapping[type, str] = {}
    """The value of `CLASS_FIELD` for each class whose instances are stored with one."""
    by_alias: bool = True
    """Whether the fields of pydantic models are stored under their aliases."""
    is_stored: bool = False
    """Whether the result is stored, and so must not contain a secret. Other results are only compared or hashed."""

    def to_json(self, value: Any, path: Path = ()) -> Any:
        """Return the JSON form of a value, or raise `ValueRejectedError`. Modify neither: they may share parts."""
        cls = value.__class__
        if len(path) > VALUE_DEPTH_MAX:
            raise ValueRejectedError(TOO_DEEP)
        if cls in codec_types.JSON_SCALARS or cls is msgspec.Raw:
            return _check_scalar(value, path)
        if (cls is list or cls is dict) and len(value) >= MANY_ITEMS and _is_valid_json(value, path):
            return value
        if isinstance(value, dict):
            return {
                self._key_to_json(key, path): self.to_json(item, key_path(path, key)) for key, item in value.items()
            }
        if isinstance(value, list | tuple | set | frozenset):
            items = self._items_to_json(value, path)
            return items if isinstance(value, list | tuple) else sorted(items, key=encode_json)
        if isinstance(value, Enum | Cursor):
            return self.to_json(value.value, path) if isinstance(value, Enum) else int(value)
        result = self._object_to_json(value, path)
        return (
            {CLASS_FIELD: self.named_classes[cls], **result}
            if cls in self.named_classes and type(result) is dict
            else result
        )

    def for_fields_of(self, cls: type) -> Encoder:
        """Return an encoder for a model's fields. pydantic supports more types than msgspec, such as `Path`."""
        if not codec_types.is_pydantic(cls):
            return self
        return Encoder(
            functools.partial(codec_types.pydantic_adapter(Any).dump_python, mode="json", fallback=self.hook)
        )

    def _items_to_json(self, items: Iterable[Any], path: Path) -> list[Any]:
        classes = set(map(type, items))
        if classes <= {int} or (classes == {str} and all(map(str.isascii, items))):  # such as a large set of IDs
            return list(items)
        return [self.to_json(item, (*path, index)) for index, item in enumerate(items)]

    def _key_to_json(self, key: object, path: Path) -> Any:
        result = self.to_json(key, path)
        if type(result) not in (str, int, float):
            raise ValueRejectedError(
                f"key of type {type(key).__name__!r} in {format_path(path)} is not JSON serializable", "use a string"
            )
        return result

    def _object_to_json(self, value: Any, path: Path) -> Any:
        cls = value.__class__
        if (fields := codec_types.model_fields(cls)) is not None and not codec_types.is_pydantic(cls):
            result = codec_types.struct_tag(cls)
            for field in fields:
                item = getattr(value, field.name, msgspec.UNSET)
                if item is not msgspec.UNSET and item is not field.omitted:
                    result[field.json_name] = self.to_json(item, (*path, field.name))
            if cls is Committed and not value.metadata:  # Stored hashes of this JSON have no such key.
                del result["metadata"]
            return list(result.values()) if codec_types.is_array_like(cls) else result
        self._check_contents(value, path)
        try:
            if cls in codec_types.TEXT_TYPES:
                return msgspec.to_builtins(value)
            if codec_types.is_pydantic(cls):
                dumped = codec_types.pydantic_adapter(cls).dump_python(
                    value, mode="json", by_alias=self.by_alias, round_trip=True, warnings=False
                )
                replacement = self._amend(value, dumped)
            else:
                replacement = value if self.hook is None else self.hook(value)
        except Exception as error:
            raise rejected(value, path, f"cannot be serialized: its encoder raised {type(error).__name__}") from error
        if replacement is value:
            advice = "use a JSON value such as an ID, or declare the type and pass enc_hook= and dec_hook= to open()"
            raise rejected(value, path, "is not JSON serializable", advice)
        return self.to_json(replacement, path)

    def _check_contents(self, value: Any, path: Path) -> None:
        """Check a value that pydantic may serialize in one call for secrets and for too many levels."""
        if len(path) > VALUE_DEPTH_MAX:
            raise ValueRejectedError(TOO_DEEP)
        if type(value) in codec_types.SCALARS:
            return
        if type(value) in (list, tuple, dict) and len(value) >= MANY_ITEMS and columns_of(value, len(path)):
            return
        if self.is_stored and codec_types.is_secret(type(value)):
            raise rejected(value, path, CLEAR_TEXT_PROBLEM, CLEAR_TEXT_ADVICE)
        if getattr(type(value), "__pydantic_root_model__", False):
            self._check_contents(value.root, path)
        elif isinstance(value, Mapping):
            for key, item in value.items():
                self._check_contents(item, key_path(path, key))
        elif isinstance(value, list | tuple | set | frozenset | deque):
            for index, item in enumerate(value):
                self._check_contents(item, (*path, index))
        elif (fields := codec_types.model_fields(value.__class__)) is not None:
            excluded = {field.name for field in fields if field.is_excluded}
            for name, item in codec_types.field_values(value).items():
                if name not in excluded:
                    self._check_contents(item, (*path, name))

    def _amend(self, value: Any, dumped: Any) -> Any:
        """Correct pydantic's output, which masks secrets, leaves sets unsorted and loses which fields were set."""
        if type(value) in codec_types.SCALARS:
            return dumped
        is_large = type(value) in (list, tuple, dict) and len(value) >= MANY_ITEMS
        if is_large and (columns := columns_of(value)) and _AMENDED_CLASSES.isdisjoint(columns):
            return dumped
        is_masked_secret = type(dumped) is str and codec_types.is_secret(type(value)) and dumped in str(value)
        if is_masked_secret:
            secret = value.get_secret_value()
            return secret.decode() if isinstance(secret, bytes) else secret
        if getattr(value, "__pydantic_root_model__", False):
            return self._amend(value.root, dumped)

        # A custom serializer may change a container's type or length. Its items then cannot be paired with the output.
        is_array = isinstance(value, list | tuple | set | frozenset) and type(dumped) is list
        if is_array and len(value) == len(dumped):
            items = list(map(self._amend, value, dumped))
            return items if isinstance(value, list | tuple) else sorted(items, key=encode_json)
        is_map = isinstance(value, dict) and type(dumped) is dict
        if is_map and len(value) == len(dumped):
            return dict(zip(dumped, map(self._amend, value.values(), dumped.values()), strict=True))

        if type(dumped) is dict:
            self._amend_fields(value, dumped)
        return dumped

    def _amend_fields(self, value: Any, dumped: dict[str, Any]) -> None:
        """Correct the output for each field of a value, if it is a model."""
        values = codec_types.field_values(value)
        assigned = getattr(value, "model_fields_set", values)
        for field in codec_types.model_fields(value.__class__) or ():
            key = field.json_name if self.by_alias else field.name
            # An optional field stays unset, because SDKs and partial updates rely on `exclude_unset`.
            is_unset = values[field.name] is field.omitted and field.name not in assigned
            if is_unset:
                dumped.pop(key, None)
            elif key in dumped:
                dumped[key] = self._amend(values[field.name], dumped[key])


def encode_with_paths(hook: EncodeHook | None, value: Any) -> Any:
    """Act like `hook`, but convert a file path that it does not support to a string."""
    if not isinstance(value, PurePath):
        return hook(value) if hook else value
    with contextlib.suppress(NotImplementedError, TypeError):
        value = hook(value) if hook else value
    return str(value) if isinstance(value, PurePath) else value


def _is_valid_json(container: Any, path: Path) -> bool:
    """Return true only if `to_json` would accept a list or dict, and return an exact copy of it."""
    items = container.values() if type(container) is dict else container
    if not _JSON_CLASSES.issuperset(map(type, items)):  # Don't take a list of models apart in vain.
        return False
    columns = columns_of(container, len(path))
    if columns is None or not _JSON_CLASSES.issuperset(columns):
        return False
    try:
        _check_scalar("".join(filterfalse(str.isascii, columns.get(str, ()))), path)
    except ValueRejectedError:
        return False
    return all(map(math.isfinite, columns.get(float, ())))


def _check_scalar(value: object, path: Path) -> object:
    if isinstance(value, float) and not math.isfinite(value):
        raise rejected(value, path, f"is {value}, which JSON cannot represent")
    if isinstance(value, str) and not value.isascii():
        try:
            value.encode()
        except UnicodeEncodeError:
            raise rejected(value, path, "contains a lone surrogate") from None
    return value

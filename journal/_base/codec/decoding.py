"""Decoding of types that msgspec cannot decode alone: pydantic models, untagged unions and types that need `dec_hook`.

Only the containers and models around such a type are decoded here. Everything else is passed to msgspec.
"""

from __future__ import annotations

import contextlib
import re
from collections import abc
from collections.abc import Callable
from functools import partial
from pathlib import PurePath
from typing import Annotated, Any, Final, get_args, get_origin

import msgspec

from journal._base.codec import types as codec_types
from journal._base.codec.comparison import are_identical, is_preserved
from journal._base.codec.encoding import EncodeHook, Encoder, encode_json
from journal._base.codec.errors import Path, TypeMismatchError, format_path
from journal._base.codec.names import (
    CLASS_FIELD,
    CLASS_FIELD_JSON,
    StoredNames,
    check_class_name,
    check_class_names,
    without_class_name,
)

DecodeHook = Callable[[Any, Any], Any]
Convert = Callable[[Any, Path], Any]
"""Converts plain JSON at a path to a declared type."""

_CONTAINERS: Final[dict[Any, Any]] = {
    **dict.fromkeys((dict, abc.Mapping, abc.MutableMapping), dict),
    **dict.fromkeys((list, abc.Collection, abc.Sequence, abc.MutableSequence), list),
    **dict.fromkeys((set, abc.Set, abc.MutableSet), set),
    frozenset: frozenset,
    tuple: tuple,
}
_SAFE_MESSAGE: Final = re.compile(
    r"Expected `.*|Object missing required field.*|Object contains unknown field"
    r"|Invalid (?:enum )?value|Invalid [\w ]+$"
)
"""Matches the part of a msgspec message that does not quote the input."""


class ConverterBuilder:
    """Builds a function that converts JSON to a type. `named_classes` collects the classes that need `CLASS_FIELD`."""

    def __init__(self, enc_hook: EncodeHook | None, dec_hook: DecodeHook | None, *, for_events: bool) -> None:
        self.named_classes: dict[type, str] = {}
        self._for_events = for_events
        self._encoder = Encoder(enc_hook)
        self._dec_hook = partial(_decode_with_paths, dec_hook)
        self._has_own_hook = dec_hook is not None
        self._built: list[tuple[Any, Convert]] = []  # not a dict, because annotations can be unhashable

    def build(self, annotation: Any) -> Convert:
        """Return a conversion that raises only `TypeMismatchError`. Raise `TypeError` for an unsupported type."""
        for known, built in self._built:
            if known == annotation:
                return built

        def checked(data: Any, path: Path) -> Any:
            try:
                return convert(data, path)
            except (TypeMismatchError, RecursionError, MemoryError):
                raise
            except Exception as error:
                raise mismatch(error, path) from error

        self._built.append((annotation, checked))  # first, because the type may contain itself
        convert = self._dispatch(annotation)
        return checked

    def _dispatch(self, annotation: Any) -> Convert:
        cls = codec_types.class_of(annotation)
        if codec_types.native_parts(annotation) is None:
            if cls in codec_types.UNIONS:
                return self._union(StoredNames(annotation, for_events=self._for_events))
            if codec_types.is_pydantic(cls):
                validate = codec_types.pydantic_adapter(codec_types.unwrap(annotation)).validate_json
                return _delegate(lambda json: validate(json, by_alias=True, by_name=True), hides_class=True)
            if cls in _CONTAINERS:
                return self._container(annotation)
            if (hints := codec_types.field_types(annotation)) is not None:
                return self._model(cls, hints)
            if not isinstance(cls, type):
                raise TypeError(f"{cls!r} is not a supported type")
            if not (self._has_own_hook or issubclass(cls, PurePath)):
                msgspec.json.Decoder(annotation)  # raises a more precise error for an invalid enum or constraint
                raise TypeError(
                    f"{cls.__name__} has no JSON form. Make it a dataclass, or pass enc_hook= and dec_hook= to open()."
                )
        return _delegate(msgspec.json.Decoder(annotation, dec_hook=self._dec_hook).decode, hides_class=False)

    def _container(self, annotation: Any) -> Convert:
        cls, arguments = _CONTAINERS[codec_types.class_of(annotation)], get_args(codec_types.unwrap(annotation))
        is_fixed = cls is tuple and ... not in arguments
        converters = [self.build(argument) for argument in arguments if argument is not ...]
        # msgspec checks the container itself, with its keys and constraints.
        outer: Any = cls[arguments[0], Any] if cls is dict else cls[(Any,) * len(arguments)] if is_fixed else list
        if get_origin(annotation) is Annotated:
            outer = Annotated[outer, *annotation.__metadata__]
        msgspec.json.Decoder(outer)  # raises TypeError for an unsupported key type

        def convert(data: Any, path: Path) -> Any:
            items = msgspec.convert(data, outer, str_keys=True, dec_hook=self._dec_hook)
            if cls is dict:
                return {key: converters[1](item, (*path, None)) for key, item in items.items()}
            return cls(converters[index if is_fixed else 0](item, (*path, index)) for index, item in enumerate(items))

        return convert

    def _model(self, cls: Any, hints: dict[str, Any]) -> Convert:
        fields = {
            field.json_name: field
            for field in codec_types.model_fields(cls) or [codec_types.Field(name, name, name) for name in hints]
        }
        converters = {name: self.build(hint) for name, hint in hints.items()}
        tag = codec_types.struct_tag(cls)
        is_closed = issubclass(cls, msgspec.Struct) and cls.__struct_config__.forbid_unknown_fields

        def convert(data: Any, path: Path) -> Any:
            if codec_types.is_array_like(cls):
                data = dict(zip([*tag, *fields], msgspec.convert(data, list), strict=False))
            data = msgspec.convert(data, dict)
            has_other_tag = any(data.get(name, value) != value for name, value in tag.items())
            lacks_required_key = any(name not in data for name in getattr(cls, "__required_keys__", ()))
            has_forbidden_field = is_closed and data.keys() - {*fields, *tag, CLASS_FIELD}
            if has_other_tag or lacks_required_key or has_forbidden_field:
                raise TypeMismatchError(f"object at {format_path(path)} does not have the fields of {cls.__name__}")
            values = [
                (field, converters[field.name](item, (*path, field.name)))
                for name, item in data.items()
                if (field := fields.get(name))
            ]
            model = cls(**{field.argument: value for field, value in values if field.argument})
            for field, value in values:
                if field.argument is None:
                    object.__setattr__(model, field.name, value)  # the class may be frozen
            check_class_name(data, model, path)
            return model

        return convert

    def _union(self, names: StoredNames) -> Convert:
        """Decode a union regardless of the order of its members, which `typing` does not always preserve."""
        converters = {member: self.build(member.annotation) for member in names.members}
        for cls, name in names.class_fields().items():
            self.named_classes[cls] = max(name, self.named_classes.get(cls, ""), key=len)  # It may be in two unions.

        def convert(data: Any, path: Path) -> Any:
            content = without_class_name(data)
            matches, errors = [], []
            for member in names.select(data):
                try:
                    matches.append(converters[member](content, path))
                except TypeMismatchError as error:
                    errors.append(f"{getattr(member.cls, '__name__', '')}: {error}")
            if not matches:
                details = "; ".join(errors) or "it names an unknown class"
                raise TypeMismatchError(f"value at {format_path(path)} matches no member of the union ({details})")
            if len(matches) == 1:
                return matches[0]
            if not any(self._is_stored_as(match, data) for match in matches):
                fitting = {type(match) for match in matches if is_preserved(content, match, self._encoder)}
                names.check_namesakes(data, fitting, path)
            return self._best_match(content, matches, path)

        return convert

    def _is_stored_as(self, value: Any, data: Any) -> bool:
        """Return whether the declared types store a value as exactly this JSON, including its class name.

        Classes with a discriminator keep a shared name, even if one of them omits that field from its JSON.
        """
        name = self.named_classes.get(type(value))
        has_its_name = name is not None and type(data) is dict and data.get(CLASS_FIELD) == name
        return has_its_name and self._encoder.to_json(value) == without_class_name(data)

    def _best_match(self, data: Any, matches: list[Any], path: Path) -> Any:
        preferences: list[Callable[[Any], bool]] = [
            lambda match: are_identical([data], [match]),
            lambda match: is_preserved(data, match, self._encoder),
            lambda match: self._encoder.to_json(match) == data,
        ]
        for is_preferred in preferences:
            if len(matches) > 1:
                matches = list(filter(is_preferred, matches)) or matches
        if not are_identical(matches[1:], matches[:-1]):
            names = " and ".join(type(match).__name__ for match in matches)
            raise TypeMismatchError(f"value at {format_path(path)} is ambiguous: it matches {names}")
        return matches[0]


def _decode_with_paths(hook: DecodeHook | None, cls: Any, data: Any) -> Any:
    """Act like `hook`, but also decode a file path if it does not."""
    if not (isinstance(cls, type) and issubclass(cls, PurePath)):
        return hook(cls, data) if hook else data
    with contextlib.suppress(NotImplementedError, TypeError):
        data = hook(cls, data) if hook else data
    return data if isinstance(data, cls) else cls(data)


def _delegate(decode: Callable[[bytes], Any], *, hides_class: bool) -> Convert:
    """Convert with a decoder of msgspec or pydantic. With `hides_class`, it does not get the outermost class name."""

    def convert(data: Any, path: Path) -> Any:
        shown = without_class_name(data) if hides_class else data
        json = encode_json(shown)
        decoded = decode(json)
        if shown is not data or CLASS_FIELD_JSON in json:
            check_class_names(data, decoded, path)
        return decoded

    return convert


def mismatch(error: Any, path: Path = ()) -> TypeMismatchError:
    """Describe an exception from a decoder or validator without quoting the input."""
    location = format_path(path)
    problem = f"validation raised {type(error.__cause__ or error).__name__}"
    if isinstance(error, msgspec.ValidationError):
        message, _, suffix = str(error).partition(" - at `")
        if inner := re.search(r"\$([^`]*)`$", suffix):
            location += inner[1]
        if error.__cause__ is None and (safe := _SAFE_MESSAGE.match(message)):
            problem = safe[0]
    elif type(error).__module__.startswith("pydantic") and hasattr(error, "errors"):
        first = error.errors()[0]
        problem, location = f"{error.title} failed validation ({first['type']})", format_path((*path, *first["loc"]))
        if first["type"] == "missing" and first["loc"]:  # The name comes from the model, not from the input.
            problem += f" for field {first['loc'][-1]!r}"
    return TypeMismatchError(f"{problem} at {location}")

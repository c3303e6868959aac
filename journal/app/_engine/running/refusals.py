"""The stored form of the exception with which a job's command was refused.

It is kept among the call's arguments, so that it is erased with them. Loading it imports nothing and calls no
`__init__`.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator
from typing import Any, Final, get_type_hints

import msgspec

from journal._codec.payloads import Codec, TypeCodec
from journal._core.commands import SCRIPT_MODULES
from journal._support.marks import FROM_VALIDATE, has_mark
from journal._support.sizes import VALUE_BYTES_MAX
from journal.app._engine.running.matching import split_arguments
from journal.errors import InvalidOperationError, OperationRefusedError, Refused

_ARGUMENT: Final = "(refusal)"


class _Refusal(msgspec.Struct, frozen=True):
    """An exception. `aliases` names the attribute for each index of `args` that has one, and therefore has a type."""

    module: str
    name: str
    args: list[Any]
    aliases: dict[int, str]
    attributes: dict[str, msgspec.Raw]


def is_refusal(error: BaseException) -> bool:
    """Return whether an exception is a decision of the command, of a reducer, of `validate` or of `authorize`."""
    if type(error) is InvalidOperationError:
        return has_mark(error, FROM_VALIDATE)
    return isinstance(error, Refused) or type(error) is OperationRefusedError


def dump(codec: Codec, error: BaseException, arguments: bytes | None) -> bytes:
    """Return `CallRecord.arguments` with a refusal added."""
    cls, state = type(error), object.__getstate__(error)
    slots = state[1] if isinstance(state, tuple) else {}
    values = {name: value for name, value in (vars(error) | slots).items() if not name.startswith("_journal_")}
    aliases = {index: name for index, each in enumerate(error.args) for name in values if values[name] is each}
    args = [None if index in aliases else each for index, each in enumerate(error.args)]
    for index, each in enumerate(args):
        if not _is_plain_json(each):
            raise TypeError(f"args[{index}] is not plain JSON; pass text, or also keep it in an annotated attribute")
    refusal = _Refusal(
        module=cls.__module__,
        name=cls.__qualname__,
        args=args,
        aliases=aliases,
        attributes={
            name: msgspec.Raw(_codec(codec, cls, name).dump(values[name], VALUE_BYTES_MAX)[0]) for name in values
        },
    )
    stored = {name: msgspec.Raw(data) for name, data in split_arguments(arguments).items()}
    return msgspec.json.encode({**stored, _ARGUMENT: refusal})


def load(codec: Codec, arguments: bytes | None) -> Exception:
    """Return a copy of the refusal in a result of `dump`."""
    refusal = msgspec.json.decode(split_arguments(arguments)[_ARGUMENT], type=_Refusal)
    cls = _find_class(refusal)
    values = {name: _codec(codec, cls, name).load(bytes(data)) for name, data in refusal.attributes.items()}
    for index, name in refusal.aliases.items():
        refusal.args[index] = values[name]
    error = cls.__new__(cls, *refusal.args)
    for name, value in {**values, "args": tuple(refusal.args)}.items():
        Exception.__setattr__(error, name, value)  # The class may be frozen.
    return error


def _is_plain_json(value: object) -> bool:
    """Return whether a value keeps its types when it is stored without an annotation."""
    if type(value) is list:
        return all(map(_is_plain_json, value))
    if type(value) is dict:
        return all(type(key) is str and _is_plain_json(each) for key, each in value.items())
    if type(value) is float:
        return math.isfinite(value)
    return value is None or type(value) in (bool, int, str)


def _find_class(refusal: _Refusal) -> type[Exception]:
    """Return the class that the stored module defines or imports. If it was defined again, the last one counts."""
    allowed = (*_with_subclasses(Refused), InvalidOperationError, OperationRefusedError)
    by_module = {cls.__module__: cls for cls in allowed if cls.__qualname__ == refusal.name}
    if refusal.module in by_module:
        return by_module[refusal.module]
    exported: object = sys.modules.get(refusal.module)
    for name in refusal.name.split("."):
        exported = getattr(exported, name, None)
    for module, cls in by_module.items():
        is_script = module in SCRIPT_MODULES or refusal.module in SCRIPT_MODULES  # It has another name when imported.
        if cls is exported or (is_script and len(by_module) == 1):
            return cls
    raise TypeError(f"{refusal.module}.{refusal.name} is not an imported subclass of Refused")


def _with_subclasses(cls: type[Exception]) -> Iterator[type[Exception]]:
    yield cls
    for subclass in cls.__subclasses__():
        yield from _with_subclasses(subclass)


def _codec(codec: Codec, cls: type[BaseException], attribute: str) -> TypeCodec:
    annotations = get_type_hints(cls.__init__) | get_type_hints(cls)
    return codec.of(annotations.get(attribute), attribute)

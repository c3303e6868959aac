"""The stored form of the exception with which a job's command was refused.

It is kept among the call's arguments, so that it is erased with them. Loading it imports nothing and calls no `__init__`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, get_type_hints

import msgspec

from journal._codec.payloads import Codec, TypeCodec
from journal._core.jobs.running.matching import split_arguments
from journal._support.sizes import VALUE_BYTES_MAX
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
    """Return whether an exception is a decision of the command, of `validate` or of `authorize`."""
    if type(error) is InvalidOperationError:
        return error.reason.startswith("validate raised")
    return isinstance(error, Refused) or type(error) is OperationRefusedError


def dump(codec: Codec, error: BaseException, arguments: bytes | None) -> bytes:
    """Return `CallRecord.arguments` with a refusal added."""
    cls, state = type(error), object.__getstate__(error)
    slots = state[1] if isinstance(state, tuple) else {}
    values = {name: value for name, value in (vars(error) | slots).items() if not name.startswith("_journal_")}
    refusal = _Refusal(
        cls.__module__,
        cls.__qualname__,
        msgspec.to_builtins(list(error.args), enc_hook=str),
        {index: name for index, each in enumerate(error.args) for name in values if values[name] is each},
        {name: msgspec.Raw(_codec(codec, cls, name).dump(values[name], VALUE_BYTES_MAX)[0]) for name in values},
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


def _find_class(refusal: _Refusal) -> type[Exception]:
    """Return the class, which may have moved to another module. If a module has defined it again, the last one counts."""
    allowed = (*_with_subclasses(Refused), InvalidOperationError, OperationRefusedError)
    by_module = {cls.__module__: cls for cls in allowed if cls.__qualname__ == refusal.name}
    if refusal.module not in by_module and len(by_module) != 1:
        raise TypeError(f"{refusal.module}.{refusal.name} is not an imported subclass of Refused")
    return by_module.get(refusal.module) or by_module.popitem()[1]


def _with_subclasses(cls: type[Exception]) -> Iterator[type[Exception]]:
    yield cls
    for subclass in cls.__subclasses__():
        yield from _with_subclasses(subclass)


def _codec(codec: Codec, cls: type[BaseException], attribute: str) -> TypeCodec:
    annotations = get_type_hints(cls.__init__) | get_type_hints(cls)
    return codec.of(annotations.get(attribute), attribute)

"""Converts a tool's results and errors to what an effect can record, and back."""

from __future__ import annotations

import base64
import contextlib
import sys
import typing
from collections.abc import Iterator
from enum import Enum
from typing import Any, Final

from langchain_core.tools import ToolException
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.errors import GraphBubbleUp
from langgraph.types import Command

from journal import Found, NotPerformed, errors
from journal._codec.types import class_of, field_types
from journal._runtime.singleflight import current_scope
from journal._support.contexts import context_manager
from journal._support.redaction import split_error

_SERIALIZED: Final = "__langgraph__"
"""The dictionary key that marks an envelope around a result."""


class ReportedToolError(Exception):
    """Records a `ToolException` of any class as a permanent failure."""


class ToolOutcomeUnknownError(Exception):
    """Replaces a `ToolException` that was raised although the tool may have acted."""


# A `ToolNode` passes a `GraphBubbleUp` on, even with `handle_tool_errors`. A model would call the tool again.
class EffectUnresolvedError(errors.EffectUnresolvedError, GraphBubbleUp):
    """Stops the graph."""


class EffectUncertainError(errors.EffectUncertainError, GraphBubbleUp):
    """Stops the graph."""


class EffectInFlightError(errors.EffectInFlightError, GraphBubbleUp):
    """Stops the graph."""


_STOPPING: Final[dict[type[Exception], type[Exception]]] = {
    errors.EffectUnresolvedError: EffectUnresolvedError,
    errors.EffectUncertainError: EffectUncertainError,
    errors.EffectInFlightError: EffectInFlightError,
}


class Results:
    """Stores the results of a tool. If its return type is open, those that are not JSON are stored as in a checkpoint.

    A stored value may come from a provider, a lookup or an operator. Decoding therefore constructs only the types that
    LangGraph lists as safe and those that the annotation declares. Any other object comes back as its plain fields.

    Attributes:
        is_open: Whether the annotation allows values that only LangGraph can serialize.
    """

    def __init__(self, returns: Any) -> None:
        self.is_open = returns in (Any, tuple) or _mentions_command(returns)
        declared: set[type] = set()
        if self.is_open:
            _collect_classes(returns, declared)
        self._serializer = JsonPlusSerializer(allowed_msgpack_modules=declared)

    def encode(self, result: Any) -> Any:
        """Return the value to store for a result of the tool."""
        if not self.is_open or isinstance(result, str | int | float | dict | list | None):
            return self.escape(result)
        kind, data = self._serializer.dumps_typed(result)
        return {_SERIALIZED: kind, "data": base64.b64encode(data).decode(), "is_tuple": type(result) is tuple}

    def escape(self, value: Any) -> Any:
        """Wrap a result, or the answer of a lookup, if it could pass for an envelope."""
        if isinstance(value, Found):
            return Found(self.escape(value.proof))
        if self.is_open and isinstance(value, dict) and _SERIALIZED in value:
            return {_SERIALIZED: "plain", "data": value}
        return value

    def decode(self, stored: Any) -> Any:
        """Undo `encode`. A value that it cannot have returned is a plain result."""
        if not self.is_open:
            return stored
        match stored:
            case {"__langgraph__": "plain", "data": value}:
                return value
            case {"__langgraph__": "msgpack" | "bytes" | "bytearray" as kind, "data": data, "is_tuple": is_tuple}:
                with contextlib.suppress(TypeError, ValueError):
                    result = self._serializer.loads_typed((kind, base64.b64decode(data)))
                    return tuple(result) if is_tuple else result
        return stored


def _mentions_command(hint: Any) -> bool:
    return class_of(hint) is Command or any(map(_mentions_command, typing.get_args(hint)))


def _collect_classes(hint: Any, classes: set[type]) -> None:
    """Add the models and enums that an annotation names, including those of their fields."""
    cls, parts = class_of(hint), list(typing.get_args(hint))
    if isinstance(cls, type) and cls is not Command and cls not in classes:
        fields = field_types(hint)
        if fields is not None or issubclass(cls, Enum):
            classes.add(cls)
            parts.extend((fields or {}).values())
    for part in parts:
        _collect_classes(part, classes)


@context_manager
def recording_errors(declared: tuple[type[Exception], ...]) -> Iterator[None]:
    """Classify a `ToolException` from the tool's function, unless it is one of the `declared` types.

    It is the tool's own refusal only if no helper has acted, and it does not replace an undeclared exception.
    """
    callers_error = sys.exception()
    try:
        yield
    except ToolException as error:
        if isinstance(error, declared):
            raise
        cause = error.__cause__ or error.__context__
        is_refusal = cause in (None, callers_error) or isinstance(cause, (NotPerformed, *declared))
        scope = current_scope.get()
        has_acted = scope and scope.attempt and scope.attempt.has_acted
        if not is_refusal or has_acted:
            raise ToolOutcomeUnknownError(*error.args) from error
        raise ReportedToolError(*error.args) from error


@context_manager
def presenting_errors() -> Iterator[None]:
    """Let a recorded `ToolException` reach the model, and keep an unknown outcome from it."""
    try:
        yield
    except errors.EffectFailedError as error:
        if error.error_type != ReportedToolError.__name__:
            raise
        raise ToolException(split_error(error.reason)[1]) from error
    except tuple(_STOPPING) as error:
        raise _STOPPING.get(type(error), type(error))(*error.args) from error.__cause__

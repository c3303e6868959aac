"""Converts a tool's results and errors to what an effect can record, and back."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Iterator
from typing import Any, Final

from langchain_core.tools import ToolException
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.errors import GraphBubbleUp

from journal import errors

_SERIALIZED: Final = "__langgraph__"
"""The dictionary key for a result that is stored as in a checkpoint."""


class ReportedToolError(Exception):
    """Records a `ToolException` of any class as a permanent failure."""


class ToolOutcomeUnknownError(Exception):
    """Replaces a `ToolException` that was raised because an answer was lost."""


# A `ToolNode` passes a `GraphBubbleUp` on, even with `handle_tool_errors`. A model would call the tool again.
class EffectUnresolvedError(errors.EffectUnresolvedError, GraphBubbleUp):
    """Stops the graph."""


class EffectUncertainError(errors.EffectUncertainError, GraphBubbleUp):
    """Stops the graph."""


class EffectInFlightError(errors.EffectInFlightError, GraphBubbleUp):
    """Stops the graph."""


class MissingKeyError(RuntimeError, GraphBubbleUp):
    """Stops a graph in which a call can have no default key."""


_STOPPING: Final[dict[type[Exception], type[Exception]]] = {
    errors.EffectUnresolvedError: EffectUnresolvedError,
    errors.EffectUncertainError: EffectUncertainError,
    errors.EffectInFlightError: EffectInFlightError,
}


def encode(result: Any) -> Any:
    """Return a result that has no declared type as plain JSON."""
    if result is None or isinstance(result, str | int | float | dict | list):
        return result
    kind, data = JsonPlusSerializer().dumps_typed(result)
    return {_SERIALIZED: kind, "data": base64.b64encode(data).decode(), "is_tuple": type(result) is tuple}


def decode(stored: Any) -> Any:
    """Undo `encode`."""
    if not isinstance(stored, dict) or _SERIALIZED not in stored:
        return stored
    result = JsonPlusSerializer().loads_typed((stored[_SERIALIZED], base64.b64decode(stored["data"])))
    return tuple(result) if stored["is_tuple"] else result


@contextlib.contextmanager
def recording_errors(declared: tuple[type[Exception], ...]) -> Iterator[None]:
    """Classify a `ToolException` from the tool's function, unless it is one of the `declared` types."""
    try:
        yield
    except ToolException as error:
        if isinstance(error, declared):
            raise
        if isinstance(error.__cause__ or error.__context__, TimeoutError | ConnectionResetError | BrokenPipeError):
            raise ToolOutcomeUnknownError(*error.args) from error
        raise ReportedToolError(*error.args) from error


@contextlib.contextmanager
def presenting_errors() -> Iterator[None]:
    """Let a recorded `ToolException` reach the model, and keep an unknown outcome from it."""
    try:
        yield
    except errors.EffectFailedError as error:
        if error.error_type != ReportedToolError.__name__:
            raise
        raise ToolException(error.reason.partition(": ")[2]) from error
    except tuple(_STOPPING) as error:
        raise _STOPPING.get(type(error), type(error))(*error.args) from error.__cause__

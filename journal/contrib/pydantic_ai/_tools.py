"""Tells a tool's own error from an answer that was lost.

Pydantic AI turns a timeout or a broken MCP connection into a `ModelRetry`, and passes only its message to a durability
capability. The model would then call the tool again. No hook sees the exception before that, so this module wraps the
`call_tool` methods of the two toolset classes. The wrappers change nothing outside the effect of a tool.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import sys
from collections.abc import Awaitable, Callable, Iterable
from contextvars import ContextVar
from typing import Any, Final, TypeGuard

from pydantic import ValidationError
from pydantic_ai import FunctionToolset, ModelRetry
from pydantic_ai.exceptions import RunTimedOut, ToolFailed

from journal import NotPerformed
from journal._support.imports import is_instance
from journal._support.redaction import split_error
from journal.values import EffectEvent

_REFUSALS: Final = (-32601, -32602)
"""The JSON-RPC codes for an unknown method and for invalid parameters. Any other error may follow the tool's action."""
_ANSWERS: Final = (
    "tool_return",
    "tool_content_result",
    "tool_return_with_raw_content",
    "approval_required",
    "call_deferred",
)
"""The kinds of outcome that cannot stand for a lost answer."""


class ToolOutcomeUnknownError(Exception):
    """Replaces an error that would reach the model although the tool may have acted."""


class McpToolError(Exception):
    """Replaces an error that an MCP server has reported, which looks the same before and after the tool's action.

    The call counts as interrupted. It gets another attempt only if a lookup or an operator finds that it was not
    performed. That attempt passes the error to the model instead of calling the tool.
    """


@dataclasses.dataclass
class _Call:
    reported_error: str | None
    has_started: bool = False


_current: Final[ContextVar[_Call | None]] = ContextVar("journal_tool_call", default=None)
_wrappers: Final[set[object]] = set()


def install(toolset_kind: str) -> None:
    """Wrap the classes that a toolset of this kind can use."""
    _wrap(FunctionToolset)
    if toolset_kind != "function":
        with contextlib.suppress(ImportError):
            from pydantic_ai.mcp import MCPToolset  # noqa: PLC0415 - optional, and slow to import

            _wrap(MCPToolset)


async def run(params: Any, body: Callable[[], Awaitable[Any]], reported: str | None) -> Any:
    """Run a tool's call with the wrappers, and return its encoded outcome. `reported` is from `reported_error`."""
    toolset: Any = getattr(getattr(params, "tool", None), "toolset", None)  # A dynamic toolset's call has none.
    async with contextlib.AsyncExitStack() as stack:
        if is_mcp(toolset):
            try:
                await stack.enter_async_context(toolset)  # `body` then shares this connection.
            except Exception as error:
                raise NotPerformed(f"tool {params.name!r} was not called: {error}") from error
        stack.callback(_current.reset, _current.set(call := _Call(reported)))
        outcome = await body()
    # A dynamic toolset validates the model's arguments inside the call.
    has_invalid_arguments = toolset is None and outcome["kind"] == "validation_error"
    if not call.has_started and not has_invalid_arguments and outcome["kind"] not in _ANSWERS:
        raise ToolOutcomeUnknownError(
            f"tool {params.name!r} failed outside Pydantic AI's call_tool method, so it may have acted; "
            "if you override that method, call it with super()"
        )
    return outcome


def is_mcp(value: object) -> bool:
    """Return whether a value is an `MCPToolset`, without importing the optional MCP client."""
    return is_instance(value, "pydantic_ai.mcp", "MCPToolset")


def _wrap(toolset_class: Any) -> None:
    original = toolset_class.call_tool
    if original in _wrappers:
        return

    @functools.wraps(original)
    async def call_tool(self: Any, name: str, *args: Any, **kwargs: Any) -> Any:
        if (call := _current.get()) is None:
            return await original(self, name, *args, **kwargs)
        is_remote = toolset_class is not FunctionToolset and not call.has_started  # Later calls are a nested agent's.
        call.has_started = True
        if is_remote and call.reported_error is not None:
            error_type = ToolFailed if self.tool_error_behavior == "failed" else ModelRetry
            raise error_type(call.reported_error)
        callers_error = sys.exception()
        try:
            return await original(self, name, *args, **kwargs)
        except (ModelRetry, ToolFailed, ValidationError, RunTimedOut) as error:
            if not _hides_outcome(error, callers_error):
                if is_remote and not _is_protocol_error(error.__cause__):
                    raise McpToolError(str(error)) from error
                raise
            raise ToolOutcomeUnknownError(
                f"tool {name!r} may have acted: {error}; give it a lookup in reconcile=, list it in repeatable=, "
                "or, if it has done nothing, raise the error from a NotPerformed"
            ) from error

    _wrappers.add(call_tool)
    toolset_class.call_tool = call_tool


def reported_error(events: Iterable[EffectEvent]) -> str | None:
    """Return the error that an MCP server has reported for an earlier attempt of a call, or `None`."""
    errors = (split_error(event.error) for event in events)
    return next((message for name, message in errors if name == McpToolError.__name__ and message), None)


def _is_protocol_error(cause: object) -> TypeGuard[Any]:
    return isinstance(cause, getattr(sys.modules.get("pydantic_ai.mcp"), "McpError", ()))


def _hides_outcome(error: Exception, callers_error: BaseException | None) -> bool:
    # The arguments were valid, so a `ValidationError` concerns something else, such as the provider's response.
    if isinstance(error, ValidationError | RunTimedOut):
        return True
    cause = error.__cause__ or error.__context__
    return cause not in (None, callers_error) and not _is_answer(cause)


def _is_answer(cause: BaseException | None) -> bool:
    """Return whether an exception reports how the call ended. Any other may stand for a lost answer."""
    if isinstance(cause, BaseExceptionGroup):
        return all(map(_is_answer, cause.exceptions))
    if _is_protocol_error(cause):
        return cause.error.code in _REFUSALS
    return isinstance(cause, NotPerformed) or is_instance(cause, "fastmcp.exceptions", "ToolError")

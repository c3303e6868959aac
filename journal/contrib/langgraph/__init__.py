"""At-most-once LangGraph tools. Requires the `langgraph` extra."""

from __future__ import annotations

import asyncio
import functools
import inspect
import typing
from collections.abc import Callable, Collection
from typing import Any, Final, ParamSpec, TypeVar

from journal import App, Effect, NotPerformed, current_attempt

try:
    from langchain_core.runnables import RunnableConfig, ensure_config
    from langchain_core.tools import InjectedToolArg
    from langgraph.constants import CONFIG_KEY_CHECKPOINTER
    from langgraph.errors import GraphInterrupt
    from langgraph.prebuilt import ToolRuntime
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "journal.contrib.langgraph requires LangGraph; "
        "in your clone of effect-journal, run: pip install '.[langgraph]'",
        name=error.name,
    ) from error

__all__ = ["at_most_once"]

P = ParamSpec("P")
R = TypeVar("R")

_DURABILITY: Final = "__pregel_durability"
"""The private config key of LangGraph's durability mode, which has no public accessor.

If LangGraph renames the key, calls are rejected rather than repeated.
"""


def at_most_once(
    app: App,
    *,
    key: Callable[..., Any] | None = None,
    not_performed: type[Exception] | tuple[type[Exception], ...] = (),
    exclude: Collection[str] = (),
    **options: Any,
) -> Callable[[Callable[P, R]], Effect[P, R]]:
    """Declare a tool's function, plain or async, as an effect. Put this decorator below `@tool`.

    The function may call `interrupt()` before it acts, but not afterwards: an interrupt counts as not performed.

    Args:
        app: The app that records the calls.
        key: As for `App.effect`. The default is the thread ID and the tool call ID. A call with the default key raises
            `RuntimeError` unless a `ToolNode` makes it, in a graph with a checkpointer and `durability="sync"`.
        not_performed: As for `App.effect`.
        exclude: As for `App.effect`. Arguments that LangGraph injects are always excluded.
        **options: The other options of `App.effect`.
    """
    if not isinstance(app, App):
        raise TypeError(f"expected an App, not {app!r}; write @at_most_once(app)")
    errors = (not_performed,) if isinstance(not_performed, type) else not_performed
    excluded = [exclude] if isinstance(exclude, str) else exclude

    def decorate(function: Callable[P, R]) -> Effect[P, R]:
        if hasattr(function, "invoke"):
            raise TypeError(f"expected a function, not a {type(function).__name__}; put @at_most_once below @tool")
        hints = typing.get_type_hints(function, include_extras=True)
        injected = [name for name, hint in hints.items() if _is_injected(hint)]
        return app.effect(
            key=key or _call_key, not_performed=(GraphInterrupt, *errors), exclude=[*excluded, *injected], **options
        )(_guard_interrupts(app, function))

    return decorate


def _call_key() -> tuple[str, str]:
    config = ensure_config()
    settings, call_id = config["configurable"], config["metadata"].get("lc_tool_call_id")
    if not call_id:
        raise RuntimeError("the call has no tool call ID; run the tool in a ToolNode, or pass key= to at_most_once")
    if not settings.get(CONFIG_KEY_CHECKPOINTER) or settings.get(_DURABILITY) != "sync":
        raise RuntimeError(
            f"tool call ID {call_id!r} might not survive a crash; "
            'run the graph with a checkpointer and durability="sync", or pass key= to at_most_once'
        )
    return str(settings["thread_id"]), call_id


def _is_injected(hint: Any) -> bool:
    origin = typing.get_origin(hint) or hint
    return (
        origin in (RunnableConfig, ToolRuntime)
        or InjectedToolArg in (origin if isinstance(origin, type) else type(origin)).__mro__
        or any(map(_is_injected, typing.get_args(hint)))
    )


def _guard_interrupts(app: App, function: Callable[..., Any]) -> Any:
    """Wrap a function so that it does not run if several calls have interrupted the same graph task.

    LangGraph matches a task's answers to its interrupts by position. A recorded call skips its `interrupt()`, so the
    next call would receive that call's approval.
    """

    def prefix() -> tuple[str, str]:
        return "langgraph.interrupt", ensure_config()["configurable"].get("checkpoint_ns", "")

    def record() -> None:
        app.journal.run_effect((*prefix(), current_attempt().idempotency_key), lambda: None)

    def check() -> None:
        if len(list(app.journal.effects(prefix=prefix(), limit=2))) > 1:
            raise NotPerformed(
                "several tool calls interrupted one graph task, so their answers could be swapped; "
                "route each call with its own Send"
            )

    def run(*args: Any, **kwargs: Any) -> Any:
        check()
        try:
            return function(*args, **kwargs)
        except GraphInterrupt:
            record()
            raise

    async def run_async(*args: Any, **kwargs: Any) -> Any:
        await asyncio.to_thread(check)
        try:
            return await function(*args, **kwargs)
        except GraphInterrupt:
            await asyncio.to_thread(record)
            raise

    return functools.wraps(function)(run_async if inspect.iscoroutinefunction(function) else run)

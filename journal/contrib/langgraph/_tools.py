"""The decorator, and the wrappers on both sides of a tool's effect."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import typing
from collections.abc import Callable, Collection, Iterator
from contextvars import ContextVar
from typing import Any, Final, ParamSpec, TypeVar

from langchain_core.runnables import RunnableConfig, ensure_config
from langchain_core.tools import InjectedToolArg
from langgraph.errors import GraphInterrupt
from langgraph.prebuilt import ToolRuntime

from journal import App, Effect, EffectUnresolvedError, NotPerformed, current_attempt
from journal.app.decorators import allow_large_result
from journal.app.functions import Function, is_async
from journal.app.options import exception_types
from journal.contrib.langgraph import _outcomes
from journal.contrib.langgraph._keys import Key, call_key, running, stop_if_unknown

P = ParamSpec("P")
R = TypeVar("R")
ExceptionTypes = type[Exception] | tuple[type[Exception], ...]

_key_parts: Final[ContextVar[tuple[str | int, ...]]] = ContextVar("journal_tool_key")


def at_most_once(
    app: App,
    *,
    key: Callable[..., Any] | None = None,
    not_performed: ExceptionTypes = (),
    permanent: ExceptionTypes = (),
    exclude: Collection[str] = (),
    **options: Any,
) -> Callable[[Callable[P, R]], Effect[P, R]]:
    """Make a LangGraph tool an effect, so that a graph that resumes after a crash does not repeat it.

    Put `@at_most_once(app)` below `@tool`. A repeated call then gets the recorded result, or the recorded
    `ToolException`.

    The tool may call LangGraph's `interrupt()` before it acts, but not afterwards, because an interrupted tool runs
    again.

    If it is unknown whether a call happened, an error stops the graph, even with `handle_tool_errors`. With the default
    key, the tool also refuses new calls in that LangGraph thread until the outcome is known.

    Args:
        app: The app that records the calls.
        key: A function of the tool's arguments that decides which calls are the same, such as `lambda order: order`. By
            default, each tool call in a model's message is its own effect. That default needs a `ToolNode` in a graph
            with a checkpointer and `durability="sync"`, and otherwise raises `RuntimeError`.
        not_performed: Exception types that prove that nothing happened, so that the tool may run again.
        permanent: Exception types that are final, such as a declined card.
        exclude: The names of arguments that must not be stored. Arguments that LangGraph injects are always excluded.
        **options: The other options of `App.effect`.
    """
    if not isinstance(app, App):
        raise TypeError(f"expected an App, not {app!r}; write @at_most_once(app)")
    not_performed = exception_types(not_performed, "not_performed")
    permanent = exception_types(permanent, "permanent")
    excluded = [exclude] if isinstance(exclude, str) else exclude

    def decorate(function: Callable[P, R]) -> Effect[P, R]:
        if hasattr(function, "invoke"):
            raise TypeError(f"expected a function, not a {type(function).__name__}; put @at_most_once below @tool")
        declared = Function(function, options.get("name"), app._codec)  # noqa: SLF001 - private to users
        hints = typing.get_type_hints(function, include_extras=True)
        injected = [name for name, hint in hints.items() if _is_injected(hint)]
        results = _outcomes.Results(hints.get("return", Any))
        body = _inside_effect(app, function, (*not_performed, *permanent), results)
        effect = app.effect(
            key=key or (lambda: _key_parts.get()),  # noqa: PLW0108 - `get` has a positional-only parameter
            not_performed=(GraphInterrupt, *not_performed),
            permanent=(_outcomes.ReportedToolError, *permanent),
            exclude=[*excluded, *injected],
            **options,
        )(allow_large_result(body))
        find_key = _key_finder(app, declared, key)
        tool: Effect[P, R] = _outside_effect(app, function, effect, declared.name, find_key=find_key, results=results)
        return tool

    return decorate


def _key_finder(app: App, declared: Function, key: Callable[..., Any] | None) -> Callable[..., Key]:
    """Return a function of a call's arguments that returns the parts of the effect's key that follow its name."""
    if key is None:
        return lambda *_args, **_kwargs: call_key(app, declared.name)
    names = declared.names_taken_by(key, "key")

    def find_key(*args: Any, **kwargs: Any) -> Key:
        bound = declared.signature.bind(*args, **kwargs)
        bound.apply_defaults()
        parts = key(**{each: bound.arguments[each] for each in names})
        return parts if isinstance(parts, tuple) else (parts,)

    return find_key


def _is_injected(hint: Any) -> bool:
    origin = typing.get_origin(hint) or hint
    return (
        origin in (RunnableConfig, ToolRuntime)
        or InjectedToolArg in (origin if isinstance(origin, type) else type(origin)).__mro__
        or any(map(_is_injected, typing.get_args(hint)))
    )


def _outside_effect(
    app: App, function: Any, effect: Any, name: str, *, find_key: Callable[..., Key], results: _outcomes.Results
) -> Any:
    """Return the function that LangGraph calls. If an attempt fails and there is a lookup, it asks that at once."""
    lookups = []

    def reconcile(lookup: Any) -> Any:
        lookups.append(effect.reconcile(_escaping(lookup, results)))
        return lookup

    def settle(*args: Any, **kwargs: Any) -> Any:
        try:
            return effect(*args, **kwargs)
        except EffectUnresolvedError as error:
            if error.reason != "run-failed" or not lookups:
                raise
        return effect(*args, **kwargs)

    async def settle_async(*args: Any, **kwargs: Any) -> Any:
        try:
            return await effect(*args, **kwargs)
        except EffectUnresolvedError as error:
            if error.reason != "run-failed" or not lookups:
                raise
        return await effect(*args, **kwargs)

    def call(*args: Any, **kwargs: Any) -> Any:
        parts = find_key(*args, **kwargs)
        try:
            with _using_key(name, parts), _outcomes.presenting_errors():
                return results.decode(settle(*args, **kwargs))
        except Exception as error:
            stop_if_unknown(app, (name, *parts), error)
            raise

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        parts = await asyncio.to_thread(find_key, *args, **kwargs)
        try:
            with _using_key(name, parts), _outcomes.presenting_errors():
                return results.decode(await settle_async(*args, **kwargs))
        except Exception as error:
            await asyncio.to_thread(stop_if_unknown, app, (name, *parts), error)
            raise

    wrapper: Any = functools.wraps(function)(call_async if is_async(function) else call)
    wrapper.reconcile = reconcile
    wrapper.audit = effect.audit
    return wrapper


def _escaping(lookup: Any, results: _outcomes.Results) -> Any:
    """Return a lookup whose answer cannot pass for an envelope."""

    def look_up(*args: Any, **kwargs: Any) -> Any:
        return results.escape(lookup(*args, **kwargs))

    async def look_up_async(*args: Any, **kwargs: Any) -> Any:
        return results.escape(await lookup(*args, **kwargs))

    return functools.wraps(lookup)(look_up_async if is_async(lookup) else look_up)


@contextlib.contextmanager
def _using_key(name: str, parts: tuple[str | int, ...]) -> Iterator[None]:
    token = _key_parts.set(parts)
    try:
        with running((name, *parts)):
            yield
    finally:
        _key_parts.reset(token)


def _inside_effect(
    app: App, function: Callable[..., Any], declared: tuple[type[Exception], ...], results: _outcomes.Results
) -> Any:
    """Return the function that the effect runs. It refuses if several calls have interrupted the same graph task.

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
            with _outcomes.recording_errors(declared):
                return results.encode(function(*args, **kwargs))
        except GraphInterrupt:
            record()
            raise

    async def run_async(*args: Any, **kwargs: Any) -> Any:
        await asyncio.to_thread(check)
        try:
            with _outcomes.recording_errors(declared):
                return results.encode(await function(*args, **kwargs))
        except GraphInterrupt:
            await asyncio.to_thread(record)
            raise

    wrapper: Any = functools.wraps(function)(run_async if is_async(function) else run)
    if results.is_open:
        wrapper.__signature__ = inspect.signature(function).replace(return_annotation=Any)
    return wrapper

"""Finds the application's code that an agent run would call outside any step or effect.

Pydantic AI has dozens of places for such code, and no list of them. So this module searches the objects that make up a
run for anything callable that is not part of Pydantic AI. That also covers the places that a later release adds there.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import sys
from collections.abc import Iterator
from typing import Any, Final

from pydantic_ai import AbstractToolset, FunctionToolset, RunContext, Tool, UserError, durable_exec
from pydantic_ai.agent import AbstractAgent
from pydantic_ai.capabilities import AbstractCapability, HandleDeferredToolCalls
from pydantic_ai.durable_exec._toolset import DurableToolsetBase
from pydantic_ai.models import Model
from pydantic_ai.toolsets import DynamicToolset

from journal import App
from journal._support.marks import mark_misuse
from journal.contrib.pydantic_ai._tools import is_mcp

_RUN_PARTS: Final = (
    "output_schema",
    "output_validators",
    "get_instructions",
    "get_model_settings",
    "validation_context",
    "model_selector",
    "native_tools",
    "root_capability",
)
_AGENT_PARTS: Final = ("_system_prompt_functions", "_metadata", "root_capability", "toolsets")
_OPAQUE: Final = (type, Model, AbstractAgent, RunContext, durable_exec.BaseDurabilityCapability)
_LIBRARIES: Final = ("pydantic_ai", "pydantic_graph", "pydantic_core", "pydantic", "typing_extensions", "journal")
_TOOL_SOURCES: Final = ("tools", "toolset", "toolsets", "local", "_declared_local")
"""The attributes from which a capability builds its toolset. The search finds the result among the run's toolsets."""
_WAITS: Final = ("wait_for_async", "sleep_async")


def check_internals() -> None:
    """Raise `UserError` if Pydantic AI lacks a private name without which a run would go unchecked."""
    for owner, name in ((AbstractCapability, "_prepare_run_context"), (RunContext, "_output_submitter")):
        if not hasattr(owner, name):
            problem = f"JournalDurability needs {owner.__name__}.{name}, which this version of Pydantic AI lacks"
            raise UserError(f"{problem}; install pydantic-ai-slim 2.82, or upgrade effect-journal")


def check_run(app: App, ctx: RunContext[Any], repeatable: set[str]) -> set[str]:
    """Return the names of a run's unrecorded functions. Raise `UserError` unless all are in `repeatable`."""
    run = ctx._output_submitter.deps()  # noqa: SLF001 - the only way to the arguments of `agent.run`
    toolset = run.tool_manager.toolset
    roots = [getattr(run, name) for name in _RUN_PARTS] + [getattr(ctx.agent, name) for name in _AGENT_PARTS]
    parts = list(_search([roots, toolset], ctx.deps))
    for part in parts:
        if isinstance(part, Tool) and part.durable is not False:
            _reject_wait(app, part)
    names = {_name(part) for part in parts if _is_application_code(part)}
    # The tools outside the wrappers that record them are those that `get_wrapper_toolset` has added.
    for part in _search(toolset, ctx.deps, (DurableToolsetBase, AbstractCapability)):
        if isinstance(part, Tool) and _is_application_code(part.function):
            names.add(_name(part.function))
        elif isinstance(part, DynamicToolset) or is_mcp(part):
            names.add(_name(part))
    if refused := sorted(names - repeatable):
        message = (
            f"the calls of {refused} cannot be recorded, so each replay of the job would repeat them; move any action "
            "into an effect or an ordinary tool, and then list these names in JournalDurability(repeatable=...)"
        )
        raise mark_misuse(UserError(message))
    return names


def _reject_wait(app: App, tool: Any) -> None:
    """Refuse a tool that evidently waits. Once it runs, its error cannot show whether it has acted before the wait."""
    function = inspect.unwrap(tool.function)
    if not inspect.isfunction(function):
        return
    names = function.__code__.co_names
    values = [*_closure(function), *map(function.__globals__.get, names)]
    if any(wait in names for wait in _WAITS) and any(value is app for value in values):
        message = (
            f"tool {tool.name!r} cannot wait, because it is recorded as one call; use requires_approval=True, or "
            "declare it with durable=False, list it in repeatable=, and move its actions into effects"
        )
        raise mark_misuse(UserError(message))


def _search(root: object, deps: object, boundary: tuple[type, ...] = ()) -> Iterator[Any]:
    """Yield each object that Pydantic AI can reach from `root`, except the application's `deps`."""
    seen, pending = {id(deps): deps}, [root]  # The values keep their IDs from being reused.
    while pending:
        value = pending.pop()
        if id(value) in seen or isinstance(value, _OPAQUE + boundary):
            continue
        seen[id(value)] = value
        yield value
        pending.extend(_contents(value))


def _contents(value: Any) -> list[Any]:
    """Return what an object refers to, without the functions that run inside a step or an effect."""
    match value:
        case list() | tuple() | set() | frozenset():
            return list(value)
        case dict():
            return list(value.values())
        case functools.partial():
            return [value.func]
        case Tool(durable=False):
            return [value.prepare, value.args_validator, value.function]
        case Tool():
            return [value.prepare]
        case DurableToolsetBase():
            return [value.wrapped]
        case FunctionToolset():
            return [value.tools, value._instructions]  # noqa: SLF001 - it has no public form
        case DynamicToolset(per_run_step=True):
            return []
        case DynamicToolset():
            return [value.toolset_func]
        case HandleDeferredToolCalls() if value._takes_token(value.handler):  # noqa: SLF001 - it has no public form
            return []
        case AbstractCapability():
            return [part for name, part in vars(value).items() if name not in _TOOL_SOURCES]
    if inspect.isroutine(value) and _package(value) == "pydantic_ai":
        return [getattr(value, "__self__", None), *_closure(value)]
    if any(_package(base) == "pydantic_ai" for base in type(value).__mro__) and not is_mcp(value):
        return [object.__getstate__(value)]  # The attributes, including slots.
    return []


def _is_application_code(value: object) -> bool:
    if isinstance(value, functools.partial):  # Its function is checked. From Python 3.14, it counts as a routine.
        return False
    if inspect.isroutine(value):
        return _package(value) not in _LIBRARIES
    if isinstance(value, FunctionToolset) or is_mcp(value):  # Their subclasses are recorded too.
        return False
    is_code = callable(value) or isinstance(value, AbstractCapability | AbstractToolset)
    package = _package(type(value))
    return is_code and package not in _LIBRARIES and package not in sys.stdlib_module_names


def _closure(function: object) -> Iterator[object]:
    for cell in getattr(function, "__closure__", None) or ():
        with contextlib.suppress(ValueError):  # The variable has no value yet.
            yield cell.cell_contents


def _package(value: object) -> str:
    return str(getattr(value, "__module__", "")).partition(".")[0]


def _name(value: object) -> str:
    return getattr(value, "__name__", type(value).__name__)

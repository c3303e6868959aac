"""Durable Pydantic AI agents. Requires the `pydantic-ai` extra."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import dataclasses
import inspect
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextvars import ContextVar
from datetime import timedelta
from functools import partial
from typing import Any, Final

from journal import App, JobInfo, Retry

try:
    from pydantic_ai import RunContext, UserError, durable_exec
    from pydantic_core import to_jsonable_python
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "journal.contrib.pydantic_ai requires Pydantic AI; "
        "in your clone of effect-journal, run: pip install '.[pydantic-ai]'",
        name=error.name,
    ) from error

__all__ = ["JournalDurability"]

_Body = Callable[[], Awaitable[Any]]
_Key = tuple[str | int, ...]

_ENCODED: Final = "pydantic_ai"
"""The dictionary key under which a tool's outcome is stored, as encoded by Pydantic AI.

A stored result without this key is a plain return value, supplied by a lookup or an operator.
"""


class JournalDurability(durable_exec.BaseDurabilityCapability[Any]):
    """A capability that records an agent's model requests as steps, and its tool calls as at-most-once effects.

    It applies to runs in an `async def` handler of `app`. Runs outside a job are not recorded. The agent needs a unique
    name, because the capability declares the step `NAME.step` and the effect `NAME.tool`.

    Args:
        app: The app whose handlers run the agent.
        repeatable: The names of tools that are safe to run again, such as searches. They are recorded as steps.
        reconcile: Lookups by tool name. Each takes the `RunContext` and then the tool's arguments by name, and may be
            `async def`. Its result is interpreted as for `Effect.reconcile`.
        retry: The schedule for model requests, tools and lookups.
        grace: Overrides the app's value.
        **options: `name`, `models` and `event_stream_handler`, as for Pydantic AI's other durability capabilities.
    """

    engine_spec = durable_exec.DurabilityEngineSpec(
        engine_name="effect-journal",
        durable_unit_noun="step",
        durable_container_noun="job",
        codec=durable_exec.JSON_CODEC,
        toolset_lifecycles={"function": "enter-always", "mcp": "enter-in-durable-unit", "dynamic": "enter-never"},
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
    )

    def __init__(
        self,
        app: App,
        *,
        repeatable: Collection[str] = (),
        reconcile: Mapping[str, Callable[..., Any]] | None = None,
        retry: Retry | None = None,
        grace: float | timedelta | None = None,
        **options: Any,
    ) -> None:
        super().__init__(**options)
        names = {repeatable} if isinstance(repeatable, str) else set(repeatable)
        self._app = app
        self._backend: _Backend
        self._new_backend = partial(
            _Backend, app, repeatable=names, lookups=reconcile or {}, retry=retry or Retry(), grace=grace
        )

    def for_agent(self, agent: Any) -> Any:
        """Declare the agent's step and effect, and return the bound capability."""
        if self.in_durable_context:
            raise UserError(f"agent {agent.name!r} was made durable inside a job; create it at module level")
        bound = copy.copy(self)
        if name := self.name or agent.name:  # The base class rejects an agent without a name.
            bound._backend = self._new_backend(name)  # noqa: SLF001 - a copy of self
        return super(JournalDurability, bound).for_agent(agent)

    @property
    def in_durable_context(self) -> bool:
        """Whether the caller is a handler of the app."""
        return self._app.current_job() is not None

    def get_durable_operation_backend(self) -> Any:
        """Return the backend that records the agent's operations."""
        return self._backend

    def get_default_run_id(self) -> str | None:
        """Return an ID that is the same in each execution of the job."""
        job = self._app.current_job()
        return f"{job.handler}:{job.epoch}:{job.id}:{self.name}" if job else None

    def get_default_conversation_id(self, run_id: str) -> str | None:
        """Return an ID that is the same in each execution of the job."""
        job_id = self.get_default_run_id()
        return durable_exec.conversation_id_from_run_id(f"{job_id}:{run_id}") if job_id else None

    async def wrap_run(self, ctx: RunContext[Any], *, handler: _Body) -> Any:
        """Run the agent. If a model request fails and no fallback succeeds, suspend the job for a retry."""
        if not self.in_durable_context:
            return await handler()
        execution = self._backend.execution.get()
        if not execution.is_async:
            raise UserError(f"agent {self.name!r} was run by a plain handler; use `async def` and `await agent.run()`")
        if execution.next_key(ctx, "run")[-1] != 1:
            raise UserError(f"agent {self.name!r} has already run in this job; give each run its own constant run_id=")
        try:
            return await super().wrap_run(ctx, handler=handler)
        except Exception as error:
            # The handler must not act on this failure, because the request could succeed in a replay.
            if key := execution.failed_requests.get(ctx.run_id):
                await self._backend.fail(key, error)
            raise


@dataclasses.dataclass
class _Execution:
    """One agent's state in one execution of a job.

    `failed_requests` maps a run ID to the step key of that run's unanswered model request.
    """

    job: JobInfo
    is_async: bool = False
    counts: Counter[_Key] = dataclasses.field(default_factory=Counter)
    failed_requests: dict[str, _Key] = dataclasses.field(default_factory=dict)

    def next_key(self, ctx: RunContext[Any], name: str) -> _Key:
        """Count a call of `name`, and return a step or effect key that ends with the count.

        Each tool call has its own counters, so parallel calls can replay in any order.
        """
        prefix = self.job.handler, self.job.epoch, self.job.id, ctx.run_id or "", ctx.tool_call_id or "", name
        self.counts[prefix] += 1
        return *prefix, self.counts[prefix]


class _RequestFailed(BaseException):
    """Carries a model's error out of a step. An `Exception` would suspend the job before a fallback model could run."""


class _Parameters:
    """A `CacheIdentity` that passes an operation's parameters to `execute`."""

    def project(self, params: object) -> tuple[object]:
        return (params,)


class _Backend(durable_exec.JournalCallableOperationBackend[Any]):
    """Runs one agent's operations as steps and effects."""

    def __init__(
        self,
        app: App,
        name: str,
        *,
        repeatable: set[str],
        lookups: Mapping[str, Callable[..., Any]],
        retry: Retry,
        grace: float | timedelta | None,
    ) -> None:
        config = durable_exec.RoleBasedOperationConfig(model={}, event={}, capability={}, tool={})
        super().__init__(agent_name=name, config=config)
        self.execution: ContextVar[_Execution] = ContextVar(name)
        self._repeatable, self._lookups = repeatable, lookups

        @app.step(name=f"{name}.step", key=lambda key: key, retry=retry, exclude=["key", "body"])
        async def step(key: _Key, body: _Body) -> Any:  # noqa: ARG001 - for key=
            return await body()

        @app.effect(name=f"{name}.tool", key=lambda key: key, retry=retry, grace=grace, exclude=["key", "body", "call"])
        async def tool(key: _Key, body: _Body, call: Any, arguments: Any) -> Any:  # noqa: ARG001 - for lookups and operators
            return {_ENCODED: await body()}

        if lookups:
            tool.reconcile(self._look_up)
        self._step, self._tool = step, tool
        app.around_job(self._start_execution)

    def _start_execution(self, job: JobInfo) -> contextlib.AbstractContextManager[None]:
        self.execution.set(execution := _Execution(job))  # Each execution has its own context.
        with contextlib.suppress(RuntimeError):
            execution.is_async = asyncio.current_task() is not None
        return contextlib.nullcontext()

    def bind(self, operation: Any) -> Any:
        return super().bind(dataclasses.replace(operation, cache_identity=_Parameters()))

    async def execute(self, *, operation_id: object, name: str, body: _Body, cache_key: Any, config: object) -> Any:
        execution, (params,) = self.execution.get(), cache_key
        ctx = params.ctx if hasattr(params, "ctx") else params.run_context
        if isinstance(operation_id, durable_exec.ModelRequestId):
            return await self._request(execution, ctx, body)
        if not isinstance(operation_id, durable_exec.ToolsetCallToolId):
            return await self._step(execution.next_key(ctx, name), body)
        key = execution.next_key(ctx, params.name)
        if params.name in self._repeatable:
            return await self._step(key, body)
        arguments = to_jsonable_python(params.tool_args, bytes_mode="base64", inf_nan_mode="strings", fallback=str)
        proof = await self._tool(key, body, params, arguments)
        is_encoded = isinstance(proof, dict) and _ENCODED in proof
        return proof[_ENCODED] if is_encoded else {"kind": "tool_return", "result": proof}

    async def _request(self, execution: _Execution, ctx: RunContext[Any], body: _Body) -> Any:
        """Record a run's next response under a key that depends on neither the model nor earlier failures.

        Otherwise a replay could get a second response, whose tool calls would have new IDs and would run again.
        """
        abandoned = asyncio.get_running_loop().create_future()

        async def request() -> Any:
            # A step outlives a cancelled caller, but `request_timeout` has to stop the request.
            task = asyncio.ensure_future(body())
            abandoned.add_done_callback(lambda _: task.cancel())
            try:
                return await task
            except Exception as error:
                raise _RequestFailed(error) from error

        key = execution.failed_requests.pop(ctx.run_id, None) or execution.next_key(ctx, "model.request")
        try:
            return await self._step(key, request)
        except BaseException as error:
            abandoned.set_result(None)
            execution.failed_requests[ctx.run_id] = key
            if not isinstance(error, _RequestFailed):
                raise
            failure = error.args[0]
        raise failure

    async def fail(self, key: _Key, error: Exception) -> None:
        """Record an error as a failed attempt of a step, and suspend the job."""

        async def body() -> None:
            raise error

        await self._step(key, body)

    async def _look_up(self, call: Any) -> Any:
        if (lookup := self._lookups.get(call.name)) is None:
            return None
        answer = await asyncio.to_thread(lookup, call.ctx, **call.tool_args)
        return await answer if inspect.isawaitable(answer) else answer

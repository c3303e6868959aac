"""The capability that an application adds to its agents."""

from __future__ import annotations

import copy
from collections.abc import Callable, Collection, Mapping
from datetime import timedelta
from functools import partial
from typing import Any

from pydantic_ai import RunContext, UserError, durable_exec

from journal import App, Retry
from journal.contrib.pydantic_ai._backend import Backend, Body
from journal.contrib.pydantic_ai._waits import Waiter
from journal.errors import mark_misuse


class JournalDurability(durable_exec.BaseDurabilityCapability[Any]):
    """Makes a Pydantic AI agent resume after a crash without repeating its tool calls. Add it as a capability.

    It records model requests as steps, and tool calls as effects that run at most once. It applies to runs in an
    `async def` handler of `app`. Runs outside a job are not recorded. The agent needs a unique name, because the
    capability declares the step `NAME.step` and the effect `NAME.tool`.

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
        self._backend: Backend
        self._new_backend = partial(
            Backend, app, repeatable=names, lookups=reconcile or {}, retry=retry or Retry(), grace=grace
        )

    def for_agent(self, agent: Any) -> Any:
        """Declare the agent's step and effect, and return the bound capability."""
        if self.in_durable_context:
            message = f"agent {agent.name!r} was made durable inside a job; create it at module level"
            raise mark_misuse(UserError(message))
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
        """Return the job's identity and the number of the run."""
        return self._backend.runs().next_id() if self.in_durable_context else None

    def get_default_conversation_id(self, run_id: str) -> str | None:
        """Return an ID that is the same in each execution of the job."""
        if not self.in_durable_context:
            return None
        conversation_id: str = durable_exec.conversation_id_from_run_id(f"{self._backend.runs().first_id}:{run_id}")
        return conversation_id

    def external_event_waiter(self) -> Waiter:
        """Return the waiter that suspends the job until a resume token is resolved."""
        return Waiter(self._app, self._backend)

    async def wrap_run(self, ctx: RunContext[Any], *, handler: Body) -> Any:
        """Run the agent. Raise `UserError` if the run could not be replayed."""
        if not self.in_durable_context:
            return await handler()
        with self._backend.runs().running(ctx):
            return await super().wrap_run(ctx, handler=handler)

    async def on_run_error(self, ctx: RunContext[Any], *, error: BaseException) -> Any:
        """If a model request has failed temporarily and no fallback has succeeded, suspend the job for a retry."""
        if self.in_durable_context and isinstance(error, Exception):
            # The handler must not act on this failure, because the request could succeed in a replay.
            if key := self._backend.runs().failed_requests.get(ctx.run_id):
                await self._backend.fail(key, error)
            if durable_exec.is_non_retryable(error):
                mark_misuse(error)  # A replay would raise it again, so park the job unless the handler catches it.
        raise error

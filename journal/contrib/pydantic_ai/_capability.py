"""The capability that an application adds to its agents."""

from __future__ import annotations

import copy
import inspect
from collections.abc import Callable, Collection, Mapping
from datetime import timedelta
from functools import partial
from typing import Any

from pydantic_ai import RunContext, UserError, durable_exec

from journal import App, Retry
from journal._support.marks import mark_misuse
from journal.contrib.pydantic_ai import _functions
from journal.contrib.pydantic_ai._backend import Backend, Body
from journal.contrib.pydantic_ai._waits import Waiter


class JournalDurability(durable_exec.BaseDurabilityCapability[Any]):
    """Lets a Pydantic AI agent resume after a crash without repeating its tool calls.

    Create the agent with `Agent(model, name="support", capabilities=[JournalDurability(app)])`, and run it in an
    `async def` handler of `app`. Each model request is then recorded as a step, and each tool call as an effect that
    runs at most once. Runs outside a job are not recorded.

    The agent needs a unique name, because its calls are stored as `<name>.step` and `<name>.tool`.

    Args:
        app: The app whose handlers run the agent.
        repeatable: The names of tools that are safe to run again, such as searches. They are recorded as steps.
            Also the names of the functions and classes that cannot be recorded, such as output functions and hooks.
            Those run again in each replay, and a run in a job is refused unless all of them are listed.
        reconcile: Maps a tool's name to a function that finds out whether an interrupted call happened. The function
            takes the `RunContext` and then the tool's arguments by name, and may be `async def`. It returns the tool's
            result, raises `NotPerformed` to run the tool again, or returns `None` if it cannot tell.
        retry: How often and how soon model requests, tools and lookups are retried.
        grace: How long a tool's request can take to arrive after a crash, in seconds or as a `timedelta`. The default
            is the app's `grace`.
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
        _functions.check_internals()
        for tool, lookup in (reconcile or {}).items():
            _check_lookup(tool, lookup)
        super().__init__(**options)
        names = {repeatable} if isinstance(repeatable, str) else set(repeatable)
        self._app = app
        self._backend: Backend
        self._new_backend = partial(
            Backend, app, repeatable=names, lookups=reconcile or {}, retry=retry or Retry(), grace=grace
        )

    def for_agent(self, agent: Any) -> Any:
        """Return a copy of this `JournalDurability` that records the calls of `agent`.

        Pydantic AI calls this when the agent is created. It registers two functions on the app: the step `<name>.step`,
        which records model requests and other calls that are safe to repeat, and the effect `<name>.tool`, which
        records the tool calls that must run at most once. By default, `<name>` is the agent's name.

        Raises:
            UserError: The agent is created inside a job, or has no name. Create named agents at module level.
        """
        if self.in_durable_context:
            message = f"agent {agent.name!r} was made durable inside a job; create it at module level"
            raise mark_misuse(UserError(message))
        bound = copy.copy(self)
        if name := self.name or agent.name:  # The base class rejects an agent without a name.
            bound._backend = self._new_backend(name)  # noqa: SLF001 - a copy of self
        return super(JournalDurability, bound).for_agent(agent)

    @property
    def in_durable_context(self) -> bool:
        """Whether the calling code is in a handler of the app. Only then are an agent's calls recorded."""
        return self._app.current_job() is not None

    def get_durable_operation_backend(self) -> Any:
        """Return the object that records the agent's model requests and tool calls. Only Pydantic AI calls this."""
        return self._backend

    def get_default_run_id(self) -> str | None:
        """Return an ID for a new agent run that stays the same when the job is replayed, or `None` outside a job.

        Pydantic AI calls this if you pass no run ID. The ID is made from the job's identity and the number of the run
        within the job.
        """
        return self._backend.runs().next_id() if self.in_durable_context else None

    def get_default_conversation_id(self, run_id: str) -> str | None:
        """Return a conversation ID that stays the same when the job is replayed, or `None` outside a job.

        Pydantic AI calls this if you pass no conversation ID.
        """
        if not self.in_durable_context:
            return None
        conversation_id: str = durable_exec.conversation_id_from_run_id(f"{self._backend.runs().first_id}:{run_id}")
        return conversation_id

    def external_event_waiter(self) -> Waiter:
        """Return the object that pauses the job while the agent waits for an outside answer, such as a tool approval.

        Only Pydantic AI calls this. To send the answer, use `resolve_external_event`.
        """
        return Waiter(self._app, self._backend)

    def _prepare_run_context(self, ctx: RunContext[Any]) -> None:
        """Refuse a run with unrecorded functions. Pydantic AI calls this before the run's first hook."""
        if self.in_durable_context:
            self._backend.check_functions(ctx)
        super()._prepare_run_context(ctx)

    async def wrap_run(self, ctx: RunContext[Any], *, handler: Body) -> Any:
        """Perform one agent run, such as a call of `agent.run()`, and return its result. Pydantic AI calls this.

        In a job, it first checks that the run's ID is unused, because a replay finds the run's recorded model requests
        and tool calls by that ID. It also remembers which run is in progress, so that a wait for a tool approval is
        recorded as part of that run. Outside a job, it only runs the agent.

        Args:
            ctx: Pydantic AI's context for the run, which has the `run_id`.
            handler: Pydantic AI's function that performs the run. It is not an `@app.handler`.

        Raises:
            UserError: The job's handler is not `async def`, or the job has already run this agent with the same
                `run_id`.
        """
        if not self.in_durable_context:
            return await handler()
        with self._backend.runs().running(ctx):
            return await super().wrap_run(ctx, handler=handler)

    async def on_run_error(self, ctx: RunContext[Any], *, error: BaseException) -> Any:
        """Decide whether a failed agent run is retried. Pydantic AI calls this when a run raises.

        If the cause is a temporary failure of a model request, the job pauses and tries the request again later. Any
        other error is raised to the handler.
        """
        if self.in_durable_context and isinstance(error, Exception):
            # The handler must not act on this failure, because the request could succeed in a replay.
            if key := self._backend.runs().failed_requests.get(ctx.run_id):
                await self._backend.fail(key, error)
            if durable_exec.is_non_retryable(error):
                mark_misuse(error)  # A replay would raise it again, so park the job unless the handler catches it.
        raise error


def _check_lookup(tool: str, lookup: Callable[..., Any]) -> None:
    """Refuse a lookup such as `lambda order=order: ...`, which would look for the `RunContext` and find nothing."""
    first = next(iter(inspect.signature(lookup).parameters.values()), None)
    if first is None or first.default is not first.empty:
        raise TypeError(f"the lookup of tool {tool!r} gets the RunContext; give it a first parameter without a default")

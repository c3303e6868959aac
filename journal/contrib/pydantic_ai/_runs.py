"""The keys of an agent's steps and effects. A replay has to derive the same ones."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Iterator
from contextvars import ContextVar
from hashlib import sha256
from typing import Any, Final

from pydantic_ai import RunContext, UserError
from pydantic_core import to_json

from journal._support.marks import mark_misuse
from journal.values import JobInfo

Key = tuple[str | int, ...]

current_run: Final[ContextVar[RunContext[Any]]] = ContextVar("journal_agent_run")


class Runs:
    """The runs of one agent in one execution of a job.

    A run is known by its `run_id`. By default, the handler's own runs are numbered. Other tasks may start their runs in
    a different order in each replay, so those are known by their prompts.

    Attributes:
        first_id: The default ID of the first run.
        failed_requests: By run ID, the step key of that run's unanswered model request.
    """

    def __init__(self, agent: str, job: JobInfo, main: object) -> None:
        self.first_id = f"{job.handler}:{job.epoch}:{job.id}:{agent}"
        self.failed_requests: dict[str, Key] = {}
        self._agent = agent
        self._job = job
        self._main = id(main) if isinstance(main, asyncio.Task) else None  # A task would keep the execution alive.
        self._counts: Counter[Key] = Counter()
        self._branch_ids: set[str] = set()
        self._names: dict[str, str] = {}

    def next_id(self) -> str:
        """Return the default ID of a run that the current task starts."""
        if id(asyncio.current_task()) != self._main:
            run_id = f"{self.first_id}:task:{len(self._branch_ids) + 1}"
            self._branch_ids.add(run_id)
            return run_id
        number = self._count(("run",))
        return self.first_id if number == 1 else f"{self.first_id}:{number}"

    @contextlib.contextmanager
    def running(self, ctx: RunContext[Any]) -> Iterator[None]:
        """Make a run the current one. Raise `UserError` if it could not be replayed."""
        if self._main is None:
            message = f"agent {self._agent!r} was run by a plain handler; use `async def` and `await agent.run()`"
            raise mark_misuse(UserError(message))
        if self.next_key(ctx, "run")[-1] != 1:
            message = f"run_id {ctx.run_id!r} was already used in this job; omit run_id=, or make it unique"
            raise mark_misuse(UserError(message))
        token = current_run.set(ctx)
        try:
            yield
        finally:
            current_run.reset(token)

    def next_key(self, ctx: RunContext[Any], name: str) -> Key:
        """Count a call of `name`, and return a step or effect key that ends with the count.

        Each tool call has its own counters, so parallel calls can replay in any order.
        """
        job = self._job.handler, self._job.epoch, self._job.id
        prefix = *job, self._name_of(ctx), ctx.tool_call_id or "", name
        return *prefix, self._count(prefix)

    def _name_of(self, ctx: RunContext[Any]) -> str:
        run_id: str = ctx.run_id or ""
        if run_id in self._branch_ids and run_id not in self._names:
            digest = _digest_of_input(ctx)
            self._names[run_id] = f"prompt:{digest}:{self._count((digest,))}"
        return self._names.get(run_id, run_id)

    def _count(self, name: Key) -> int:
        self._counts[name] += 1
        return self._counts[name]


def _digest_of_input(ctx: RunContext[Any]) -> str:
    """Return a digest of the prompt. A run without one continues from the last message of its history."""
    content = ctx.prompt
    if content is None:
        parts = [part for message in ctx.messages[-1:] for part in message.parts]
        content = [(getattr(part, "tool_call_id", None), getattr(part, "content", None)) for part in parts]
    return sha256(to_json(content, bytes_mode="base64", fallback=str)).hexdigest()[:32]

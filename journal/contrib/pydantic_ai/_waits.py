"""Pydantic AI's resume tokens, as waits of a job."""

from __future__ import annotations

import dataclasses
import secrets
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any, Final
from urllib.parse import quote, unquote

import msgspec
from pydantic import TypeAdapter
from pydantic_ai import DeferredToolResults, RetryPromptPart, ToolReturn, durable_exec
from pydantic_core import to_jsonable_python

from journal import App, WaitTimeoutError
from journal.app.handlers import handler_named
from journal.contrib.pydantic_ai._backend import Backend
from journal.contrib.pydantic_ai._runs import current_run

_APPROVAL_WAIT: Final = "deferred_tool_calls"
"""The default name of the wait of `HandleDeferredToolCalls`."""
_RESULTS: Final = TypeAdapter(DeferredToolResults)


class _Answer(msgspec.Struct, frozen=True):
    payload: Any = None
    error: str | None = None


class _Decision(msgspec.Struct, frozen=True):
    """An answer with `DeferredToolResults`. Any other is rejected, and the wait goes on."""

    payload: dict[str, Any] = {}
    error: str | None = None

    def __post_init__(self) -> None:
        _RESULTS.validate_python(self.payload)


class Waiter(durable_exec.ExternalEventWaiter):
    """Waits in the current job. A token names the job and holds a secret, from which the wait's name is derived."""

    def __init__(self, app: App, backend: Backend) -> None:
        self._app = app
        self._backend = backend

    async def wait(self, name: str, *, ask: Callable[[str], Awaitable[Any]], timeout: timedelta | None) -> Any:  # noqa: ASYNC109 - the base class's signature
        """Pass a new token to `ask`, and return its answer or the payload that the token is resolved with."""
        ctx, job = current_run.get(), self._app.current_job()
        assert job is not None  # noqa: S101 - Pydantic AI refuses to wait inside a step or an effect

        async def draw_token() -> str:
            return ":".join(quote(part, safe="") for part in (job.handler, job.id, secrets.token_urlsafe(24)))

        token = await self._backend.step(ctx, f"wait.{name}.token", draw_token)
        payload = await self._backend.step(ctx, f"wait.{name}.ask", lambda: ask(token))
        if payload is not None:
            return payload
        returns = _Decision if name == _APPROVAL_WAIT else _Answer
        try:
            answer = await self._app.wait_for_async(_parse(token)[2], timeout=timeout, returns=returns)
        except WaitTimeoutError:
            raise durable_exec.ExternalEventError(f"No resolution arrived within {timeout}.") from None
        if answer.error is not None:
            raise durable_exec.ExternalEventError(answer.error)
        return answer.payload


async def resolve_external_event(app: App, token: str, payload: object) -> bool:
    """Send an answer, such as a tool approval, to a Pydantic AI agent that is waiting for it in a job.

    When the agent begins to wait, it passes a `token` to your callback, such as that of `HandleDeferredToolCalls`. Keep
    the token, and pass it here with the answer as `payload`. For tool approvals, the answer is a `DeferredToolResults`
    or its JSON form.

    You can call this in any process that has imported the job's handler. Only the first answer counts.

    Returns:
        `False` if a different answer, the timeout or the end of the job came first.

    Raises:
        ValueError: The token is malformed, or names a handler that the app lacks.
        JobNotFoundError: The token names an unknown job.
    """
    return await _deliver(app, token, {"payload": _to_json(payload)})


async def fail_external_event(app: App, token: str, reason: str) -> bool:
    """Tell a Pydantic AI agent that is waiting in a job, for example for a tool approval, that no answer will come.

    `token` is the one that the agent passed to your callback when it began to wait. The wait ends with an
    `ExternalEventError` that has `reason` as its text, and tool calls that were waiting for approval are denied.

    Return `False` if an answer, the timeout or the end of the job came first. The errors are those of
    `resolve_external_event`.
    """
    return await _deliver(app, token, {"error": reason})


async def _deliver(app: App, token: str, answer: dict[str, Any]) -> bool:
    name, job_id, wait = _parse(token)
    handler = handler_named(app._opener, name)  # noqa: SLF001 - private to users
    return await handler.job(job_id).deliver_async(wait, answer)


def _to_json(payload: Any) -> Any:
    if not isinstance(payload, DeferredToolResults):
        return to_jsonable_python(payload)
    calls = dict(payload.calls)
    for call_id, value in calls.items():
        if not isinstance(value, ToolReturn | RetryPromptPart | Exception):
            calls[call_id] = ToolReturn(value)  # A plain dictionary could be read back as one of these.
    return _RESULTS.dump_python(dataclasses.replace(payload, calls=calls), mode="json", by_alias=True)


def _parse(token: str) -> tuple[str, str, str]:
    """Return the handler, the job's ID and the name of the wait."""
    parts = str(token).split(":")
    if len(parts) != 3:
        raise ValueError("the token is malformed; pass the one that a run with JournalDurability handed out")
    handler, job_id, secret = map(unquote, parts)
    return handler, job_id, f"token/{secret}"

"""Retries a decline that can lead to neither an undo nor a skip, such as that of a refund.

As a permanent failure, it would end its event. An operator who then dismissed that failure, as they would any other
decline, would silently drop the remaining steps or undos.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from msgspec.structs import replace

from journal._base.primitives.validation import exception_types, is_coroutine_function
from journal._base.support.contexts import context_manager
from journal._engine.effects.stored_answers import find_doubt
from recovery import Intent

_Types = tuple[type[Exception], ...]


def retried(intent: Intent, declines: _Types) -> Intent:
    """Return an intent for which some exceptions only mean that an attempt has done nothing."""
    not_performed = exception_types(intent.not_performed, "not_performed") + declines
    run = _with_doubts(intent.run, declines) if declines and intent.reconcile == "repeat" else intent.run
    return replace(intent, run=run, not_performed=not_performed)


def _with_doubts(run: Callable[[], Any], declines: _Types) -> Callable[[], Any]:
    """Wrap `run`, so that a decline with a status such as 504 leaves the outcome unknown.

    The journal does that for `permanent`, but believes `not_performed`, and would send again after the key has expired.
    """

    @context_manager
    def doubting() -> Iterator[None]:
        try:
            yield
        except declines as error:
            if doubt := find_doubt(error, follows_doubt=False):
                raise RuntimeError(f"{type(error).__name__} is {doubt}") from error
            raise

    async def finish(started: Awaitable[Any] | None = None) -> Any:
        with doubting():
            return await (run() if started is None else started)

    def call() -> Any:
        with doubting():
            result = run()
        return finish(result) if inspect.isawaitable(result) else result

    return finish if is_coroutine_function(run) else call

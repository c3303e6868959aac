"""Makes the intent of a step, a notification or an undo."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import fields
from typing import Any, Final

from journal.sagas import door
from journal.sagas.declarations import IntentOptions, Step, Undo
from journal.sagas.definition import SagaDefinition
from journal.sagas.door import ChainedIntent
from recovery import Intent

NewArguments = Callable[[], tuple[object, ...]]
"""Returns the arguments for one call of `run` or `reconcile`. It must not raise, or the outcome would be unknown."""

_OPTIONS: Final = [each.name for each in fields(IntentOptions)]


def intent_options(action: IntentOptions) -> dict[str, Any]:
    """Return the options that a step or an undo passes on to its `Intent`."""
    options = {name: getattr(action, name) for name in _OPTIONS}
    return options | {"not_performed": door.exception_types(action.not_performed, "not_performed")}


def step_intent(
    saga: SagaDefinition, key: tuple[str, ...], step: Step[Any], arguments: NewArguments, *, may_fail: bool, **more: Any
) -> Intent:
    """Return a step's intent. Unless it `may_fail`, its declines are retried."""
    options = intent_options(step) | {"on_uncertain": step.on_uncertain} | more
    if may_fail:
        options |= {"permanent": _declines(saga, step), "give_up_after": step.give_up_after}
    else:
        options = _retrying(options, _declines(saga, step))
    return _new_intent(key, step, arguments, options)


def undo_intent(
    saga: SagaDefinition, key: tuple[str, ...], step: Step[Any], undo: Undo[Any], arguments: NewArguments, **more: Any
) -> Intent:
    """Return the intent of one of a step's undos."""
    options = intent_options(undo) | {"provider": undo.provider or step.provider} | more
    options |= {"needs_outcome": True, "on_uncertain": "stop"}
    return _new_intent(key, undo, arguments, _retrying(options, _declines(saga, step)))


def _declines(saga: SagaDefinition, step: Step[Any]) -> tuple[type[Exception], ...]:
    return saga.permanent + door.exception_types(step.permanent, "permanent")


def _retrying(options: dict[str, Any], declines: tuple[type[Exception], ...]) -> dict[str, Any]:
    return options | {"not_performed": options["not_performed"] + declines, "declines": declines}


def _new_intent(key: tuple[str, ...], action: Any, arguments: NewArguments, options: dict[str, Any]) -> Intent:
    reconcile = _bind(action.reconcile, arguments) if callable(action.reconcile) else action.reconcile
    return ChainedIntent(key, _bind(action.run, arguments), reconcile=reconcile, **options)


def _bind(function: Callable[..., Any], arguments: NewArguments) -> Callable[[], Any]:
    """Return a function that only builds its arguments when it's called, so that a replay copies nothing."""

    async def call_async() -> Any:
        return await function(*arguments())

    return call_async if door.is_coroutine_function(function) else lambda: function(*arguments())

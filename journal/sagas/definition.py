"""The steps of a saga in this release. A stored plan says which steps run, and this says how."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from copy import deepcopy
from dataclasses import fields
from functools import partial
from typing import Any, Final, NoReturn

from msgspec.structs import replace

from journal._base.primitives.validation import exception_types
from journal._engine.effects.calls import StrictIntent
from journal.errors import NotPerformed
from journal.sagas import decisions, declines
from journal.sagas.decisions import Decisions, Plan
from journal.sagas.declarations import IntentOptions, SagaState, Step, Undo, Wait
from recovery import Intent
from recovery.chains import ChainedIntent
from recovery.intents import ExceptionTypes

AnyStep = Step[Any] | Wait[Any]

_OPTIONS: Final = [each.name for each in fields(IntentOptions)]
_PLAIN_ROLES: Final = ("step", "impossible", *decisions.ENDINGS)
_NEEDS: Final = {"undoable": "a Step with an Undo", "wait": "a Wait"} | dict.fromkeys(_PLAIN_ROLES, "a Step")
"""What a release has to declare for each role. A role from a later version of the library has to stop this one."""


class SagaDefinition:
    """A valid list of steps. `notices` has the notification for each ending, or `None`."""

    def __init__(
        self,
        name: str,
        input_type: Any,
        steps: Sequence[AnyStep],
        notices: dict[str, Step[Any] | None],
        permanent: ExceptionTypes,
    ) -> None:
        self.name = name
        self.permanent = exception_types(permanent, "permanent")
        self.reducer = decisions.new_reducer(name, input_type)
        self._started = decisions.started_class(name, input_type)
        self._roles: list[tuple[AnyStep, str]] = [(step, _role_of(step)) for step in steps]
        self._roles += [(step, ending) for ending, step in notices.items() if step is not None]
        self.by_name = {step.name: step for step, _ in self._roles}

    def first_event(self, value: object) -> object:
        """Return the event that starts a saga with this input."""
        plan: Plan = [(step.name, role) for step, role in self._roles if _applies(step, value)]
        return self._started(value, plan)

    def steps_for(self, stream: str, state: Decisions[Any]) -> dict[str, Any]:
        """Return the declaration of each step in a saga's plan, or raise `LookupError` if this release lacks one.

        A finished saga only needs its steps for a replay, which reuses all their effects, so it gets stand-ins.
        """
        steps = {}
        for name, role in state.plan:
            if self.can_play(name, role):
                steps[name] = self.by_name[name]
            elif state.status in decisions.ENDINGS:
                steps[name] = _stand_in(name, role)
            else:
                raise lacking_step(stream, name, role)
        return steps

    def can_play(self, name: str, role: str) -> bool:
        """Return whether this release has a step that can take its role in a stored plan."""
        step = self.by_name.get(name)
        return step is not None and (role == _role_of(step) or (role in _PLAIN_ROLES and isinstance(step, Step)))

    def step_intent(
        self, stream: str, step: Step[Any], new_state: Callable[[], SagaState[Any]], *, may_fail: bool, **more: Any
    ) -> Intent:
        """Return a step's intent. Each function gets a `new_state`. Unless it `may_fail`, its declines are retried."""
        options = intent_options(step) | more | {"on_uncertain": step.on_uncertain}
        intent = _new_intent(ChainedIntent, step_key(stream, step.name), step, lambda: (new_state(),), **options)
        if may_fail:
            return replace(intent, permanent=self._declines(step), give_up_after=step.give_up_after)
        return declines.retried(intent, self._declines(step))

    def undo_intent(self, stream: str, step: Step[Any], saga: SagaState[Any], result: object) -> Intent:
        """Return the intent of a step's undo."""
        undo: Any = step.undo
        options = intent_options(undo)
        options["provider"] = undo.provider or step.provider
        intent = _new_intent(
            StrictIntent, undo_key(stream, step.name), undo, lambda: deepcopy((saga, result)), **options
        )
        return declines.retried(intent, self._declines(step))

    def _declines(self, step: Step[Any]) -> tuple[type[Exception], ...]:
        return self.permanent + exception_types(step.permanent, "permanent")


def step_key(stream: str, name: str) -> tuple[str, str, str]:
    """Return the key of a step's effect."""
    return stream, "step", name


def undo_key(stream: str, name: str) -> tuple[str, str, str]:
    """Return the key of the effect that undoes a step."""
    return stream, "undo", name


def lacking_step(stream: str, name: str, role: str) -> LookupError:
    """Return the error for a planned step that this release can't run."""
    return LookupError(
        f"{stream!r} was started with the step {name!r}, for which it needs {_NEEDS.get(role, 'a newer library')}, but "
        "this release lacks that. If you have removed, renamed or changed the step, put it back, and pass "
        "when=lambda _: False to keep it out of new sagas. If the step is new, deploy the new release here too."
    )


def intent_options(action: IntentOptions) -> dict[str, Any]:
    """Return the options that a step or an undo passes on to its `Intent`."""
    options = {name: getattr(action, name) for name in _OPTIONS}
    return options | {"not_performed": exception_types(action.not_performed, "not_performed")}


def _new_intent(
    kind: type[Intent],
    key: tuple[str, ...],
    action: Any,
    new_arguments: Callable[[], tuple[object, ...]],
    **options: Any,
) -> Intent:
    reconcile = action.reconcile
    if callable(reconcile):  # It needs its own copy, because `run` may follow it in the same turn.
        reconcile = partial(reconcile, *new_arguments())
    return kind(key, partial(action.run, *new_arguments()), reconcile=reconcile, **options)


def _applies(step: AnyStep, value: object) -> bool:
    try:
        return step.when is None or bool(step.when(value))
    except Exception as error:
        error.add_note(f"raised by the `when` of step {step.name!r}, for an input of type {type(value).__name__}")
        raise


def _role_of(step: AnyStep) -> str:
    """Return what a plan stores about a step, so that a release can't move the point of no return or drop an undo."""
    if isinstance(step, Wait):
        return "wait"
    if step.undo == "impossible":
        return "impossible"
    return "undoable" if isinstance(step.undo, Undo) else "step"


def _stand_in(name: str, role: str) -> AnyStep:
    return Wait(name, timeout=None) if role == "wait" else Step(name, _never_run, undo=Undo(_never_run))


def _never_run(saga: SagaState[Any], *_: object) -> NoReturn:
    raise NotPerformed(f"this release lacks a step of saga {saga.id!r}, whose record has changed. Put the step back.")

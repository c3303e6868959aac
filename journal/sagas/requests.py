"""Stores what the application or an operator asks of a saga: an answer, a cancellation, or that it's abandoned."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from journal.errors import EffectPrunedError, IdentityConflictError, NotStartedError, Refused
from journal.sagas import decisions, door, states
from journal.sagas.decisions import Decisions, SagaEvent
from journal.sagas.plans import ABANDONED, step_key
from journal.sync import Journal


def store(j: Journal, commands: door.Commands, stream: str, event: SagaEvent, actor: str) -> bool:
    """Store a decision, unless it already holds. Return whether it's new."""
    key = f"{stream} answered {event.step}" if event.step else f"{stream} {event.kind}"
    if event.kind == ABANDONED and (epoch := door.read_with(j, door.epoch_of, stream)) > 1:
        key += f" in epoch {epoch}"  # The first key has survived a reset, and nothing else can end such a saga.
    try:
        is_new = commands.execute(decisions.record, stream, event, None, key=key, actor=actor)
    except decisions.TooEarly:
        raise NotStartedError(stream) from None
    except (decisions.TooLate, IdentityConflictError, EffectPrunedError):
        is_new = _cancel_before_point_of_no_return(commands, stream, event, key, actor)
        if not is_new:
            _check_is_repeat(j, stream, commands.load(stream).state, event)
    if is_new:  # If a repeat woke the saga, an `on_change` that makes one would be called for ever.
        _wake(j, stream, event)
    return is_new


def _cancel_before_point_of_no_return(
    commands: door.Commands, stream: str, event: SagaEvent, key: str, actor: str
) -> bool:
    """Cancel a saga whose first impossible step is due but has certainly not happened. Return whether it was so.

    That step's next intent requires in turn that the stream is unchanged, so only one of the two can be committed.
    """
    state = commands.load(stream).state
    if event.kind != "cancelled" or state.status != "running" or state.committed is None:
        return False
    cancellation, effect_key = SagaEvent("cancelled", state.committed, event.value), step_key(stream, state.committed)
    with suppress(Refused, IdentityConflictError, EffectPrunedError):
        return commands.execute(
            decisions.record, stream, cancellation, None, key=key, actor=actor, unless_sent=effect_key
        )
    return False


def _check_is_repeat(j: Journal, stream: str, state: Decisions[Any], event: SagaEvent) -> None:
    if event.step:
        is_repeat = state.answers.get(event.step) == event.value
    else:
        is_repeat = state.status == ABANDONED if event.kind == ABANDONED else state.is_cancelled
    if is_repeat:
        return
    if door.read_with(j, door.epoch_of, stream) > 1:  # The key of an earlier decision may have survived the reset.
        raise Refused(f"{stream}: the saga was reset, and can't go on. End it with `journal sagas abandon`.") from None
    raise Refused(f"{stream}: {decisions.explain_refusal(state, event)}") from None


def _wake(j: Journal, stream: str, decision: SagaEvent) -> None:
    """End the delay of the event that polls, or of the one whose steps are cancelled. The new event waits behind it."""
    # This release's steps can't tell whether there is a poll. The wait may have begun in a release that had one.
    outdated = (*decisions.POLLING, *(decisions.BEFORE_STEPS if decision.kind == "cancelled" else ()))
    name = states.name_of(stream)
    for event in reversed(door.read_with(j, door.read_work, stream, name).events):
        if ("started" if event.sequence == 1 else decisions.kind_in(event.data)) in outdated:
            door.wake(j, name, event.position)
            return

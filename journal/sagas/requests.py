"""Stores what the application asks of a saga that has started: an answer or a cancellation."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from journal.errors import EffectPrunedError, IdentityConflictError, NotStartedError, Refused
from journal.sagas import decisions, door
from journal.sagas.decisions import Decisions, SagaEvent
from journal.sagas.definition import SagaDefinition
from journal.sagas.plans import step_key
from journal.sync import Journal


def store(j: Journal, saga: SagaDefinition, stream: str, event: SagaEvent, actor: str) -> None:
    """Store an answer or a cancellation, unless it already holds."""
    saga.check_reducer(j)
    key = f"{stream} answered {event.step}" if event.step else f"{stream} cancelled"
    try:
        is_new = not j.execute(decisions.record, stream, event, None, key=key, actor=actor)[0].repeated
    except decisions.TooEarly:
        raise NotStartedError(stream) from None
    except (decisions.TooLate, IdentityConflictError, EffectPrunedError):
        is_new = _cancel_before_point_of_no_return(j, stream, event, key, actor)
        if not is_new:
            _check_is_repeat(stream, j.load(stream).state, event)
    if is_new:  # If a repeat woke the saga, an `on_change` that makes one would be called for ever.
        _wake(j, saga, stream, event)


def _cancel_before_point_of_no_return(j: Journal, stream: str, event: SagaEvent, key: str, actor: str) -> bool:
    """Cancel a saga whose first impossible step is due but has certainly not happened. Return whether it was so.

    That step's next intent requires in turn that the stream is unchanged, so only one of the two can be committed.
    """
    state = j.load(stream).state
    if event.kind != "cancelled" or state.status != "running" or state.committed is None:
        return False
    cancellation = SagaEvent("cancelled", state.committed, event.value)
    with suppress(Refused, IdentityConflictError):
        arguments = (stream, cancellation, None)
        effect_key = step_key(stream, state.committed)
        return door.execute_unless_sent(j, effect_key, decisions.record, *arguments, key=key, actor=actor)
    return False


def _check_is_repeat(stream: str, state: Decisions[Any], event: SagaEvent) -> None:
    is_repeat = state.answers.get(event.step) == event.value if event.step else state.is_cancelled
    if not is_repeat:
        raise Refused(f"{stream}: {decisions.explain_refusal(state, event)}") from None


def _wake(j: Journal, saga: SagaDefinition, stream: str, decision: SagaEvent) -> None:
    """End the delay of the event that polls, or of the one whose steps are cancelled. The new event waits behind it."""
    # This release's steps can't tell whether there is a poll. The wait may have begun in a release that had one.
    outdated = (*decisions.POLLING, *(decisions.BEFORE_STEPS if decision.kind == "cancelled" else ()))
    for event in reversed(door.view_stream(j, stream, saga.name).events):
        if ("started" if event.sequence == 1 else decisions.kind_in(event.data)) in outdated:
            door.wake(j, saga.name, event.position)
            return

"""Says at which event a turn has ended early, in a `Stop` or in a note on an exception."""

from __future__ import annotations

from recovery.intents import Key, Stop, StopReason
from recovery.source import CommittedLike, E, EffectEnding


def new_stop(
    event: CommittedLike, key: Key | None, reason: StopReason, error: BaseException | None, provider: str | None = None
) -> Stop:
    """Return a stop at an event, or at its effect with a key."""
    return Stop(event.position, event.stream, event.op_id, key, reason, error, provider)


def stop_at_effect(event: CommittedLike, effect: E, reason: StopReason, ending: EffectEnding) -> Stop:
    """Return the stop at an effect that hasn't settled. It only has the key if the journal has a record for that."""
    if reason == "timeout":
        return new_stop(event, None, reason, None)
    if ending.has_record:
        return new_stop(event, effect.intent.key, reason, ending.error, effect.provider)
    return new_stop(event, None, reason, ending.error)


def with_note(error: Exception, committed: CommittedLike, subject: str = "intents") -> Exception:
    """Add a note to an application's exception that says for which event it was raised, and return the exception."""
    note = (
        f"raised for the {subject} of event {committed.op_id!r} in stream {committed.stream!r} "
        f"(position {committed.position})"
    )
    vars(error).setdefault("__notes__", []).append(note)  # `add_note` fails for a frozen dataclass.
    return error

"""The previews of a cursor's move and of a stream's change, which the command line and the web interface share."""

from __future__ import annotations

from typing import Final, Literal

from journal._base.codec.text import format_count, format_key, format_second
from journal._ops.reports.labels import join_first
from journal.values.admin import CursorMove, StreamChange

STARTS_ANEW: Final = (
    "If its consumer runs again, it starts as a new one. "
    "Its parked and dismissed events count as dismissed, and don't run even if it starts at the beginning."
)
_TYPES_MAX: Final = 30
"""More than a stream normally has. The field `type` of a plain dict can hold anything, though."""


def parse_position(text: str) -> int:
    """Parse a position that an operator has typed."""
    if not text.isdecimal():
        raise ValueError(f"{text!r} is not a position. Use a whole number, such as 42.")
    return int(text)


def parse_target(text: str) -> int | Literal["end"]:
    """Parse a position, or `end`."""
    return "end" if text == "end" else parse_position(text)


def format_stream_change(change: StreamChange, *, is_resend: bool, out_of_order: bool = False) -> str:
    """Describe what dismissing or resending a stream would do."""
    outcome = _describe_outcome(change, is_resend=is_resend, out_of_order=out_of_order)
    if not any(change.types):  # No event has a type.
        return outcome
    types = [f"{format_key(name) or 'no type'} ({count:,})" for name, count in change.types.items()]
    return f"{outcome} Event types: {join_first(types, _TYPES_MAX)}."


def why_not_dismissed(change: StreamChange) -> str:
    """Say why a dismissal has left events out, and whether to try again."""
    if change.in_doubt > change.running:
        return f"An effect may have happened for {format_count(change.in_doubt, 'event')}."
    cause = "The consumer has just worked on the stream. Try again."
    if change.running:
        cause = f"A call is running for {format_count(change.running, 'event')}. Try again once it has ended."
    return f"{cause} If the consumer keeps retrying, pause it first."


def _describe_outcome(change: StreamChange, *, is_resend: bool, out_of_order: bool) -> str:
    overtaken = (
        f"The consumer has already handled {format_count(change.handled_later, 'later event')} of the stream, "
        "fully or in part. A resend would run out of order, and could undo a cancellation, for example."
    )
    if change.handled_later and not out_of_order:
        return f"{overtaken} Unless you allow that, {format_count(change.left, 'event')} won't be resent."

    if change.left and not change.events and not is_resend:
        return (
            "Nothing would be dismissed unless you force it (--force on the command line). "
            f"{why_not_dismissed(change)} Forcing it dismisses {format_count(change.left, 'event')}."
        )

    events = format_count(change.events, "event")
    text = (
        f"This dismisses {events} of the stream. That drops their remaining effects, including any undo. "
        "You can resend them until they are deleted."
    )
    if is_resend:
        text = (
            f"This resends {events} of the stream, in order. That covers every parked, dismissed or permanently "
            "failed event, even if you have dealt with it in another way."
        )
    if change.handled_later:
        text += f" {overtaken}"
    if change.in_doubt:
        text += f" An effect may have happened for {format_count(change.in_doubt, 'event')}."
    if change.left:
        text += f" Without force, that leaves out {format_count(change.left, 'event')}."
    return text


def format_move(move: CursorMove) -> str:
    """Describe what a move or a deletion would do."""
    events = format_count(move.events, "event")
    if move.oldest_at is not None:
        events += f" (since {format_second(move.oldest_at)} UTC)"
    resends = f" That includes {format_count(move.resends, 'resend')}, so it needs force." if move.resends else ""
    if move.cursor is None:
        parked = (
            f"That includes {format_count(move.parked, 'parked event')}, so it needs force. " if move.parked else ""
        )
        return f"Deleting the cursor at {move.previous} leaves {events} unhandled.{resends} {parked}{STARTS_ANEW}"
    if move.cursor >= move.previous:
        return f"Moving the cursor from {move.previous} to {move.cursor} leaves {events} unhandled.{resends}"
    unhandled = f" The consumer may never have handled {move.unhandled:,} of them." if move.unhandled else ""
    return (
        f"Moving the cursor from {move.previous} back to {move.cursor} reads {events} again.{unhandled} "
        "Recorded effects are reused, but an effect that is new or has a new key runs for every event."
    )

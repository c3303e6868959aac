"""`Execute`, which describes a command for `Journal.recover` to run between the effects of an event."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVarTuple

Ts = TypeVarTuple("Ts")


class Execute:
    """Describes a command that `Journal.recover` should run for a stored event. Yield or return it like an `Intent`.

    For example, `yield Execute(confirm, event.stream, receipt, name="confirm")` runs `confirm(tx, stream, receipt)` as
    `Journal.execute` would, once the event's earlier effects have happened. The command's events are stored in the
    same commit as its key, so it runs once, and a crash can't leave it in doubt. A replay doesn't call it again, and
    doesn't compare its function or its arguments.

    Before the command runs, the journal appends any events for its streams that are waiting in the outbox. For example,
    the command will see a cancellation that you enqueued while an earlier effect was running.

    If the command raises, nothing is stored. Recovery stops with the reason "failed" and without a key, and the event
    is retried as after a failed effect. That includes `Refused`, unless you pass `on_refused`.

    The command's events inherit the `correlation_id` and `traceparent` of the event, but not its actor or its other
    metadata. `Settled` counts a command in `ran` or `reused`. If `on_unresolved` is a function, it's called before the
    command runs, with a placeholder `Intent` that has the key `event.effect_key("journal.command", name)`.

    Args:
        command: A module-level function, as in `Journal.execute`.
        *arguments: The command's arguments after the transaction, as in `Journal.execute`.
        name: Identifies the command among this event's commands, across all consumers. If you change it, a replay runs
            the command again. Using a name twice in one event raises `ValueError`, unless a handler repeats an earlier
            command exactly. If two named consumers use one name, an identical command runs once, and a different one
            stops the second consumer.
        actor: The user or service that appends the command's events.
        on_refused: A function that returns what to run *instead of* the rest of the event if the command raises
            `Refused`. It returns anything that `intents` may, such as `[]` to end the event. The refusal is stored
            before the function is called, and is final. Every replay of the event calls the function again, so it must
            return the same items each time. If you remove `on_refused` after a refusal was stored, a replay of that
            event stops.

            The function takes a plain `Refused` with the stored text, from which secrets have been removed. It never
            gets your own subclass, because a replay couldn't recreate that.
    """

    __slots__ = ("actor", "arguments", "command", "name", "on_refused")

    def __init__(
        self,
        command: Callable[[Any, *Ts], None],
        /,
        *arguments: *Ts,
        name: str,
        actor: str = "",
        on_refused: Callable[[Any], Any] | None = None,
    ) -> None:
        self.command: Callable[..., None] = command
        self.arguments: tuple[object, ...] = arguments
        self.name = name
        self.actor = actor
        self.on_refused = on_refused

    def __repr__(self) -> str:
        # The arguments are left out, because they may be personal data.
        return f"Execute({getattr(self.command, '__qualname__', self.command)}, name={self.name!r})"

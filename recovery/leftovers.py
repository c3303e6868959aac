"""The entries of `Settled.left`."""

from __future__ import annotations

import msgspec

from recovery.intents import Key


class Leftover(msgspec.Struct, frozen=True):
    """An unfinished event or effect in `Settled.left`. Printing it gives one line. This class is provisional.

    Attributes:
        position: The number of the journal record that holds the event.
        stream: The stream of that event. It is empty if the event was erased or deleted.
        op_id: The ID of that event, or likewise empty.
        key: The effect's key, or `None` if no effect is the cause.
        state: What has happened to it, in the words of `journal status`. These are the most common ones:

            - `failed`: the effect has raised, and the next call will try again.
            - `unresolved`: it isn't known yet whether the effect happened, and the next call will look it up.
            - `uncertain`: the effect may or may not have happened, and someone has to resolve it.
            - `failed-permanently`: the effect was rejected. Correct it, resend it or dismiss its event.
            - `conflict`, `orphaned`: see `Stop.reason`.
            - `error`: your `intents` function has raised.
            - `parked`: the event was set aside, and has to be retried or dismissed.
            - `blocked`: an earlier event of its stream has failed.
            - `at-limit`, `outage`, `paused`, `waiting`: the event hasn't had its turn, or isn't ready.
        error: The text of the last error, or of what the event waits for. Secrets are masked as in the log.
        needs_operator: Whether a person has to act, because no later call is expected to finish it.
    """

    position: int
    stream: str
    op_id: str
    key: Key | None
    state: str
    error: str | None
    needs_operator: bool

    def __str__(self) -> str:
        subject = f"event {self.op_id!r}" if self.key is None else f"effect {self.key!r}"
        outlook = "needs an operator" if self.needs_operator else "left for the next run"
        text = f"{self.state}: {subject} in stream {self.stream!r} (position {self.position}), {outlook}"
        return f"{text}: {' '.join(self.error.split())}" if self.error else text

"""Lets the commit of a first intent stand in for a `give_up_if` that reads nothing but one stream's state.

If such a condition was false for a state, it's still false as long as the stream has no later event. The commit checks
that, and also that no timer or enqueued event is waiting, since those are appended before a condition is called. If a
check fails, nothing is written, and the condition is called after all.

We can't know what an application's condition reads, so those are called before every attempt.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from journal._base.format.tables import EPOCHS, STREAMS
from journal._base.primitives.requests import Context, Steps
from journal._base.storage import Conflict, NotEmptyError, Receipt, Write, sequence_guard
from journal._engine.log.outbox_order import WAITING
from journal._engine.timers import rows as timer_rows


@dataclass(eq=False)
class StreamCondition:
    """A `give_up_if` whose answer only depends on a stream's state. The intents of one turn may share it.

    Attributes:
        false_at: A sequence of the stream's first epoch at which the answer is false. It's `None` if there is none, or
            once a commit has failed, so that the later intents don't fail in the same way.
    """

    is_true: Callable[[], bool]
    stream: str
    false_at: int | None

    def __call__(self) -> bool:
        return self.is_true()

    def note_harmless_event(self) -> None:
        """Note that the turn itself has appended one event to the stream, which doesn't change the answer."""
        if self.false_at is not None:
            self.false_at += 1

    def can_be_guarded(self, ctx: Context) -> Steps[bool]:
        """Return whether `commit` is likely to succeed. It wouldn't if the last drain has left entries behind."""
        yield from ()
        return self.false_at is not None and (ctx.assumed_empty is not None or not ctx.drains_outbox)

    def commit(self, ctx: Context, write: Write) -> Steps[Receipt | Conflict | None]:
        """Commit a write only if the condition is certainly false. Otherwise, return a `Conflict` or `None`."""
        sequence, self.false_at = self.false_at, None
        if sequence is None:
            return None
        name = self.stream.encode()
        write.guards[STREAMS + name] = sequence_guard(sequence)
        write.guards[EPOCHS + name] = 0  # An erasure changes the state without adding an event.
        write.guards[timer_rows.key_of(self.stream)] = 0
        write.assumed_empty = WAITING if ctx.drains_outbox else None
        try:
            result = yield from write
        except NotEmptyError:
            return None
        if isinstance(result, Receipt):
            self.false_at = sequence
        return result

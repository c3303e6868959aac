"""What a walk adds to the call of an effect: the event that causes it, and the conditions on which it gives up."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from journal._base.primitives.requests import Steps
from journal._base.storage import Conflict, Guards, Receipt, Write
from journal._engine.effects.preconditions import Preconditions
from journal.values import Committed
from recovery.rates import Limit
from recovery.stream_reads import StreamRead


class Origin(msgspec.Struct, frozen=True, kw_only=True):
    """Where a call comes from. A call of `effect` or `run_effect` has the defaults.

    Attributes:
        event: The event for which `recover` or a consumer makes the call.
        position: That event's position, or 0.
        consumer: The name of the cursor that makes the call, if any.
        preconditions: What the event's turn has read.
        is_compensation: Whether the intent comes from the `on_permanent_failure` of another.
        trace_ids: Those of the event. If there are none, the effect inherits those of its caller.
        check_foreign: Takes the call, a state that `is_foreign` and a reader, before the effect may reach its provider
            again. It raises if the call must not continue that consumer's work, and otherwise returns its fence.
        check_correction: Does the same for a state whose request the call is about to replace.
        may_follow_decline: Takes the same arguments for a declined effect, and returns whether to try it again now.
        enter: Asks the consumer for one of the provider's slots. Without one, the effect may still be reused or give
            up. Anything else raises `NoSlotError`.
        take_permit: Asks the consumer for a permit of the provider's rate limit, if the event can queue for one.
    """

    event: Committed | None = None
    position: int = 0
    consumer: str = ""
    preconditions: Preconditions
    is_compensation: bool = False
    trace_ids: dict[str, str] | None = None
    check_foreign: Callable[..., Guards] = lambda *_: {}
    check_correction: Callable[..., Guards] = lambda *_: {}
    may_follow_decline: Callable[..., bool] = lambda *_: False
    enter: Callable[..., bool] | None = None
    take_permit: Callable[[str | None, Limit, float], bool] | None = None

    def commit(self, write: Write) -> Steps[Receipt | Conflict]:
        """Commit a write that begins or continues an effect. See `Preconditions.commit`."""
        return write.__iter__() if self.event is None else self.preconditions.commit(self.event, write)


class Conditions(msgspec.Struct, frozen=True, kw_only=True):
    """What has to be asked before an attempt.

    Attributes:
        is_unwanted: Asks the intent's `give_up_if`, if it has one.
        ask_gate: Returns whether the walk's `Gate` makes the effect give up, and raises if that only withholds it for
            now. Such a call may replace a withdrawn effect of its stream even without a `request`.
        stream_read: What `ask_gate` has read, or `is_unwanted` if that is a condition of the library.
    """

    is_unwanted: Callable[[], Steps[bool]] | None = None
    ask_gate: Callable[[], Steps[bool]] | None = None
    stream_read: StreamRead | None = None


DIRECT_CALL: Final = Origin(preconditions=Preconditions("", {}, 0))

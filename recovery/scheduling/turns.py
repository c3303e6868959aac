"""The turn that the scheduler gives to an event."""

from __future__ import annotations

from collections.abc import Container
from typing import Generic, Literal

import msgspec

from recovery.scheduling.groups import OrderingGroup
from recovery.scheduling.shares import Risk
from recovery.scheduling.window import T


class Turn(msgspec.Struct, Generic[T], eq=False):
    """One attempt at an event, from `Scheduler.take` until the scheduler learns how it has ended.

    Attributes:
        waited_for: The provider from whose queue the event was taken, if any.
        open_circuits: The providers at which it must not begin an effect.
        near_limit: Those of them that it would have to avoid even if they answered, because of their in-doubt limit.
        risk: The share of the workers to which it belongs, if it may hang.
        has_new_event: Whether its group has got another event during this turn.
        work: The data that was added with it, or `None` if it must be read again.
        is_outdated: Whether an operator acted on the event during this turn. The attempt may already have been past the
            effect in question, so the event needs another turn.
        is_alone: Whether no other event runs until it ends. See `Scheduler.run_exclusively`.
    """

    position: int
    group: OrderingGroup
    kind: Literal["new", "probe", "retry", "unordered"]
    started_at: float
    waited_for: str | None = None
    open_circuits: Container[str | None] = ()
    near_limit: frozenset[str] = frozenset()
    risk: Risk | None = None
    has_new_event: bool = False
    work: T | None = None
    is_outdated: bool = False
    is_alone: bool = False

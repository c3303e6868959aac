"""The input and the result of `Journal.recover`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Self
from uuid import UUID

import msgspec

from recovery.retry import Duration

Key = str | UUID | tuple[str | int | UUID, ...]


class Intent(msgspec.Struct, frozen=True):
    """One effect that an operation causes.

    With `reconcile` and no `idempotency_window`, it runs at most once, like `Journal.effect`. Otherwise it may be
    repeated, like `Journal.run_effect`, and `reconcile` is used once the window has passed. The fields are the parameters
    of those methods. Durations are seconds or `timedelta`.
    """

    key: Key
    run: Callable[[], Any]
    reconcile: Callable[..., Any] | None = None
    request: Any = None
    returns: Any = None
    reconcile_timeout: Duration = 30.0
    grace: Duration | None = None
    run_timeout: Duration | None = None
    idempotency_window: Duration | None = None


class Stop(msgspec.Struct, frozen=True):
    """The operation and effect at which recovery stopped.

    Attributes:
        reason: "skipped", "failed", "unresolved", "uncertain", "in_flight", "conflict", "corrupt" or "orphaned".
        error: The exception that a direct call for the effect would have raised, if any.
    """

    position: int
    stream: str
    op_id: str
    key: Key
    reason: str
    error: BaseException | None = None


class Settled(int):
    """The result of `recover`: the cursor through which all operations have settled, with counts of their effects.

    If no operation settled, the value is the cursor that recovery started from.

    Attributes:
        stopped: The reason why recovery ended early, or `None`.
        ran: The number of effects that were run, including after `NotPerformed`.
        reused: The number that were already accepted.
        reconciled: The number that `reconcile` found.
        uncertain: The number that were or became uncertain.
        passed: The number for which `on_unresolved` answered "pass".
    """

    stopped: Stop | None
    ran: int
    reused: int
    reconciled: int
    uncertain: int
    passed: int

    def __new__(
        cls,
        cursor: int,
        stopped: Stop | None = None,
        *,
        ran: int = 0,
        reused: int = 0,
        reconciled: int = 0,
        uncertain: int = 0,
        passed: int = 0,
    ) -> Self:
        """Create a cursor with its counts."""
        self = super().__new__(cls, cursor)
        vars(self).update(
            stopped=stopped, ran=ran, reused=reused, reconciled=reconciled, uncertain=uncertain, passed=passed
        )
        return self

    def __setattr__(self, name: str, value: object) -> None:
        raise AttributeError(f"Settled is frozen: {name!r} cannot be set")

    def __reduce__(self) -> tuple[Callable[..., Settled], tuple[int]]:
        return partial(Settled, **vars(self)), (int(self),)

    def __repr__(self) -> str:
        return f"Settled({int(self)}, {', '.join(f'{name}={value!r}' for name, value in vars(self).items())})"

    __str__ = int.__repr__

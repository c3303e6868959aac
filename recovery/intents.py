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
    """Describes one effect for `Journal.recover` to run. Its `intents` function returns these for each operation.

    With `reconcile`, the effect runs at most once, like `Journal.effect`. Without it, an interrupted effect is
    repeated, like `Journal.run_effect`. With `idempotency_window`, it is repeated during that time, and `reconcile` is
    used afterwards.

    The fields are the parameters of those methods. Durations are seconds or `timedelta`.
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
    """Where and why `Journal.recover` stopped early. It is the `stopped` attribute of the result.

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
    """The result of `Journal.recover`: the cursor to pass to the next call, with counts of the effects.

    The effects of all operations up to this cursor are done. If the call completed no operation, the value is the
    cursor that it started from.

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

"""The options of handlers, effects, steps and limits, and the state that the jobs of one app share."""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager
from datetime import tzinfo
from typing import Any, Final, Literal

import msgspec

from journal._core.log.schemas import Schema
from journal._core.requests import Context, Sleeper
from journal._core.stored_jobs.reactions import ReactionSchema
from journal._format.records import JobRecord
from journal._store import Row
from recovery.retry import Retry

POLL_SECONDS: Final = 0.05
"""How soon a change by another process is noticed."""
LINGER_SECONDS: Final = 0.005
"""How long a write that no effect depends on waits for another commit that can include it."""
STANDBY_SECONDS: Final = 0.1
"""How long a worker leaves a relay or a read model alone after finding that another worker has done its round.

The worker that did the last round does not pause. If it dies or hangs, this is how much later the others continue.
"""
CLOCK_STEP_NS: Final = 60_000_000_000
"""A record that was written this far in the future shows that a clock was wrong. A smaller step back is waited for."""


class Bounds(msgspec.Struct, frozen=True):
    """The bounds of a limit. A bound of 0 does not apply. `period` is in nanoseconds."""

    concurrency: int = 0
    rate: int = 0
    period: int = 0


class LimitUse(msgspec.Struct, frozen=True):
    """A limit as a function uses it. `by` takes a handler's input, or the arguments of a call as a dict."""

    name: str
    by: Callable[[Any], Any] | None = None


class LimitView(msgspec.Struct):
    """What a process knows about the slots of a limit. It may be out of date.

    Attributes:
        read_at: When the slots were last read, in monotonic seconds.
        taken: The keys of those that were in use then, and not in `chosen`.
        needs_decision: Whether a free slot was not enough to start a call, for example because jobs were in line.
        first_number: Where the search for a free slot starts. It is random, so that processes rarely choose the same.
        chosen: By the key of a slot, the `Guess` of this process that holds it or is about to take it.
        freed_at: When such a call last freed a slot, in monotonic seconds.
        offered_at: When it last left that slot to other processes.
        newest: The highest position among the slots that were read.
        moved_at: When that position last changed.
        line: The calls that wait in this process for a slot.
    """

    read_at: float = -math.inf
    taken: set[bytes] = set()
    needs_decision: bool = False
    first_number: int = 0
    chosen: dict[bytes, object] = {}
    freed_at: float = -math.inf
    offered_at: float = -math.inf
    newest: int = 0
    moved_at: float = -math.inf
    line: list[Sleeper] = []

    def wake_first(self) -> None:
        """Let the first call in `line` look for a slot."""
        for first in self.line[:1]:
            first.wake()


class Debounce(msgspec.Struct, frozen=True):
    """The `debounce` option, in nanoseconds."""

    quiet: int
    maximum: int | None = None


class ScheduleSpec(msgspec.Struct, frozen=True):
    """The options of a schedule. `when` is a cron expression or an interval in seconds."""

    when: str | int
    timezone: str
    zone: tzinfo
    missed: Literal["latest", "all"]
    overlap: bool


class HandlerSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a handler. `schema` decodes its inputs. `cleanup` has pairs of a kind and a name.

    Only a reaction has a `start`.
    """

    name: str
    stream: str
    schema: Schema
    retry: Retry
    start: Literal["beginning", "end"] | None = None
    ordered_by: Callable[[Any], Any] | None = None
    priority: Callable[[Any], Any] | None = None
    labels: Callable[[Any], Any] | None = None
    debounce: Debounce | None = None
    limits: tuple[LimitUse, ...] = ()
    permanent: tuple[type[Exception], ...] = ()
    cleanup: frozenset[tuple[str, str]] | None = None
    schedule: ScheduleSpec | None = None

    @property
    def on(self) -> ReactionSchema | None:
        """The types of events that a reaction lists, or `None` for any other handler."""
        return self.schema if isinstance(self.schema, ReactionSchema) else None

    @property
    def needs_intake(self) -> bool:
        """Whether a job has to be recorded before it can be chosen, because log order does not decide."""
        return self.ordered_by is not None or self.priority is not None


class CallSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The options of an effect or step.

    With `is_keyed`, it has `once_per` or `key`, so other jobs and direct calls share its keys. `permanent` is that of
    a step. An effect has it in `EffectOptions`, with the other options that it shares with an `Intent`.
    """

    kind: Literal["effect", "step"]
    name: str
    retry: Retry
    is_keyed: bool
    has_match: bool = False
    permanent: tuple[type[Exception], ...] = ()
    on_exhausted: Literal["park", "raise"] = "park"
    limits: tuple[LimitUse, ...] = ()
    has_excluded: bool = False
    key_uses_excluded: bool = False


class AppContext(msgspec.Struct, kw_only=True):
    """The declarations and the state that the jobs and direct calls of one open app share.

    Attributes:
        random: Returns a number from 0 to 1, for jitter.
        new_lock: Returns a reentrant lock.
        wait_timeout: In seconds.
        process: The host and the ID of this process.
        opened_after: The last position of the log when this process opened the app.
        on_error: Called with the exception of each failed attempt, and the claim of its job if it has one.
        on_change: Called after a commit outside the dispatcher has made a job or a count due.
        on_submission: Called with the stream of a handler after a commit has added jobs to it.
        declared: The result of `declaration` for each effect and step, and of `limit_declaration` for each used limit.
            It includes `ReactionSchema.declared` of each reaction, and the result of `handover.declarations`.
        running_workers: The names of the handlers of each worker or `recover` call in this process, by its ID.
        dead_workers: The IDs of the listed workers that were dead or silent when the limits were last reviewed.
        permits: Numbers for the slots that this handle takes in limits.
        held_permits: Those of them that calls are holding, or are about to take.
        limit_views: By the name of the limit.
    """

    ctx: Context
    random: Callable[[], float]
    new_lock: Callable[[], AbstractContextManager[Any]]
    wait_timeout: float
    process: str
    on_error: Callable[[BaseException, Row[JobRecord] | None], None]
    on_change: Callable[[], None]
    on_submission: Callable[[str], None]
    opened_after: int = 0
    handlers: dict[str, HandlerSpec] = {}
    limits: dict[str, Bounds] = {}
    declared: frozenset[str] = frozenset()
    running_workers: dict[int, Collection[str]] = {}
    dead_workers: frozenset[int] = frozenset()
    permits: Iterator[int] = msgspec.field(default_factory=lambda: itertools.count(1))
    held_permits: set[int] = set()
    limit_views: dict[str, LimitView] = {}


def declaration(kind: str, name: str, is_keyed: bool) -> str:
    """Return text such as `effect 'mail' with once_per=`. A job can replay a call only if this text is unchanged."""
    return f"{kind} {name!r} {'with' if is_keyed else 'without'} once_per="


def limit_declaration(name: str, *, has_by: bool) -> str:
    """Return the text by which a worker shows that one of its functions uses a limit, as a whole or by value."""
    return f"limit {name!r} by value" if has_by else f"limit {name!r}"


def declares_effect(declared: Iterable[str], name: str) -> bool:
    """Return whether some results of `declaration` include an effect with this name."""
    return any(text.startswith(f"effect {name!r} ") for text in declared)

"""What a saga's stream stores. These events, the state and the names of the commands are part of the format.

started    has the input, and the *plan*, which lists this saga's steps for good     runs the first steps
waiting    a `Wait` was reached, and its deadline was set                            polls
answered   an answer has arrived, possibly early
resumed    the current `Wait` has its answer                                         runs the next steps
skipped    an optional step was declined, or has timed out                           runs the next steps
committed  the first impossible step is about to start
cancelled  by the application, a decline or a deadline                               runs the undos
done       every step has ended                                                      runs `on_done`
undone     every undo has succeeded                                                  runs `on_undone`
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import timedelta
from functools import cache
from typing import Any, Final, Generic, Literal, cast

import msgspec

from journal._engine.commands.execution import Transaction
from journal._engine.log.hooks import Reducer
from journal.errors import Refused
from journal.sagas.declarations import Status, T
from recovery import Execute

Plan = list[tuple[str, str]]
"""Each step's name and role: "step", "undoable", "impossible" or "wait". A notification's is "done" or "undone"."""

ENDINGS: Final = ("done", "undone")
TIMED_OUT: Final = "timed out"
_OUTCOMES: Final = ("answered", "cancelled", "skipped")
_DEADLINE: Final = "deadline"


class SagaEvent(msgspec.Struct, frozen=True, tag="saga", omit_defaults=True):
    """An event of a saga's stream, after the first. It is provisional.

    To follow a saga with other work, let a consumer of your own react to the `kind` "done" or "undone", which is that
    of its last event. The other kinds and attributes are internal.

    Attributes:
        kind: What was decided.
        step: The step that this concerns. In the last event, it's the notification that is due, if any.
        value: An answer, or the reason for a cancellation.
    """

    kind: str
    step: str | None = None
    value: Any = None


@cache  # A test may build its saga again with new fakes, and the open journal has to recognize that saga's events.
def started_class(name: str, input_type: Any) -> Any:
    """Return the class of a saga's first event. It declares the input's type, so the journal converts and checks it."""
    fields = [("input", input_type), ("plan", Plan)]
    constants = {"kind": "started", "step": None}
    return msgspec.defstruct("SagaStarted", fields, namespace=constants, tag=f"{name} started", module=__name__)


@dataclass(frozen=True)
class Decisions(Generic[T]):
    """The state of a saga's stream.

    Attributes:
        answers: By the name of their `Wait`.
        skipped: The optional steps that have no result.
        committed: The first impossible step, from just before it starts.
        reached: The last `Wait` that has begun.
        step: The `Wait` at which the saga is, or the step that has caused its cancellation.
        reason: That of the cancellation. A declined `Step` has none, because its effect's record has the error.
    """

    status: Status | Literal["new"] = "new"
    input: T | None = None
    plan: Plan = field(default_factory=list)
    answers: dict[str, Any] = field(default_factory=dict)
    skipped: tuple[str, ...] = ()
    committed: str | None = None
    reached: str | None = None
    step: str | None = None
    reason: str | None = None

    @property
    def is_cancelled(self) -> bool:
        """Whether no further step may start."""
        return self.status in ("undoing", "undone")

    @property
    def steps(self) -> dict[str, str]:
        """The role of each planned step, in order, without the notifications."""
        return {name: role for name, role in self.plan if role not in ENDINGS}

    def has_failed(self, name: str) -> bool:
        """Return whether a step was skipped, or has caused the cancellation."""
        return name in self.skipped or (self.is_cancelled and self.step == name)

    def ending(self, kind: str) -> SagaEvent:
        """Return the last event of a saga that is "done" or "undone"."""
        return SagaEvent(kind, next((name for name, role in self.plan if role == kind), None))


def new_reducer(name: str, input_type: Any) -> Reducer[Decisions[Any]]:
    """Return the reducer of a saga's streams."""
    state_type = cast("Any", Decisions)[input_type]
    events = started_class(name, input_type) | SagaEvent
    return Reducer(Decisions, apply, state_type, prefix=f"{name}/", events=events, upgrade=_keep)


def apply(state: Decisions[Any], event: Any) -> Decisions[Any]:
    """Accept an event or refuse it. This settles every race between an answer, a deadline and a cancellation."""
    name = event.step
    is_undecided = name not in state.answers and name not in state.skipped
    match state.status, event.kind:
        case "new", "started":
            return Decisions("running", event.input, event.plan)
        case "running", "waiting":
            return replace(state, status="waiting", step=name, reached=name)
        case "running" | "waiting", "answered" if is_undecided and (name, "wait") in state.plan:
            return replace(state, answers={**state.answers, name: event.value})
        case "waiting", "resumed":
            return replace(state, status="running", step=None)
        case "running" | "waiting", "skipped" if is_undecided:
            return replace(state, status="running", step=None, skipped=(*state.skipped, name))
        case "running", "committed":
            return replace(state, committed=name)
        case "running" | "waiting", "cancelled" if is_undecided and state.committed in (None, name):
            return replace(state, status="undoing", step=name, reason=event.value)
        case ("running", "done") | ("undoing", "undone"):
            return replace(state, status=event.kind)
    raise Refused(explain_refusal(state, event))


def explain_refusal(state: Decisions[Any], event: Any) -> str:
    """Say why `apply` refuses an event."""
    if state.status == "new":
        return "the saga hasn't been started"
    if state.status in ("running", "waiting"):
        if event.step in state.answers:
            return f"step {event.step!r} already has an answer"
        if event.step in state.skipped:
            return f"step {event.step!r} was skipped"
        if event.kind == "answered":
            return f"this saga doesn't wait for {event.step!r}"
        if event.kind == "cancelled":
            return f"the saga has reached step {state.committed!r}, which can't be undone"
    return f"the saga is {state.status}"


def _keep(saved: Any) -> Any:
    """Convert the state of a compacted stream. Without this, a new field in the input would make it unreadable."""
    return saved


def record(tx: Transaction, stream: str, event: SagaEvent, deadline: tuple[timedelta, SagaEvent] | None) -> None:
    """Store an event. If it begins or ends a wait, also resume the saga or change its deadline in the same commit."""
    was_waiting = tx.load(stream).status == "waiting"
    tx.append(stream, event)
    if not was_waiting and event.kind != "waiting":
        return
    state = tx.load(stream)
    has_answer = state.status == "waiting" and state.step in state.answers
    if has_answer:
        tx.append(stream, SagaEvent("resumed", state.step))
    if has_answer or state.status != "waiting":
        tx.cancel_timers(stream, _DEADLINE)
    elif deadline is not None:
        timeout, expiry = deadline
        tx.schedule(stream, expiry, name=_DEADLINE, after=timeout)


def decide(stream: str, event: SagaEvent, deadline: tuple[timedelta, SagaEvent] | None = None) -> Execute:
    """Return the item with which a turn stores an event. If another decision has come first, it ends the turn."""
    # All outcomes of a step share one name. Otherwise, a replay that decides differently would store a second one.
    name = f"{event.step} ended" if event.kind in _OUTCOMES else event.kind
    return Execute(record, stream, event, deadline, name=name, on_refused=lambda _: [])

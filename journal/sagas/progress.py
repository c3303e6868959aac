"""What `journal show` and the web interface say about a saga. They have neither its steps nor its reducer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import fields
from functools import reduce
from itertools import chain
from typing import Any

import msgspec

from journal._base.storage import Reader
from journal._engine.log.reading import Scan
from journal._engine.log.snapshots import read_snapshot
from journal._engine.log.streams import read_epoch
from journal._ops.reports.effect_states import state_of
from journal.errors import CompactedCursorError, CorruptRecordError, EffectPrunedError, Refused
from journal.sagas import decisions, states
from journal.sagas.decisions import Decisions, Plan
from journal.sagas.definition import step_key, undo_key
from journal.sync import Journal


class StepProgress(msgspec.Struct, frozen=True):
    """A planned step, or an undo that is due or has run.

    Attributes:
        state: That of its effect, or of the `Wait`.
        note: What else an operator has to know about it, or an empty string.
        key: The key of its effect, if that has a record.
    """

    name: str
    state: str
    note: str = ""
    key: tuple[str, str, str] | None = None


class SagaProgress(msgspec.Struct, frozen=True):
    """How far a saga has got. `status`, `step` and `reason` are those of its `SagaState`."""

    status: str
    step: str | None
    reason: str | None
    steps: list[StepProgress]


class _StoredDecision(msgspec.Struct):
    """Any event of a saga, without its input."""

    type: str
    kind: str = "started"
    step: str | None = None
    value: Any = None
    plan: Plan = []

    @property
    def input(self) -> None:
        return None


def read_progress(j: Journal, reader: Reader, stream: str) -> SagaProgress | None:
    """Return a saga's progress. Return `None` for any other stream, and if it's erased, reset or unreadable."""
    try:
        state = _read_decisions(reader, stream)
        if state is None or not state.plan:
            return None
        records = states.read_steps(j, stream, state)
        steps = list(_list_steps(j, stream, state))
    except (CompactedCursorError, CorruptRecordError, Refused, msgspec.DecodeError):
        return None
    return SagaProgress(state.status, states.current_step(state, records), states.find_reason(state, records), steps)


def _read_decisions(reader: Reader, stream: str) -> Decisions[Any] | None:
    name, slash, _ = stream.partition("/")
    if not slash:
        return None
    epoch = read_epoch(reader, stream)
    if epoch.number > 1 or epoch.is_state_erased:
        return None
    if epoch.last_dropped:  # The plan is now only in the snapshot.
        snapshot = read_snapshot(reader, stream, epoch)
        saved = msgspec.json.decode(snapshot.state, type=dict) if snapshot else {}
        if snapshot is None or saved.keys() != {each.name for each in fields(Decisions)}:
            return None
        later = _read_events(reader, stream, snapshot.position)
        return reduce(decisions.apply, later, msgspec.convert(saved, Decisions[Any]))
    events = _read_events(reader, stream, 0)
    first = next(events, None)
    if first is None or first.type != f"{name} started":
        return None
    return reduce(decisions.apply, chain([first], events), Decisions[Any]())


def _read_events(reader: Reader, stream: str, after: int) -> Iterator[_StoredDecision]:
    """Yield events one by one, so that a long stream of another kind isn't read."""
    while event := Scan(reader, stream, after).first():
        yield msgspec.json.decode(event.data, type=_StoredDecision)
        after = event.position


def _list_steps(j: Journal, stream: str, state: Decisions[Any]) -> Iterator[StepProgress]:
    """Yield the steps, the undos and the notification in the order in which they run."""
    to_undo = []
    for name, role in state.steps.items():
        if role == "wait":
            yield StepProgress(name, _state_of_wait(state, name))
            continue
        note = "can't be undone" if role == "impossible" and not state.is_cancelled else ""
        step = _read_effect(j, name, step_key(stream, name), "skipped" if name in state.skipped else note)
        if state.is_cancelled and role == "undoable" and step.state in ("accepted", "pruned"):
            to_undo.append(name)
        yield step
    for name in reversed(to_undo):
        yield _read_effect(j, f"undo {name}", undo_key(stream, name))
    if notice := state.ending("undone" if state.is_cancelled else "done").step:
        yield _read_effect(j, notice, step_key(stream, notice), "notification")


def _state_of_wait(state: Decisions[Any], name: str) -> str:
    if name in state.answers:
        return "answered"
    if name in state.skipped:
        return "skipped"
    if name != state.reached:
        return "not-started"
    return "waiting" if state.status == "waiting" else "unanswered"


def _read_effect(j: Journal, name: str, key: tuple[str, str, str], note: str = "") -> StepProgress:
    try:
        effect = j.admin.describe_effect(key)
    except EffectPrunedError:
        return StepProgress(name, "pruned", "it happened, and its record was deleted")
    if effect is None:
        return StepProgress(name, "not-started", note)
    if state_of(effect) == "handled":  # The handler is the saga's own, so that word would tell an operator nothing.
        return StepProgress(name, "gave-up" if effect.record.gave_up else "declined", note, key)
    return StepProgress(name, state_of(effect), note, key)

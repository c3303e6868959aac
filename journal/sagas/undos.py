"""Yields the undos of a cancelled saga. They are those of this release, which may have more than the plan."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Any

from journal.sagas import door, effects, states
from journal.sagas.decisions import decide
from journal.sagas.declarations import SagaState
from journal.sagas.definition import undos_of
from journal.sagas.plans import Slot, step_key, undo_key
from journal.sagas.replay import Items, Replay
from recovery import Intent


def run(replay: Replay) -> Items:
    """Yield the undos of each step that has happened, in reverse, and then the saga's ending."""
    stream, state = replay.stream, replay.state
    slots = state.slots
    undos = {
        undo_key(stream, slot.label, name): (slot, name)
        for slot in reversed(slots)
        for name in undos_of(replay.declared[slot.step.name])
    }
    records = door.read_effects(replay.j, [*(step_key(stream, slot.label) for slot in slots), *undos])
    passed = _passed(replay, slots, records)
    replay.read_slots(passed)
    reason = states.find_reason(stream, state, records)
    cause = states.current_slot(stream, state, records)

    condition = replay.only_while("undoing", "undone")

    def intent(key: tuple[str, ...]) -> Intent:
        slot, name = undos[key]
        step = replay.declared[slot.step.name]

        def arguments() -> tuple[SagaState[Any], object]:
            saga = replay.new_state(replay.steps, slot, "undoing", cause.step.name if cause else None, reason=reason)
            return saga, replay.result_of(slot)

        return effects.undo_intent(replay.saga, key, step, undos_of(step)[name], arguments, **condition)

    # An undo that a release has added comes after those that have begun. In front of them, it would look like a rename.
    due = [key for key, (slot, _) in undos.items() if replay.has_result(slot)]
    yield from (intent(key) for key in due if key in records)
    if state.status == "undoing":
        _check_possible(replay, passed)
        new = {key: undos[key] for key in due if key not in records}
        if any(name not in slot.step.undos for slot, name in new.values()):
            _check_not_renamed(replay, undos)
        yield from map(intent, new)
    yield decide(stream, state.ending("undone"))


def _passed(replay: Replay, slots: Sequence[Slot], records: states.Effects) -> Sequence[Slot]:
    """Return the slots up to the last one that has begun. The others would give up if they had a turn now."""
    for count in range(len(slots), 0, -1):
        label = slots[count - 1].label
        if label == replay.state.reached or step_key(replay.stream, label) in records:
            return slots[:count]
    return []


def _check_not_renamed(replay: Replay, known: Container[object]) -> None:
    """Raise if this release lacks an undo that has begun. The plan doesn't list one that an earlier release added."""
    for record in replay.j.effects(prefix=(replay.stream, "undo")):
        if record.key not in known:
            error = LookupError(
                f"{replay.stream!r} has begun the undo {record.key!r}, which this release lacks, so a new undo might "
                "repeat it. Put it back under its old name until this saga has ended."
            )
            raise door.isolate(error)


def _check_possible(replay: Replay, passed: Sequence[Slot]) -> None:
    """Raise if this release says that a step which has happened can't be undone, although the plan allows that."""
    for slot in passed:
        is_impossible = getattr(replay.declared[slot.step.name], "undo", None) == "impossible"
        if is_impossible and replay.has_result(slot):
            error = LookupError(
                f"{replay.stream!r} was cancelled after its step {slot.label!r}, which this release says is impossible "
                "to undo. To undo the other steps all the same, deploy that step with undo=None or an Undo until this "
                "saga has ended. Otherwise, finish the saga by hand, and then end it with `journal sagas abandon`."
            )
            raise door.isolate(error)

"""What a programmer and an operator do about a stop. They act between two releases, and never guess."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from journal import Accepted, NotPerformed, Stop
from journal._engine.effects.ledger import is_permanent
from tests.faults.simulation.releases.programs import Program, Step
from tests.faults.simulation.releases.replays import Begun, Replay
from tests.faults.simulation.tenants import SIGNED

if TYPE_CHECKING:
    from tests.faults.simulation.releases.workload import ReleaseSimulation

OLD_KEYS: Final = "old keys that were kept where they have a record"
OLD_INTENTS: Final = "old intents that were returned before a new one"
RESOLUTIONS: Final = "effects behind a decline that were resolved"


def follow_advice(sim: ReleaseSimulation, stop: Stop, stopped: Program, corrected: Program) -> None:
    """Resolve the effect at which the release `stopped` has stopped an event, or change the next release."""
    event, name, label = stop.key
    replay = Replay(sim, stopped, event)
    old, step = replay.begun[name, label], corrected.steps[name]
    if stop.reason == "uncertain":
        _resolve(sim, stop, old)
    elif replay.find(old.step) is not old:
        sim.coverage[OLD_KEYS] += 1
        if label not in step.old_labels:
            step.old_labels.append(label)
        step.label = step.label or f"v{corrected.number}"
    elif old in replay.left_out:
        sim.coverage[RESOLUTIONS] += 1
        _resolve(sim, stop, old)
    else:
        sim.coverage[OLD_INTENTS] += 1
        _return_first(replay, corrected, event, step)


def _return_first(replay: Replay, program: Program, event: str, old: Step) -> None:
    """Return a step for one event, in front of any step that is new or that ends the event."""
    if old.parent is not None:
        _return_first(replay, program, event, program.steps[old.parent])
    previous = 0.0
    old.exceptions[event] = old.rank_in(event)
    for step in program.returned(event, old.parent):
        if step is old:
            return
        records = replay.records_of(step)
        if not records or any(map(is_permanent, records)):
            old.exceptions[event] = (previous + step.rank_in(event)) / 2
            return
        previous = step.rank_in(event)


def _resolve(sim: ReleaseSimulation, stop: Stop, effect: Begun) -> None:
    if not effect.is_in_doubt:
        return
    is_done = sim.books[stop.op_id].has_done(effect.step.name, effect.label)
    outcome = Accepted("done") if is_done else NotPerformed("checked")
    options = {"expected_position": sim.audit.position(stop.key), **SIGNED}
    sim.run_command("resolve", lambda j: j.admin.resolve(stop.key, outcome, **options))

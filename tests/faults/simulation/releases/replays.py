"""Compares what an event has begun with what a release asks for. It sees the whole program, unlike the journal."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from journal._base.format.records import ACCEPTED, StoredEffectEvent
from journal._engine.effects.ledger import is_permanent, may_have_happened
from tests.faults.simulation.releases.programs import Program, Step, find_label

if TYPE_CHECKING:
    from tests.faults.simulation.releases.workload import ReleaseSimulation


class Begun(NamedTuple):
    """A key that has records. `since` is the position of the first one."""

    step: Step
    label: str
    since: int
    last: StoredEffectEvent

    @property
    def is_finished(self) -> bool:
        return self.last.phase is ACCEPTED

    @property
    def is_in_doubt(self) -> bool:
        return not self.is_finished and may_have_happened(self.last)


class Replay:
    """The way that a release takes through one event, given the records so far.

    Attributes:
        path: The steps in order. After a recorded decline, it continues with the handler's.
        kept: By step, the begun keys on the path.
        missing: The other begun keys.
        left_out: Those of them that a list still has behind a decline.
    """

    def __init__(self, sim: ReleaseSimulation, program: Program, event: str) -> None:
        self._program, self._event = program, event
        self.begun = {
            (name, label): Begun(program.steps[name], label, rows[0].position, rows[-1].record)
            for (owner, name, label), rows in sim.audit.events.items()
            if owner == event and rows
        }
        self.path: list[Step] = []
        self.kept: dict[str, Begun] = {}
        self.left_out: list[Begun] = []
        self._follow(None)
        self.missing = [each for each in self.begun.values() if self.kept.get(each.step.name) is not each]

    def find(self, step: Step) -> Begun | None:
        """Return the records of the key that the release uses for a step."""
        return self.begun.get((step.name, find_label(step, lambda label: (step.name, label) in self.begun)))

    def records_of(self, step: Step) -> list[StoredEffectEvent]:
        """Return the last record of each key that a step has had."""
        return [each.last for (name, _), each in self.begun.items() if name == step.name]

    def _follow(self, parent: str | None) -> None:
        steps = self._program.returned(self._event, parent)
        for index, step in enumerate(steps):
            self.path.append(step)
            if begun := self.find(step):
                self.kept[step.name] = begun
                if is_permanent(begun.last):
                    if parent not in self._program.generators:
                        self.left_out = list(filter(None, map(self.find, steps[index + 1 :])))
                    self._follow(step.name)
                    return

    def find_reason_to_stop(self) -> str | None:
        """Return why the event may stop as "orphaned", or `None` if it must not.

        That leaves the programs that keep their keys, those that insert a step anywhere in a list, and those that
        remove a finished step before one that has begun.
        """
        for each in self.missing:
            if each in self.left_out:
                if each.is_in_doubt:
                    return "a decline in front of an effect in doubt"
            elif not each.is_finished:
                return "an unfinished key that is gone"
        gone = [each for each in self.missing if each not in self.left_out]
        new = [step for step in self.path if step.name not in self.kept]
        for step in new:
            if self.has_begun_behind(step) and step.parent in self._program.generators:
                return "a generator's new step in front of a begun one"
            if self.has_begun_behind(step) and gone:
                return "a finished key that is gone, and a new one in front of a begun one"
        if new and any(map(self._is_last, gone)):
            return "a latest key that is gone, and a new one"
        return None

    def has_hidden_rename(self) -> bool:
        """Return whether the last begun step has a new key, behind a step that has begun later than it."""
        renamed = [each for each in self.missing if each.step in self.path and not self.has_begun_behind(each.step)]
        return any(other.since > each.since for each in renamed for other in self.kept.values())

    def has_pending_insertion(self) -> bool:
        """Return whether a step has yet to begin in front of one that has, which would hide a rename of that one."""
        return any(step.name not in self.kept and self.has_begun_behind(step) for step in self.path)

    def has_begun_behind(self, step: Step) -> bool:
        """Return whether a step of the path has a later one whose key has begun."""
        return any(later.name in self.kept for later in self.path[self.path.index(step) + 1 :])

    def _is_last(self, gone: Begun) -> bool:
        """Return whether a key was the latest to begin, or no begun step follows its place in the program."""
        if all(each.since <= gone.since for each in self.begun.values()):
            return True
        return all(self._place(each.step) < self._place(gone.step) for each in self.kept.values())

    def _place(self, step: Step) -> tuple[float, ...]:
        above = self._place(self._program.steps[step.parent]) if step.parent else ()
        return (*above, step.rank_in(self._event))

"""The steps that a release returns for each event, and the ways in which a release can differ from the last."""

from __future__ import annotations

import copy
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Final

KINDS: Final = ("bare", "continued", "idempotent", "looked-up")
PROVIDERS: Final = (None, "slow", "slow", "fast")
KEY_CHANGES: Final = ("rename", "randomize")
CHANGES: Final = (*KEY_CHANGES, "insert", "remove")


@dataclass
class Step:
    """One logical step of every event.

    Attributes:
        parent: The name of the step whose handler returns this one, or `None` if `intents` does.
        rank: Its place among its siblings.
        label: The part of its key that a release can change, or `None` if that is random.
        old_labels: The labels that it keeps for the events in which they have a record.
        exceptions: By event, the rank at which it is returned there, even if it has been removed.
    """

    name: str
    parent: str | None
    rank: float
    kind: str
    provider: str | None
    has_handler: bool
    label: str | None = "v0"
    is_removed: bool = False
    old_labels: list[str] = field(default_factory=list)
    exceptions: dict[str, float] = field(default_factory=dict)

    def rank_in(self, event: str) -> float:
        return self.exceptions.get(event, self.rank)


class Program:
    """One release. The next one starts as a `copy`.

    Attributes:
        steps: By name, every step that any release so far has had.
        generators: The producers that are generators, as values of `Step.parent`. The others return lists.
    """

    def __init__(self, random: Random, generator_share: float) -> None:
        self.number = 0
        self.steps: dict[str, Step] = {}
        self.generators: set[str | None] = {None} if random.random() < generator_share else set()
        self._generator_share = generator_share
        for _ in range(random.randint(2, 4)):
            self._insert(random, None)

    def copy(self) -> Program:
        program = copy.deepcopy(self)
        program.number += 1
        return program

    def returned(self, event: str, parent: str | None) -> list[Step]:
        """Return the steps of `intents` or of a handler, in order."""
        siblings = (step for step in self.steps.values() if step.parent == parent)
        steps = (step for step in siblings if not step.is_removed or event in step.exceptions)
        return sorted(steps, key=lambda step: step.rank_in(event))

    def change(self, random: Random, change: str, *, is_first: bool = False) -> None:
        """Make one of the `CHANGES` to a random step or to the first, or beside it."""
        steps = self.returned("", None)[:1] if is_first else self.steps.values()
        step = random.choice([step for step in steps if not step.is_removed])
        match change:
            case "rename":
                step.label = f"v{self.number}"
            case "randomize":
                step.label = None
            case "insert":
                self._insert(random, step.parent)
            case "remove":
                step.is_removed = len(self.returned("", step.parent)) > 1

    def describe(self, event: str = "", parent: str | None = None) -> str:
        """Return the program in one line. A generator has parentheses, and a list has brackets."""
        steps = ", ".join(
            f"{step.name}:{'|'.join([*step.old_labels, step.label or 'random'])} {step.kind}"
            + (f" else {self.describe(event, step.name)}" if step.has_handler else "")
            for step in self.returned(event, parent)
        )
        return f"({steps})" if parent in self.generators else f"[{steps}]"

    def _insert(self, random: Random, parent: str | None) -> None:
        name, kind = f"s{len(self.steps)}", random.choice(KINDS)
        has_handler = parent is None and kind != "continued" and random.random() < 0.3
        self.steps[name] = Step(name, parent, random.random(), kind, random.choice(PROVIDERS), has_handler)
        if has_handler:
            if random.random() < self._generator_share:
                self.generators.add(name)
            for _ in range(random.randint(1, 2)):
                self._insert(random, name)


def find_label(step: Step, has_record: Callable[[str], object]) -> str | None:
    """Return the label of a step's key for one event, or `None` if it is random."""
    return next(filter(has_record, step.old_labels), step.label)

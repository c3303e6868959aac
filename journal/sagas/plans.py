"""The steps that one saga has stored when it started. `Plan`, `StepDetails` and the keys are part of the format."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec

Plan = list[tuple[str, str]]
"""Each step's name and role: "step", "undoable", "impossible" or "wait". A notification's is "done" or "undone"."""

ENDINGS: Final = ("done", "undone")
"""The roles of the notifications, and the statuses after which they run."""
ABANDONED: Final = "abandoned"
LAST_KINDS: Final = (*ENDINGS, ABANDONED)
"""The kinds of a saga's last event, and its statuses from then on."""
UNNAMED: Final = ""
"""The name of an undo that is given without one."""


class StepDetails(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a plan stores about a step besides its role. A plain step has none of this.

    Attributes:
        each: The field of the input for whose items the step is repeated.
        items: How many items that field has.
        has_condition: Whether an `only_if` has to decide if the step runs.
        undos: The names of its undos, unless it only has an unnamed one.
    """

    each: str | None = None
    items: int = 0
    has_condition: bool = False
    undos: tuple[str, ...] = ()


class PlannedStep(NamedTuple):
    """An entry of a plan, with its details."""

    name: str
    role: str
    details: StepDetails

    @property
    def slots(self) -> list[Slot]:
        """The step itself, or one slot for each of its items."""
        items = [None] if self.details.each is None else range(self.details.items)
        return [self.slot(item) for item in items]

    @property
    def undos(self) -> tuple[str, ...]:
        """The names of the undos that no release may drop."""
        return self.details.undos or ((UNNAMED,) if self.role == "undoable" else ())

    def slot(self, item: int | None) -> Slot:
        """Return the slot of one item, or with `None`, that of a step without `each`."""
        return Slot(self.name if item is None else f"{self.name}[{item}]", self, item)


class Slot(NamedTuple):
    """One effect or wait of a saga.

    Attributes:
        label: Stands for it in events and keys.
        item: Its index in the field that the step is repeated for, if any.
    """

    label: str
    step: PlannedStep
    item: int | None


_NO_DETAILS: Final = StepDetails()


def planned_steps(plan: Plan, details: Mapping[str, StepDetails]) -> list[PlannedStep]:
    """Return a plan's steps in order, followed by its notifications."""
    return [PlannedStep(name, role, details.get(name, _NO_DETAILS)) for name, role in plan]


def step_key(stream: str, label: str) -> tuple[str, ...]:
    """Return the key of the effect of a step or a notification."""
    return stream, "step", label


def undo_key(stream: str, label: str, name: str) -> tuple[str, ...]:
    """Return the key of one of the effects that undo a step."""
    return (stream, "undo", label) if name == UNNAMED else (stream, "undo", label, name)

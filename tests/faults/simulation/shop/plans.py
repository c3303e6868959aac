"""The steps that each kind of event needs. The consumers' `intents` and the invariants both follow these plans."""

from __future__ import annotations

from typing import Final, NamedTuple


class Step(NamedTuple):
    """An effect, or the command of an `Execute`.

    Attributes:
        undo: The steps that replace the later ones after a decline, after giving up, or after a command's refusal.
        is_charge: Whether the provider may decline it.
        can_be_unwanted: Whether it gives up once its order is cancelled or has lapsed.
        can_run_out_of_time: Whether it has a `give_up_after`.
        is_repeated: Whether it has `reconcile="repeat"`, because its provider only has keys.
    """

    name: str
    undo: tuple[Step, ...] | None = None
    is_command: bool = False
    is_charge: bool = False
    can_be_unwanted: bool = False
    can_run_out_of_time: bool = False
    is_repeated: bool = False

    @property
    def can_give_up(self) -> bool:
        return self.can_be_unwanted or self.can_run_out_of_time


Plan = tuple[Step, ...]
Key = tuple[str, int, str, str]
"""The `effect_key` of a step: a stream, its epoch, the ID of an event and the name of the step."""

_SECOND_CARD: Final = (
    Step("second card", undo=(Step("suspend"),), is_charge=True, can_run_out_of_time=True),
    Step("extend"),
)
_SHIP_OR_REFUND: Final = (
    Step("confirm", undo=(Step("refund"), Step("close", is_command=True)), is_command=True),
    Step("ship"),
)
_DEPOSIT: Final = Step(
    "deposit", undo=(Step("release"),), is_charge=True, can_be_unwanted=True, can_run_out_of_time=True, is_repeated=True
)
PLANS: Final[dict[str, Plan]] = {
    "paid": (Step("reserve"), Step("charge", undo=(Step("release"), Step("apologize")), is_charge=True), Step("ship")),
    "renewed": (Step("charge", undo=_SECOND_CARD, is_charge=True), Step("extend")),
    "tipped": (Step("tip", is_charge=True), Step("thank")),
    "expired": (Step("mail"),),
    "booked": (
        Step("hotel", undo=(Step("apologize"),), can_be_unwanted=True, can_run_out_of_time=True),
        *_SHIP_OR_REFUND,
    ),
    "ordered": _SHIP_OR_REFUND,
    "preordered": (_DEPOSIT, *_SHIP_OR_REFUND),
    "granted": (Step("grant", can_be_unwanted=True, can_run_out_of_time=True), Step("activate", is_command=True)),
    "confirm": (Step("mail"),),  # A command's event has the name of its step.
}
CANCELLABLE: Final = ("booked", "booked", "preordered", "preordered", "ordered", "granted", "granted")
"""The kinds of events that a client can cancel, or give a deadline. Repeats make a kind more frequent."""

"""The work of a saga grows in proportion to its items."""

from dataclasses import dataclass

import pytest

import journal
from journal import Saga, Step, Undo

built = []


@dataclass
class Line:
    number: int

    def __post_init__(self):
        built.append(self.number)


@dataclass
class Basket:
    lines: list[Line]


def decline(_):
    raise PermissionError


@pytest.mark.parametrize("only_if", [None, lambda order: order.item.number >= 0], ids=["plain", "condition"])
def test_ten_times_the_items_decode_ten_times_as_many(tmp_path, only_if):
    hold = Step(
        "hold", lambda order: order.item, undo=Undo(lambda *_: None), each="lines", only_if=only_if, returns=Line
    )
    pack = Step("pack", lambda order: order.results["hold"].number, undo=None, each="lines")
    saga = Saga("order", Basket, [hold, pack, Step("charge", decline, undo=None)], permanent=PermissionError)
    decoded = []
    with journal.open(tmp_path / "journal", create=True, state=saga.reducer) as j:
        for count in (5, 50):
            built.clear()
            assert saga.run(j, str(count), Basket([Line(number) for number in range(count)])).status == "undone"
            decoded.append(len(built))

    assert decoded[1] <= 11 * decoded[0]

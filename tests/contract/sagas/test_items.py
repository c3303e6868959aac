"""Steps that are repeated for each item of the input."""

import pickle
from dataclasses import dataclass, replace
from typing import Any, TypedDict

import msgspec
import pydantic
import pytest

from journal import NotPerformed, Refused, Saga, SagaState, Step, Undo
from tests.contract.sagas.shop import DAY, OPERATOR, Basket, Declined, approval


class Model(pydantic.BaseModel):
    lines: list[str]


class Struct(msgspec.Struct):
    lines: tuple[str, ...]


class Typed(TypedDict):
    lines: list[str]


def begin(shop, *steps, lines="abc"):
    orders = shop.release(*steps, input_type=Basket)
    orders.begin(Basket(list(lines)))
    return orders


@pytest.mark.parametrize("cls", [Basket, Model, Struct, Typed, dict])
def test_items_run_in_order_and_are_undone_in_reverse(shop, cls):
    shop.before["hold c"] = Declined("sold out")
    orders = shop.release(shop.step("hold", each="lines"), input_type=cls)

    state = orders.run("1", cls(lines=tuple("abcd") if cls is Struct else list("abcd")))

    assert shop.done == ["hold a", "hold b", "unhold b", "unhold a"]
    assert (state.status, state.step, state.item, state.reason) == ("undone", "hold", "c", "Declined: sold out")
    assert state.results == {"hold": ["hold a-1", "hold b-1", None, None]}


@pytest.mark.parametrize("input_type", [dict[str, list[str]], Typed | None, object, Any])
def test_type_that_declares_no_fields_can_have_items(shop, input_type):
    shop.release(shop.step("hold", each="lines"), input_type=input_type).run("1", {"lines": ["a"]})

    assert shop.done == ["hold a"]


def test_step_with_the_same_items_sees_its_own_result_and_any_other_a_list(shop):
    shop.before["hold c"] = Declined()
    hold = shop.step("hold", each="lines", optional=True, only_if=lambda order: order.item != "a")
    orders = begin(shop, "check", hold, shop.step("pack", each="lines"), "ship")

    assert [shop.seen[f"pack {item}"][0].results.get("hold") for item in "abc"] == [None, "hold b-1", None]
    assert shop.seen["pack b"][0].results == {"check": "check-1", "hold": "hold b-1"}
    assert shop.seen["ship"][0].results["hold"] == orders.get("1").results["hold"] == [None, "hold b-1", None]


def test_step_with_other_items_sees_a_list(shop):
    orders = shop.release(shop.step("hold", each="lines"), shop.step("mail", each="to"), input_type=dict)

    orders.run("1", {"lines": ["a", "b"], "to": ["x"]})

    assert shop.seen["mail x"][0].results == {"hold": ["hold a-1", "hold b-1"]}


def test_empty_list_runs_nothing_and_is_no_point_of_no_return(shop):
    shop.before["charge"] = Declined()

    orders = begin(shop, "check", shop.step("ship", each="lines", undo="impossible", only_if=print), "charge", lines="")

    assert (shop.done, orders.get("1").results["ship"]) == (["check", "uncheck"], [])


@pytest.mark.slow
@pytest.mark.parametrize("item, done", [("b", ["charge", "uncharge"]), ("c", ["charge", "ship b"])])
def test_only_the_first_impossible_item_that_runs_can_undo_the_saga(shop, item, done):
    shop.before[f"ship {item}"] = Declined()
    ship = shop.step("ship", each="lines", undo="impossible", only_if=lambda order: order.item != "a")

    orders = begin(shop, "charge", ship)

    assert (shop.done, orders.get("1").item) == (done, item)
    if item == "c":
        with pytest.raises(Refused, match=r"ship\[1\]"):
            orders.cancel("1")


def test_retry_continues_at_its_item_and_each_item_has_its_named_undos(shop):
    undos = {name: Undo(shop.request(name)) for name in ("close", "refund")}
    shop.before = {"hold b": NotPerformed("down"), "ship": Declined()}
    orders = begin(shop, shop.step("hold", each="lines", undo=undos), "ship", lines="ab")
    assert orders.get("1").item == "b"
    del shop.before["hold b"]

    assert orders.work(after=DAY) == []

    assert shop.done == ["hold a", "hold b", "close b", "refund b", "close a", "refund a"]
    assert shop.seen["refund a"][1] == shop.seen["refund a"][0].results["hold"] == "hold a-1"


def test_what_a_function_changes_does_not_reach_the_next(shop):
    def spoil(order):
        order.item.clear()
        order.input["lines"].clear()
        order.results.clear()
        assert (order.input, order.results) == ({"lines": []}, {})

    steps = ["check", Step("spoil", spoil, undo=None, each="lines"), shop.step("hold", each="lines")]

    shop.release(*steps, input_type=dict).run("1", {"lines": [[1]]})

    results = {"check": "check-1", "spoil": None}
    assert shop.seen["hold [1]"][0] == SagaState("1", {"lines": [[1]]}, "running", "hold", results, None, [1])


@pytest.mark.parametrize("copy", [replace, lambda state: pickle.loads(pickle.dumps(state))])
def test_state_of_an_item_can_be_copied(shop, copy):
    begin(shop, shop.step("hold", each="lines"), lines="a")
    (state,) = shop.seen["hold a"]

    assert copy(state) == SagaState("1", Basket(["a"]), "running", "hold", {}, None, "a")
    assert not hasattr(state, "lines")


@pytest.mark.slow
def test_compacted_saga_keeps_its_items_choices_and_undos(shop):
    undos = {"free": Undo(shop.request("free"))}
    hold = shop.step("hold", each="lines", undo=undos, only_if=lambda order: order.item == "b")
    orders = begin(shop, hold, approval())
    orders.j.store.compact("order/1", orders.j.load("order/1").cursor)
    before = orders.get("1")
    orders = shop.release(hold, approval(), input_type=Basket)
    assert (orders.get("1").since, orders.get("1").deadline) == (before.since, before.deadline)

    assert orders.work(after=2 * DAY) == []

    assert shop.done == ["hold b", "free b"]


@pytest.mark.slow
def test_release_that_drops_each_stops_the_saga(shop):
    shop.before["hold b"] = NotPerformed("down")
    begin(shop, shop.step("hold", each="lines"))

    (left,) = shop.release("hold", input_type=Basket).work(after=DAY)

    assert ("a Step with each='lines'" in left.error, shop.done) == (True, ["hold a"])


@pytest.mark.slow
@pytest.mark.parametrize("is_open", [True, False])
def test_release_that_reads_fewer_items_only_stops_an_open_saga(shop, is_open):
    @dataclass
    class Shorter:
        lines: list[str]

        def __post_init__(self):
            del self.lines[1:]

    shop.before["hold b"] = NotPerformed("down") if is_open else Declined()
    begin(shop, shop.step("hold", each="lines"))
    orders = shop.release(shop.step("hold", each="lines"), input_type=Shorter)
    orders.j.admin.move_cursor("order", 0, **OPERATOR)

    left = orders.work(after=DAY)

    assert ["was started with 3 items" in each.error for each in left] == [True] * is_open
    assert orders.get("1").step == "hold"


@pytest.mark.parametrize(
    "value, other, error, message",
    [
        ({}, "ship", TypeError, "no such field"),
        ({"lines": "ab"}, "ship", TypeError, "must be a list, not str"),
        ({"lines": [0] * 500}, "ship", ValueError, "501 steps with this input, and the limit is 500"),
        ({"lines": [0]}, "hold[0]", ValueError, "named like another step's item"),
    ],
)
def test_unfit_input_starts_nothing(shop, value, other, error, message):
    orders = shop.release(shop.step("hold", each="lines"), other, input_type=dict)

    with pytest.raises(error, match=message):
        orders.start("1", value)

    assert orders.get("1") is None


@pytest.mark.parametrize(
    "options, message",
    [
        ({"each": len}, "each must be the name of a field"),
        ({"each": "rows"}, "stored field of Basket"),
        ({"only_if": True}, "only_if"),
        ({"undo": {}}, "its undo can't be {}"),
        ({"undo": {"close": print}}, "its undo 'close' must be an Undo"),
        ({"undo": {1: Undo(print)}}, "the name of its undo"),
    ],
)
def test_mistaken_option_raises_when_the_saga_is_created(options, message):
    with pytest.raises((TypeError, ValueError), match=f"step 'hold'.*{message}"):
        Saga("order", Basket, [Step("hold", print, **{"undo": None} | options)])


@pytest.mark.parametrize("options", [{"each": "lines"}, {"only_if": bool}])
def test_notification_has_neither_items_nor_a_condition(options):
    with pytest.raises(ValueError, match="a notification can't have"):
        Saga("order", Basket, [approval()], on_done=Step("thank", print, **options))


def test_timeout_may_be_a_hundred_years_but_no_more(shop):
    with pytest.raises(ValueError, match="over 100 years"):
        shop.release(approval(timeout=36_526 * DAY))

    state = shop.release(approval(timeout=36_525 * DAY), input_type=dict).run("1", {})

    assert (state.deadline - state.since).days == 36_525

"""After a restore, an operator's wrong or hurried answer for a held job harms no other job."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.order_desk import Order, OrderDesk, Setup

OPTIONS: dict[str, dict[str, Any]] = {
    "lookup": {},
    "idempotent": {"idempotent": "forever"},
    "once_per": {"once_per": lambda order: order, "idempotent": "forever"},
}
Lose = Callable[..., OrderDesk]
with_each_option = pytest.mark.parametrize("option", OPTIONS)


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "restored"


@pytest.fixture(params=[False, pytest.param(True, marks=pytest.mark.slow)], ids=["sync", "async"])
def is_async(request: pytest.FixtureRequest) -> Any:
    return request.param


@pytest.fixture(params=["reactions", pytest.param("children", marks=pytest.mark.slow)])
def lose(request: pytest.FixtureRequest, tmp_path: Path, target: Any, is_async: bool) -> Iterator[Lose]:
    """Return a function that completes orders, loses them in a restore, and returns the restored desk."""
    with contextlib.ExitStack() as stack:

        def lose_orders(*orders: Order, option: str = "lookup") -> OrderDesk:
            setup = Setup(tmp_path, request.param, is_async, OPTIONS[option])
            return stack.enter_context(contextlib.closing(OrderDesk.after_losing(setup, list(orders), target)))

        yield lose_orders


def accept_all_repeatedly(desk: OrderDesk) -> None:
    for _ in range(3):
        desk.accept_all()


@with_each_option
def test_accepting_all_gives_no_job_the_result_of_another_customer(lose: Lose, option: str) -> None:
    desk = lose(Order("1", "ship", "ann"), Order("2", "ship", "bob"), Order("3", "ship", "cy"), option=option)
    desk.place(Order("4", "ship", "dee"), Order("5", "ship", "cy"), Order("6", "ship", "bob"))

    accept_all_repeatedly(desk)

    assert desk.received == {"5": "ship cy", "6": "ship bob"}
    assert list(desk.held()) == ["4"]
    assert desk.sent == ["ship ann", "ship bob", "ship cy"]


def test_accepting_all_gives_a_logged_call_to_only_one_of_two_equal_calls(lose: Lose) -> None:
    desk = lose(Order("1", "ship", "ann"), Order("2", "ship", "bob"))
    desk.place(Order("3", "ship", "bob"), Order("4", "ship", "bob"))

    accept_all_repeatedly(desk)

    assert (list(desk.received.values()), len(desk.held())) == (["ship bob"], 1)
    assert desk.sent == ["ship ann", "ship bob"]


@with_each_option
def test_accepting_all_runs_no_held_refund(lose: Lose, option: str) -> None:
    desk = lose(Order("1", "ship", "ann"), Order("2", "ship", "bob"), Order("3", "refund", "cy"), option=option)
    desk.place(Order("1", "refund", "ann"), Order("4", "refund", "bob"))

    accept_all_repeatedly(desk)

    assert (desk.received, sorted(desk.held())) == ({}, ["1", "4"])
    assert desk.sent == ["ship ann", "ship bob", "refund cy"]


@with_each_option
def test_as_new_for_an_innocent_job_does_not_release_one_that_contradicts_its_own_call(lose: Lose, option: str) -> None:
    desk = lose(Order("1", "ship", "ann"), option=option)
    desk.place(Order("1", "refund", "ann"), Order("2", "refund", "bob"), Order("3", "refund", "cy"))
    assert sorted(desk.held()) == ["1", "2", "3"]

    desk.answer(desk.held()["2"], "as-new")
    desk.recover()
    assert desk.received == {"2": "refund bob", "3": "refund cy"}

    desk.answer(desk.held()["1"], False)
    desk.recover()
    accept_all_repeatedly(desk)
    assert list(desk.held()) == ["1"]
    assert "refund ann" not in desk.sent


def test_as_new_does_not_release_a_guilty_job_that_returns_later(lose: Lose) -> None:
    desk = lose(Order("1", "ship", "ann"), Order("2", "ship", "bob"))
    desk.place(Order("3", "ship", "cy"))
    desk.answer(desk.held()["3"], "as-new")
    desk.confirm()  # Reading the logs again neither renews nor ends a hold.

    desk.place(Order("1", "refund", "ann"), Order("4", "ship", "bob"), Order("5", "ship", "dee"))

    assert sorted(desk.held()) == ["1", "4"]
    assert desk.received == {"3": "ship cy", "5": "ship dee"}


def test_as_new_does_not_release_a_job_that_repeats_a_logged_call_of_the_family(lose: Lose) -> None:
    desk = lose(Order("1", "ship", "ann"))
    desk.place(Order("2", "ship", "ann"), Order("3", "ship", "bob"))

    desk.answer(desk.held()["3"], "as-new")
    desk.recover()
    assert list(desk.held()) == ["2"]

    desk.accept_all()
    assert desk.received == {"2": "ship ann", "3": "ship bob"}
    assert desk.sent == ["ship ann", "ship bob"]


def test_as_new_for_one_guilty_job_does_not_release_another(lose: Lose) -> None:
    desk = lose(Order("1", "ship", "ann"), Order("2", "ship", "bob"))
    desk.place(Order("1", "refund", "ann"), Order("2", "refund", "bob"))

    desk.answer(desk.held()["1"], "as-new")
    desk.recover()

    assert (desk.received, list(desk.held())) == ({"1": "refund ann"}, ["2"])

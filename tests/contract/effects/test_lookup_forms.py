"""The ways to write a lookup. None of them gets an argument, which it could take for its order."""

import functools
import threading
from collections.abc import Callable
from typing import Any

import pytest

from journal import Accepted, EffectUnresolvedError, Intent, Journal, NotPerformed, current_attempt
from tests.support.threads import wait_for, wait_until


class Bank:
    def __init__(self) -> None:
        self.charges: list[str] = []

    def charge(self) -> str:
        self.charges.append("order-7")
        raise TimeoutError

    def find(self, order: str) -> str:
        if order not in self.charges:
            raise NotPerformed("no such charge")
        return "receipt"

    def find_order(self, order: str = "order-7") -> str:
        return self.find(order)

    __call__ = find_order


class Finder:
    def __init__(self, bank: Bank) -> None:
        self.bank = bank

    def __call__(self, order: str) -> str:
        return self.bank.find(order)


def without_wraps(function: Callable[..., str]) -> Callable[..., str]:
    def wrapper(*args: Any, **kwargs: Any) -> str:
        return function(*args, **kwargs)

    return wrapper


def with_wraps(function: Callable[..., str]) -> Callable[..., str]:
    return functools.wraps(function)(without_wraps(function))


def with_order(function: Callable[[str], str]) -> Callable[[], str]:
    return functools.wraps(function)(lambda: function("order-7"))


COMPLETE: dict[str, Callable[[Bank], Any]] = {
    "lambda with a default": lambda bank: lambda order="order-7": bank.find(order),
    "partial": lambda bank: functools.partial(bank.find, order="order-7"),
    "method": lambda bank: bank.find_order,
    "object": lambda bank: bank,
    "with wraps": lambda bank: with_wraps(bank.find_order),
    "without wraps": lambda bank: without_wraps(bank.find_order),
    "partial of a wrapper": lambda bank: functools.partial(with_wraps(bank.find), "order-7"),
    "wrapper of a partial": lambda bank: with_wraps(functools.partial(bank.find, "order-7")),
    "wrapper that supplies the order": lambda bank: with_wraps(with_order(bank.find)),
}
LACKING_THE_ORDER: dict[str, Callable[[Bank], Any]] = {
    "partial": lambda bank: functools.partial(Bank.find, bank),
    "method": lambda bank: bank.find,
    "object": Finder,
    "with wraps": lambda bank: with_wraps(bank.find),
    "cached": lambda bank: functools.cache(bank.find),
}


@pytest.mark.parametrize("form", COMPLETE)
def test_lookup_finds_the_charge(j: Journal, form: str) -> None:
    """A lookup that gets the signal in place of its order finds nothing, and the card is charged twice."""
    bank = Bank()
    lookup = COMPLETE[form](bank)
    with pytest.raises(EffectUnresolvedError):
        j.effect("charge", run=bank.charge, reconcile=lookup, grace=0)

    assert j.effect("charge", run=bank.charge, reconcile=lookup, grace=0) == Accepted("receipt", "reconcile")
    assert bank.charges == ["order-7"]


@pytest.mark.parametrize("form", LACKING_THE_ORDER)
def test_lookup_that_needs_an_argument_is_refused_before_the_charge(j: Journal, form: str) -> None:
    bank = Bank()
    lookup = LACKING_THE_ORDER[form](bank)
    j.append("orders", 7, op_id="7")

    with pytest.raises(TypeError, match=r"'order'.*Write reconcile=lambda: find\(order\)"):
        j.effect("charge", run=bank.charge, reconcile=lookup)
    with pytest.raises(TypeError):
        j.recover(0, intents=lambda _: [Intent("charge", run=bank.charge, reconcile=lookup)])

    assert (bank.charges, j.get_effect("charge")) == ([], None)


def test_missing_argument_that_a_wrapper_hides_leaves_the_charge_unresolved(j: Journal) -> None:
    bank = Bank()
    for reason in ("run-failed", "reconcile-failed"):
        with pytest.raises(EffectUnresolvedError) as caught:
            j.effect("charge", run=bank.charge, reconcile=without_wraps(bank.find), grace=0)
        assert caught.value.reason == reason

    assert bank.charges == ["order-7"]


def test_lookup_still_finds_its_signal_after_the_call_has_given_up(j: Journal) -> None:
    has_given_up = threading.Event()
    has_started = threading.Event()
    seen: list[bool] = []

    def find() -> None:
        has_started.set()
        wait_for(has_given_up)
        seen.append(current_attempt().signal.cancelled)

    while not has_started.is_set():  # The first call runs the charge, and a lookup may time out before it starts.
        with pytest.raises(EffectUnresolvedError):
            j.effect("charge", run=Bank().charge, reconcile=find, reconcile_timeout=0.05)
    has_given_up.set()

    wait_until(lambda: seen)
    assert all(seen)

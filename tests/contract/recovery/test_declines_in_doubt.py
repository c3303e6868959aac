"""A charge times out, and its retry is declined. The customer may have paid."""

from functools import partial
from typing import Any

import pytest

from journal import Accepted, EffectUnresolvedError, Intent, Journal, NotPerformed, Settled
from tests.support.operators import BY
from tests.support.stubs import Stub


class DeclinedError(Exception):
    pass


class Order:
    def __init__(self, j: Journal, first_error: Exception | None = None, **how: Any) -> None:
        self.j = j
        self.charge, self.ship = Stub(first_error or TimeoutError(), DeclinedError()), Stub("shipped")
        self.intents = [
            Intent("charge", self.charge, idempotent="forever", permanent=DeclinedError, **how),
            Intent("ship", self.ship),
        ]
        j.append("order", "placed", op_id="request")
        assert self.recover().stopped

    def recover(self) -> Settled:
        return self.j.recover("orders", intents=lambda _: self.intents)


def test_order_waits_for_an_operator_and_then_ships(j: Journal) -> None:
    order = Order(j)
    for reason in ("unresolved", "uncertain"):
        stop = order.recover().stopped
        assert stop is not None
        assert stop.reason == reason
        assert "give the Intent a lookup with reconcile=" in str(stop)
        assert "reconcile='repeat'" in str(stop)
    assert j.admin.status().needs_operator

    j.admin.resolve("charge", Accepted("receipt"), **BY)
    assert order.recover().stopped is None
    assert (order.charge.count, order.ship.count) == (2, 1)


def test_decline_is_final_once_an_operator_has_ruled_out_the_first_attempt(j: Journal) -> None:
    order = Order(j)
    order.recover()
    j.admin.resolve("charge", NotPerformed(), **BY)
    assert order.recover().failed_permanently == 1
    assert order.ship.count == 0


@pytest.mark.parametrize(
    "how",
    [
        {"reconcile": Stub(NotPerformed())},
        {"reconcile": "repeat"},
        {"on_uncertain": "continue"},
        {"first_error": NotPerformed()},
    ],
    ids=["lookup", "repeat", "continue", "no doubt"],
)
def test_decline_is_final_if_something_decides(j: Journal, how: dict[str, Any]) -> None:
    order = Order(j, **how)
    results = [order.recover() for _ in range(2)]
    assert results[-1].stopped is None
    assert sum(each.failed_permanently for each in results) == 1
    assert (order.charge.count, order.ship.count) == (2, 0)


def test_run_effect_raises_unresolved_and_does_not_send_again(j: Journal) -> None:
    charge = Stub(TimeoutError(), DeclinedError())
    call = partial(j.run_effect, "charge", charge, permanent=DeclinedError)
    with pytest.raises(TimeoutError):
        call()
    for reason in ("refusal-unconfirmed", "uncertain"):
        with pytest.raises(EffectUnresolvedError, match="an earlier attempt may have succeeded") as raised:
            call()
        assert raised.value.reason == reason
        assert j.admin.status().needs_operator
    assert charge.count == 2

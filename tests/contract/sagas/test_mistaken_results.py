"""A saga doesn't pass a step or a notification whose function has returned a known mistake."""

import pytest

from journal import Step
from tests.contract.sagas.shop import DAY, Declined


async def send():
    return "sent"


@pytest.mark.slow
@pytest.mark.parametrize("facade_name", ["sync"])  # The async API awaits the result.
@pytest.mark.parametrize("place", ["step", "on_done", "on_undone"])
def test_mail_that_was_never_awaited_needs_an_operator_despite_continue(shop, place):
    def mail(**options):
        return Step("mail", lambda _: send(), on_uncertain="continue", **options)

    orders = shop.release("charge", mail(undo=None)) if place == "step" else shop.release("charge", **{place: mail()})
    shop.before["charge"] = Declined() if place == "on_undone" else None
    orders.begin()

    (problem,) = orders.work(after=DAY)

    assert (problem.state, problem.needs_operator) == ("uncertain", True)
    assert orders.j.admin.status().needs_operator

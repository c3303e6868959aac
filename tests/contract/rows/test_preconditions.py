"""No attempt starts for a version of a row once another run has stored the next version."""

import pytest

from journal import NotPerformed
from journal._rows.gate import RowGate
from tests.contract.rows.scripts import payout
from tests.support.async_adapter import blocking
from tests.support.intent_races import before_intent
from tests.support.stubs import Crash, raising

EACH_CHANGE = pytest.mark.parametrize("data", [None, payout(200, email="new@example.com")], ids=["removal", "edit"])


@pytest.fixture
def store(payouts):
    """Return a function that stands for another run, which stores a version of "ann" and dies before any turn."""

    def store_version(data):
        with pytest.raises(Crash):
            blocking(payouts.j).run_rows(
                payouts.name, {"ann": data}, intents=payouts.intents, on_progress=raising(Crash())
            )

    return store_version


@EACH_CHANGE
def test_row_is_not_paid_after_a_change(payouts, store, data):
    with before_intent(payouts.j, "pay", lambda: store(data)):
        payouts.run({"ann": payout(100)})

    assert payouts.requests == []
    assert payouts.left({"ann": data}) == {}
    assert payouts.paid == ([] if data is None else [("ann", 200)])


@EACH_CHANGE
@pytest.mark.parametrize("error", [NotPerformed("down"), TimeoutError()], ids=["failure", "lookup"])
def test_payout_is_not_retried_after_a_change(payouts, store, data, error):
    payouts.fail({"ann": payout(100)}, "before", ("pay", "ann"), lambda: error)

    with before_intent(payouts.j, "pay", lambda: store(data), attempt=2):
        payouts.run({"ann": payout(100)})

    assert payouts.paid == []
    assert payouts.left({"ann": data}) == {}
    assert payouts.paid == ([] if data is None else [("ann", 200)])


@pytest.mark.parametrize(
    "data, mailed",
    [(None, []), (payout(email="new@example.com"), [("ann", "new@example.com")])],
    ids=["removal", "edit"],
)
def test_second_effect_of_a_row_does_not_start_after_a_change(payouts, store, data, mailed):
    with before_intent(payouts.j, "mail", lambda: store(data)):
        payouts.run({"ann": payout()})

    assert payouts.mailed == []
    assert payouts.left({"ann": data}) == {}
    assert (payouts.paid, payouts.mailed, payouts.lookups) == ([("ann", 100)], mailed, [])


def test_unsent_edit_is_not_stuck_once_another_run_has_changed_it_back(payouts, store, races):
    def intents(row):
        return [payouts.mail(row)]

    payouts.run({"ann": payout()}, intents=intents)
    races.before(RowGate, "check_done", lambda: store(payout()))

    assert payouts.run({"ann": payout(5)}, intents=intents).exit_status != 1

"""A lookup that finds a decline for an attempt that a restore may have lost."""

from datetime import timedelta

import pytest

from journal import Intent
from tests.support.restores import confirm_despite_gaps
from tests.support.stubs import Stub


class Declined(Exception):
    is_answer = True


def charge(shop, run, **options):
    intent = Intent("k", run, reconcile=Stub(Declined()), permanent=Declined, **options)
    return shop.j.recover(0, intents=lambda _: [intent])


@pytest.mark.slow
def test_decline_of_a_lost_attempt_is_a_permanent_failure(shop):
    run = Stub(TimeoutError())
    shop.lose(lambda: charge(shop, run))
    confirm_despite_gaps(shop.j, shop.logs)

    assert (charge(shop, run).failed_permanently, run.count) == (1, 1)


@pytest.mark.parametrize("idempotent", [False, timedelta(seconds=1)])
def test_decline_does_not_overrule_a_success_in_the_old_logs(shop, idempotent):
    run = Stub("charge-1")
    shop.lose(lambda: charge(shop, run, idempotent=idempotent))
    confirm_despite_gaps(shop.j, shop.logs)

    charge(shop, run, idempotent=idempotent)

    assert (shop.doubt(), run.count) == (("success-denied", None), 1)


def test_logged_success_is_fetched_again_under_its_key_despite_a_decline(shop):
    run = Stub("charge-1")
    shop.lose(lambda: charge(shop, run, idempotent="forever"))
    confirm_despite_gaps(shop.j, shop.logs)

    charge(shop, run, idempotent="forever")

    assert shop.j.result("k") == "charge-1"


def test_decline_that_may_belong_to_another_call_does_not_fail_an_effect_that_was_never_sent(shop):
    shop.lose()
    confirm_despite_gaps(shop.j, shop.logs)

    charge(shop, Stub("charge-1"))

    assert shop.j.result("k") == "charge-1"

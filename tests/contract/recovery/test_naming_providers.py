"""Naming a provider doesn't make a correct program worse off. All times are virtual."""

import asyncio
from collections import Counter

import pytest

from journal import Retry
from tests.contract.recovery.traffic import CONCURRENCY, HANGS, QUICK, UNAVAILABLE, Reply, Traffic

pytestmark = pytest.mark.slow

PASSED_IN_DOUBT = {"idempotent": False, "on_uncertain": "continue"}


def test_retry_at_a_full_provider_does_not_wait_for_the_backlog():
    def reply(call):
        """Let the calls end one by one, so that only one slot is ever free."""
        return Reply(1.2 + call.order / 1000, TimeoutError if call.order == 5 and not call.is_retry else None)

    traffic = Traffic()
    traffic.replies["bank"] = reply
    traffic.order("bank", count=60)

    traffic.run(25, retry=Retry(jitter=False))

    assert [call.is_retry for call in traffic.calls["bank"]].index(True) < 20


def test_retries_that_hang_only_get_a_quarter_of_a_full_provider():
    def reply(call):
        if call.order in (0, 5, 10):
            return HANGS if call.is_retry else Reply(1.2, TimeoutError)
        return Reply(1.2 + call.order / 1000)

    traffic = Traffic()
    traffic.replies["bank"] = reply
    traffic.order("bank", count=100)

    traffic.run(20)

    assert traffic.peak["retries"] == CONCURRENCY / 4


def test_generator_is_not_restarted_after_its_slow_call():
    traffic, renders = Traffic(), Counter()

    async def render(event):
        renders[event.op_id] += 1
        await asyncio.sleep(5)

    traffic.code["render"] = render
    traffic.replies["upload"] = Reply(1.5)
    traffic.order("render", "upload", count=60)

    traffic.run(200)

    assert (len(traffic.done["upload"]), renders.total()) == (60, 60)


def test_quiet_shop_does_not_lose_more_mails_to_a_named_mailer():
    def count_lost(provider):
        traffic = Traffic()
        traffic.replies["mail"] = UNAVAILABLE
        traffic.options["mail"] = PASSED_IN_DOUBT | {"provider": provider}
        traffic.order("mail", count=100, every=3)
        traffic.run(300, retry=Retry(jitter=False))
        return len(traffic.calls["mail"])

    assert count_lost("mail") <= count_lost(None) + 4 < 30


@pytest.mark.parametrize("later_steps, is_hurried", [([], False), (["ship"], True)])
def test_mails_are_only_hurried_for_an_effect_behind_them(later_steps, is_hurried):
    traffic = Traffic()
    traffic.replies |= {"mail": HANGS, "ship": QUICK}
    traffic.options["mail"] = PASSED_IN_DOUBT
    for number in range(100):
        traffic.order("mail", at=number, stream=f"customer-{number}")
        traffic.order(*later_steps, at=number + 0.5, stream=f"customer-{number}")

    traffic.run(600, retry=Retry(jitter=False))

    assert (len(traffic.calls["mail"]) > 40) == is_hurried

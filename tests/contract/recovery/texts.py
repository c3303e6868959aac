"""Events that each send a text, and the gaps between those texts, for the tests of rate limits."""

from itertools import pairwise

import pytest

from journal import Intent
from tests.contract.recovery.traffic import now

EACH_WALK = pytest.mark.parametrize(
    "options",
    [{}, {"concurrency": 4}, {"keep_going": True}, {"keep_going": True, "concurrency": 4}],
    ids=["plain", "concurrency", "keep_going", "keep_going with concurrency"],
)


def gaps(times):
    return [later - earlier for earlier, later in pairwise(times)]


def spaced(intervals):
    """Match gaps that are up to 5% longer than these intervals, but not shorter."""
    return [pytest.approx(interval * 1.025, abs=interval * 0.026) for interval in intervals]


class Texts:
    """An `intents` function with one text for each event. `options` are those of its intents."""

    def __init__(self, **options):
        self.sent_at = []
        self.options = {"run": self.send, "provider": "sms"} | options

    def __call__(self, event):
        return [Intent(event.effect_key("text"), **self.options)]

    async def send(self):
        self.sent_at.append(now())


async def place(j, count):
    for number in range(count):
        await j.append(f"order-{number}", "shipped", op_id="shipped")

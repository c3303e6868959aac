"""Requests that the workers serve as a web server would, with commands and direct effects.

A request is a file that stays until a worker has answered it. Several workers often serve it at once, as they would if
an impatient client retried.
"""

import asyncio
import contextlib
import random
import secrets
import time
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from journal import Accepted, AsyncJournal, EffectFailedError, EffectUnresolvedError, Journal, NotPerformed, RetryAfter
from journal.errors import EffectInFlightError, SequenceConflictError
from tests.faults.chaos.shop import bank, coupons
from tests.faults.chaos.shop.site import ShopSite
from tests.support.lines import append_line, read_lines


class Answer(NamedTuple):
    """A worker's answer. Its `result` has the positions of a command's events, or the receipt for each effect's key."""

    name: str
    result: Any
    started_at: float
    ended_at: float


def post(site: ShopSite, name: str) -> None:
    """Send a request. The first word of its name selects the endpoint."""
    (site.directory / f"{name}.{secrets.token_hex(4)}.request").touch()


def pending(site: ShopSite, name: str) -> list[Path]:
    """Return the unanswered requests whose names match a pattern."""
    return list(site.directory.glob(f"{name}.*.request"))


def answers(site: ShopSite) -> list[Answer]:
    return [Answer(*line) for line in read_lines(site.directory / "answers.jsonl")]


class Endpoints:
    def __init__(self, site: ShopSite, journal: Journal) -> None:
        self._site = site
        self._journal = journal
        self.routes = {"transfer": self._transfer, "coupon": self._redeem, "refund": self._refund}

    def serve(self, route: str) -> None:
        """Try to answer each pending request of an endpoint."""
        requests = pending(self._site, f"{route}-*")
        random.shuffle(requests)
        for request in requests:
            name = request.name.partition(".")[0]
            started_at = time.time()
            try:
                result = self.routes[route](name)
            except (EffectUnresolvedError, EffectFailedError, EffectInFlightError, SequenceConflictError):
                continue
            except (NotPerformed, RetryAfter, TimeoutError):  # `run_effect` lets the provider's errors through.
                continue
            append_line(self._site.directory / "answers.jsonl", Answer(name, result, started_at, time.time()))
            request.unlink(missing_ok=True)

    def _transfer(self, name: str) -> object:
        return [int(event.position) for event in self._journal.execute(bank.transfer, name, key=name)]

    def _redeem(self, name: str) -> object:
        with contextlib.suppress(coupons.NoCouponLeft):
            return [int(event.position) for event in self._journal.execute(coupons.redeem, name, key=name)]
        return []

    def _refund(self, name: str) -> object:
        restock = f"{name}/restock"
        send = partial(self._site.send, "restock", restock, is_idempotent=True)
        receipts: dict[str, object] = {restock: self._journal.run_effect(restock, send)}

        goods = f"{name}/goods"
        send = partial(self._site.send, "repay", goods)
        outcome = self._journal.effect(goods, run=send, reconcile=self._site.look_up)
        assert isinstance(outcome, Accepted), outcome
        receipts[goods] = outcome.proof

        postage = f"{name}/postage"
        receipts[postage] = asyncio.run(self._repay_async(postage))
        return receipts

    async def _repay_async(self, key: str) -> object:
        send = partial(asyncio.to_thread, self._site.send, "repay", key)
        look_up = partial(asyncio.to_thread, self._site.look_up)
        outcome = await AsyncJournal(self._journal._handle).effect(key, run=send, reconcile=look_up)
        assert isinstance(outcome, Accepted), outcome
        return outcome.proof

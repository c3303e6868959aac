"""A consumer that books, pays and announces payouts, at a bank that refuses closed accounts for good."""

from __future__ import annotations

from functools import partial
from typing import Any

from journal import Committed, Intent, Journal, NotPerformed, current_attempt


class AccountClosedError(Exception):
    pass


class Payouts:
    """`done` lists the effects that really happened, and `refused_keys` the idempotency key of each refused request."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.closed: set[str] = set()
        self.unreachable: set[str] = set()
        self.done: list[str] = []
        self.refused_keys: list[str] = []

    def sell(self, seller: str) -> Committed:
        event = self.j.append("sales", seller, op_id=seller)
        assert isinstance(event, Committed)
        return event

    def refuse(self, seller: str) -> Committed:
        """Let the consumer pass a payout to a closed account."""
        self.closed.add(seller)
        event = self.sell(seller)
        self.recover()
        return event

    def fail_retries(self, *sellers: str) -> Committed:
        """Resend some refused payouts while the bank does not respond. Return the first event."""
        events = list(map(self.refuse, sellers))
        self.closed.clear()
        for event in events:
            self.j.admin.resolve(event.effect_key("pay"), NotPerformed("no"), resend=True, actor="eve", reason="open")
        self.unreachable.update(sellers)
        self.recover()
        self.unreachable.clear()
        return events[0]

    def recover(self, **options: Any) -> list[str]:
        """Run the consumer, and return the effects that happened meanwhile."""
        before = len(self.done)
        assert self.j.recover("payouts", intents=self.intents, start="beginning", **options).stopped is None
        return self.done[before:]

    def intents(self, event: Committed) -> list[Intent]:
        intent = partial(Intent, idempotent=False, permanent=(AccountClosedError,))
        steps = ("book", "pay", "mail")
        return [intent(event.effect_key(step), partial(self._perform, step, event.op_id)) for step in steps]

    def _perform(self, step: str, seller: str) -> None:
        if step == "pay" and seller in self.closed:
            self.refused_keys.append(current_attempt().idempotency_key)
            raise AccountClosedError(seller)
        if step == "pay" and seller in self.unreachable:
            raise TimeoutError(seller)
        self.done.append(f"{step} {seller}")

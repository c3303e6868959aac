"""What a customer asks for, and what she therefore owes. This model does not use the journal."""

from collections.abc import Iterator
from dataclasses import dataclass

Steps = tuple[str, ...]
"""Each step is "subscribe", "cancel" or "renew". With "renew", a new day begins, even if she has cancelled."""


@dataclass(frozen=True)
class Invoice:
    """The fee for one day. Each time that the customer subscribes, she gets a new contract."""

    contract: int
    day: int


@dataclass(frozen=True)
class Request:
    action: str
    contract: int
    day: int


class Customer:
    """Pays when she subscribes, and then at each midnight until she cancels."""

    def __init__(self) -> None:
        self.day = 0
        self.requests: list[Request] = []
        self.owed: set[Invoice] = set()
        self._contract = 0
        self._is_subscribed = False

    def ask(self, action: str) -> Request:
        self._is_subscribed = action == "subscribe"
        if self._is_subscribed:
            self._contract += 1
            self.owed.add(Invoice(self._contract, self.day))
        request = Request(action, self._contract, self.day)
        self.requests.append(request)
        return request

    def begin_day(self) -> None:
        self.day += 1
        if self._is_subscribed:
            self.owed.add(Invoice(self._contract, self.day))


def possible_steps(length: int, steps: Steps = ("subscribe",)) -> Iterator[Steps]:
    """Yield `steps`, and all their continuations of up to `length` steps in total."""
    yield steps
    if len(steps) < length:
        is_subscribed = steps.count("subscribe") > steps.count("cancel")
        for step in ("renew", "cancel" if is_subscribed else "subscribe"):
            yield from possible_steps(length, (*steps, step))

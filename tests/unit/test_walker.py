"""The walker's rules, with a fake in place of the journal."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from recovery import Execute, Intent, Settled
from recovery.requests import Steps
from recovery.source import EffectEnding, Unsettled, WalkOptions, Work
from recovery.walker import Walker

T = TypeVar("T")


def done(value: T) -> Steps[T]:
    yield from ()
    return value


class Order(NamedTuple):
    position: int
    op_id: str
    stream: str = "orders"


@dataclass
class FakeEffect:
    """An effect that ends with the status that its function returns."""

    intent: Intent
    encoded_key: bytes
    calls: list[str]
    is_accepted: bool = False
    handler_name: str = "on_permanent_failure"

    def repeats(self, first: object) -> bool:
        return True

    def read_status(self) -> Steps[Unsettled]:
        return done(Unsettled(is_new=True))

    def settle(self, following: object, check_halted: Callable[[int], None]) -> Steps[EffectEnding]:
        next_key = following.intent.key if isinstance(following, FakeEffect) else None
        self.calls.append(f"settle {self.intent.key}, then {next_key}")
        return done(EffectEnding(self.intent.run()))

    def withdraw(self) -> Steps[None]:
        self.calls.append(f"withdraw {self.intent.key}")
        return done(None)


@dataclass
class FakeSource:
    pages: list[list[Order]]
    calls: list[str] = field(default_factory=list)

    def read_page(self) -> Steps[list[Work[Order, FakeEffect]]]:
        page = self.pages.pop(0) if self.pages else []
        return done([Work(order) for order in page])

    def prepare(self, item: Intent | Execute, work: Work[Order, FakeEffect]) -> FakeEffect:
        assert isinstance(item, Intent)
        return FakeEffect(item, str(item.key).encode(), self.calls)

    def prefetch(self, items: list[FakeEffect]) -> Steps[None]:
        return done(None)

    def find_orphan(self, work: Work[Order, FakeEffect]) -> Steps[None]:
        return done(None)

    def passes_logged(self, committed: object) -> bool:
        return False

    def note_last(self, work: Work[Order, FakeEffect]) -> None:
        pass

    def log_dropped(self, effect: FakeEffect) -> Steps[None]:
        yield from ()


def perform(steps: Steps[Settled]) -> Settled:
    """Run a walk that requests only callbacks."""
    try:
        request = next(steps)
        while True:
            request = steps.send(request.function(*request.arguments))
    except StopIteration as end:
        settled: Settled = end.value
        return settled


def test_walk_announces_the_next_effect_of_an_event_and_withdraws_it_after_a_failure() -> None:
    source = FakeSource([[Order(3, "ann")], [Order(5, "bob"), Order(8, "cat")]])

    def intents(order: Order) -> list[Intent]:
        return [Intent(order.op_id, lambda: "failed" if order.op_id == "bob" else "ran"), Intent("mail", lambda: "ran")]

    settled = perform(Walker(source, 0, WalkOptions(intents=intents)).walk())

    assert source.calls == [
        "settle ann, then mail",
        "settle mail, then None",
        "settle bob, then mail",
        "withdraw bob",
        "withdraw mail",
    ]
    assert settled.stopped is not None
    assert (settled, settled.ran, settled.stopped.op_id, settled.stopped.reason) == (3, 2, "bob", "failed")

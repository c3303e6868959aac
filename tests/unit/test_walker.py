"""The walker's rules, with a fake in place of the journal."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, NamedTuple, TypeVar
from unittest import mock

import pytest
from hypothesis import given, settings, strategies as st

from recovery import Execute, Intent, Settled
from recovery.chains import ChainedIntent
from recovery.halts import Halts
from recovery.requests import Block, Sleeper, Spawn, Steps
from recovery.source import Begun, EffectEnding, EventWork, Unsettled, WalkOptions
from recovery.walker import walk
from recovery.workers import Workers

T = TypeVar("T")


def done(value: T) -> Steps[T]:
    yield from ()
    return value


class ApplicationError(Exception):
    pass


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
    reads: list[str]
    is_accepted: bool = False
    handler_name: str = "on_permanent_failure"
    provider = None

    def repeats(self, first: object) -> bool:
        return True

    def read_status(self) -> Steps[Unsettled]:
        self.reads.append(f"read {self.intent.key}")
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
    """`work_fields` are set on the `EventWork` of each event."""

    pages: list[list[Order] | Exception]
    work_fields: dict[str, Any] = field(default_factory=dict)
    calls: list[str] = field(default_factory=list)
    reads: list[str] = field(default_factory=list)

    def read_page(self) -> Steps[list[EventWork[Order, FakeEffect]]]:
        page = self.pages.pop(0) if self.pages else []
        if isinstance(page, Exception):
            raise page
        return done([EventWork(order, **self.work_fields) for order in page])

    def prepare(self, item: Intent | Execute, work: EventWork[Order, FakeEffect]) -> FakeEffect:
        assert isinstance(item, Intent)
        return FakeEffect(item, str(item.key).encode(), self.calls, self.reads, is_accepted=item.request == "accepted")

    def prefetch(self, items: list[FakeEffect]) -> Steps[None]:
        self.reads += [f"prefetch {item.intent.key}" for item in items]
        return done(None)

    def find_orphan(self, work: EventWork[Order, FakeEffect]) -> Steps[None]:
        return done(None)

    def stop_reason(self, work: object, error: Exception) -> Steps[None]:
        yield from ()

    def passes_logged(self, committed: object) -> bool:
        return False

    def note_last(self, work: EventWork[Order, FakeEffect]) -> None:
        pass

    def log_dropped(self, effect: FakeEffect) -> Steps[None]:
        yield from ()


@dataclass
class Task:
    """A walk or one of its workers, with the result of its last request."""

    steps: Steps[Any]
    on_end: Callable[[BaseException | None], None] | None = None
    resume: Callable[[], Any] | None = None

    def take_step(self, tasks: list[Task]) -> None:
        request = self.resume() if self.resume else next(self.steps)
        self.resume = partial(self.steps.send, None)
        if isinstance(request, Spawn):
            tasks.append(Task(request.steps, request.on_end))
        elif not isinstance(request, Block):  # A `Block` may end early for no reason.
            try:
                self.resume = partial(self.steps.send, request.function(*request.arguments))
            except ApplicationError as error:
                self.resume = partial(self.steps.throw, error)


def perform(steps: Steps[Settled], seed: int = 0) -> Settled:
    """Run a walk. It takes turns with its workers in an order that depends on the seed."""
    random = Random(seed)
    tasks = [Task(steps)]
    while True:
        task = random.choice(tasks)
        try:
            task.take_step(tasks)
        except StopIteration as end:
            tasks.remove(task)
            if task.on_end is None:
                assert tasks == []
                settled: Settled = end.value
                return settled
            task.on_end(None)


def test_walk_announces_the_next_effect_of_an_event_and_withdraws_it_after_a_failure() -> None:
    source = FakeSource([[Order(3, "ann")], [Order(5, "bob"), Order(8, "cat")]])

    def intents(order: Order) -> list[Intent]:
        return [Intent(order.op_id, lambda: "failed" if order.op_id == "bob" else "ran"), Intent("mail", lambda: "ran")]

    settled = perform(walk(source, 0, WalkOptions(intents=intents)))

    assert source.calls == [
        "settle ann, then mail",
        "settle mail, then None",
        "settle bob, then mail",
        "withdraw bob",
        "withdraw mail",
    ]
    assert settled.stopped is not None
    assert (settled, settled.ran, settled.stopped.op_id, settled.stopped.reason) == (3, 2, "bob", "failed")


def ending_as(ending: str, key: str) -> Intent:
    return Intent(key, lambda: ending)


@pytest.mark.parametrize(
    "form, endings, reads",
    [
        (list, ["ran ran", "ran ran"], []),
        (list, ["reused", "reused ran"], ["prefetch a", "prefetch b"]),
        (iter, ["ran", "ran ran"], ["read a"]),
        (iter, ["ran", "reused ran"], ["read a", "read b"]),
        (iter, ["reused", "reused ran ran"], ["prefetch a", "read a", "prefetch b", "read b"]),
    ],
)
def test_record_is_only_read_in_advance_if_its_effect_may_have_run(
    form: Callable[..., object], endings: list[str], reads: list[str]
) -> None:
    """`endings` are those of two events' effects, and `reads` are those for the second event."""
    source = FakeSource([[Order(1, "ann"), Order(2, "bob")]])

    def intents(order: Order) -> object:
        source.reads.clear()
        return form(map(ending_as, endings[order.position - 1].split(), "abc"))

    assert perform(walk(source, 0, WalkOptions(intents=intents))) == 2
    assert source.reads == reads


def test_retry_of_an_unchanged_list_reads_its_records_once_and_shares_its_commits() -> None:
    source = FakeSource([[Order(1, "ann")]], {"begun": [Begun(b"a", is_handled=False)]})

    perform(walk(source, 0, WalkOptions(intents=lambda _: [ending_as("ran", key) for key in "ab"])))

    assert source.reads == ["prefetch a", "prefetch b"]
    assert source.calls == ["settle a, then b", "settle b, then None"]


def chain(calls: list[str], _order: Order) -> Iterable[Intent]:
    for key in "ab":
        calls.append(f"yield {key}")
        yield ChainedIntent(key, lambda: "ran", has_next=key == "a", give_up_if=lambda: False)


def test_chain_of_a_new_event_is_announced_at_once_and_needs_no_common_slot() -> None:
    require_common_slot = mock.Mock()
    source = FakeSource([[Order(1, "ann")]], {"require_common_slot": require_common_slot})

    perform(walk(source, 0, WalkOptions(intents=partial(chain, source.calls))))

    assert source.calls == ["yield a", "yield b", "settle a, then b", "settle b, then None"]
    assert (source.reads, require_common_slot.call_count) == ([], 0)


def test_chain_of_an_unfinished_event_is_advanced_like_any_other_generator() -> None:
    source = FakeSource([[Order(1, "ann")]], {"unfinished": [b"a"]})

    perform(walk(source, 0, WalkOptions(intents=partial(chain, source.calls))))

    assert source.calls == ["yield a", "settle a, then None", "yield b", "settle b, then None"]


def test_chain_does_not_start_if_the_order_of_its_event_is_unknown() -> None:
    source = FakeSource([[Order(1, "ann")]])
    options = WalkOptions(intents=partial(chain, []), ordered_by=mock.Mock(side_effect=ApplicationError))

    with pytest.raises(ApplicationError):
        perform(walk(source, 0, options))

    assert source.calls == ["withdraw a"]


def test_gate_is_not_asked_whether_an_event_that_has_stopped_is_done() -> None:
    gate = mock.Mock(begin_turn=lambda _: done(True), check_done=mock.Mock(side_effect=ApplicationError))
    options = WalkOptions(intents=lambda _: [ending_as("reused", "a"), ending_as("failed", "b")], gate=gate)

    stop = perform(walk(FakeSource([[Order(1, "ann")]]), 0, options)).stopped

    assert stop is not None
    assert (stop.key, stop.reason) == ("b", "failed")


@pytest.mark.parametrize("cause", ["end of a worker", "wake"])
def test_wakeup_just_before_the_coordinator_sleeps_is_not_lost(cause: str) -> None:
    workers: Workers[str] = Workers(Halts())
    spawn = next(workers.start(1, "ann", done(None), lambda: True, Context()))
    sleeper = Sleeper()

    if cause == "wake":
        workers.wake()
    else:
        spawn.on_end(None)
    workers.wake_on_end(sleeper)

    assert sleeper.is_woken


class Step(NamedTuple):
    """How one effect ends. With "error", `intents` raises when it gets there. With "skip", `on_unresolved` stops."""

    ending: str
    passes_uncertain: bool


class Script(NamedTuple):
    """What `intents` does for one event, and what goes wrong around the event."""

    steps: list[Step]
    is_generator: bool
    ends_page: bool
    fault: str | None


ENDINGS = [*["ran", "accepted", "reused", "reconciled"] * 6, *["permanent", "unwanted", "handled", "uncertain"] * 2]
STOPS = ["failed", "unresolved", "conflict", "skip", "error"]
FAULTS = [*[None] * 30, "reading", "saving", "timeout"]
SCRIPTS = st.builds(
    Script,
    steps=st.lists(st.builds(Step, st.sampled_from(ENDINGS + STOPS), st.booleans()), max_size=3),
    is_generator=st.booleans(),
    ends_page=st.booleans(),
    fault=st.sampled_from(FAULTS),
)


class History:
    """Plays the events of one stream, at every third position."""

    def __init__(self, scripts: list[Script]) -> None:
        self.scripts = {3 * number: script for number, script in enumerate(scripts, 1)}
        self.source = FakeSource(self.pages())
        self.saved: list[int] = []

    def pages(self) -> list[list[Order] | Exception]:
        pages: list[list[Order] | Exception] = []
        page: list[Order] = []
        for position, script in self.scripts.items():
            page.append(Order(position, f"order {position}"))
            if script.ends_page or script.fault == "reading":
                pages.append(page)
                page = []
            if script.fault == "reading":
                pages.append(ApplicationError(f"reading after {position}"))
        return [*pages, page]

    def intents(self, order: Order) -> Iterable[Intent]:
        self.source.calls.append(f"intents of {order.op_id}")
        intents = self.generate(order)
        return intents if self.scripts[order.position].is_generator else list(intents)

    def generate(self, order: Order) -> Iterable[Intent]:
        for number, step in enumerate(self.scripts[order.position].steps):
            key = f"{order.op_id}, step {number}"
            if step.ending == "error":
                raise ApplicationError(key)
            compensation = Intent(f"undo {key}", lambda: "ran")
            yield Intent(
                key,
                partial(str, step.ending),
                request=step.ending,
                on_uncertain="continue" if step.passes_uncertain else "stop",
                on_permanent_failure=partial(handle, compensation) if step.ending == "handled" else None,
            )

    def must_stop(self) -> bool:
        return any(self.scripts[cursor].fault == "timeout" for cursor in self.saved)

    def save(self, cursor: int) -> Steps[None]:
        if self.scripts[cursor].fault == "saving":
            raise ApplicationError(f"saving {cursor}")
        self.saved.append(cursor)
        return done(None)

    def walk(self, concurrency: int, seed: int) -> object:
        """Return the result or the error, with the cursors that were saved and all that was done."""
        options = WalkOptions(
            intents=self.intents,
            on_unresolved=lambda intent, _: "skip" if intent.request == "skip" else "retry",
            must_stop=self.must_stop,
            concurrency=concurrency,
        )
        try:
            settled = perform(walk(self.source, 0, options, self.save), seed)
        except ApplicationError as error:
            return str(error), self.saved, self.source.calls
        return int(settled), vars(settled), self.saved, self.source.calls


def handle(compensation: Intent, _error: object) -> list[Intent]:
    return [compensation]


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(scripts=st.lists(SCRIPTS, max_size=10), seed=st.integers(0, 1000))
def test_both_walks_give_the_same_cursor_stop_and_effects_for_one_stream(scripts: list[Script], seed: int) -> None:
    assert History(scripts).walk(concurrency=4, seed=seed) == History(scripts).walk(concurrency=1, seed=seed)

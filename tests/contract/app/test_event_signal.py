"""When a worker's relay and read model look for events. The worker's clock moves only when the test moves it."""

import contextlib
import sqlite3
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar
from unittest import mock

import pytest

from journal import App, Committed, Retry
from journal._runtime import event_signal
from journal.admin import Admin
from journal.app._engine.queue.relay import Relay
from journal.app.read_models import ReadModel
from journal.app.read_models.projection import Projection
from journal.app.worker import dispatcher, projection_thread, services
from tests.support.threads import TIMEOUT_SECONDS, wait_until

pytestmark = pytest.mark.lmdb

HUGE = 2**62
POLL_SECONDS = 0.1
"""Long enough for a poll, because the worker looks at the clock every 50 ms."""


@dataclass
class Sold:
    number: int
    unreadable: ClassVar[int | None] = None

    def __post_init__(self) -> None:
        if self.number == self.unreadable:
            raise ValueError("unreadable")


@dataclass
class Viewed:
    """An event without a reaction."""


class Timeline:
    """The clock and the waits of a worker's dispatcher and of its one read model."""

    def __init__(self) -> None:
        self.now = 0.0
        self._changed = threading.Condition()
        self._deadlines: dict[Flag, float] = {}

    def wake(self, flag: "Flag") -> None:
        with self._changed:
            flag.has_been_set = True
            self._deadlines.pop(flag, None)
            self._changed.notify_all()

    def wait(self, flag: "Flag", seconds: float, *, clears: bool) -> bool:
        with self._changed:
            if not flag.has_been_set:
                self._deadlines[flag] = self.now + seconds + 1e-9
                self._changed.notify_all()
                self._changed.wait_for(lambda: flag not in self._deadlines, TIMEOUT_SECONDS)
            was_set = flag.has_been_set
            flag.has_been_set = was_set and not clears
            return was_set

    def advance(self, seconds: float = 0) -> None:
        """Move the clock from one timeout to the next. Return when both threads wait for a later time."""
        end = self.now + seconds
        with self._changed:
            while True:
                assert self._changed.wait_for(lambda: len(self._deadlines) == 2, TIMEOUT_SECONDS), "a thread spins"
                flag, deadline = min(self._deadlines.items(), key=lambda item: item[1])
                self.now = min(deadline, end)
                if deadline > end:
                    return
                del self._deadlines[flag]
                self._changed.notify_all()


@dataclass(eq=False)
class Flag:
    """Replaces a `Wakeup`, which a wait clears, or a `threading.Event`."""

    timeline: Timeline
    clears: bool
    has_been_set: bool = False

    def set(self) -> None:
        self.timeline.wake(self)

    def is_set(self) -> bool:
        return self.has_been_set

    def wait(self, seconds: float) -> bool:
        return self.timeline.wait(self, seconds, clears=self.clears)


class Shop:
    """An app with a read model and a reaction."""

    def __init__(self, path: Any, database: Path, stack: contextlib.ExitStack, timeline: Timeline) -> None:
        self.advance = timeline.advance
        self.counts: Counter[str] = Counter()
        self.failing: set[int] = set()
        self.mailed: list[int] = []
        self._database = database
        self._stack = stack
        self.app = stack.enter_context(contextlib.closing(App(path, events=Sold | Viewed)))
        self.app.reaction(Sold, name="mail")(lambda event: self.mailed.append(event.data.number))
        self.j = self.app.journal

    def start(self, handlers: list[str] | None = None, **options: Any) -> ReadModel:
        def sales(db: sqlite3.Connection, event: Committed[Sold | Viewed]) -> None:
            if isinstance(event.data, Viewed):
                return
            if event.data.number in self.failing:
                raise ValueError("not now")
            db.execute("INSERT INTO sales VALUES (?)", [event.data.number])

        reset = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (number)"]
        model = self.app.read_model(self._connect, reset=reset, name="sales", **options)(sales)
        self._stack.enter_context(self.app.worker(handlers=handlers))
        self.advance(POLL_SECONDS)
        self.counts.clear()
        return model

    def _connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self._database)

    def as_other_process(self) -> contextlib.AbstractContextManager[object]:
        """Hide the commits of a `with` block from the signal."""
        return mock.patch.object(self.j._handle.watcher.events, "note_commit")

    def sell(self, number: int, stream: str = "till") -> int:
        """Append an event without announcing it."""
        with self.as_other_process():
            return self.j.append(stream, Sold(number), op_id=str(number)).position

    def announce(self, position: int) -> None:
        self.j._handle.watcher.events.announce(position)
        self.advance()

    def rows(self) -> list[int]:
        with contextlib.closing(self._connect()) as db:
            return [number for (number,) in db.execute("SELECT number FROM sales")]


@pytest.fixture
def shop(path: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    timeline = Timeline()
    clock = SimpleNamespace(**vars(time) | {"monotonic": lambda: timeline.now})
    for module in (dispatcher, event_signal, projection_thread, services):
        monkeypatch.setattr(module, "time", clock)
    for module in (dispatcher, projection_thread):
        monkeypatch.setattr(module, "Wakeup", lambda: Flag(timeline, clears=True))
    threads = SimpleNamespace(Event=lambda: Flag(timeline, clears=False), Thread=threading.Thread)
    monkeypatch.setattr(projection_thread, "threading", threads)

    counts: Counter[str] = Counter()

    def count(cls: type, method: str, name: str) -> None:
        original: Callable[..., Any] = getattr(cls, method)

        def counted(*arguments: Any, **options: Any) -> Any:
            counts[name] += 1
            return original(*arguments, **options)

        monkeypatch.setattr(cls, method, counted)

    with contextlib.ExitStack() as stack:
        shop = Shop(path, tmp_path / "shop.db", stack, timeline)
        shop.counts = counts
        count(Projection, "attempt", "transactions")
        count(Relay, "advance", "relays")
        count(services.Services, "poll", "polls")
        yield shop


@pytest.mark.slow
def test_idle_read_model_reads_every_ten_seconds(shop: Shop) -> None:
    shop.start()
    with shop.as_other_process():
        shop.j.step("not an event", lambda: None)
    shop.advance(9)
    assert shop.counts["transactions"] == 0
    shop.advance(1)
    assert shop.counts["transactions"] == 1


@pytest.mark.parametrize("source", ["own commit", "notice", "poll"])
def test_event_causes_one_read_by_the_read_model_and_one_by_the_relay(shop: Shop, source: str) -> None:
    shop.start()
    if source == "own commit":
        shop.j.append("till", Sold(1), op_id="1")
    elif source == "notice":
        shop.announce(shop.sell(1))
    else:
        shop.sell(1)
    shop.advance(POLL_SECONDS if source == "poll" else 0)
    assert shop.rows() == [1]
    wait_until(lambda: shop.mailed == [1])

    shop.advance(2 * POLL_SECONDS)
    assert (shop.counts["transactions"], shop.counts["relays"]) == (1, 1)


@pytest.mark.slow
def test_polls_are_frequent_only_for_a_while_after_an_unannounced_event(shop: Shop) -> None:
    def polls_in_half_a_second() -> int:
        shop.counts.clear()
        shop.advance(0.5)
        return shop.counts["polls"]

    shop.start(["sales"])
    shop.announce(shop.sell(1))
    assert polls_in_half_a_second() <= 10
    shop.sell(2)
    assert 70 <= polls_in_half_a_second() <= 100
    shop.advance(2.5)
    assert polls_in_half_a_second() <= 10


def test_notice_that_arrives_after_the_poll_ends_the_frequent_polls(shop: Shop) -> None:
    shop.start(["sales"])
    position = shop.sell(1)
    shop.advance(POLL_SECONDS)
    shop.announce(position)
    shop.counts.clear()
    shop.advance(0.5)
    assert shop.counts["polls"] <= 11
    assert shop.counts["transactions"] == 0


def test_many_events_without_a_reaction_cause_few_rounds_and_delay_a_job_by_one_poll(shop: Shop) -> None:
    shop.start()
    for number in range(10):
        shop.j.append_all("window", [(f"{number}-{each}", Viewed()) for each in range(10)])
        shop.advance(0.004)
    assert shop.counts["relays"] == 1

    shop.j.append("till", Sold(1), op_id="1")
    shop.advance(POLL_SECONDS)
    wait_until(lambda: shop.mailed == [1])


def test_flood_of_false_notices_causes_few_reads_and_hides_no_event(shop: Shop) -> None:
    shop.start()
    for number in range(100):
        for position in (0, shop.j.head(), HUGE + number):
            shop.announce(position)
        shop.advance(0.003)
    assert shop.counts["transactions"] <= 4
    assert shop.counts["relays"] <= 4

    shop.sell(1)
    for number in range(10):
        shop.announce(2 * HUGE + number)
        shop.advance(POLL_SECONDS / 10)
    assert shop.rows() == [1]
    assert shop.j.cursor("on/mail") > 0


def test_event_is_found_at_a_position_that_was_announced_before_it(shop: Shop) -> None:
    shop.start()
    position = shop.j.head() + 1
    shop.announce(position)
    assert shop.sell(1) == position
    shop.advance(POLL_SECONDS)
    assert shop.rows() == [1]
    assert shop.j.cursor("on/mail") >= position


def test_read_model_applies_all_pages_after_one_signal(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._store.PAGE_RECORDS", 2)
    shop.start(["sales"])
    for number in range(1, 4):  # The last read reaches the end of the log, but has one event more than a page.
        shop.sell(number)
    shop.announce(shop.j.head())
    assert shop.rows() == [1, 2, 3]


def test_read_model_reports_an_unreadable_event_after_the_ones_before_it(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.start(["sales"])
    shop.sell(1)
    position = shop.sell(2)
    monkeypatch.setattr(Sold, "unreadable", 2)
    shop.announce(position)
    assert shop.rows() == [1]
    assert shop.counts["transactions"] == 2


@pytest.mark.slow
def test_read_model_passes_compacted_events_and_then_rests(shop: Shop) -> None:
    shop.start(["sales"], past_compacted=["clicks"])
    shop.sell(1)
    last = shop.sell(0, "clicks")
    with shop.as_other_process():
        shop.j.compact("clicks", last, past_cursors=["sales", "on/mail"])
    shop.advance(2)
    assert shop.rows() == [1]
    assert shop.j.cursor("sales") >= last
    assert shop.counts["transactions"] == 2


def test_worker_continues_a_read_model_at_once_after_a_new_declaration(shop: Shop) -> None:
    shop.start()
    shop.app.handler(name="late")(lambda: None)
    shop.advance(POLL_SECONDS)
    assert shop.counts["transactions"] == 1

    shop.announce(shop.sell(1))
    assert shop.rows() == [1]


@pytest.mark.slow
def test_worker_finishes_an_interrupted_rebuild_although_it_ignores_signals(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._store.PAGE_RECORDS", 2)
    sales = shop.start(["sales"])
    positions = [shop.sell(number) for number in (1, 2, 3)]
    shop.announce(positions[-1])
    shop.failing.add(3)
    with pytest.raises(ValueError, match="not now"):
        sales.rebuild()
    shop.failing.clear()
    assert shop.rows() == [1, 2]

    for _ in range(10):
        shop.j._handle.watcher.events._give(positions[-1])
        shop.advance(1.01)
    assert shop.rows() == [1, 2, 3]


def test_signals_do_not_shorten_the_delay_of_a_retry_but_an_operator_does(shop: Shop) -> None:
    shop.start(["sales"], retry=Retry(initial=60))
    shop.failing.add(1)
    for number in range(1, 6):
        shop.announce(shop.sell(number))
        shop.advance(POLL_SECONDS)
    assert shop.counts["transactions"] == 1

    shop.failing.clear()
    Admin(shop.j).retry_consumer("sales", actor="eve", reason="fixed")
    shop.advance(0.5)
    assert shop.rows() == [1, 2, 3, 4, 5]

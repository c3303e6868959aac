"""Whatever is announced or lost, a poll leads a reader to every event. A list of records stands for the log."""

import random
from dataclasses import dataclass
from typing import Any

import pytest

from journal._runtime import event_signal
from journal._runtime.event_signal import EventSignal, PendingSignal

HUGE = 2**62


@dataclass(eq=False)
class Record:
    is_event: bool


class Log:
    """A remote store with the signal of one handle, and one reader."""

    is_remote = True

    def __init__(self) -> None:
        self.records = [Record(is_event=False)]
        self.restored_at = 0
        self.durable_head = 1
        self.read_records: list[Record] = []
        self.reads = 0
        self.searches = 0
        self._pending = PendingSignal()
        store: Any = self
        self.signal = EventSignal(store)
        self.signal.receiver = self._pending.add
        self.poll()
        self.read()
        self.reads = 0

    def known_head(self) -> int:
        return self.durable_head

    def search(self, after: int) -> bool:
        self.searches += 1
        self.durable_head = len(self.records)
        return any(record.is_event for record in self.records[after:])

    def add(self, *, is_event: bool) -> int:
        """Commit a record through another handle."""
        self.records.append(Record(is_event))
        return len(self.records)

    def commit(self, *, is_event: bool) -> None:
        self.durable_head = position = self.add(is_event=is_event)
        self.signal.note_commit(range(position, position + 1), has_event=is_event)

    def crash(self) -> None:
        del self.records[self.durable_head :]

    def restore(self, head: int) -> None:
        del self.records[head:]
        self.durable_head = len(self.records)
        self.restored_at += 1

    def poll(self) -> None:
        self.signal.note_poll(len(self.records), self.signal.announced)

    def read(self) -> None:
        if self._pending.take() > len(self.read_records):
            self.reads += 1
            self.read_records = self.records.copy()
            self.durable_head = len(self.records)

    def has_unread_event(self) -> bool:
        return any(record.is_event and record not in self.read_records for record in self.records)


@pytest.fixture(autouse=True)
def search_in_list(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_signal, "_may_have_event", Log.search)


def act(log: Log, choices: random.Random) -> None:
    match choices.choice(["add", "add", "commit", "announce", "lie", "poll", "read", "crash", "restore"]):
        case "add":
            log.add(is_event=choices.random() < 0.5)
        case "commit":
            log.commit(is_event=choices.random() < 0.5)
        case "announce":
            log.signal.announce(log.add(is_event=True))
        case "lie":
            log.signal.announce(len(log.records) + choices.choice([-1, 0, 1, 2, HUGE]))
        case "poll":
            log.poll()
        case "read":
            log.read()
        case "crash":
            log.crash()
        case "restore":
            log.restore(choices.randint(1, len(log.records)))


def test_no_history_hides_an_event_from_the_next_two_polls() -> None:
    for seed in range(2_000):
        log, choices = Log(), random.Random(seed)
        for _ in range(choices.randint(2, 10)):
            act(log, choices)
        log.poll()
        log.poll()
        log.read()
        assert not log.has_unread_event(), seed


def test_event_is_found_if_a_crash_has_replaced_the_records_that_a_poll_has_seen() -> None:
    log = Log()
    log.signal.announce(log.add(is_event=True))
    log.poll()
    log.crash()
    log.read()

    log.add(is_event=True)
    log.add(is_event=False)
    log.poll()
    log.read()
    assert not log.has_unread_event()


def test_event_is_found_if_the_log_has_grown_again_after_a_restore() -> None:
    log = Log()
    log.commit(is_event=True)
    log.poll()
    log.read()

    log.restore(1)
    log.add(is_event=True)
    log.add(is_event=False)
    log.poll()
    log.read()
    assert not log.has_unread_event()


def test_event_is_found_after_the_head_has_gone_back_without_a_restore() -> None:
    log = Log()
    for is_event in (True, False, False):
        log.commit(is_event=is_event)
        log.poll()
        log.read()

    del log.records[1:]
    log.poll()
    log.read()
    log.poll()
    log.add(is_event=True)
    log.poll()
    log.read()
    assert not log.has_unread_event()


def test_poll_does_not_search_announced_events_or_own_commits() -> None:
    log = Log()
    for _ in range(10):
        log.signal.announce(log.add(is_event=True))
        log.read()
        log.commit(is_event=False)
        log.commit(is_event=False)
        log.poll()
        log.read()
    assert (log.reads, log.searches) == (10, 0)


def test_poll_does_not_search_while_each_poll_has_a_new_notice() -> None:
    log = Log()
    for _ in range(10):
        log.signal.announce(log.add(is_event=True))
        log.add(is_event=False)
        log.poll()
        log.read()
    assert (log.reads, log.searches) == (10, 0)


def test_false_notices_just_below_an_event_delay_it_by_one_poll_at_most() -> None:
    log = Log()
    first, second, _ = (log.add(is_event=False) for _ in range(3))
    log.read_records = log.records.copy()
    log.add(is_event=True)
    for position in (first, second):
        log.signal.announce(position)
        log.poll()
        log.read()
    assert not log.has_unread_event()


def test_true_notices_need_no_poll() -> None:
    log = Log()
    for _ in range(10):
        log.signal.announce(log.add(is_event=True))
        log.read()
        assert not log.has_unread_event()


def test_notices_count_again_after_a_poll_has_confirmed_one() -> None:
    log = Log()
    for number in range(10):
        log.signal.announce(HUGE + number)
    log.poll()
    log.signal.announce(log.add(is_event=True))
    log.poll()
    log.read()

    log.signal.announce(log.add(is_event=True))
    log.read()
    assert not log.has_unread_event()

"""Run the rate limiter of the guide to consumers."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import journal
from tests.integration.docs.listings import extend, listings
from tests.integration.docs.pages import edit
from tests.support.platforms import needs_signals

DIE_WHILE_ALL_WORKERS_WAIT = """
import os, signal, threading
import journal

limiter = Limiter(Rate(1, 3_600_000))
all_workers = threading.Barrier(32)

def wait_for_turn(wait=wait_for_turn):
    all_workers.wait()
    wait()

sms.deliver = lambda key: os.kill(os.getpid(), signal.SIGKILL)
with journal.open("disk1/bank.journal") as j:
    with j.consumer("texts", intents=texts, start="beginning", concurrency=32) as done:
        done.result()
"""


@pytest.fixture
def j(tmp_path: Path) -> Iterator[journal.Journal]:
    (tmp_path / "disk1").mkdir()
    with (
        listings("guides/consumers.md", tmp_path),
        journal.open("disk1/bank.journal", create=True) as opened,
    ):
        yield opened


def ship_orders(j: journal.Journal, count: int) -> None:
    for number in range(count):
        j.append(f"order-{number}", "shipped", op_id="shipped")


@needs_signals
@pytest.mark.parametrize("waits_in_run, in_doubt", [(False, 1), (True, 32)])
def test_kill_leaves_waiting_texts_in_doubt_only_if_they_wait_in_run(
    j: journal.Journal, waits_in_run: bool, in_doubt: int
) -> None:
    if waits_in_run:
        edit("texts.py", "    wait_for_turn()\n", "")
        edit("texts.py", "    try:\n", "    wait_for_turn()\n    try:\n")
    extend("texts.py", DIE_WHILE_ALL_WORKERS_WAIT)
    ship_orders(j, 32)

    assert subprocess.call([sys.executable, "texts.py"]) == -signal.SIGKILL

    assert len(j.unfinished()) == in_doubt


class FakeTime:
    """Replaces the module `time` for one thread."""

    def __init__(self) -> None:
        self.seconds = 1000.0

    def monotonic(self) -> float:
        return self.seconds

    def sleep(self, seconds: float) -> None:
        self.seconds += seconds


@pytest.fixture
def texts(j: journal.Journal, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """Provide the guide's module, with the same fake time as its limiter."""
    module = import_module("texts")
    time = FakeTime()
    [bucket] = module.limiter.buckets()
    monkeypatch.setattr(module, "time", time)
    monkeypatch.setattr(bucket, "now", lambda: round(time.seconds * 1000))
    monkeypatch.setattr("pyrate_limiter.limiter.sleep", time.sleep)
    monkeypatch.setattr(bucket, "leak", lambda *_: 0)  # The limiter's thread may have read the real clock.
    with module.limiter:
        yield module


def test_texts_are_evenly_spaced(j: journal.Journal, texts: Any) -> None:
    sent_at: list[float] = []
    texts.sms = SimpleNamespace(deliver=lambda _: sent_at.append(texts.time.seconds))
    ship_orders(j, 5)

    j.recover("texts", intents=texts.texts)

    assert [round(later - earlier, 2) for earlier, later in pairwise(sent_at)] == [0.1] * 4


def test_status_429_delays_the_other_streams(j: journal.Journal, texts: Any) -> None:
    allowed_at = texts.time.seconds + 30

    def deliver(key: journal.Key) -> None:
        if texts.time.seconds < allowed_at:
            raise journal.RetryAfter(30)

    texts.sms = SimpleNamespace(deliver=deliver)
    ship_orders(j, 2)

    assert j.recover(0, intents=texts.texts, stream="order-0").stopped
    assert not j.recover(0, intents=texts.texts, stream="order-1").stopped

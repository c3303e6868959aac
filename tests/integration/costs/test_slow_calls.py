"""The work for one event doesn't grow with the number of events that are running."""

import asyncio
import contextlib
import sys
from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Retry
from recovery.scheduling import scheduler

pytestmark = pytest.mark.usefixtures("no_timed_work")

QUICK_EVENTS = 50


@contextlib.contextmanager
def counting_lines() -> Iterator[Counter[str]]:
    """Count the lines that this thread executes, by package."""
    lines: Counter[str] = Counter()

    def trace(frame: Any, event: str, _: object) -> Any:
        if event == "line":
            lines[frame.f_globals.get("__name__", "").partition(".")[0]] += 1
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        yield lines
    finally:
        sys.settrace(previous)


async def lines_per_event(slow_calls: int) -> float:
    started: asyncio.Queue[str] = asyncio.Queue()
    may_finish = asyncio.Event()

    async def call(kind: str) -> None:
        started.put_nowait(kind)
        if kind == "slow":
            await may_finish.wait()
        elif kind == "in doubt":
            raise TimeoutError

    async def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("call"), partial(call, event.data), reconcile=lambda: None)]

    async def start(kind: str, count: int) -> int:
        events = await j.append_across([(f"{kind}-{number}", "1", kind) for number in range(count)])
        for _ in range(count):
            await started.get()
        return events[-1].position

    async with (
        journal.open_async(":memory:") as j,
        j.consumer("calls", intents=intents, concurrency=1_000, retry=Retry(initial=3_600, maximum=3_600)),
    ):
        await start("in doubt", 1)
        await start("slow", slow_calls)
        await j.wait_for_cursor("calls", await start("warm-up", 1), only=True)
        with counting_lines() as lines:
            await j.wait_for_cursor("calls", await start("quick", QUICK_EVENTS), only=True)
        may_finish.set()
    return (lines["journal"] + lines["recovery"]) / QUICK_EVENTS


def test_event_beside_800_slow_calls_costs_no_more_than_beside_8(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler, "SLOW_SECONDS", 0)

    few, many = asyncio.run(lines_per_event(8)), asyncio.run(lines_per_event(800))

    assert many < min(1.5 * few, 2_600)

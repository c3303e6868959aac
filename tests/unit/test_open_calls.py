"""A call that is cancelled during a commit runs on until the commit ends, although its caller has already left."""

import asyncio
import threading
import time
from types import SimpleNamespace
from typing import Any

import pytest

from journal.app._engine.running.branches import CallReplay, OpenCall


@pytest.fixture
def replay() -> CallReplay:
    app: Any = SimpleNamespace(ctx=SimpleNamespace(monotonic=time.monotonic), new_lock=threading.RLock)
    return CallReplay(app, lambda: None)


def start(replay: CallReplay, *, is_async: bool) -> OpenCall:
    turn = OpenCall(is_main=False, is_async=is_async, can_block=True, started_at=0)
    replay.start(turn)
    return turn


def has_to_wait(replay: CallReplay) -> bool:
    return next(replay.take_turn(start(replay, is_async=False), (2,)), None) is not None


def test_cancelled_call_does_not_stay_in_line(replay: CallReplay) -> None:
    cancelled = start(replay, is_async=True)
    replay.end(cancelled)
    steps = replay.take_turn(cancelled, (1,))
    next(steps)
    with pytest.raises(asyncio.CancelledError):
        steps.throw(asyncio.CancelledError())

    assert not has_to_wait(replay)


def test_cancelled_call_does_not_keep_its_turn(replay: CallReplay) -> None:
    cancelled = start(replay, is_async=False)
    replay.end(cancelled)
    assert list(replay.take_turn(cancelled, (1,))) == []

    assert not has_to_wait(replay)

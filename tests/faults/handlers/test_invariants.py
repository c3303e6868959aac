"""The check of the invariants finds planted bugs."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from journal import App
from journal.app._engine.running.branches import OpenCall
from journal.app._engine.running.withholding import Withholder
from tests.faults.handlers import invariants


def replay_cancelled_step(directory: Path) -> list[str]:
    """Run and replay a job whose step is too slow only at first. Return the violations."""
    with invariants.checking(directory), contextlib.closing(App(directory / "journal")) as app:
        timeouts: list[asyncio.Timeout] = []

        @app.step
        async def quote() -> None:
            if len(timeouts) == 1:
                timeouts[0].reschedule(0)
                await asyncio.Event().wait()

        @app.effect
        async def charge() -> None:
            pass

        @app.handler
        async def order(_: int) -> None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(60) as timeout:
                    timeouts.append(timeout)
                    await quote()
            await charge()
            await app.wait_for_async("replay", timeout=60)

        job = order.submit(1, id="1")
        app.recover()
        job.deliver("replay", None)
        app.recover()
        assert job.info().status == "completed"
    return invariants.violations(directory)


def test_correct_replay_has_no_violation(tmp_path: Path) -> None:
    assert replay_cancelled_step(tmp_path) == []


def test_call_that_is_not_withheld_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Withholder, "withhold", lambda *_: ())

    assert replay_cancelled_step(tmp_path) == ["job 1: quote was not withheld"]


def test_unprotected_effect_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(OpenCall, "protect", lambda _: None)

    assert replay_cancelled_step(tmp_path) == [
        "job 1: charge started without protection",
        "job 1: charge succeeded without protection",
    ]

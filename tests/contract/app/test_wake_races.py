"""A branch is woken even if its wait ends between its last read and the moment at which it is blocked."""

import asyncio
import threading
from pathlib import Path
from typing import Any

import pytest

from journal import App
from journal._core.requests import Block, Steps
from journal.app._engine.running import blocking, waits
from tests.support.threads import wait_until


@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_message_that_arrives_just_before_its_branch_is_blocked_wakes_it_beside_a_running_step(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, store: str
) -> None:
    app = App(request.getfixturevalue("postgres_url") if store == "postgres" else tmp_path / "journal")
    request.addfinalizer(app.close)
    has_read, may_block, should_stop = threading.Event(), threading.Event(), threading.Event()
    polled_heads = [0]
    read_changes = blocking._read_changes

    def note_poll(*args: Any) -> Any:
        head, changed = read_changes(*args)
        polled_heads.append(head)
        return head, changed

    def block_late(execution: Any, open_call: Any, wait: Any) -> Steps[None]:
        while wait.name == "stop" and not may_block.is_set():
            has_read.set()
            yield Block(open_call, 0.01)
        yield from blocking.block(execution, open_call, wait)

    monkeypatch.setattr(blocking, "_read_changes", note_poll)
    monkeypatch.setattr(waits, "block", block_late)

    @app.step
    async def render() -> None:
        await asyncio.to_thread(should_stop.wait)

    async def stop_on_request() -> None:
        await app.wait_for_async("stop")
        should_stop.set()

    @app.handler
    async def export(_: str) -> None:
        await asyncio.gather(render(), app.wait_for_async("approval"), stop_on_request())

    job = export.submit("7", id="7")
    with app.worker():
        try:
            wait_until(lambda: has_read.is_set() and polled_heads[-1] > 0)
            job.deliver("stop", True)
            wait_until(lambda: polled_heads[-1] == app.journal.head())
            may_block.set()
            wait_until(should_stop.is_set)
        finally:
            may_block.set()
            should_stop.set()

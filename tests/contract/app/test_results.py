"""Waiting for the results of jobs. Changes through `Admin` are found by polling, like those of another process."""

import asyncio
import time
from typing import Any
from unittest import mock

import pytest

from journal import App, JobCancelledError
from journal.admin import Admin
from journal.app import handlers as jobs
from journal.app._engine.model.declarations import POLL_SECONDS
from journal.errors import JobNotFoundError, JournalClosedError
from tests.support.apps import Service, by_order
from tests.support.threads import TIMEOUT_SECONDS, wait_until


def test_lost_job_is_not_confused_with_another_at_its_position(service: Service) -> None:
    handler = service.calling(service.step(by_order))
    lost = handler.submit("ann", id="a")

    with service.app.override(":memory:"):  # like a backup from before the submission
        handler.submit("bob", id="b")
        service.recover()
        with pytest.raises(JobNotFoundError):
            service.call(lost, "result", 0)
        with pytest.raises(JobNotFoundError):
            service.call(lost, "info")


def test_timeout_of_a_held_job_names_the_cause(service: Service) -> None:
    handler = service.calling(service.nap, ordered_by=by_order)
    _, held = (handler.submit(1, id=name) for name in "ab")
    service.recover()

    with pytest.raises(TimeoutError, match="earlier job"):
        service.call(held, "result", 0)


async def start_waiting(app: App, job: Any, count: int) -> list[asyncio.Task[Any]]:
    """Start tasks that wait for a result, and return once each has read the job."""
    ctx, seen = app._opener.get().ctx, set()
    wait = ctx.wait

    def record(watch: Any) -> Any:
        seen.add(asyncio.current_task())
        return wait(watch)

    with mock.patch.object(ctx, "wait", record):
        tasks = [asyncio.create_task(job.result_async()) for _ in range(count)]
        await asyncio.to_thread(wait_until, lambda: all(task in seen for task in tasks))
    return tasks


def test_waiters_share_one_poll(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "find_jobs", find_job := mock.Mock(wraps=jobs.find_jobs))
    handler = app.handler(name="fulfil")(by_order)
    idle, cancelled = (handler.submit(1, id=name) for name in "ab")

    async def main() -> None:
        started = time.monotonic()
        tasks = await start_waiting(app, idle, 100)
        await asyncio.sleep(3 * POLL_SECONDS)
        assert find_job.call_count <= 100 + 2 * (time.monotonic() - started) / POLL_SECONDS

        (last,) = await start_waiting(app, cancelled, 1)
        Admin(app.journal).cancel("fulfil", "b", actor="ann", reason="test")
        before = find_job.call_count
        with pytest.raises(JobCancelledError):
            await last
        assert find_job.call_count - before < 90  # It did not have to wait for the lookups of the others.

        await app.close_async()
        assert {type(error) for error in await asyncio.gather(*tasks, return_exceptions=True)} == {JournalClosedError}

    asyncio.run(asyncio.wait_for(main(), TIMEOUT_SECONDS))


def test_large_result_of_an_effect_is_stored(app: App) -> None:
    @app.effect
    def export(size: int) -> str:
        return "x" * size

    job = app.handler(name="report")(export).submit(100_000, id="1")
    app.recover()

    assert job.result(0) == "x" * 100_000

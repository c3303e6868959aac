"""The asyncio timers and the threads of a handler, beside its waits."""

import asyncio
import contextlib
import runpy
import sys
import threading
import types
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import anyio
import pytest

from journal import App, NotPerformed
from journal.app._engine.running import branches
from tests.support.service import BY, COMPLETED, DIVERGED, Site, error_of, status
from tests.support.stubs import Stub

pytestmark = pytest.mark.usefixtures("impatient")

PARKED = ("parked", "error")
WAITING = ("waiting", "message")


async def with_timeout(wait: Any, seconds: float) -> None:
    async with asyncio.timeout(seconds):
        await wait()


async def with_wait_for(wait: Any, seconds: float) -> None:
    await asyncio.wait_for(wait(), seconds)


async def with_wait(wait: Any, seconds: float) -> None:
    await asyncio.wait([asyncio.ensure_future(wait())], timeout=seconds)


async def with_fail_after(wait: Any, seconds: float) -> None:
    with anyio.fail_after(seconds):
        await wait()


async def with_move_on_after(wait: Any, seconds: float) -> None:
    with anyio.move_on_after(seconds):
        await wait()


async def with_call_later(wait: Any, seconds: float) -> None:
    task = asyncio.ensure_future(wait())
    asyncio.get_running_loop().call_later(seconds, task.cancel)
    await task


async def with_call_at(wait: Any, seconds: float) -> None:
    loop, task = asyncio.get_running_loop(), asyncio.ensure_future(wait())
    loop.call_at(loop.time() + seconds, lambda: task.cancel("too late"))
    await task


TIMEOUTS = [
    with_timeout,
    with_wait_for,
    with_wait,
    with_fail_after,
    with_move_on_after,
    with_call_later,
    with_call_at,
]


@pytest.mark.parametrize("limit", TIMEOUTS)
def test_timeout_around_a_wait_parks_the_job(site: Site, app: App, limit: Any) -> None:
    ship = site.async_effect("ship")

    @app.handler
    async def fulfil(order: int) -> None:
        await limit(lambda: app.wait_for_async("approval"), 3600)
        await ship()

    job = fulfil.submit(1, id="a")
    site.recover()
    job.deliver("approval")
    site.recover()

    assert (status(job), site.done) == (PARKED, [])
    assert f"{limit.__name__} had an asyncio timeout running" in error_of(job)


@pytest.mark.slow
def test_short_timeout_does_not_expire_while_its_effect_is_paused(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(branches, "QUIET_SECONDS", 1.5)
    ship = site.async_effect("ship")

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.wait_for(ship(), 1)

    job = fulfil.submit(1, id="a")
    site.admin.pause("effect", "ship", **BY)
    site.recover()
    assert status(job) == ("waiting", "paused")


@pytest.mark.parametrize("wait", ["sleep", "any", "thread"])
def test_timeout_around_any_kind_of_wait_parks_the_job(site: Site, app: App, wait: str) -> None:
    @app.handler
    async def fulfil(order: int) -> None:
        async with asyncio.timeout(3600):
            if wait == "sleep":
                await app.sleep_async("nap", 7200)
            elif wait == "any":
                await app.wait_any_async("answer", ["yes", "no"])
            else:
                await asyncio.to_thread(app.wait_for, "approval")

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == PARKED


@pytest.mark.parametrize("sleep", [asyncio.sleep, anyio.sleep])
def test_race_of_a_sleep_against_a_child_parks_the_job(site: Site, app: App, sleep: Any) -> None:
    @app.handler
    async def pack(order: int) -> None:
        await app.wait_for_async("packed")

    @app.handler
    async def fulfil(order: int) -> None:
        child = await pack.submit_async(order, id="p")
        racers = [asyncio.ensure_future(child.result_async()), asyncio.create_task(sleep(3600))]
        await asyncio.wait(racers, return_when=asyncio.FIRST_COMPLETED)

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == PARKED
    assert "was in asyncio.sleep()" in error_of(job)


@pytest.mark.parametrize(
    "style,seconds",
    [(style, 3600) for style in ("forget", "finally", "group", "gather", "stuck", "main")]
    + [("forget", 0.01), ("finally", 0.01)],
)
def test_job_is_parked_instead_of_dropping_a_sleeping_task(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, style: str, seconds: float
) -> None:
    monkeypatch.setattr(branches, "TIMER_SECONDS", 0.02)
    remind = site.async_effect("remind")
    tasks = []

    async def remind_later() -> None:
        for _ in range(10_000):
            await asyncio.sleep(seconds)
        await remind()

    @app.handler
    async def fulfil(order: int) -> None:
        if style in ("gather", "stuck"):
            await asyncio.gather(remind_later(), app.wait_for_async("approval"), return_exceptions=style == "stuck")
        elif style == "main":
            tasks.append(asyncio.ensure_future(app.wait_for_async("approval")))
            await remind_later()
        elif style == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(remind_later())
                await app.wait_for_async("approval")
        else:
            tasks.append(asyncio.create_task(remind_later()))
        if style == "finally":
            try:
                await app.wait_for_async("approval")
            finally:
                tasks[0].cancel()

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == PARKED
    assert "remind_later was in asyncio.sleep()" in error_of(job)


@pytest.mark.parametrize("remedy", ["timeout=", "app.sleep_async()", "cancel and await the task"])
def test_each_remedy_in_the_error_resumes_the_job(site: Site, app: App, remedy: str) -> None:
    @app.handler(name="fulfil")
    async def mistaken(order: int) -> None:
        async with asyncio.timeout(3600):
            await app.wait_for_async("approval")

    job = mistaken.submit(1, id="a")
    site.recover()
    assert remedy in error_of(job)
    app = site.deploy()

    @app.handler
    async def fulfil(order: int) -> Any:
        if remedy == "timeout=":
            return await app.wait_for_async("approval", timeout=3600, default="late")
        if remedy == "app.sleep_async()":
            racers = [app.wait_for_async("approval"), app.sleep_async("deadline", 3600)]
            await asyncio.wait(map(asyncio.ensure_future, racers), return_when=asyncio.FIRST_COMPLETED)
            return "late"
        heartbeat = asyncio.create_task(asyncio.sleep(3600))
        await asyncio.sleep(0)
        heartbeat.cancel()
        await asyncio.wait([heartbeat])
        return await app.wait_for_async("approval")

    job = fulfil.job("a")
    job.retry()
    site.recover()
    assert status(job) == WAITING
    if remedy.startswith("cancel"):
        job.deliver("approval", "late")
    site.recover(after=3600)
    assert job.result(0) == "late"


@pytest.mark.parametrize("waits", [False, True])
@pytest.mark.parametrize("style", ["cancelled", "nested", "stopped"])
def test_heartbeat_that_is_stopped_in_time_does_not_park_the_job(site: Site, app: App, style: str, waits: bool) -> None:
    charge = site.async_effect("charge")
    tasks: list[asyncio.Task[None]] = []

    async def heartbeat(seconds: float) -> None:
        while tasks:  # noqa: ASYNC110 - a common way to write it
            await asyncio.sleep(seconds)

    async def supervise() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(heartbeat(60))

    @app.handler
    async def fulfil(order: int) -> None:
        start: Any = {"cancelled": lambda: heartbeat(60), "nested": supervise, "stopped": lambda: heartbeat(0.01)}
        tasks.append(asyncio.create_task(start[style]()))
        await charge()
        if style == "stopped":
            tasks.clear()
        else:
            tasks[0].cancel()
        if waits:
            await app.wait_for_async("approval")

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == (WAITING if waits else COMPLETED)


@pytest.mark.parametrize("limit", [with_timeout, with_wait_for, with_wait, with_fail_after, with_move_on_after])
def test_timeouts_that_have_ended_or_expired_do_not_park_the_job(site: Site, app: App, limit: Any) -> None:
    charge = site.async_effect("charge")

    @app.handler
    async def fulfil(order: int) -> None:
        await limit(charge, 3600)
        answer = asyncio.get_running_loop().create_future()
        with contextlib.suppress(TimeoutError):
            await limit(lambda: answer, 0.001)
        await app.wait_for_async("approval")

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == WAITING


@pytest.mark.parametrize("cause", ["retry", "paused"])
def test_timeout_around_a_delayed_effect_does_not_park_the_job(site: Site, app: App, cause: str) -> None:
    provider = Stub(NotPerformed(), None)

    @app.effect
    async def charge() -> None:
        provider()

    @app.handler
    async def fulfil(order: int) -> None:
        async with asyncio.timeout(3600):
            await charge()

    job = fulfil.submit(1, id="a")
    if cause == "paused":
        site.admin.pause("effect", "charge", **BY)
    site.recover()

    assert status(job) == ("waiting", cause)


LIBRARY = """
import asyncio, contextlib

def close_idle_connections():
    pass

async def ping():
    async with asyncio.timeout(3600):
        await asyncio.create_task(asyncio.sleep(60))

@contextlib.asynccontextmanager
async def connect():
    idle_timer = asyncio.get_running_loop().call_later(300, close_idle_connections)
    pings = asyncio.create_task(ping())
    try:
        yield
    finally:
        pings.cancel()
        idle_timer.cancel()

async def bounded(call):
    await asyncio.wait([asyncio.ensure_future(call)], timeout=3600)
"""


@pytest.fixture
def library(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Provide an installed client library that has a pool and a background task."""
    file = tmp_path / "site-packages" / "client.py"
    file.parent.mkdir()
    file.write_text(LIBRARY)
    module = types.SimpleNamespace(**runpy.run_path(str(file), run_name="client"))
    monkeypatch.setitem(sys.modules, "client", module)
    return module


def test_timers_of_a_pool_and_of_a_background_task_do_not_park_the_job(site: Site, app: App, library: Any) -> None:
    @app.handler
    async def fulfil(order: int) -> None:
        async with library.connect():
            await app.wait_for_async("approval")

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == WAITING


def test_timeout_that_a_library_puts_around_a_wait_parks_the_job(site: Site, app: App, library: Any) -> None:
    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.create_task(library.bounded(app.wait_for_async("approval")))

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == PARKED


@pytest.mark.parametrize("style", ["gather", "main", "forget"])
def test_call_after_a_short_asyncio_sleep_is_not_dropped(site: Site, app: App, style: str) -> None:
    ask = site.async_effect("ask")
    tasks = []

    async def ask_later() -> None:
        await asyncio.sleep(0.2)
        await ask()

    @app.handler
    async def fulfil(order: int) -> None:
        if style == "gather":
            await asyncio.gather(ask_later(), app.wait_for_async("approval"))
        elif style == "main":
            approval = asyncio.ensure_future(app.wait_for_async("approval"))
            await ask_later()
            await approval
        else:
            tasks.append(asyncio.create_task(ask_later()))

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (status(job), site.done) == (COMPLETED if style == "forget" else WAITING, ["ask"])


async def in_default_pool(function: Any, *arguments: Any) -> Any:
    return await asyncio.get_running_loop().run_in_executor(None, function, *arguments)


async def in_own_pool(function: Any, *arguments: Any) -> Any:
    with contextlib.ExitStack() as stack:
        pool = ThreadPoolExecutor(1)
        stack.callback(pool.shutdown, wait=False)
        return await asyncio.get_running_loop().run_in_executor(pool, function, *arguments)


THREADS = [asyncio.to_thread, anyio.to_thread.run_sync, in_default_pool, in_own_pool]


@pytest.mark.parametrize("in_thread", THREADS)
def test_job_is_not_suspended_while_a_task_awaits_a_thread(site: Site, app: App, in_thread: Any) -> None:
    ask = site.async_effect("ask")

    async def render_and_ask() -> None:
        await in_thread(threading.Event().wait, 0.2)
        await ask()

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(app.wait_for_async("approval"), render_and_ask())

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (status(job), site.done) == (WAITING, ["ask"])


@pytest.mark.parametrize("in_thread", THREADS)
def test_thread_belongs_to_the_job_and_can_wait(site: Site, app: App, in_thread: Any) -> None:
    ask = site.effect("ask")

    def approve() -> Any:
        ask()
        return app.wait_for("approval")

    @app.handler
    async def fulfil(order: int) -> Any:
        return await in_thread(approve)

    job = fulfil.submit(1, id="a")
    site.recover()
    assert status(job) == WAITING
    job.deliver("approval", "yes")
    site.recover()

    assert (job.result(0), site.done) == ("yes", ["ask"])


def test_job_is_suspended_if_its_waiting_threads_fill_their_pool(site: Site, app: App) -> None:
    with ThreadPoolExecutor(1) as pool:

        @app.handler
        async def fulfil(order: int) -> None:
            loop = asyncio.get_running_loop()
            await asyncio.gather(*(loop.run_in_executor(pool, app.wait_for, name) for name in ("paid", "packed")))

        job = fulfil.submit(1, id="a")
        site.recover()

    assert status(job) == WAITING


@pytest.mark.parametrize("timer", ["around the wait", "around a thread"])
def test_check_reports_only_a_timer_that_would_outlive_the_wait(site: Site, app: App, timer: str) -> None:
    @app.handler(name="fulfil")
    async def old(order: int) -> None:
        await app.wait_for_async("approval")

    old.submit(1, id="a")
    site.recover()
    app = site.deploy()

    @app.handler
    async def fulfil(order: int) -> None:
        if timer == "around the wait":
            await asyncio.wait_for(app.wait_for_async("approval"), 3600)
        else:
            rendering = asyncio.wait_for(asyncio.to_thread(threading.Event().wait, 0.05), 3600)
            await asyncio.gather(app.wait_for_async("approval"), rendering)

    findings = list(app.check())

    assert len(findings) == (timer == "around the wait")
    assert all("had an asyncio timeout running" in finding.problem for finding in findings)


def test_replay_that_beats_a_timeout_does_not_go_on_as_confirmed(site: Site, app: App) -> None:
    ship = site.async_effect("ship")
    is_slow = Stub(True, False)

    @app.effect
    async def notify(text: str) -> None:
        site.done.append(text)

    @app.handler
    async def fulfil(order: int) -> None:
        outcome = "confirmed"
        seconds_allowed, seconds_needed = (0.01, 3600) if is_slow() else (3600, 0)
        try:
            async with asyncio.timeout(seconds_allowed):
                await asyncio.sleep(seconds_needed)
        except TimeoutError:
            outcome = "timed out"
        await notify(outcome)
        await app.sleep_async("grace", 60)
        if outcome == "confirmed":
            await ship()

    job = fulfil.submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (DIVERGED, ["timed out"])


@pytest.mark.parametrize("ending", ["failed", "cancelled"])
def test_sleeping_task_does_not_park_a_job_that_fails_or_is_cancelled(site: Site, app: App, ending: str) -> None:
    charge = site.async_effect("charge")
    tasks: list[asyncio.Task[None]] = []

    async def heartbeat() -> None:
        await asyncio.sleep(3600)

    @app.step
    async def validate() -> None:
        if ending == "cancelled":
            await asyncio.to_thread(job.cancel)

    @app.handler(permanent=ValueError, cleanup=[])
    async def fulfil(order: int) -> None:
        tasks.append(asyncio.create_task(heartbeat()))
        await validate()
        await charge()
        raise ValueError("invalid IBAN")

    job = fulfil.submit(1, id="a")
    site.run()

    assert job.info().status == ending


@pytest.mark.slow
def test_timeout_that_expired_beside_a_busy_task_expires_in_the_replay(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_given_up = asyncio.Event()

    @app.effect
    async def give_up() -> None:
        has_given_up.set()

    @app.step
    async def render() -> None:
        await has_given_up.wait()

    async def listen() -> None:
        with anyio.move_on_after(0.05):
            await asyncio.Future()
        await give_up()

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(app.wait_for_async("paid"), app.wait_for_async("packed"), render(), listen())

    job = fulfil.submit(1, id="a")
    site.recover()
    monkeypatch.setattr(branches, "QUIET_SECONDS", 0.3)
    job.deliver("paid")
    site.recover()

    assert status(job) == WAITING

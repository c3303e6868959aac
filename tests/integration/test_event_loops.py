"""Handlers on the application's own event loop, beside other code and with real libraries."""

import asyncio
import contextlib
import importlib
import multiprocessing
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextvars import ContextVar
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import anyio
import httpx
import pytest
from fastmcp import Client, FastMCP

from journal import App
from journal.app import loop_hooks
from tests.support.threads import TIMEOUT_SECONDS, wait_until


@pytest.fixture(
    params=["asyncio", pytest.param("uvloop", marks=pytest.mark.not_on("win32", reason="uvloop needs Unix"))]
)
def run(request: pytest.FixtureRequest) -> Iterator[Callable[..., Any]]:
    with asyncio.Runner(loop_factory=importlib.import_module(request.param).new_event_loop) as runner:
        yield runner.run


@pytest.fixture
def app(tmp_path: Path) -> Iterator[App]:
    app = App(tmp_path / "journal")
    yield app
    app.close()


async def settled(job: Any) -> str:
    """Return a job's status once it has stopped running."""
    await asyncio.to_thread(wait_until, lambda: job.info().status not in ("pending", "running"))
    return str((await asyncio.to_thread(job.info)).status)


def test_only_the_job_with_a_running_timer_is_parked(app: App, run: Any) -> None:
    @app.handler
    async def fulfil(timer: str) -> None:
        if timer == "asyncio":
            async with asyncio.timeout(3600):
                await app.wait_for_async("approval")
        elif timer == "anyio":
            with anyio.fail_after(3600):
                await app.wait_for_async("approval")
        elif timer == "sleep":
            reminder = asyncio.create_task(asyncio.sleep(3600))
            try:
                await app.wait_for_async("approval")
            finally:
                reminder.cancel()
        else:
            await asyncio.sleep(0.001)
            with anyio.move_on_after(0.002):
                await asyncio.sleep(3600)
            await app.wait_for_async("approval")

    async def main() -> list[str]:
        async with asyncio.timeout(TIMEOUT_SECONDS), app.worker_async():
            jobs = [await fulfil.submit_async(timer, id=timer) for timer in ("asyncio", "anyio", "sleep", "over")]
            return [await settled(job) for job in jobs]

    assert run(main()) == ["parked", "parked", "parked", "waiting"]


def test_short_timeout_around_a_wait_is_refused_like_a_long_one(app: App, run: Any) -> None:
    @app.handler
    async def fulfil(order: int) -> None:
        approval = asyncio.ensure_future(app.wait_for_async("approval"))
        await asyncio.to_thread(wait_until, lambda: any("approval" in str(entry.fields) for entry in app.journal.log()))
        await asyncio.wait([approval], timeout=0.5)

    async def main() -> str:
        async with app.worker_async():
            return await settled(await fulfil.submit_async(1, id="a"))

    assert run(main()) == "parked"


def test_other_code_on_the_loop_sees_no_change(app: App, run: Any) -> None:
    colour = ContextVar("colour", default="none")

    @app.handler
    async def paint(_: int) -> str:
        colour.set("red")
        return await asyncio.get_running_loop().run_in_executor(None, colour.get)

    async def observe() -> list[Any]:
        loop, seen = asyncio.get_running_loop(), list[Any]()
        colour.set("blue")
        cancelled = loop.call_at(when=loop.time() + 3600, callback=seen.clear)
        cancelled.cancel()
        handle = loop.call_later(0.001, seen.append, "fired")
        await asyncio.sleep(0.01)
        task = asyncio.create_task(asyncio.sleep(0, "result"), name="named")
        in_thread = await loop.run_in_executor(executor=None, func=colour.get)
        return [seen, type(handle), cancelled.cancelled(), type(task), task.get_name(), await task, in_thread]

    async def main() -> None:
        before = await observe()
        async with app.worker_async():
            job = await paint.submit_async(1, id="a")
            assert await job.result_async(TIMEOUT_SECONDS) == "red"
            assert await observe() == before

    run(main())


def test_handler_can_use_a_process_pool(app: App, run: Any) -> None:
    @app.handler
    async def compute(number: int) -> int:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            return await asyncio.get_running_loop().run_in_executor(pool, abs, number)

    async def main() -> Any:
        async with app.worker_async():
            return await (await compute.submit_async(-7, id="a")).result_async(TIMEOUT_SECONDS)

    assert run(main()) == 7


def test_jobs_share_a_connection_pool_across_their_waits(app: App, run: Any) -> None:
    ports = []

    class Provider(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            ports.append(self.client_address[1])
            self.send_response_only(204)
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    client = httpx.AsyncClient(base_url=f"http://127.0.0.1:{server.server_port}", trust_env=False)

    @app.effect
    async def notify(event: str) -> None:
        await client.get(f"/{event}")

    @app.handler
    async def fulfil(order: str) -> None:
        await notify("asked")
        await app.wait_for_async("approval")
        await notify("approved")

    async def main() -> None:
        async with client, app.worker_async():
            for order in "ab":
                job = await fulfil.submit_async(order, id=order)
                assert await settled(job) == "waiting"
                await job.deliver_async("approval")
                await job.result_async(TIMEOUT_SECONDS)

    with server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            run(main())
        finally:
            server.shutdown()
    assert ports == [ports[0]] * 4


def test_job_can_wait_with_an_open_mcp_session(app: App, run: Any) -> None:
    server = FastMCP("shop")

    @server.tool
    def price() -> int:
        return 7

    @app.handler
    async def fulfil(order: str) -> Any:
        async with Client(server) as client:
            await app.wait_for_async("approval")
            return (await client.call_tool("price")).data

    async def main() -> Any:
        async with app.worker_async():
            job = await fulfil.submit_async("a", id="a")
            assert await settled(job) == "waiting"
            await job.deliver_async("approval")
            return await job.result_async(TIMEOUT_SECONDS)

    assert run(main()) == 7


def declare_payroll(app: App, paid: list[str], start: Callable[[Any], Any] = asyncio.create_task) -> Any:
    """Return a handler that pays Ann and Bob, and tries again because its timeout expires during the payments."""
    timeouts: list[asyncio.Timeout] = []
    both_paid = asyncio.Barrier(2)

    @app.effect
    async def pay(to: str) -> None:
        paid.append(to)
        if await both_paid.wait() == 0 and len(timeouts) == 1:
            timeouts[0].reschedule(0)
        while not timeouts[0].expired():  # noqa: ASYNC110 - a timeout has no event
            await asyncio.sleep(0)

    @app.handler
    async def payroll(month: str) -> None:
        for _ in range(2):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None) as timeout:
                    timeouts.append(timeout)
                    await asyncio.gather(start(pay("ann")), start(pay("bob")))
                return

    return payroll


def set_factory(loop: Any) -> None:
    loop.set_task_factory(lambda loop, coroutine, **options: asyncio.Task(coroutine, loop=loop, **options))


def set_eager_factory(loop: Any) -> None:
    if sys.version_info >= (3, 12):
        loop.set_task_factory(asyncio.eager_task_factory)


def wrap_methods(loop: Any) -> None:
    create_task, run_in_executor = loop.create_task, loop.run_in_executor
    loop.create_task = lambda coroutine, **_: create_task(coroutine, name="traced")
    loop.run_in_executor = lambda _, *arguments: run_in_executor(None, *arguments)


def replace_create_task(loop: Any) -> None:
    loop.create_task = lambda coroutine, **options: asyncio.Task(coroutine, loop=loop, **options)


@pytest.mark.parametrize("moment", ["before the worker", "after a job"])
@pytest.mark.parametrize("change", [set_factory, wrap_methods, replace_create_task])
def test_retry_after_a_timeout_pays_once_on_a_changed_loop(
    app: App, run: Any, change: Any, moment: str, caplog: pytest.LogCaptureFixture
) -> None:
    paid: list[str] = []
    payroll = declare_payroll(app, paid)

    @app.handler
    async def report(month: str) -> str:
        return await asyncio.to_thread(month.title)

    async def main() -> None:
        if moment == "before the worker":
            change(asyncio.get_running_loop())
        async with app.worker_async():
            assert await settled(await report.submit_async("april", id="april")) == "completed"
            if moment == "after a job":
                change(asyncio.get_running_loop())
            assert await settled(await payroll.submit_async("may", id="may")) == "completed"
            assert await settled(await report.submit_async("may", id="may")) == "completed"

    run(main())

    assert sorted(paid) == ["ann", "bob"]
    assert not [record for record in caplog.records if record.name == "asyncio"]


@pytest.mark.needs("eager tasks")
@pytest.mark.skipif(sys.version_info < (3, 12), reason="eager tasks need Python 3.12")
def test_anyio_task_group_makes_calls_with_the_eager_task_factory(app: App) -> None:
    @app.effect
    async def pay(to: str) -> None:
        pass

    @app.handler
    async def payroll(month: str) -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(pay, "ann")

    async def main() -> str:
        set_eager_factory(asyncio.get_running_loop())
        async with app.worker_async():
            return await settled(await payroll.submit_async("may", id="may"))

    assert asyncio.run(main()) == "completed"


async def in_subtask(coroutine: Any) -> None:
    await asyncio.create_task(coroutine)


@pytest.mark.parametrize("start", [asyncio.Task, lambda coroutine: asyncio.Task(in_subtask(coroutine))])
def test_call_in_a_directly_constructed_task_parks_the_job(app: App, start: Any) -> None:
    paid: list[str] = []
    job = declare_payroll(app, paid, start).submit("may", id="may")

    app.recover()

    assert (job.info().status, paid) == ("parked", [])
    assert "use asyncio.create_task()" in job.info().error


def test_retry_after_a_timeout_pays_once_if_gather_is_wrapped(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    gather = asyncio.gather
    monkeypatch.setattr(asyncio, "gather", lambda *tasks, **options: gather(*tasks, **options))  # noqa: PLW0108 - the wrapper under test
    paid: list[str] = []
    declare_payroll(app, paid).submit("may", id="may")

    app.recover()

    assert sorted(paid) == ["ann", "bob"]


def test_async_handler_does_not_run_if_gather_is_not_recognized(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asyncio, "gather", lambda *tasks: asyncio.create_task(asyncio.wait(tasks)))
    loop_hooks.check_gather.cache_clear()
    paid: list[str] = []
    job = declare_payroll(app, paid).submit("may", id="may")

    app.recover()

    assert (job.info().status, paid) == ("parked", [])
    assert "asyncio.gather() is not recognized" in job.info().error


@pytest.mark.needs("eager tasks")
@pytest.mark.skipif(sys.version_info < (3, 12), reason="eager tasks need Python 3.12")
def test_eager_task_factory_does_not_start_an_effect_that_is_cancelled_at_once(app: App) -> None:
    paid: list[str] = []

    @app.effect
    async def pay(to: str) -> None:
        paid.append(to)

    @app.handler
    async def payroll(month: str) -> None:
        payment = asyncio.create_task(pay("ann"))
        await asyncio.sleep(0)
        payment.cancel()
        await asyncio.wait([payment])

    async def main() -> str:
        set_eager_factory(asyncio.get_running_loop())
        async with app.worker_async():
            return await settled(await payroll.submit_async("may", id="may"))

    assert (asyncio.run(main()), paid) == ("completed", [])

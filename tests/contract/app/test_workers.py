"""Background workers, shutdown and asyncio."""

import asyncio
import contextlib
import itertools
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import (
    App,
    EffectFailedError,
    NotPerformed,
)
from journal._format.records import HandlerRow
from journal._runtime.async_driver import AsyncDriver
from journal._store import encode
from tests.support.apps import DAY, Crash, Deploy, Service, by_order, status
from tests.support.journals import data_file
from tests.support.stubs import Boom, Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until


def test_workers_share_jobs_and_run_timers(service: Service) -> None:
    handler = service.calling(service.effect(send := Stub(1)), service.nap)
    with service.app.worker(), service.app.worker():
        jobs = [handler.submit(number, id=str(number)) for number in range(20)]
        wait_until(lambda: len(list(service.app.jobs(status="waiting"))) == 20)
        service.clock.advance(DAY)
        for job in jobs:
            service.call(job, "result", TIMEOUT_SECONDS)
    assert sorted(send.calls) == [(number,) for number in range(20)]


def wait_until_stopping(app: App) -> None:
    (worker,) = app._opener.workers
    wait_until(lambda: vars(worker)["_is_stopping"])


@pytest.mark.parametrize("timeout", [0, TIMEOUT_SECONDS])
def test_shutdown_records_the_running_effect_and_suspends_at_the_next(service: Service, timeout: float) -> None:
    job = service.job(service.effect(send := BlockingStub()), service.effect(ship := Stub(1), name="ship"))
    stack = contextlib.ExitStack()
    stack.enter_context(service.app.worker(timeout))
    send.wait_until_entered()
    stopping = BackgroundCall(stack.close)
    if timeout:
        wait_until_stopping(service.app)
        stopping.wait_until_blocked()
        assert not stopping.is_done
    else:
        stopping.result()
    send.open()
    stopping.result()
    wait_until(lambda: service.record(service.charge_key).phase == "accepted")
    assert (status(job), job.info().failures, ship.count) == (("pending", None), 0, 0)
    assert (service.recover().completed, send.count, ship.count) == (1, 1, 1)


def test_job_that_is_claimed_during_shutdown_starts_no_effect(deploy: Deploy) -> None:
    service, claiming, send = deploy(concurrency=1), BlockingStub(), Stub(1)
    job = service.calling(service.effect(send), ordered_by=claiming).submit(1, id="a")
    recovering = BackgroundCall(service.recover)
    claiming.wait_until_entered()
    closing = BackgroundCall(service.app.close)
    wait_until_stopping(service.app)
    claiming.open()
    closing.result()
    assert (recovering.result().completed, status(job), send.count) == (0, ("pending", None), 0)


def test_close_in_the_thread_of_recover_raises() -> None:
    app = App(":memory:", concurrency=1)

    @app.effect
    def shut_down() -> None:
        with pytest.raises(RuntimeError, match="raise SystemExit"):
            app.close()

    @app.handler
    def fulfil(order: int) -> None:
        shut_down()

    fulfil.submit(1, id="a")
    assert BackgroundCall(app.recover).result().completed == 1
    app.close()


def test_close_returns_after_an_interrupted_worker_start() -> None:
    now = Stub(1)
    app = App(":memory:", clock=lambda: now())  # noqa: PLW0108 - `now` is replaced
    assert app.journal.head() == 0
    now = Stub(Crash(), 1)
    with pytest.raises(Crash), app.worker():
        pass
    BackgroundCall(app.close).result()


def test_hook_that_suppresses_an_interrupt_does_not_complete_the_job(deploy: Deploy) -> None:
    service = deploy(concurrency=1)
    service.app.around_job(lambda _: contextlib.suppress(BaseException))
    job = service.job(Stub(Crash(), service.effect(send := Stub(1))))
    with pytest.raises(Crash):
        service.recover()
    assert status(job) == ("pending", None)
    assert (service.recover().completed, send.count) == (1, 1)


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_handler_keeps_its_backlog_after_its_corrupt_row_is_dropped(deploy: Deploy, path: Path) -> None:
    service = deploy()
    service.calling(service.effect(Stub())).submit(1, id="a")
    service = deploy()
    row = encode(HandlerRow("fulfil", 0))
    data_file(path).write_bytes(data_file(path).read_bytes().replace(row, row.upper()))
    with journal.open(path) as j:
        j.reindex()

    service.calling(service.effect(send := Stub(1)))
    assert (service.recover().completed, send.count) == (1, 1)


def test_worker_reopens_a_handle_that_was_closed(service: Service) -> None:
    with service.app.worker():
        service.app.journal.close()
        assert service.job(service.effect(Stub(1))).result(TIMEOUT_SECONDS) == 1


def test_cancelled_recovery_releases_its_jobs(app: App) -> None:
    started = asyncio.Event()

    @app.handler
    async def fulfil(order: int) -> None:
        started.set()
        for number in itertools.count():
            await app.sleep_async(str(number), 0)

    async def cancel() -> None:
        task = asyncio.create_task(app.recover_async())
        await started.wait()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    job = fulfil.submit(1, id="a")
    asyncio.run(cancel())
    assert status(job) == ("pending", None)


def test_lifespan_runs_handlers_on_the_application_loop(app: App) -> None:
    @app.handler
    async def fulfil(order: int) -> int:
        await app.wait_for_async("approval")
        return id(asyncio.get_running_loop())

    async def serve() -> None:
        async with app.lifespan(object()):
            job = await fulfil.submit_async(1, id="a")
            for blocking in (job.result, app.close):
                with pytest.raises(RuntimeError, match="_async"):
                    blocking()
            await job.deliver_async("approval")
            assert await job.result_async(TIMEOUT_SECONDS) == id(asyncio.get_running_loop())
        assert [info async for info in app.jobs_async()] == [await job.info_async()]
        await app.close_async()

    asyncio.run(serve())


@pytest.mark.parametrize("uses_task_group", [False, True])
@pytest.mark.parametrize("error,end", [(NotPerformed(), ("waiting", "retry")), (Boom(), ("parked", "error"))])
def test_failing_branch_lets_running_effects_finish(
    app: App, uses_task_group: bool, error: Exception, end: Any
) -> None:
    started, unwound = asyncio.Event(), asyncio.Event()

    @app.effect(permanent=Boom)
    async def reserve() -> None:
        await started.wait()
        raise error

    @app.effect
    async def charge() -> None:
        started.set()
        await unwound.wait()

    @app.effect
    async def ship() -> None: ...

    async def branch() -> None:
        await charge()
        await ship()

    @app.handler
    async def fulfil(order: Any) -> Any:
        try:
            if not uses_task_group:
                await asyncio.gather(reserve(), branch())
            async with asyncio.TaskGroup() as group:
                # The group waits for `charge`, so release that as soon as the group has cancelled it.
                group.create_task(reserve()).add_done_callback(lambda _: unwound.set())
                group.create_task(branch())
        finally:
            unwound.set()

    job = fulfil.submit(1, id="a")
    asyncio.run(app.recover_async())
    assert status(job) == end
    assert {record.key[3]: record.phase for record in app.journal.effects()} == {
        "charge": "accepted",
        "reserve": "failed",
    }


def test_handler_may_catch_a_failure_from_gather(app: App) -> None:
    caught = asyncio.Event()

    @app.effect(once_per=by_order, permanent=Boom)
    async def charge(order: Any) -> Any:
        if order == 1:
            raise Boom
        await caught.wait()

    @app.handler
    async def fulfil(order: Any) -> Any:
        with contextlib.suppress(EffectFailedError):
            await asyncio.gather(charge(1), charge(1), charge(2), charge(2))
        caught.set()

    fulfil.submit(1, id="a")
    assert app.recover().completed == 1


def test_call_that_is_overtaken_by_an_equal_call_joins_it(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    reading, started, has_read = asyncio.Event(), asyncio.Event(), asyncio.Event()
    read, executions = AsyncDriver._read, []

    async def read_late(driver: AsyncDriver, request: Any) -> Any:
        monkeypatch.setattr(AsyncDriver, "_read", read)
        reading.set()
        await started.wait()
        answer = await read(driver, request)
        has_read.set()
        return answer

    @app.effect(once_per=by_order)
    async def charge(order: Any) -> None:
        started.set()
        await has_read.wait()

    @app.handler
    async def fulfil(order: Any) -> None:
        executions.append(order)
        monkeypatch.setattr(AsyncDriver, "_read", read_late)
        first = asyncio.create_task(charge(1))
        await reading.wait()
        await asyncio.gather(first, charge(1))

    fulfil.submit(1, id="a")
    assert (app.recover().completed, executions) == (1, [1])


@pytest.mark.parametrize("mistake", ["plain", "dropped"])
def test_unawaited_effect_fails_the_job(app: App, mistake: str) -> None:
    @app.effect
    async def charge() -> None: ...

    calls: list[Any] = []

    async def fulfil(order: Any) -> Any:
        calls.append(charge())

    function: Any = (lambda _: calls.append(charge())) if mistake == "plain" else fulfil
    job = app.handler(function).submit(1, id="a")
    assert app.recover().completed == 0
    assert "without awaiting" in str(job.info().error)


@pytest.mark.parametrize("use", ["unawaited", "awaited", "task"])
def test_denied_approval_never_runs_the_effect(app: App, use: str) -> None:
    refunds: list[int] = []

    @app.effect
    async def refund() -> None:
        refunds.append(1)

    @app.handler
    async def fulfil(order: Any) -> None:
        approved: Any = app.wait_for_async("approval")
        if use != "unawaited":
            approved = await (asyncio.create_task(approved) if use == "task" else approved)
        if approved:
            await refund()

    job = fulfil.submit(1, id="a")
    app.recover()
    job.deliver("approval", False)
    app.recover()
    assert refunds == []
    assert "add await" in str(job.info().error) if use == "unawaited" else job.info().status == "completed"


def test_close_in_an_effect_raises_at_once_and_leaves_the_worker_running() -> None:
    app = App(":memory:")

    @app.effect
    def shut_down() -> None:
        with pytest.raises(RuntimeError, match="deadlock"):
            app.close()

    fulfil: Any = app.handler(name="fulfil")(lambda _: shut_down())
    with contextlib.closing(app), app.worker():
        for name in ("a", "b"):
            fulfil.submit(1, id=name).result(TIMEOUT_SECONDS)


def test_close_between_the_jobs_of_recover_raises() -> None:
    app = App(":memory:")

    def priority(order: int) -> int:
        with pytest.raises(RuntimeError, match="would wait for recover"):
            app.close()
        return 1

    with contextlib.closing(app):
        fulfil: Any = app.handler(name="fulfil", priority=priority)(lambda _: None)
        fulfil.submit(1, id="a")
        assert app.recover().completed == 1

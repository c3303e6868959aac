"""The tasks of a handler continue in the same order in a replay, so they do not get each other's results."""

import asyncio
import contextlib
import uuid
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from journal import App, EffectFailedError
from journal.app._engine.running.recording import JobRecorder
from tests.support.service import Site
from tests.support.stubs import Boom
from tests.support.threads import BackgroundCall
from tests.support.timed_tasks import SCENARIOS, TimedTasks


@pytest.mark.slow
def test_tasks_keep_their_ids_if_the_main_thread_writes_meanwhile(site: Site) -> None:
    app = site.deploy(concurrency=16)
    created: dict[str, str] = {}

    @app.step
    async def new_id() -> str:
        return uuid.uuid4().hex

    @app.step
    async def price() -> None:
        pass

    @app.effect(match=["part"])
    async def create(part: str, part_id: str) -> None:
        created[part] = part_id

    @app.handler
    async def build(order: int) -> dict[str, str]:
        ids = {}

        async def add(part: str, first: Awaitable[None]) -> None:
            await first
            ids[part] = await new_id()
            await create(part, ids[part])

        for stage in range(5):
            await asyncio.gather(
                add(f"{order}a{stage}", app.publish_async("stage", stage)), add(f"{order}b{stage}", price())
            )
        await app.sleep_async("pause", 60)
        return ids

    def serve_requests() -> None:
        while len(created) < 200:
            app.journal.append("clicks", 1, op_id=uuid.uuid4())

    jobs = build.submit_all((str(order), order) for order in range(20))
    with app.worker():
        thread = BackgroundCall(serve_requests)
        serve_requests()
        thread.result()
    site.run()

    assert {part: part_id for job in jobs for part, part_id in job.result(0).items()} == created


@pytest.mark.parametrize(
    "kinds",
    [
        ["limited step", "effect"],
        ["limited effect", "effect"],
        ["publish", "submit"],
        ["failed effect", *["failed step"] * 3],
    ],
    ids=lambda kinds: " and ".join(kinds[:2]),
)
def test_concurrent_calls_return_in_the_same_order_in_a_replay(site: Site, app: App, kinds: list[str]) -> None:
    async def succeed() -> None:
        pass

    async def fail() -> None:
        raise Boom

    limit = app.limit("provider", concurrency=10, rate=(100, 1))
    child = app.handler(name="child")(succeed)
    calls: dict[str, Callable[[], Awaitable[Any]]] = {
        "effect": app.effect(name="mail")(succeed),
        "limited step": app.step(name="price", limit=limit)(succeed),
        "limited effect": app.effect(name="charge", limit=limit)(succeed),
        "failed step": app.step(name="check", permanent=Boom)(fail),
        "failed effect": app.effect(name="ship", permanent=Boom)(fail),
        "publish": lambda: app.publish_async("stage", 1),
        "submit": lambda: child.submit_async(id="child"),
    }
    orders = []

    @app.handler
    async def work() -> None:
        order = []

        async def task(own_kinds: list[str]) -> None:
            for kind in own_kinds:
                with contextlib.suppress(EffectFailedError):
                    await calls[kind]()
                order.append(kind)

        await asyncio.gather(task(kinds[:1]), task(kinds[1:]))
        orders.append(order)
        await app.sleep_async("pause", 60)

    work.submit(id="1")
    site.run()

    first, replayed = orders
    assert replayed == first


def test_repeated_wait_for_a_result_loses_each_race_again_in_a_replay(site: Site, app: App) -> None:
    finished = []

    @app.step
    async def poll() -> None:
        pass

    @app.handler
    async def child() -> None:
        pass

    @app.handler
    async def work() -> None:
        job = await child.submit_async(id="child", delay=30)
        for _ in range(3):
            waiting = asyncio.create_task(job.result_async())
            await poll()
            await asyncio.sleep(0.05)  # Enough for a replay to get the result, if nothing withholds it.
            finished.append(waiting.done())
            waiting.cancel()
            await asyncio.wait([waiting])
        await app.sleep_async("pause", 60)

    work.submit(id="1")
    site.run()

    assert finished == [False] * 6


@pytest.mark.parametrize("kind", ["result", "step", "first step", "failing step"])
def test_timeout_keeps_its_place_in_a_replay_if_the_call_ends_later(site: Site, app: App, kind: str) -> None:
    orders: list[list[str]] = []

    @app.step(once_per=lambda name: name, permanent=KeyError)
    async def fetch(name: str) -> None:
        if not orders[0]:
            await asyncio.Event().wait()
        if kind == "failing step":
            raise KeyError(name)

    @app.step
    async def outlast_timeout() -> None:
        while not orders[0]:  # noqa: ASYNC110 - each execution has its own tasks
            await asyncio.sleep(0.01)

    @app.handler
    async def child() -> None:
        pass

    @app.handler
    async def work() -> None:
        order: list[str] = []
        orders.append(order)
        if kind != "first step":
            await child.submit_async(id="child", delay=30)

        async def call() -> None:
            await (child.job("child").result_async() if kind == "result" else fetch("rates"))

        async def give_up() -> None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0.1):
                    await call()
            order.append("timeout")

        async def compete() -> None:
            await outlast_timeout()
            order.append("step")

        await asyncio.gather(give_up(), compete())
        with contextlib.suppress(EffectFailedError):
            await asyncio.create_task(call())
        await app.sleep_async("pause", 60)

    job = work.submit(id="1")
    site.run()

    assert job.info().status == "completed"
    assert orders == [["timeout", "step"]] * len(orders)


@pytest.mark.slow
@pytest.mark.parametrize("is_declined", [False, True])
def test_effect_that_timed_out_before_it_started_does_so_again_after_a_later_use(
    site: Site, app: App, is_declined: bool
) -> None:
    sent: list[str] = []
    counts: list[int] = []

    @app.step
    async def keep_running() -> None:
        while not counts:  # noqa: ASYNC110 - each execution has its own tasks
            await asyncio.sleep(0.01)

    @app.effect(once_per=lambda name: name, limit=app.limit("provider", rate=(1, 60)), permanent=Boom)
    async def mail(name: str) -> None:
        sent.append(name)
        if is_declined and name == "bob":
            raise Boom

    @app.handler
    async def work() -> int:
        await mail("ann")
        running = asyncio.create_task(keep_running())
        timeouts = 0
        for _ in range(2):
            try:
                async with asyncio.timeout(0.1):
                    await mail("bob")
            except TimeoutError:
                timeouts += 1
        counts.append(timeouts)
        await running
        with contextlib.suppress(EffectFailedError):
            await mail("bob")
        await app.sleep_async("pause", 60)
        return timeouts

    job = work.submit(id="1")
    site.run()

    assert job.info().status == "completed"
    assert counts == [2] * len(counts)
    assert job.result() == 2
    assert sent == ["ann", "bob"]


def test_late_cancellation_in_a_replay_keeps_the_shared_outcome(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    """The last replay gives up waiting for the cancellation, which then arrives while the replay records that."""
    mail = site.async_effect("mail", once_per=lambda order: order)
    tasks: list[asyncio.Task[None]] = []
    record = JobRecorder.record

    def cancel_and_record(*arguments: Any, **fields: Any) -> Any:
        if fields.get("cancelled_after") == 0:
            tasks[-1].cancel()
        return record(*arguments, **fields)

    @app.handler
    async def work() -> str:
        first_use = asyncio.create_task(mail("ann"))
        tasks.append(first_use)
        if len(tasks) < 3:
            await asyncio.sleep(0)
            first_use.cancel()
        else:
            request.getfixturevalue("impatient")
        await asyncio.wait([first_use])
        await app.sleep_async("before the second use", 60)
        await mail("ann")
        await app.sleep_async("pause", 60)
        return "cancelled" if first_use.cancelled() else "sent"

    monkeypatch.setattr(JobRecorder, "record", cancel_and_record)
    job = work.submit(id="1")
    site.recover()
    asyncio.run(mail("ann"))  # The second use only shares this outcome, so the job has no attempt of its own.
    site.run()

    assert tasks[0].cancelled()
    assert tasks[2].cancelling()
    assert (job.result(0), site.done) == ("sent", ["mail"])


def test_check_continues_after_a_repeated_call_with_a_new_timeout(site: Site) -> None:
    def deploy(*, is_new: bool) -> Any:
        app = site.deploy()
        mail = site.async_effect("mail", once_per=lambda order: order)
        book, ship = site.async_effect("book"), site.async_effect("ship")

        @app.handler
        async def work() -> None:
            await mail("ann")
            async with asyncio.timeout(60) if is_new else contextlib.nullcontext():
                await mail("ann")
            await (ship() if is_new else book())
            await app.sleep_async("pause", 60)

        return work

    deploy(is_new=False).submit(id="1")
    site.recover()
    deploy(is_new=True)

    (finding,) = site.app.check()
    assert "book" in finding.problem


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_cancellation_during_a_call_does_not_change_the_order_of_replays(app: App, scenario: str) -> None:
    tasks = TimedTasks(app)
    job = tasks.work.submit(scenario, id="1")
    app.recover()
    for number in range(2):
        job.deliver("replay", True, id=str(number))
        app.recover()

    first, *replays = tasks.executions
    assert replays == [first, first]

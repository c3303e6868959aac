"""Handlers with several tasks or threads."""

import asyncio
import contextlib
import contextvars
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from journal import App, EffectFailedError, NotPerformed, Retry
from journal.app import context
from journal.app.worker import runner
from tests.support.service import COMPLETED, DIVERGED, Site, add_handler, error_of, status
from tests.support.stubs import Boom, Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, wait_until


def test_job_that_went_on_after_a_timeout_sees_it_in_every_replay(site: Site, app: App) -> None:
    ship, refund = site.async_effect("ship"), site.async_effect("refund")
    started, timed_out = asyncio.Event(), asyncio.Event()
    ends = []

    @app.step
    async def fraud_check() -> None:
        started.set()
        await timed_out.wait()
        ends.append("finished")

    @app.handler
    async def fulfil(order: int) -> None:
        try:
            async with asyncio.timeout(None) as timeout:
                expiry = asyncio.create_task(started.wait())
                expiry.add_done_callback(lambda _: timeout.reschedule(asyncio.get_running_loop().time() + 0.02))
                await fraud_check()
        except TimeoutError:
            timed_out.set()
            await refund()
        else:
            await ship()
        await app.sleep_async("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["refund"])
    assert ends == []


@pytest.mark.usefixtures("impatient")
def test_withheld_call_proceeds_if_it_is_not_cancelled_again(site: Site, app: App) -> None:
    note = site.async_effect("note")
    started = asyncio.Event()
    is_slow = Stub(True, False)

    @app.step
    async def quote() -> int:
        if is_slow():
            started.set()
            await asyncio.Event().wait()
        return 7

    @app.handler
    async def fulfil(order: int) -> Any:
        task = asyncio.create_task(quote())
        if not started.is_set():
            await started.wait()
            task.cancel()
        (answer,) = await asyncio.gather(task, return_exceptions=True)
        await note()
        await app.sleep_async("survey", 60)
        return answer

    job = fulfil.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == (7, ["note"])


def test_race_keeps_its_winner(site: Site, app: App) -> None:
    book = app.effect(name="book")(lambda carrier: site.done.append(carrier))
    has_winner = asyncio.Event()

    @app.effect
    async def quote(carrier: str) -> str:
        if carrier != "fast":
            await has_winner.wait()
        return carrier

    @app.handler
    async def fulfil(order: int) -> str:
        quotes = [asyncio.create_task(quote(carrier)) for carrier in ("slow", "fast", "slower")]
        winner = await next(asyncio.as_completed(quotes))
        has_winner.set()
        await asyncio.to_thread(book, winner)
        await asyncio.gather(*quotes)
        await app.sleep_async("survey", 60)
        return winner

    job = fulfil.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == ("fast", ["fast"])


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("names", [["approve"], ["reject"], ["reject", "approve"]])
def test_first_of_two_waits_wakes_the_job(site: Site, app: App, names: list[str]) -> None:
    @app.handler
    async def fulfil(order: int) -> Any:
        tasks = [asyncio.ensure_future(app.wait_for_async(name)) for name in ("approve", "reject")]
        return await next(asyncio.as_completed(tasks))

    job = fulfil.submit(1, id="a")
    assert site.recover().waiting == 1
    for name in names:
        job.deliver(name, name)
        site.clock.advance(1)
    site.recover()
    assert job.result(0) in names


@pytest.mark.usefixtures("impatient")
def test_wait_blocks_only_its_branch_and_the_earliest_deadline_wakes_the_job(site: Site, app: App) -> None:
    remind, close = site.async_effect("remind"), site.async_effect("close")

    async def after(name: str, seconds: int, effect: Any) -> None:
        await app.sleep_async(name, seconds)
        await effect()

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(after("late", 120, close), after("early", 60, remind))

    job = fulfil.submit(1, id="a")
    site.recover()
    assert job.info().due_at == site.clock() + 60 * 10**9
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["remind", "close"])


@pytest.mark.parametrize("source", ["event", "job", "time"])
def test_blocked_branch_continues_while_another_is_busy(site: Site, source: str) -> None:
    app = site.deploy(concurrency=2)
    child = add_handler(app, "child", lambda _: app.wait_for("go"))
    working, has_continued = threading.Event(), asyncio.Event()
    executions = []

    @app.step
    async def work() -> None:
        working.set()
        await has_continued.wait()

    async def wait() -> None:
        if source == "event":
            await app.wait_for_async("go")
        elif source == "job":
            await child.job("c").result_async()
        else:
            await app.sleep_async("go", 60)
        has_continued.set()

    @app.handler
    async def fulfil(order: int) -> None:
        executions.append(order)
        await asyncio.gather(wait(), work())

    other, job = child.submit(1, id="c"), fulfil.submit(1, id="a")
    with app.worker():
        wait_until(
            lambda: any(
                "fulfil" in str(e.fields) and "wait" in e.fields
                for e in app.journal.log()
                if e.kind == "durability/call"
            )
        )
        working.wait()
        (job if source == "event" else other).deliver("go")
        site.clock.advance(60)
        job.result(TIMEOUT_SECONDS)
    assert executions == [1]


def test_branch_goes_on_after_the_handler_has_caught_an_error_from_gather(site: Site, app: App) -> None:
    invite = site.async_effect("invite")
    started, caught = asyncio.Event(), asyncio.Event()

    @app.effect(permanent=Boom)
    async def create(user: str) -> None:
        if user == "bad":
            await started.wait()
            raise Boom
        started.set()
        await caught.wait()

    async def onboard(user: str) -> None:
        await create(user)
        await invite()

    @app.handler
    async def add_team(team: str) -> None:
        with contextlib.suppress(EffectFailedError):
            await asyncio.gather(onboard("bad"), onboard("ann"))
        caught.set()

    job = add_team.submit("sales", id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["invite"])


def test_return_lets_started_effects_finish_and_drops_waits(site: Site, app: App) -> None:
    mail = site.async_effect("mail")
    tasks = []

    @app.handler
    async def fulfil(order: int) -> None:
        tasks.extend([asyncio.create_task(app.wait_for_async("never")), asyncio.create_task(mail())])

    job = fulfil.submit(1, id="a")
    site.recover()
    assert (status(job), site.done) == (COMPLETED, ["mail"])


def test_return_lets_a_thread_finish_its_calls(site: Site, app: App) -> None:
    started, returned = threading.Event(), threading.Event()
    charge = app.effect(name="charge")(lambda: (started.set(), returned.wait(TIMEOUT_SECONDS))[1])
    threads = []

    @app.handler
    def fulfil(order: int) -> None:
        threads.append(threading.Thread(target=contextvars.copy_context().run, args=(charge,)))
        threads[0].start()
        started.wait(TIMEOUT_SECONDS)
        threading.Timer(0.02, returned.set).start()

    job = fulfil.submit(1, id="a")
    site.recover()
    threads[0].join()
    assert (status(job), [record.phase for record in app.journal.effects()]) == (COMPLETED, ["accepted"])


def flaky_effect(site: Site, count: int, *, is_async: bool) -> Any:
    """Declare an effect that adds its number to `done`. Three numbers in the middle fail once."""
    failing = {count // 3, count // 2, count - 2}

    def send(number: int) -> None:
        if number in failing:
            failing.remove(number)
            raise NotPerformed
        site.done.append(number)

    async def send_async(number: int) -> None:
        await asyncio.sleep(0.001 * (number % 3))
        send(number)

    return site.app.effect(name="send")(send_async if is_async else send)


@pytest.mark.parametrize("count", [12, pytest.param(300, marks=pytest.mark.slow)])
@pytest.mark.parametrize("style", ["semaphore", "task group", "queue"])
def test_correct_concurrent_handler_completes(site: Site, app: App, style: str, count: int) -> None:
    send = flaky_effect(site, count, is_async=True)

    async def limited(semaphore: asyncio.Semaphore, number: int) -> None:
        async with semaphore:
            await send(number)

    async def consume(queue: asyncio.Queue[int]) -> None:
        while not queue.empty():
            await send(queue.get_nowait())

    @app.handler
    async def campaign(_: int) -> None:
        if style == "semaphore":
            semaphore = asyncio.Semaphore(5)
            await asyncio.gather(*(limited(semaphore, number) for number in range(count)))
        elif style == "task group":
            async with asyncio.TaskGroup() as group:
                for number in range(count):
                    group.create_task(send(number))
        else:
            queue: asyncio.Queue[int] = asyncio.Queue()
            for number in range(count):
                queue.put_nowait(number)
            await asyncio.gather(*(consume(queue) for _ in range(4)))

    job = campaign.submit(1, id="a")
    site.run()
    assert (status(job), sorted(site.done)) == (COMPLETED, list(range(count)))


@pytest.mark.parametrize("count", [12, pytest.param(300, marks=pytest.mark.slow)])
def test_correct_thread_pool_completes(site: Site, app: App, count: int) -> None:
    send = flaky_effect(site, count, is_async=False)

    @app.handler
    def campaign(_: int) -> None:
        with ThreadPoolExecutor(4) as pool:
            for future in [pool.submit(contextvars.copy_context().run, send, number) for number in range(count)]:
                future.result()

    job = campaign.submit(1, id="a")
    site.run()
    assert (status(job), sorted(site.done)) == (COMPLETED, list(range(count)))


@pytest.mark.usefixtures("impatient")
def test_handler_that_waits_for_a_suspended_branch_is_unwound(site: Site, app: App) -> None:
    send = flaky_effect(site, 4, is_async=True)

    async def consume(queue: asyncio.Queue[int]) -> None:
        while True:
            await send(await queue.get())
            queue.task_done()

    @app.handler
    async def campaign(_: int) -> None:
        queue: asyncio.Queue[int] = asyncio.Queue()
        for number in range(4):
            queue.put_nowait(number)
        consumer = asyncio.create_task(consume(queue))
        await queue.join()
        consumer.cancel()

    job = campaign.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, [0, 1, 2, 3])


def test_new_effect_waits_for_a_slow_branch(site: Site, app: App) -> None:
    charge, ship = site.async_effect("charge"), site.async_effect("ship")
    reached = []

    async def slow() -> None:
        await asyncio.sleep(0.03 if site.done else 0)
        reached.append(list(site.done))
        await charge()

    @app.handler
    async def fulfil(order: int) -> None:
        task = asyncio.create_task(slow())
        if not site.done:
            await task
            raise Boom
        await asyncio.gather(task, ship())

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done, reached[-1]) == (COMPLETED, ["charge", "ship"], ["charge"])


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("second", ["refund", "nothing"])
def test_job_is_parked_without_a_retry_if_no_task_can_reach_the_effect(site: Site, second: str) -> None:
    app = site.deploy(wait_timeout=3600)
    effects = {"ship": [site.async_effect("ship")], "refund": [site.async_effect("refund")], "nothing": []}
    choose = Stub("ship", second)
    listeners = []

    @app.handler
    async def fulfil(order: int) -> None:
        listeners.append(asyncio.create_task(asyncio.Event().wait()))
        await asyncio.gather(*(effect() for effect in effects[choose()]))
        if choose.count == 1:
            raise Boom

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done, choose.count) == (DIVERGED, ["ship"], 2)


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("delay", ["timer", "thread", "future"])
def test_new_effect_waits_for_a_task_that_is_much_slower_in_the_replay(site: Site, app: App, delay: str) -> None:
    charge, ship = site.async_effect("charge"), site.async_effect("ship")

    async def slow() -> None:
        if delay == "timer":
            await asyncio.sleep(0.25)
        elif delay == "thread":
            await asyncio.to_thread(threading.Event().wait, 0.25)
        else:
            await asyncio.get_running_loop().run_in_executor(None, threading.Event().wait, 0.25)
        await charge()

    @app.handler
    async def fulfil(order: int) -> None:
        if not site.done:
            await asyncio.gather(charge())
            raise Boom
        await asyncio.gather(slow(), ship())

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["charge", "ship"])


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("second", ["refund", "nothing"])
def test_branch_that_never_arrives_is_retried_once_and_then_parks(site: Site, second: str) -> None:
    app = site.deploy(wait_timeout=0.05)
    effects = {"ship": [site.async_effect("ship")], "refund": [site.async_effect("refund")], "nothing": []}
    choose = Stub("ship", second)
    readers = []

    @app.handler
    async def fulfil(order: int) -> None:
        readers.append(asyncio.create_task(asyncio.StreamReader().readline()))
        await asyncio.gather(*(effect() for effect in effects[choose()]))
        if choose.count == 1:
            raise Boom

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done, choose.count) == (DIVERGED, ["ship"], 3)


def test_plain_call_on_the_loop_cannot_wait_for_a_branch_and_warns_once(site: Site, app: App) -> None:
    ship, refund = site.async_effect("ship"), site.effect("refund")

    @app.handler
    async def fulfil(order: int) -> None:
        if order == 2 or site.done:
            refund()
        else:
            await asyncio.gather(ship())
        app.sleep("survey", 60)

    first, second = fulfil.submit(1, id="a"), fulfil.submit(2, id="b")
    site.run()
    assert (status(first), status(second)) == (DIVERGED, COMPLETED)
    assert site.logger.only("event_loop_blocked").values["effect"] == "refund"


@pytest.mark.parametrize("is_started", [False, True])
def test_patched_waits_for_other_branches(site: Site, is_started: bool) -> None:
    for is_new in (False, True):
        app = site.deploy()
        charge = site.async_effect("charge")

        async def pay() -> None:
            await asyncio.sleep(0.02)
            await charge()

        @app.handler
        async def fulfil(order: int) -> Any:
            task = asyncio.create_task(pay())
            answers = await asyncio.gather(app.patched_async("new"), app.patched_async("new")) if is_new else []
            await task
            if not is_new:
                raise Boom
            return answers

        job = fulfil.submit(1, id="a")
        if is_new or is_started:
            site.recover(after=60)
    assert (job.result(0), site.done) == ([True, True], ["charge"])


def test_forgotten_await_is_reported_at_the_next_suspension(site: Site, app: App) -> None:
    charge, ship = site.async_effect("charge"), site.async_effect("ship")

    @app.handler
    async def fulfil(order: int) -> None:
        charge()
        await ship()
        await app.sleep_async("survey", 86_400)

    job = fulfil.submit(1, id="a")
    site.recover()
    assert status(job) == ("parked", "error")
    assert "without awaiting 'charge'" in error_of(job)


@pytest.mark.parametrize("method", ["patched_async", "submit_async"])
def test_other_async_calls_must_be_awaited_too(site: Site, app: App, method: str) -> None:
    @app.handler(retry=Retry(attempts=5))
    async def fulfil(order: int) -> Any:
        if method == "patched_async":
            return bool(app.patched_async("new"))
        return fulfil.submit_async(2, id="b") is None

    job = fulfil.submit(1, id="a")
    site.recover()
    assert status(job) == ("parked", "error")
    assert "add await" in error_of(job)


@pytest.mark.parametrize("is_async", [False, True])
def test_handler_that_keeps_catching_its_suspension_is_parked(
    site: Site, monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    monkeypatch.setattr(context, "_LOOP_SECONDS", 0)
    monkeypatch.setattr(context, "_LOOP_PAUSE_SECONDS", 0.01)
    app = site.deploy(concurrency=2)
    may_end, has_ended = threading.Event(), threading.Event()

    def plain(order: int) -> None:
        while not may_end.is_set():
            with contextlib.suppress(BaseException):
                app.sleep("survey", 60)
        has_ended.set()

    async def coroutine(order: int) -> None:
        while not may_end.is_set():
            with contextlib.suppress(BaseException):
                await app.sleep_async("survey", 60)
        has_ended.set()

    job = app.handler(name="fulfil")(coroutine if is_async else plain).submit(1, id="a")
    site.recover()
    may_end.set()
    assert has_ended.wait(TIMEOUT_SECONDS)
    assert status(job) == ("parked", "error")
    assert "keeps catching the BaseException" in error_of(job)
    assert site.logger.only("suspension_caught").values["op_id"] == "a"


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("cleanup", ["effect", "sleep"])
def test_branch_that_cleans_up_after_the_suspension_does_not_park_the_job(site: Site, app: App, cleanup: str) -> None:
    release = site.async_effect("release")

    async def hold() -> None:
        try:
            await app.wait_for_async("payment")
        finally:
            if cleanup == "sleep":
                await asyncio.sleep(0.02)
            await release()

    async def approve() -> None:
        await app.wait_for_async("approval")

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(approve(), hold())

    job = fulfil.submit(1, id="a")
    site.recover()
    assert (status(job), site.done) == (("waiting", "message"), [])
    job.deliver("payment")
    job.deliver("approval")
    site.recover()
    assert (status(job), site.done) == (COMPLETED, ["release"])


@pytest.mark.usefixtures("impatient")
def test_suspension_of_a_task_that_is_never_awaited_is_not_logged(
    site: Site, app: App, caplog: pytest.LogCaptureFixture
) -> None:
    async def approve() -> None:
        await asyncio.ensure_future(app.wait_for_async("approval"))

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.wait([asyncio.create_task(approve())])

    fulfil.submit(1, id="a")
    assert site.recover().waiting == 1
    site.close()
    gc.collect()
    assert "never retrieved" not in caplog.text


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("branch", ["task", "thread"])
def test_recover_returns_if_a_handler_keeps_catching_the_suspension_of_new_branches(
    site: Site, monkeypatch: pytest.MonkeyPatch, branch: str
) -> None:
    monkeypatch.setattr(context, "_LOOP_PAUSE_SECONDS", 0.01)
    if branch == "thread":
        monkeypatch.setattr(runner, "_STUCK_SECONDS", 0.05)
    app = site.deploy(concurrency=2)
    may_end, has_ended = threading.Event(), threading.Event()

    def plain(order: int) -> None:
        with contextlib.suppress(BaseException):
            app.sleep("survey", 60)
        with ThreadPoolExecutor(1) as pool:
            while not may_end.is_set():
                pool.submit(contextvars.copy_context().run, app.sleep, "survey", 60).exception()
        has_ended.set()

    async def coroutine(order: int) -> None:
        while not may_end.is_set():
            with contextlib.suppress(BaseException):
                await asyncio.create_task(app.sleep_async("survey", 60))
        has_ended.set()

    job = app.handler(name="fulfil")(coroutine if branch == "task" else plain).submit(1, id="a")
    try:
        BackgroundCall(site.recover).result()
    finally:
        may_end.set()
    assert has_ended.wait(TIMEOUT_SECONDS)
    assert status(job) == (("parked", "error") if branch == "task" else ("waiting", "sleep"))


def test_job_is_parked_while_its_handler_loops_in_the_thread_of_recover(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(context, "_LOOP_SECONDS", 0)
    monkeypatch.setattr(context, "_LOOP_PAUSE_SECONDS", 0.01)
    may_end = threading.Event()

    @app.handler
    def fulfil(order: int) -> None:
        while not may_end.is_set():
            with contextlib.suppress(BaseException):
                app.sleep("survey", 60)

    job = fulfil.submit(1, id="a")
    recovery = BackgroundCall(site.recover)
    try:
        wait_until(lambda: status(job) == ("parked", "error"))
    finally:
        may_end.set()
    recovery.result()


@pytest.mark.parametrize("is_random", [False, True])
def test_unit_test_finds_a_random_key_in_a_thread_outside_the_job(tmp_path: Path, is_random: bool) -> None:
    app, sent = App("unused"), []

    @app.effect(once_per=lambda token: token)
    def send(token: str) -> None:
        sent.append(token)

    @app.handler
    def fulfil(order: int) -> None:
        with ThreadPoolExecutor() as pool:
            pool.submit(send, uuid4().hex if is_random else "fixed")

    with app.override(tmp_path / "journal", concurrency=1, replay=True):
        job = fulfil.submit(1, id="a")
        app.recover()
        assert (status(job), len(sent)) == (DIVERGED if is_random else COMPLETED, 1)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["sleep", "event"])
def test_waits_that_are_over_together_return_in_the_order_in_which_they_ended(site: Site, app: App, kind: str) -> None:
    async def wait(name: str, seconds: int) -> None:
        await (app.sleep_async(name, seconds) if kind == "sleep" else app.wait_for_async(name))
        site.done.append(name)

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(wait("late", 20), wait("early", 10))

    job = fulfil.submit(1, id="a")
    site.recover()
    for name in ("early", "late") if kind == "event" else ():
        job.deliver(name)
    site.recover(after=20)

    assert site.done == ["early", "late"]


@pytest.mark.lmdb  # On PostgreSQL, the branches read their sources concurrently, and either may finish first.
@pytest.mark.usefixtures("impatient")
def test_waits_for_all_sources_return_in_the_order_in_which_they_ended(site: Site, app: App) -> None:
    async def wait(name: str) -> None:
        await app.wait_all_async(f"all {name}", [name])
        site.done.append(name)

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(wait("late"), wait("early"))

    job = fulfil.submit(1, id="a")
    site.recover()
    job.deliver("early")
    job.deliver("late")
    site.recover()

    assert site.done == ["early", "late"]


def test_retry_of_one_branch_does_not_wait_for_the_sleep_of_another(site: Site, app: App) -> None:
    has_started, may_fail = asyncio.Event(), asyncio.Event()

    @app.effect
    async def charge() -> None:
        has_started.set()
        await may_fail.wait()
        raise NotPerformed

    async def remind() -> None:
        await has_started.wait()
        may_fail.set()
        app.sleep("nap", 3600)  # A plain call on the event loop suspends the job at once.

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(charge(), remind())

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == ("waiting", "retry")


@pytest.mark.usefixtures("impatient")
def test_patch_before_a_recorded_branch_is_old(site: Site, app: App) -> None:
    mail, is_new_code = site.async_effect("mail"), Stub(False, True)

    @app.handler
    async def fulfil(order: int) -> None:
        if is_new_code():
            site.done.append(await app.patched_async("survey"))
        await asyncio.create_task(mail())
        await app.sleep_async("nap", 60)

    fulfil.submit(1, id="a")
    site.run()

    assert site.done == ["mail", False]


def test_call_that_is_not_awaited_before_a_wait_for_a_value_parks_the_job(site: Site, app: App) -> None:
    mail = site.async_effect("mail")

    @app.handler
    async def fulfil(order: int) -> None:
        mail()
        await app.wait_for_async("approval")

    job = fulfil.submit(1, id="a")
    site.recover()

    assert "without awaiting 'mail'" in str(job.info().error)


def test_call_that_is_not_awaited_yet_does_not_park_a_job_that_retries(site: Site, app: App) -> None:
    mail, send = site.async_effect("mail"), Stub(NotPerformed(), None)

    @app.effect
    async def charge() -> None:
        send()

    @app.handler
    async def fulfil(order: int) -> None:
        for call in [charge(), mail()]:
            await call

    job = fulfil.submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["mail"])


def test_task_of_a_completed_job_is_not_cancelled(site: Site, app: App) -> None:
    mail, tasks, has_mailed = site.async_effect("mail"), [], asyncio.Event()

    async def mail_and_clean_up() -> None:
        await mail()
        has_mailed.set()
        await asyncio.to_thread(wait_until, lambda: "completed" in site.done)

    @app.handler
    async def fulfil(order: int) -> None:
        tasks.append(asyncio.create_task(mail_and_clean_up()))
        await has_mailed.wait()

    job = fulfil.submit(1, id="a")
    site.recover()
    site.done.append(job.info().status)
    wait_until(tasks[0].done)

    assert not tasks[0].cancelled()


def test_waiting_branch_ends_if_the_job_is_cancelled_while_another_works(site: Site, app: App) -> None:
    has_ended = asyncio.Event()

    @app.step
    async def render() -> None:
        BackgroundCall(job.cancel).result()
        await asyncio.wait_for(has_ended.wait(), TIMEOUT_SECONDS)
        site.done.append("render")

    async def wait() -> None:
        try:
            await app.wait_for_async("approval")
        finally:
            site.done.append("wait")
            has_ended.set()

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(wait(), render())

    job = fulfil.submit(1, id="a")
    site.recover()

    assert site.done == ["wait", "render"]

"""What a handler sees if it cancels a task that is in an effect. Each handler ends with a sleep, and so is replayed."""

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import anyio
import pytest

from journal import App, EffectFailedError, NotPerformed
from journal.app import loop_hooks
from journal.app.tasks import enclosing_timeouts
from tests.support.service import COMPLETED, Site, status
from tests.support.stubs import Stub
from tests.support.threads import TIMEOUT_SECONDS


class Deadline:
    """Lets time limits expire as soon as the provider has a request, which it answers only afterwards."""

    def __init__(self) -> None:
        self._requested = asyncio.Event()
        self._expired = asyncio.Event()

    async def outlast(self) -> None:
        self._requested.set()
        await self._expired.wait()

    def _start(self, expire: Callable[[], object]) -> asyncio.Task[None]:
        async def watch() -> None:
            await self._requested.wait()
            for _ in range(50):  # A replay needs some iterations of the loop to make its calls.
                await asyncio.sleep(0)
            expire()
            asyncio.get_running_loop().call_later(0, self._expired.set)

        return asyncio.create_task(watch())

    @contextlib.asynccontextmanager
    async def asyncio(self) -> AsyncIterator[None]:
        async with asyncio.timeout(None) as timeout:
            watcher = self._start(lambda: timeout.reschedule(0))
            try:
                yield
            finally:
                watcher.cancel()

    @contextlib.asynccontextmanager
    async def anyio(self) -> AsyncIterator[None]:
        with anyio.CancelScope() as scope:
            watcher = self._start(scope.cancel)
            try:
                yield
            finally:
                watcher.cancel()
        if scope.cancelled_caught:
            raise TimeoutError


@pytest.fixture
def deadline() -> Deadline:
    return Deadline()


@pytest.fixture
def transfer(site: Site, deadline: Deadline) -> Callable[[], Awaitable[str]]:
    @site.app.effect
    async def transfer() -> str:
        await deadline.outlast()
        site.done.append("transfer")
        return "paid"

    return transfer


@pytest.mark.parametrize("library", ["asyncio", "anyio"])
def test_timeout_around_an_effect_waits_for_its_result(
    site: Site, app: App, deadline: Deadline, transfer: Any, library: str
) -> None:
    refund = site.async_effect("refund")

    @app.handler
    async def pay(order: int) -> str:
        try:
            async with getattr(deadline, library)():
                answer: str = await transfer()
        except TimeoutError:
            await refund()
            answer = "not paid"
        await app.sleep_async("survey", 60)
        return answer

    job = pay.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == ("paid", ["transfer"])


def test_wait_for_returns_the_result_of_an_effect_that_has_started(site: Site, app: App) -> None:
    @app.effect
    async def transfer() -> str:
        await asyncio.sleep(0.1)
        site.done.append("transfer")
        return "paid"

    @app.handler
    async def pay(order: int) -> str:
        try:
            answer = await asyncio.wait_for(transfer(), 0.05)
        except TimeoutError:  # On a busy machine, the effect may not have started.
            answer = "not paid"
        await app.sleep_async("survey", 60)
        return answer

    job = pay.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) in [("paid", ["transfer"]), ("not paid", [])]


@pytest.mark.parametrize("library", ["asyncio", "anyio"])
@pytest.mark.parametrize("following", ["effect", "future"])
def test_cancellation_is_raised_at_the_next_await_in_every_execution(
    site: Site, app: App, deadline: Deadline, transfer: Any, library: str, following: str
) -> None:
    ship, refund = site.async_effect("ship"), site.async_effect("refund")
    seen = []

    @app.handler
    async def pay(order: int) -> None:
        try:
            async with getattr(deadline, library)():
                seen.append(await transfer())
                await (ship() if following == "effect" else asyncio.Future())
        except TimeoutError:
            await refund()
        await app.sleep_async("survey", 60)

    job = pay.submit(1, id="a")
    site.run()
    assert (status(job), site.done, seen) == (COMPLETED, ["transfer", "refund"], ["paid", "paid"])


def test_timeout_of_an_old_anyio_is_refused_before_its_effect(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    ship = site.async_effect("ship")

    @app.handler
    async def pay(order: int) -> None:
        with anyio.fail_after(60):
            await ship()

    monkeypatch.setattr("importlib.metadata.version", lambda _: "4.4.0")  # as if it were imported only now
    loop_hooks.check_anyio.cache_clear()
    job = pay.submit(1, id="a")
    site.run()
    assert (job.info().status, site.done) == ("parked", [])
    assert "install AnyIO 4.7" in str(job.info().error)


def test_async_handler_is_refused_if_an_old_anyio_is_imported(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("importlib.metadata.version", lambda _: "4.4.0")
    loop_hooks.check_anyio.cache_clear()

    async def pay(order: int) -> None: ...

    with pytest.raises(RuntimeError, match=r"install AnyIO 4\.7"):
        app.handler(pay)


def test_deferred_cancellation_respects_a_shield_of_anyio(
    site: Site, app: App, deadline: Deadline, transfer: Any
) -> None:
    unlock = site.async_effect("unlock")

    @app.handler
    async def pay(order: int) -> None:
        async with deadline.anyio():
            await transfer()
            with anyio.CancelScope(shield=True):
                await unlock()

    job = pay.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["transfer", "unlock"])


@pytest.mark.parametrize("error, answer", [(KeyError, "refused"), (NotPerformed, "timed out")])
def test_cancelled_effect_that_fails_is_not_tried_again(
    site: Site, app: App, deadline: Deadline, error: type[Exception], answer: str
) -> None:
    @app.effect(permanent=KeyError)
    async def transfer() -> None:
        site.done.append("attempt")
        await deadline.outlast()
        raise error("no")

    @app.handler
    async def pay(order: int) -> str:
        seen = "paid"
        try:
            async with deadline.asyncio():
                await transfer()
        except EffectFailedError:
            seen = "refused"
        except TimeoutError:
            seen = "timed out"
        await app.sleep_async("survey", 60)
        return seen

    job = pay.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == (answer, ["attempt"])


def test_task_group_undoes_the_effect_that_was_running_when_another_failed(site: Site, app: App) -> None:
    undo_hotel, breakfast, note = map(site.async_effect, ["undo hotel", "breakfast", "note"])
    hotel_asked, car_refused = asyncio.Event(), asyncio.Event()

    @app.effect
    async def hotel() -> None:
        hotel_asked.set()
        await car_refused.wait()
        site.done.append("hotel")

    @app.effect(permanent=KeyError)
    async def car() -> None:
        await hotel_asked.wait()
        raise KeyError("sold out")

    @app.handler
    async def trip(order: int) -> list[str]:
        booked = []

        async def stay() -> None:
            try:
                await hotel()
                booked.append("hotel")
                await breakfast()
            finally:
                await note()  # The cancellation is raised only once.

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(stay())
                group.create_task(car()).add_done_callback(lambda _: car_refused.set())
        except* EffectFailedError:
            if booked:
                await undo_hotel()
        await app.sleep_async("survey", 60)
        return booked

    job = trip.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == (["hotel"], ["hotel", "note", "undo hotel"])


def test_replayed_failure_waits_for_a_task_that_had_started_its_effect(site: Site, app: App) -> None:
    hotel, undo_hotel = site.async_effect("hotel"), site.async_effect("undo hotel")
    has_hotel = asyncio.Event()

    @app.effect(permanent=KeyError)
    async def car() -> None:
        await has_hotel.wait()
        raise KeyError("sold out")

    @app.handler
    async def trip(order: int) -> None:
        booked = []

        async def stay() -> None:
            await asyncio.sleep(0.03)  # In a replay, the failure is at hand long before.
            booked.append(await hotel())
            has_hotel.set()

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(stay())
                group.create_task(car())
        except* EffectFailedError:
            if booked:
                await undo_hotel()
        await app.sleep_async("survey", 60)

    job = trip.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["hotel", "undo hotel"])


def test_replay_raises_an_old_failure_after_the_result_that_the_handler_saw_first(site: Site, app: App) -> None:
    undo_hotel = site.async_effect("undo hotel")

    @app.effect(permanent=KeyError)
    async def car() -> None:
        raise KeyError("sold out")

    has_failed = asyncio.Event()

    @app.effect(idempotent="forever")
    async def hotel() -> None:
        await has_failed.wait()

    @app.handler
    async def trip(order: int) -> list[str]:
        booked = []

        async def stay() -> None:
            await hotel()
            booked.append("hotel")

        async def drive() -> None:
            try:
                await car()
            finally:
                has_failed.set()

        first = asyncio.create_task(drive())
        if not has_failed.is_set():  # The first execution ends before it acts on the failure.
            await asyncio.gather(first, stay(), return_exceptions=True)
            raise ConnectionError
        try:
            await asyncio.gather(first, stay())
        except EffectFailedError:
            seen = booked.copy()
            await undo_hotel()
        await app.sleep_async("survey", 60)
        return seen

    job = trip.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == (["hotel"], ["undo hotel"])


def test_timeout_that_expired_expires_in_a_replay_that_has_time_left(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    ship, apologize = site.async_effect("ship"), site.async_effect("apologize")
    seconds_left = iter([5, 3600])

    @app.step
    async def fraud_check() -> None:
        # Let the time pass here. A short timeout could expire before the call, which is not recorded.
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: time.monotonic() + 5)
        await asyncio.Future()

    @app.handler
    async def fulfil(order: int) -> None:
        try:
            async with asyncio.timeout(next(seconds_left)):
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(fraud_check(), 60)
                await ship()
        except TimeoutError:
            await apologize()
        await app.sleep_async("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["apologize"])


def test_timeout_that_did_not_expire_does_not_expire_in_a_slow_replay(site: Site, app: App) -> None:
    hotel, car, confirm, undo = map(site.async_effect, ["hotel", "car", "confirm", "undo"])
    seconds_left = iter([3600, 0.001])

    @app.handler
    async def trip(order: int) -> None:
        try:
            async with asyncio.timeout(next(seconds_left)), asyncio.TaskGroup() as group:
                group.create_task(hotel())
                group.create_task(car())
                time.sleep(0.002)  # noqa: ASYNC251 - other work keeps the loop busy
            await confirm()
        except TimeoutError:
            await undo()
        await app.sleep_async("survey", 60)

    job = trip.submit(1, id="a")
    site.run()
    assert (status(job), sorted(site.done)) == (COMPLETED, ["car", "confirm", "hotel"])


def test_retry_after_a_timeout_around_gather_repeats_no_effect(
    site: Site, app: App, deadline: Deadline, transfer: Any
) -> None:
    mail, complain = site.async_effect("mail"), site.async_effect("complain")

    @app.handler
    async def pay(order: int) -> Any:
        try:
            async with deadline.asyncio():
                await asyncio.gather(mail(), transfer())
        except TimeoutError:
            await complain()
        answers = await asyncio.gather(mail(), transfer())
        await mail()  # The handler has seen the result by now, so this is a new call.
        await app.sleep_async("survey", 60)
        return answers

    job = pay.submit(1, id="a")
    site.run()
    assert job.result(0) == [None, "paid"]
    assert sorted(site.done) == ["complain", "mail", "mail", "transfer"]
    assert sorted(line.values["effect"] for line in site.logger.named("result_hidden")) == ["mail", "transfer"]


@pytest.mark.parametrize("retries", [True, False])
def test_timeout_around_a_thread_is_replayed_and_repeats_no_effect(site: Site, app: App, retries: bool) -> None:
    complain = site.async_effect("complain")
    requested, expired = threading.Event(), threading.Event()

    @app.effect
    def transfer() -> str:
        requested.set()
        assert expired.wait(TIMEOUT_SECONDS)
        site.done.append("transfer")
        return "paid"

    @app.handler
    async def pay(order: int) -> str:
        thread = asyncio.ensure_future(asyncio.to_thread(transfer))
        await asyncio.to_thread(requested.wait, TIMEOUT_SECONDS)
        try:
            answer = await asyncio.wait_for(thread, 0.02)
        except TimeoutError:
            await complain()
            expired.set()
            answer = await asyncio.to_thread(transfer) if retries else "unknown"
        await app.sleep_async("survey", 60)
        return answer

    job = pay.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == ("paid" if retries else "unknown", ["complain", "transfer"])
    assert site.logger.only("result_hidden").level == "warning"


def test_thread_that_runs_on_after_its_timeout_makes_its_equal_calls(site: Site, app: App) -> None:
    requested, expired, ended = threading.Event(), threading.Event(), threading.Event()

    @app.effect
    def ping() -> None:
        requested.set()
        assert expired.wait(TIMEOUT_SECONDS)
        site.done.append("ping")

    def ping_twice() -> None:
        ping()
        ping()
        ended.set()

    @app.handler
    async def watch(order: int) -> None:
        thread = asyncio.ensure_future(asyncio.to_thread(ping_twice))
        await asyncio.to_thread(requested.wait, TIMEOUT_SECONDS)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(thread, 0)
        expired.set()
        await asyncio.to_thread(ended.wait, TIMEOUT_SECONDS)

    job = watch.submit(1, id="a")
    site.run()
    assert (status(job), site.done, len(site.logger.named("result_hidden"))) == (COMPLETED, ["ping", "ping"], 2)


def test_replay_that_does_not_time_out_still_repeats_no_hidden_effect(
    site: Site, app: App, deadline: Deadline, transfer: Any, impatient: None
) -> None:
    limit = Stub(deadline.asyncio, contextlib.nullcontext)

    @app.handler
    async def pay(order: int) -> None:
        with contextlib.suppress(TimeoutError):
            async with limit():
                await asyncio.gather(transfer())
        await transfer()
        await app.sleep_async("survey", 60)

    job = pay.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["transfer"])


def test_retry_after_a_timeout_around_gather_repeats_no_effect_of_an_inner_task(
    site: Site, app: App, deadline: Deadline, transfer: Any
) -> None:
    async def delegate() -> Any:
        return await asyncio.create_task(transfer())

    @app.handler
    async def pay(order: int) -> Any:
        with contextlib.suppress(TimeoutError):
            async with deadline.asyncio():
                await asyncio.gather(delegate())
        answer = await delegate()
        await app.sleep_async("survey", 60)
        return answer

    job = pay.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == ("paid", ["transfer"])


def test_cancelling_a_finished_task_hides_nothing(site: Site, app: App) -> None:
    mail = site.async_effect("mail")

    @app.handler
    async def greet(order: int) -> None:
        task = asyncio.create_task(mail())
        await asyncio.gather(task)
        task.cancel()
        await mail()

    greet.submit(1, id="a")
    site.run()
    assert (site.done, site.logger.named("result_hidden")) == (["mail", "mail"], [])


def test_cancelling_the_tasks_of_a_failed_gather_hides_nothing(site: Site, app: App) -> None:
    mail = site.async_effect("mail")

    @app.handler
    async def greet(order: int) -> None:
        async def fail() -> None:
            await asyncio.wait([first])
            raise KeyError

        first = asyncio.create_task(mail())
        tasks = [first, asyncio.create_task(fail()), asyncio.create_task(asyncio.Event().wait())]
        try:
            await asyncio.gather(*tasks)
        except KeyError:
            for task in tasks:
                task.cancel("failed")
        await mail()

    greet.submit(1, id="a")
    site.run()
    assert (site.done, site.logger.named("result_hidden")) == (["mail", "mail"], [])


def test_hidden_result_is_in_the_history_of_a_job_that_makes_no_further_call(
    site: Site, app: App, deadline: Deadline, transfer: Any
) -> None:
    @app.handler
    async def pay(order: int) -> None:
        with contextlib.suppress(TimeoutError):
            async with deadline.asyncio():
                await asyncio.gather(transfer())

    pay.submit(1, id="a")
    site.run()
    (hidden,) = [
        entry.fields for entry in site.admin.job("pay", "a").timeline if entry.fields.get("outcome") == "hidden"
    ]
    assert hidden["effect"] == "transfer"
    assert "gather()" in hidden["reason"]


def test_retry_after_a_timeout_around_wait_for_repeats_no_effect(
    site: Site, app: App, deadline: Deadline, transfer: Any
) -> None:
    @app.handler
    async def pay(order: int) -> Any:
        try:
            async with deadline.asyncio():
                answer = await asyncio.wait_for(transfer(), 60)
        except TimeoutError:  # Only in Python 3.11
            answer = await transfer()
        await app.sleep_async("survey", 60)
        return answer

    job = pay.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == ("paid", ["transfer"])


def test_task_outside_a_timeout_gets_as_far_in_the_replay(site: Site, app: App) -> None:
    car, undo_car = site.async_effect("car"), site.async_effect("undo car")
    hotel_asked, has_expired, has_car = asyncio.Event(), asyncio.Event(), asyncio.Event()
    seconds_left = iter([None, 3600])

    @app.step
    async def fraud_check() -> None:
        try:
            await asyncio.Future()
        finally:
            has_expired.set()

    @app.step
    async def find_car() -> None:
        await has_expired.wait()

    @app.effect
    async def hotel() -> None:
        hotel_asked.set()
        await has_car.wait()

    async def stay() -> None:
        async with asyncio.timeout(next(seconds_left)) as timeout, asyncio.TaskGroup() as group:
            group.create_task(hotel())
            if not hotel_asked.is_set():
                await hotel_asked.wait()
                timeout.reschedule(asyncio.get_running_loop().time() + 0.001)
            await fraud_check()

    @app.handler
    async def trip(order: int) -> None:
        async def drive() -> None:
            await find_car()
            await car()
            has_car.set()

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(stay())
                group.create_task(drive())
        except* TimeoutError:
            await undo_car()
        await app.sleep_async("survey", 60)

    job = trip.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["car", "undo car"])


def test_saga_undoes_what_it_did_while_a_timeout_waited_for_an_effect(site: Site, app: App) -> None:
    undo_car = site.async_effect("undo car")
    has_expired, has_car = asyncio.Event(), asyncio.Event()

    @app.effect
    async def hotel() -> None:
        enclosing_timeouts()[0].expire()  # The hour is over.
        has_expired.set()
        await has_car.wait()
        raise NotPerformed

    @app.step
    async def find_car() -> None:
        await has_expired.wait()

    @app.effect(idempotent="forever")
    async def car() -> None:
        if not has_car.is_set():
            site.done.append("car")
            asyncio.current_task().add_done_callback(lambda _: has_car.set())  # type: ignore[union-attr]  # in a task
            raise ConnectionError  # The job is suspended before the timeout can end its block.

    async def stay() -> None:
        async with asyncio.timeout(3600):
            await hotel()

    @app.handler
    async def trip(order: int) -> None:
        booked: list[None] = []

        async def drive() -> None:
            await find_car()
            booked.append(await car())

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(stay())
                group.create_task(drive())
        except* TimeoutError:
            if booked:
                await undo_car()

    job = trip.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["car", "undo car"])


def test_effect_that_timed_out_before_it_started_does_not_start_in_the_replay(site: Site, app: App) -> None:
    ship, apologize = site.async_effect("ship"), site.async_effect("apologize")

    @app.handler
    async def fulfil(order: int) -> None:
        try:
            async with asyncio.timeout(3600):
                if not site.done:
                    asyncio.get_running_loop().call_soon(enclosing_timeouts()[0].expire)  # The hour is over.
                await ship()
        except TimeoutError:
            await apologize()
        await app.sleep_async("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["apologize"])

"""Jobs that fail, and jobs that clean up after a cancellation."""

import asyncio
import contextlib
import contextvars
import subprocess
import sys
import threading
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from journal import Accepted, App, Cancelled, EffectFailedError, JobCancelledError, JobFailedError, NotPerformed, Retry
from journal.admin import Admin
from journal.errors import JournalBusyError
from journal.testing import ManualClock, fast_forward
from tests.support.apps import Crash, status
from tests.support.service import Site, error_of, record_of
from tests.support.threads import wait_until

BY: dict[str, Any] = {"actor": "ann", "reason": "asked"}
UNDO = ["undo", "undo_async"]


class Shop:
    """An app with the effects `do` and `undo`. `before` has functions to call once before an action."""

    def __init__(self, path: Any) -> None:
        self.done: list[str] = []
        self.before: dict[str, Callable[[], object]] = {}
        self.clock = ManualClock()
        self.path = path
        self.app = App(path, clock=self.clock)
        self.deploy()

    def deploy(self, **options: Any) -> App:
        self.app.close()
        self.app = App(self.path, clock=self.clock, **options)

        def do(action: str) -> None:
            self.before.pop(action, lambda: None)()
            self.done.append(action)

        async def do_async(action: str) -> None:
            self.before.pop(action, lambda: None)()
            self.done.append(action)

        self.do = self.app.effect(name="do", permanent=KeyError)(do)
        self.do_async = self.app.effect(name="do_async", permanent=KeyError)(do_async)
        self.undo = self.app.effect(name="undo", permanent=KeyError)(do)
        self.undo_async = self.app.effect(name="undo_async", permanent=KeyError)(do_async)
        return self.app

    def declare_pay(self, **options: Any) -> Any:
        @self.app.handler(cleanup=UNDO, **options)
        def pay(_: int) -> None:
            self.do("reserve")
            try:
                self.app.wait_for("approval")
                self.do("transfer")
            except Cancelled:
                self.undo("release")
                self.app.sleep("cool off", 60)
                self.undo("notify")
                raise

        return pay

    def run(self) -> None:
        fast_forward(self.app, self.clock)


@pytest.fixture
def shop(path: Any) -> Iterator[Shop]:
    shop = Shop(path)
    yield shop
    shop.app.close()


def raising(error: BaseException) -> Callable[[], None]:
    def run() -> None:
        raise error

    return run


CLEANED_UP = ["reserve", "release", "notify"]


# Failing


def test_permanent_exception_fails_the_job_and_its_parent_sees_that_in_every_replay(shop: Shop) -> None:
    app, errors = shop.app, []
    app.on_error(lambda error, job: errors.append(type(error)))

    @app.handler(permanent=ValueError)
    def validate(_: int) -> None:
        raise ValueError("invalid IBAN")

    @app.handler
    def batch(_: int) -> str | None:
        try:
            validate.submit(0, id="v").result()
        except JobFailedError as error:
            app.sleep("later", 60)
            return error.error
        return None

    parent, child = batch.submit(0, id="b"), validate.job("v")
    shop.run()

    assert (parent.result(), status(child), errors) == ("ValueError: invalid IBAN", ("failed", None), [ValueError])
    with pytest.raises(JobFailedError, match="ValueError: invalid IBAN; job 'v' of handler 'validate' failed"):
        child.result()
    assert (child.retry(), child.cancel(), child.deliver("go")) == (False, False, False)
    admin = Admin(app.journal)
    assert [job.id for job in admin.jobs(status="failed").jobs] == ["v"]
    assert sum(each.failed for each in admin.activity()) == 1
    assert "invalid IBAN" in admin.job("validate", "v").tracebacks[0].text
    assert not admin.status().needs_operator


def test_failed_job_releases_its_group_and_its_waiters_and_expires(shop: Shop) -> None:
    app = shop.deploy(retention=3600)

    @app.handler(permanent=EffectFailedError, ordered_by=lambda _: "one group")
    async def ship(item: str) -> None:
        await shop.do_async(item)

    @app.handler
    def order(_: int) -> int:
        return len(app.wait_all("all", ship.submit_all([("a", "sold out"), ("b", "book")])))

    shop.before["sold out"] = raising(KeyError())
    job = order.submit(0, id="o")
    app.recover()
    assert (job.result(), status(ship.job("a")), shop.done) == (2, ("failed", None), ["book"])

    shop.clock.advance(7200)
    app.recover()
    assert list(app.jobs()) == []


@pytest.mark.parametrize("is_grouped", [False, True])
@pytest.mark.parametrize(
    "cause,end",
    [
        ("own", ("failed", None)),
        ("misuse", ("parked", "error")),
        ("uncertain", ("parked", "uncertain")),
        ("storage", ("waiting", "storage-error")),
    ],
)
def test_permanent_covers_only_the_handlers_own_errors(shop: Shop, cause: str, end: Any, is_grouped: bool) -> None:
    app = shop.app

    @app.effect(on_uncertain="raise")
    def transfer() -> None:
        raise TimeoutError

    causes: dict[str, Callable[[], Any]] = {
        "own": raising(ValueError()),
        "misuse": lambda: app.sleep("nap", -1),
        "uncertain": transfer,
        "storage": raising(JournalBusyError("shop", 1)),
    }

    @app.handler(permanent=Exception)
    def pay(_: int) -> None:
        try:
            causes[cause]()
        except Exception as error:
            if is_grouped:
                raise ExceptionGroup("both", [KeyError(), ExceptionGroup("inner", [error])]) from None
            raise

    job = pay.submit(0, id="1")
    app.recover()

    assert status(job) == end


def test_bad_release_cannot_fail_a_job_that_has_acted(shop: Shop) -> None:
    def release(*, is_bad: bool) -> Any:
        app = shop.deploy()

        @app.handler(permanent=ValueError)
        def pay(_: int) -> None:
            if is_bad:
                raise ValueError("bad release")
            shop.do("reserve")
            app.wait_for("approval")

        return pay

    release(is_bad=False).submit(0, id="1")
    shop.run()
    job = release(is_bad=True).job("1")
    assert [finding.kind for finding in shop.app.check()] == ["diverged"]
    job.deliver("approval")
    shop.run()
    assert (status(job), "ValueError: bad release" in error_of(job)) == (("parked", "diverged"), True)

    job = release(is_bad=False).job("1")
    shop.run()
    assert (status(job), shop.done) == (("completed", None), ["reserve"])


def test_check_reports_a_job_that_would_fail(shop: Shop) -> None:
    @shop.app.handler(permanent=ValueError)
    def pay(_: int) -> None:
        raise ValueError("invalid IBAN")

    job = pay.submit(0, id="1")

    assert ([finding.kind for finding in shop.app.check()], job.info().status) == (["raised"], "pending")


def test_scheduled_job_can_fail_and_does_not_hold_back_the_next(shop: Shop) -> None:
    @shop.app.schedule(60, overlap=False, permanent=ValueError)
    def report(_: Any) -> None:
        raise ValueError

    fast_forward(shop.app, shop.clock, until=120)

    assert [job.status for job in shop.app.jobs()] == ["failed", "failed"]


# Cleaning up


def test_waiting_job_cleans_up_with_calls_and_waits(shop: Shop) -> None:
    job = shop.declare_pay().submit(0, id="1")
    shop.run()

    assert (job.cancel("seller left"), job.cancel("again"), job.info().is_cancelling) == (True, False, True)
    job.deliver("approval")
    shop.app.recover()
    assert (status(job), list(shop.app.check())) == (("waiting", "sleep"), [])
    shop.run()

    assert (status(job), shop.done, job.info().is_cancelling) == (("cancelled", "seller left"), CLEANED_UP, False)
    with pytest.raises(JobCancelledError):
        job.result()


def test_job_that_never_started_is_cancelled_at_once(shop: Shop) -> None:
    job = shop.declare_pay().submit(0, id="1")
    job.cancel()

    assert status(job) == ("cancelled", "")


def test_running_effect_finishes_before_the_cleanup(shop: Shop) -> None:
    job = shop.declare_pay().submit(0, id="1")
    shop.before["reserve"] = lambda: Admin(shop.app.journal).cancel("pay", "1", **BY)
    shop.run()

    assert (status(job), shop.done) == (("cancelled", "asked"), CLEANED_UP)


@pytest.mark.slow
def test_job_that_a_worker_is_running_is_cancelled_by_another_process(shop: Shop) -> None:
    job = shop.declare_pay().submit(0, id="1")
    has_started, may_go_on = threading.Event(), threading.Event()
    shop.before["reserve"] = lambda: (has_started.set(), may_go_on.wait())

    with shop.app.worker():
        has_started.wait()
        command = [sys.executable, "-m", "journal", "cancel", str(shop.path), "1", "--children", "--reason", "asked"]
        try:
            subprocess.run(command, check=True, capture_output=True)
        finally:
            may_go_on.set()
        wait_until(lambda: status(job) == ("waiting", "sleep"))
    shop.run()

    assert (status(job), shop.done) == (("cancelled", "asked"), CLEANED_UP)


def test_job_that_is_cancelled_in_its_last_call_completes(shop: Shop) -> None:
    job = shop.declare_pay().submit(0, id="1")
    job.deliver("approval")
    shop.before["transfer"] = job.cancel
    shop.run()

    assert (status(job), shop.done) == (("completed", None), ["reserve", "transfer"])


@pytest.mark.parametrize("is_async", [False, True])
def test_cancellation_does_not_interrupt_the_undoing_of_a_failure(shop: Shop, is_async: bool) -> None:
    @shop.app.handler(cleanup=UNDO, permanent=EffectFailedError)
    def trip(_: int) -> None:
        try:
            shop.do("car")
        except (EffectFailedError, Cancelled):
            shop.undo("undo hotel")
            shop.undo("undo flight")
            shop.undo("undo guide")
            raise

    async def undo(part: str) -> None:
        await shop.undo_async(f"undo {part}")

    @shop.app.handler(cleanup=UNDO, permanent=EffectFailedError)
    async def trip_async(_: int) -> None:
        try:
            await shop.do_async("car")
        except* (EffectFailedError, Cancelled):
            await undo("hotel")
            async with asyncio.TaskGroup() as group:
                group.create_task(undo("flight"))
            await asyncio.to_thread(shop.undo, "undo guide")
            raise

    job = (trip_async if is_async else trip).submit(0, id="1")
    shop.before = {"car": raising(KeyError("sold out")), "undo hotel": job.cancel}
    shop.run()

    assert (job.info().status, shop.done) == ("failed", ["undo hotel", "undo flight", "undo guide"])


def test_cancellation_does_not_skip_a_cleanup_that_starts_without_an_exception(shop: Shop) -> None:
    @shop.app.handler(cleanup=[shop.undo])
    def trip(_: int) -> None:
        try:
            shop.do("work")
        finally:
            shop.undo("release")
        shop.do("go on")

    job = trip.submit(0, id="1")
    shop.before = {"work": job.cancel, "release": raising(NotPerformed())}
    shop.run()

    assert (job.info().status, shop.done) == ("cancelled", ["work", "release"])


@pytest.mark.parametrize("has_second_card", [False, True])
def test_cancellation_during_a_declined_charge_allows_only_the_undo(shop: Shop, has_second_card: bool) -> None:
    @shop.app.handler(cleanup=[shop.undo])
    def order(_: int) -> None:
        shop.do("reserve")
        is_paid = False
        with contextlib.suppress(EffectFailedError, Cancelled):
            try:
                shop.do("first card")
            except EffectFailedError:
                if not has_second_card:
                    raise
                shop.do("second card")
            is_paid = True
        if not is_paid:
            shop.undo("release")

    def cancel_and_decline() -> None:
        job.cancel()
        raise KeyError("declined")

    job = order.submit(0, id="1")
    shop.before["first card"] = cancel_and_decline
    shop.run()

    assert (job.info().status, shop.done) == ("cancelled" if has_second_card else "completed", ["reserve", "release"])


@pytest.mark.slow
@pytest.mark.parametrize("in_task", [False, True])
def test_charge_after_a_swallowed_cancellation_parks_the_job_until_it_is_raised(shop: Shop, in_task: bool) -> None:
    def deploy(*, swallows: bool) -> Any:
        app = shop.deploy()

        @app.handler(cleanup=[shop.undo_async])
        async def order(_: int) -> None:
            try:
                waits = app.wait_for_async("stock"), app.wait_for_async("address")
                await asyncio.gather(*waits, return_exceptions=swallows)
                charge = shop.do_async("charge")
                await (asyncio.create_task(charge) if in_task else charge)
            except Cancelled:
                await shop.undo_async("release")
                raise

        return order

    job = deploy(swallows=True).submit(0, id="1")
    shop.run()
    job.cancel()
    shop.run()
    assert (status(job), shop.done) == (("parked", "code-changed"), [])

    job = deploy(swallows=False).job("1")
    shop.run()
    assert (status(job), shop.done) == (("cancelled", ""), ["release"])


@pytest.mark.parametrize("in_thread", [False, True])
def test_missing_entry_parks_the_job_until_it_is_deployed(shop: Shop, in_thread: bool) -> None:
    def deploy(cleanup: list[str]) -> Any:
        app = shop.deploy()

        @app.handler(cleanup=cleanup)
        def order(_: int) -> None:
            with contextlib.suppress(Cancelled):
                app.wait_for("payment")
            if in_thread:
                with ThreadPoolExecutor() as pool:
                    pool.submit(contextvars.copy_context().run, shop.undo, "release").result()
            else:
                shop.undo("release")

        return order

    job = deploy([]).submit(0, id="1")
    shop.run()
    job.cancel()
    shop.run()
    assert (status(job), shop.done) == (("parked", "code-changed"), [])
    assert "effect 'undo' after Cancelled" in error_of(job)

    job = deploy(["undo"]).job("1")
    shop.run()
    assert (status(job), shop.done) == (("cancelled", ""), ["release"])


@pytest.mark.parametrize("place", ["parent", "sibling"])
def test_missing_entry_parks_the_job_if_a_task_group_passes_the_cancellation_on(shop: Shop, place: str) -> None:
    async def hold_seat() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            if place == "sibling":
                await shop.undo_async("release")

    async def book() -> None:
        with contextlib.suppress(BaseExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(hold_seat())
                group.create_task(shop.do_async("charge"))
        if place == "parent":
            await shop.undo_async("release")

    @shop.app.handler(cleanup=[])
    async def order(_: int) -> None:
        await shop.do_async("reserve")
        await asyncio.create_task(book())

    job = order.submit(0, id="1")
    shop.before["reserve"] = job.cancel
    shop.run()

    assert (status(job), shop.done) == (("parked", "code-changed"), ["reserve"])


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_branch_that_was_between_calls_gets_cancelled_itself(shop: Shop, is_async: bool) -> None:
    def book(part: str) -> None:
        try:
            shop.do(part)
        finally:
            shop.undo(f"release {part}")

    @shop.app.handler(cleanup=UNDO)
    def trip(_: int) -> None:
        shop.do("reserve")
        with ThreadPoolExecutor(1) as pool:
            for part in ("car", "hotel"):
                pool.submit(contextvars.copy_context().run, book, part)
        shop.app.sleep("replay", 60)

    async def book_async(part: str, turn: asyncio.Lock) -> None:
        async with turn:
            try:
                await shop.do_async(part)
            finally:
                await shop.undo_async(f"release {part}")

    @shop.app.handler(cleanup=UNDO)
    async def trip_async(_: int) -> None:
        await shop.do_async("reserve")
        turn = asyncio.Lock()
        await asyncio.gather(book_async("car", turn), book_async("hotel", turn), return_exceptions=True)
        await shop.app.sleep_async("replay", 60)

    job = (trip_async if is_async else trip).submit(0, id="1")
    shop.before["reserve"] = job.cancel
    shop.run()

    assert (status(job), shop.done) == (("cancelled", ""), ["reserve", "release car", "release hotel"])


def test_cleanup_can_use_a_listed_step_and_the_jobs_of_a_listed_handler(shop: Shop) -> None:
    app = shop.app

    @app.step(name="amount")
    def read_amount() -> int:
        return 5

    @app.handler
    def refund(_: int) -> None:
        app.wait_for("go")

    @app.handler(cleanup=[read_amount, refund])
    def order(_: int) -> None:
        try:
            app.wait_for("payment")
        except Cancelled:
            child = refund.submit(read_amount(), id="1")
            child.deliver("note")
            child.retry()
            child.cancel("not needed")
            raise

    job = order.submit(0, id="1")
    shop.run()
    job.cancel()
    shop.run()

    assert (status(job), status(refund.job("1"))) == (("cancelled", ""), ("cancelled", "not needed"))


@pytest.mark.parametrize(
    "options,message",
    [
        ({"cleanup": "undo"}, "cleanup must be a list"),
        ({"cleanup": [print]}, "instead of an ordinary function"),
    ],
)
def test_invalid_cleanup_option_is_refused(options: Any, message: str) -> None:
    app = App(":memory:")

    with pytest.raises(TypeError, match=message):
        app.handler(**options)
    with pytest.raises(TypeError, match=message):
        app.schedule(60, **options)


def test_unknown_name_in_cleanup_is_refused_before_a_job_is_stored(shop: Shop) -> None:
    @shop.app.handler(cleanup=["unod"])
    def order(_: int) -> None:
        pass

    with pytest.raises(ValueError, match="cleanup of handler 'order' lists 'unod'"):
        order.submit(0, id="1")


def test_effect_that_waits_for_a_retry_is_not_tried_again(shop: Shop) -> None:
    job = shop.declare_pay().submit(0, id="1")
    job.deliver("approval")
    shop.before["transfer"] = raising(NotPerformed())
    shop.app.recover()
    assert status(job) == ("waiting", "retry")

    job.cancel()
    shop.run()
    assert (status(job), shop.done) == (("cancelled", ""), CLEANED_UP)


@pytest.mark.parametrize(
    "outcome,end,done", [(NotPerformed(), "cancelled", CLEANED_UP), (Accepted(None), "completed", ["reserve"])]
)
def test_uncertain_effect_parks_the_job_before_any_cleanup(shop: Shop, outcome: Any, end: str, done: Any) -> None:
    job = shop.declare_pay().submit(0, id="1")
    job.deliver("approval")
    shop.before["transfer"] = raising(TimeoutError())
    shop.run()
    job.cancel()
    shop.run()
    assert (status(job), shop.done) == (("parked", "uncertain"), ["reserve"])

    record = record_of(shop.app, job.info().key)
    Admin(shop.app.journal).resolve(record.key, outcome, expected_position=record.position, **BY)
    shop.run()
    assert (job.info().status, shop.done) == (end, done)


@pytest.mark.parametrize("how", ["before", "during", "bulk", "retire"])
def test_force_stops_the_job_at_once(shop: Shop, how: str) -> None:
    job = shop.declare_pay().submit(0, id="1")
    shop.run()
    if how != "before":
        job.cancel()
        shop.app.recover()
    admin, done = Admin(shop.app.journal), shop.done.copy()

    if how == "bulk":
        admin.apply(admin.preview("cancel"), force=True, **BY)
    elif how == "retire":
        assert admin.retire("pay", **BY) == 1
    else:
        job.cancel(force=True)
    shop.run()

    assert (shop.done, [job.id for job in shop.app.jobs() if job.status != "cancelled"]) == (done, [])


def test_bulk_cancellation_cleans_up_before_the_next_job_of_the_group_starts(shop: Shop) -> None:
    pay = shop.declare_pay(ordered_by=lambda _: "one group")
    pay.submit_all([("a1", 0), ("a2", 0), ("b", 0)])
    shop.run()
    admin = Admin(shop.app.journal)

    assert admin.apply(admin.preview("cancel", prefix="a"), **BY).changed == 2
    shop.run()

    assert shop.done == [*CLEANED_UP, "reserve"]


@pytest.mark.parametrize("error", [ValueError(), Crash()])
def test_cleanup_continues_after_an_exception_or_a_crash(shop: Shop, error: BaseException) -> None:
    app, faults = shop.app, [error]

    @app.handler(cleanup=UNDO)
    def pay(_: int) -> None:
        try:
            app.sleep("trial", 60)
        except Cancelled as cancelled:
            shop.undo(f"release: {cancelled}")
            if faults:
                raise faults.pop() from None
            shop.undo("notify")
            raise
        shop.do("charge")

    job = pay.submit(0, id="1")
    app.recover()
    job.cancel("left")
    with contextlib.suppress(Crash):
        app.recover()
    shop.clock.advance(3600)  # The sleep is over by the time of the replay.
    shop.run()

    assert (status(job), shop.done) == (("cancelled", "left"), ["release: left", "notify"])


@pytest.mark.parametrize("options,end", [({}, "parked"), ({"permanent": ValueError}, "failed")])
def test_cleanup_that_keeps_raising_does_not_count_as_done(shop: Shop, options: Any, end: str) -> None:
    @shop.app.handler(cleanup=UNDO, retry=Retry(attempts=2), **options)
    def pay(_: int) -> None:
        try:
            shop.app.wait_for("approval")
        finally:
            raise ValueError

    job = pay.submit(0, id="1")
    shop.run()
    job.cancel()
    shop.run()

    assert job.info().status == end


@pytest.mark.parametrize("wait", ["result", "wait_all", "wait_any"])
def test_children_clean_up_and_jobs_of_the_cleanup_are_spared(shop: Shop, wait: str) -> None:
    app, pay = shop.app, shop.declare_pay()

    @app.handler
    def refund(_: int) -> None:
        app.wait_for("go")
        shop.do("refund")

    @app.handler(cleanup=[refund])
    def order(_: int) -> None:
        child = pay.submit(0, id="1")
        try:
            child.result() if wait == "result" else getattr(app, wait)("payment", [child])
        except Cancelled:
            with contextlib.suppress(JobCancelledError):
                child.result()
            refund.submit(0, id="1").result()
            raise

    job = order.submit(0, id="1")
    shop.run()
    job.cancel("fraud", children=True)
    shop.run()
    assert not job.cancel("again", children=True)
    refund.job("1").deliver("go")
    shop.run()

    assert (status(job), status(pay.job("1"))) == (("cancelled", "fraud"), ("cancelled", "fraud"))
    assert shop.done == [*CLEANED_UP, "refund"]


def test_force_with_children_stops_their_cleanups(shop: Shop) -> None:
    pay = shop.declare_pay()

    @shop.app.handler(cleanup=UNDO)
    def order(_: int) -> None:
        pay.submit(0, id="1").result()

    job = order.submit(0, id="1")
    shop.run()
    job.cancel(children=True, force=True)

    assert [job.status for job in shop.app.jobs()] == ["cancelled", "cancelled"]


@pytest.mark.slow
def test_task_group_undoes_what_its_tasks_have_done_also_in_a_replay(shop: Shop) -> None:
    app = shop.app

    @app.handler(cleanup=UNDO)
    async def trip(_: int) -> None:
        booked = []

        async def book(*parts: str) -> None:
            for part in parts:
                await shop.do_async(part)
                booked.append(part)
            await app.wait_for_async(f"{parts} confirmed")

        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(book())
                group.create_task(book("hotel", "car", "guide"))
        except* Cancelled:
            for part in booked:
                await shop.undo_async(f"undo {part}")
                await app.sleep_async("pause", 60)
            raise

    job = trip.submit(0, id="1")
    shop.run()
    job.cancel()
    shop.run()

    assert (status(job), shop.done[3:]) == (("cancelled", ""), ["undo hotel", "undo car", "undo guide"])


@pytest.mark.slow
def test_handlers_own_wait_gets_cancelled_rather_than_a_background_task(shop: Shop) -> None:
    app = shop.app

    @app.handler(cleanup=UNDO)
    async def pay(_: int) -> None:
        reminder = asyncio.create_task(app.sleep_async("remind", 3600))
        try:
            await app.wait_for_async("approval")
        finally:
            reminder.cancel()
            await shop.undo_async("release")

    job = pay.submit(0, id="1")
    app.recover()
    job.cancel()
    app.recover()

    assert (status(job), shop.done) == (("cancelled", ""), ["release"])


@pytest.mark.slow
def test_thread_gets_cancelled_not_before_the_effect_of_another_is_certain(shop: Shop) -> None:
    app, is_waiting = shop.app, threading.Event()

    def approve() -> None:
        try:
            is_waiting.set()
            app.wait_for("approval")
        finally:
            shop.undo("release")

    @app.handler(cleanup=UNDO)
    def pay(_: int) -> None:
        with ThreadPoolExecutor() as pool:
            approval = pool.submit(contextvars.copy_context().run, approve)
            is_waiting.wait()
            pool.submit(contextvars.copy_context().run, shop.do, "transfer").result()
            approval.result()

    shop.before["transfer"] = raising(TimeoutError())
    job = pay.submit(0, id="1")
    shop.run()
    job.cancel()
    shop.run()
    assert (status(job), shop.done) == (("parked", "uncertain"), [])

    record = record_of(app, job.info().key)
    Admin(app.journal).resolve(record.key, Accepted(None), expected_position=record.position, **BY)
    shop.run()
    assert (status(job), shop.done) == (("cancelled", ""), ["release"])


@pytest.mark.slow
@pytest.mark.parametrize("how,during", [("gather", "wait"), ("collect", "effect"), ("group", "wait")])
def test_every_task_finishes_its_cleanup(shop: Shop, how: str, during: str) -> None:
    app, both_reserve = shop.app, asyncio.Barrier(2)

    @app.effect
    async def reserve(part: str) -> None:
        await both_reserve.wait()
        if during == "effect":
            await job.cancel_async()

    async def book(part: str) -> None:
        await reserve(part)
        try:
            await shop.do_async(f"ask {part}")
            await app.wait_for_async(part)
        finally:
            await app.sleep_async(f"cool off {part}", 60)
            await shop.undo_async(f"release {part}")

    @app.handler(cleanup=UNDO)
    async def trip(_: int) -> None:
        if how == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(book("car"))
                group.create_task(book("hotel"))
        else:
            await asyncio.gather(book("car"), book("hotel"), return_exceptions=how == "collect")

    job = trip.submit(0, id="1")
    app.recover()
    job.cancel()
    shop.run()

    released = sorted(action for action in shop.done if action.startswith("release"))
    assert (status(job), released) == (("cancelled", ""), ["release car", "release hotel"])


@pytest.mark.slow
def test_every_waiting_thread_gets_cancelled(shop: Shop) -> None:
    def book(part: str) -> None:
        try:
            shop.app.wait_for(part)
        finally:
            shop.undo(f"release {part}")

    @shop.app.handler(cleanup=UNDO)
    def trip(_: int) -> None:
        with ThreadPoolExecutor() as pool:
            for part in ("car", "hotel"):
                pool.submit(contextvars.copy_context().run, book, part)
        shop.app.sleep("replay", 60)

    job = trip.submit(0, id="1")
    shop.run()
    job.cancel()
    shop.run()

    assert (status(job), sorted(shop.done)) == (("cancelled", ""), ["release car", "release hotel"])


@pytest.mark.parametrize("during", ["work", "retry"])
def test_refused_call_is_logged(shop: Shop, during: str, caplog: Any) -> None:
    @shop.app.handler(cleanup=UNDO)
    def edit(_: int) -> None:
        try:
            shop.do("work")
            shop.do("unlock")
        except Cancelled:
            shop.undo("unlock")
            raise

    job = edit.submit(0, id="1")
    shop.before = {"work": job.cancel} if during == "work" else {"unlock": raising(NotPerformed())}
    shop.app.recover()
    job.cancel()
    shop.run()

    assert (status(job), shop.done) == (("cancelled", ""), ["work", "unlock"])
    assert caplog.text.count("call_cancelled") == 1
    assert "'do' raised Cancelled" in repr(Admin(shop.app.journal).job("edit", "1").timeline)


def test_error_of_a_job_names_the_members_of_a_group(shop: Shop) -> None:
    @shop.app.handler(permanent=ValueError)
    def pay(_: int) -> None:
        raise ExceptionGroup("all", [ValueError("sold out"), ExceptionGroup("inner", [ValueError("closed")])])

    job = pay.submit(0, id="1")
    shop.run()

    assert job.info().error == "ExceptionGroup: all (ValueError: sold out; ExceptionGroup: inner (ValueError: closed))"


@pytest.mark.parametrize("is_random", [False, True])
@pytest.mark.parametrize("end", ["failed", "cancelled"])
def test_isolated_app_replays_a_job_before_it_ends(isolate_app: Any, end: str, is_random: bool) -> None:
    app, errors = App(":memory:"), []
    app.on_error(lambda error, job: errors.append(error))

    @app.effect
    def release(token: str) -> None:
        pass

    @app.handler(permanent=ValueError, cleanup=[release])
    def pay(_: int) -> None:
        try:
            app.wait_for("refusal")
            raise ValueError
        finally:
            release(str(uuid.uuid4()) if is_random else "fixed")

    isolate_app(app)
    job = pay.submit(0, id="1")
    app.recover()
    job.deliver("refusal") if end == "failed" else job.cancel()
    app.recover()

    assert (job.info().status, len(errors)) == ("parked" if is_random else end, int(end == "failed"))


def test_erasure_removes_the_reason_of_a_cancellation(shop: Shop) -> None:
    job = shop.declare_pay().submit(0, id="1")
    shop.run()
    job.cancel("Ada has left")
    shop.run()

    Admin(shop.app.journal).erase("pay", "1", **BY)

    assert "Ada" not in repr(list(shop.app.journal.log()))
    assert list(shop.app.journal.verify()) == []


@pytest.mark.parametrize("case", ["skipped", "undone", "nothing booked", "no task"])
def test_cleanup_that_a_task_group_has_skipped_is_logged(site: Site, case: str) -> None:
    app = site.app
    book, undo = site.async_effect("book"), site.async_effect("undo")
    caught = BaseExceptionGroup if case == "undone" else Cancelled

    @app.handler(cleanup=[undo])
    async def trip(_: int) -> None:
        if case != "nothing booked":
            await book()
        if case == "no task":
            await app.wait_for_async("approval")
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(app.wait_for_async("payment"))
        except caught:
            await undo()
            raise

    job = trip.submit(0, id="a")
    site.run()
    job.cancel()
    site.run()

    assert (job.info().status, "undo" in site.done) == ("cancelled", case == "undone")
    logged = [event.values["op_id"] for event in site.logger.named("cleanup_skipped")]
    assert logged == (["a"] if case == "skipped" else [])

"""Limits and pauses of calls inside an effect or step."""

import asyncio
import threading
from typing import Any

import pytest

from journal import App, Retry, RetryAfter
from tests.support.service import BY, COMPLETED, Site, status
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, wait_until


@pytest.fixture
def app(site: Site) -> App:
    return site.deploy(wait_timeout=0)


@pytest.mark.parametrize("rate,times", [(None, [0, 0]), ((1, 10), [10, 30])])
def test_inner_call_shares_its_callers_slot_and_counts_as_a_start(site: Site, app: App, rate: Any, times: Any) -> None:
    api = app.limit("api", concurrency=1, rate=rate)
    start = site.clock()

    @app.step(once_per=lambda user: user, limit=api)
    def customer_id(user: str) -> str:
        site.done.append((site.clock() - start) // 10**9)
        return f"cus_{user}"

    @app.effect(limit=api)
    def charge(user: str) -> str:
        return customer_id(user)

    @app.handler
    def pay(user: str) -> str:
        return charge(user)

    jobs = pay.submit_all([("1", "ann"), ("2", "bob")])
    site.run()
    assert ([job.result(0) for job in jobs], site.done) == (["cus_ann", "cus_bob"], times)


def test_inner_call_waits_in_place_for_another_limit_and_uses_no_attempt(site: Site, app: App) -> None:
    @app.step(once_per=lambda user: user, limit=app.limit("crm", rate=(1, 3600)))
    def customer_id(user: str) -> str:
        return f"cus_{user}"

    @app.effect(limit=app.limit("bank", concurrency=1), retry=Retry(attempts=1))
    def charge(user: str) -> str:
        site.done.append(user)
        return customer_id(user)

    @app.handler(retry=Retry(attempts=1))
    def pay(user: str) -> str:
        return charge(user)

    jobs = pay.submit_all([("1", "ann"), ("2", "bob")])
    site.run()
    assert ([job.result(0) for job in jobs], site.done) == (["cus_ann", "cus_bob"], ["ann", "bob"])


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.parametrize("refusals,hours,ending", [(1, [0, 12], "completed"), (9, [0, 12, 24], "parked")])
def test_call_inside_an_effect_waits_after_retry_after_for_up_to_a_day(
    site: Site, app: App, kind: str, refusals: int, hours: list[int], ending: str
) -> None:
    start = site.clock()

    def create_customer(user: str) -> None:
        site.done.append((site.clock() - start) // (3600 * 10**9))
        if len(site.done) <= refusals:
            raise RetryAfter(12 * 3600)

    create = getattr(app, kind)(once_per=lambda user: user)(create_customer)

    @app.effect
    def charge(user: str) -> None:
        create(user)

    job = app.handler(name="pay")(lambda user: charge(user)).submit("ann", id="1")
    site.run()
    assert (job.info().status, site.done) == (ending, hours)


def test_inner_call_does_not_wait_for_ever_for_a_clock_that_stands_still(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._core.jobs.limits.permits._CLOCK_STOPPED_SECONDS", 0)

    @app.effect(once_per=lambda user: user)
    def create_customer(user: str) -> None:
        raise RetryAfter(60)

    @app.effect
    def charge(user: str) -> None:
        create_customer(user)

    @app.handler
    def pay(user: str) -> None:
        charge(user)

    job = pay.submit("ann", id="1")
    app.recover()
    assert "fast_forward" in str(job.info().error)


def test_inner_calls_use_the_shared_slot_one_at_a_time(site: Site, app: App) -> None:
    api = app.limit("api", concurrency=1)

    @app.step(once_per=lambda page: page, limit=api)
    async def fetch(page: int) -> None:
        site.done.append("start")
        await asyncio.sleep(0.01)
        site.done.append("end")

    @app.step(once_per=lambda: "all")
    async def fetch_all() -> None:
        await asyncio.gather(fetch(1), fetch(2), fetch(3))

    @app.effect(limit=api)
    async def export() -> None:
        await fetch_all()

    @app.handler
    async def work(_: int) -> None:
        await export()

    job = work.submit(1, id="1")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["start", "end"] * 3)


@pytest.mark.slow
def test_pause_of_an_inner_effect_does_not_count_against_run_timeout(site: Site, app: App) -> None:
    @app.effect(once_per=lambda: "once")
    async def mail() -> None:
        site.done.append("mail")

    @app.effect(idempotent=True, run_timeout=0.5, retry=Retry(attempts=1))
    async def welcome() -> None:
        sending = asyncio.create_task(mail())
        await asyncio.wait([sending], timeout=1)
        site.done.append("resume")
        await asyncio.to_thread(site.admin.resume, "effect", "mail", **BY)
        await sending

    @app.handler
    async def work(_: int) -> None:
        await welcome()

    job = work.submit(1, id="1")
    site.admin.pause("effect", "mail", **BY)
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["resume", "mail"])


def declare_welcome(site: Site, kind: str) -> Any:
    """Return a handler whose effect or step calls the effect `mail`, through another step."""
    mail = site.effect("mail", once_per=lambda order: order)

    @site.app.step(once_per=lambda user: user)
    def notify(user: str) -> None:
        mail(user)

    def sign_up(user: str) -> None:
        site.done.append(user)
        notify(user)

    outer = getattr(site.app, kind)(sign_up)
    return site.app.handler(name="welcome")(lambda user: outer(user))


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_function_that_has_called_a_paused_effect_does_not_start(site: Site, kind: str) -> None:
    welcome = declare_welcome(site, kind)
    welcome.submit("ann", id="1")
    site.run()
    site.admin.pause("effect", "mail", **BY)
    job = welcome.submit("bob", id="2")
    with site.app.worker():
        wait_until(lambda: status(job) == ("waiting", "paused") or "bob" in site.done)
    assert site.done == ["ann", "mail"]

    site.deploy()
    welcome = declare_welcome(site, kind)
    site.admin.resume("effect", "mail", **BY)
    site.run()
    assert (status(welcome.job("2")), site.done) == (COMPLETED, ["ann", "mail", "bob", "mail"])


@pytest.mark.slow
def test_first_caller_of_a_paused_effect_holds_up_no_other_job(site: Site) -> None:
    welcome = declare_welcome(site, "effect")
    unrelated = site.app.handler(name="unrelated")(lambda _: None)
    site.admin.pause("effect", "mail", **BY)
    first, second = welcome.submit_all([("1", "ann"), ("2", "bob")])
    with site.app.worker():
        try:
            wait_until(lambda: status(second) == ("waiting", "paused"))
            unrelated.submit(0, id="3").result(TIMEOUT_SECONDS)
            assert site.done == ["ann"]
        finally:
            site.admin.resume("effect", "mail", **BY)
        first.result(TIMEOUT_SECONDS)
        second.result(TIMEOUT_SECONDS)
    assert sorted(site.done) == ["ann", "bob", "mail", "mail"]


def test_waiting_inner_effect_does_not_start_after_its_job_was_stopped(site: Site, app: App) -> None:
    @app.effect(once_per=lambda: "once")
    async def charge() -> None:
        site.done.append("charge")

    @app.effect(idempotent=True)
    async def checkout() -> None:
        charging = asyncio.create_task(charge())
        await asyncio.sleep(0.1)
        job.cancel(force=True)
        await asyncio.wait([charging], timeout=TIMEOUT_SECONDS)
        site.admin.resume("effect", "charge", **BY)
        site.done.extend(await asyncio.gather(charging, return_exceptions=True))

    @app.handler
    async def order(_: int) -> None:
        await checkout()

    job = order.submit(1, id="1")
    site.admin.pause("effect", "charge", **BY)
    site.run()
    (error,) = site.done
    assert "'charge' was not started" in str(error)


def test_limits_that_are_nested_in_opposite_orders_raise(site: Site) -> None:
    app = site.deploy()
    limits = {name: app.limit(name, concurrency=1) for name in ("crm", "shop")}
    both_hold = threading.Barrier(2, timeout=TIMEOUT_SECONDS)

    def nest(outer: str, inner: str) -> Any:
        @app.step(name=f"read_{inner}", once_per=lambda: 1, limit=limits[inner])
        def read() -> str:
            return "done"

        @app.step(name=f"copy_{outer}", once_per=lambda: 1, limit=limits[outer])
        def copy() -> str:
            both_hold.wait()
            try:
                return read()
            except RuntimeError as error:
                return str(error)

        return copy

    calls = [BackgroundCall(copy) for copy in (nest("crm", "shop"), nest("shop", "crm"))]
    done, error = sorted(call.result() for call in calls)
    assert done == "done"
    assert "opposite order" in error

"""A handler delivers to, cancels or retries another job once, however often it is replayed."""

import asyncio
import contextlib
import uuid
from dataclasses import make_dataclass
from typing import Any

import pytest

from journal import App
from journal.errors import JobNotFoundError
from tests.support.service import BY, COMPLETED, DIVERGED, Site, add_handler, error_of, status
from tests.support.stubs import Stub


def inbox(site: Site) -> Any:
    """Declare a handler that adds each value that it receives to `site.done`."""
    note = site.app.step(name="note")

    @note
    def receive(number: int, value: Any) -> None:
        site.done.append(value)

    @site.app.handler
    def account(count: int) -> None:
        for number in range(count):
            receive(number, site.app.wait_for("pay"))

    return account


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("method,arguments", [("deliver", ["pay"]), ("cancel", [])])
def test_replay_leaves_a_new_job_with_the_same_id_alone(
    site: Site, method: str, arguments: list[str], is_async: bool
) -> None:
    app = site.deploy(retention=5, forget_after=10)
    account = inbox(site)

    def plain(_: int) -> Any:
        answer = getattr(account.job("a"), method)(*arguments)
        app.wait_for("end")
        return answer

    async def asynchronous(_: int) -> Any:
        answer = await getattr(account.job("a"), f"{method}_async")(*arguments)
        await app.wait_for_async("end")
        return answer

    account.submit(1, id="a")
    account.submit(0, id="later")
    job = app.handler(name="payer")(asynchronous if is_async else plain).submit(1, id="p")
    for _ in range(4):
        site.recover(after=60)
    successor = account.submit(2, id="a")
    job.deliver("end")
    site.done.clear()
    site.recover()
    assert (job.result(0), status(successor), site.done) == (True, ("waiting", "message"), [])


def test_replay_gets_the_first_answers(site: Site, app: App) -> None:
    other = inbox(site).submit(1, id="a")

    @app.handler
    def work(_: int) -> list[bool]:
        answers = [other.retry(), other.cancel(children=True), other.cancel(), other.deliver("pay")]
        app.sleep("nap", 60)
        return answers

    job = work.submit(1, id="w")
    site.run()
    assert job.result(0) == [False, True, False, False]


def test_caught_error_for_a_missing_job_is_replayed(site: Site, app: App) -> None:
    account = inbox(site)

    @app.handler
    def work(_: int) -> None:
        with contextlib.suppress(JobNotFoundError):
            account.job("a").cancel()
        app.sleep("nap", 60)

    job = work.submit(1, id="w")
    site.recover()
    other = account.submit(1, id="a")
    site.run()
    assert (status(job), status(other)) == (COMPLETED, ("waiting", "message"))


def test_uncaught_error_for_a_missing_job_is_retried(site: Site, app: App) -> None:
    account = inbox(site)
    job = add_handler(app, "work", lambda _: account.job("a").deliver("pay", 5)).submit(1, id="w")
    site.recover()
    account.submit(1, id="a")
    site.run()
    assert (job.result(0), site.done) == (True, [5])


def test_random_id_counts_as_another_path(site: Site, app: App) -> None:
    other = inbox(site).submit(9, id="a")

    @app.handler
    def work(_: int) -> None:
        other.deliver("pay", 5, id=uuid.uuid4())
        app.sleep("nap", 60)

    job = work.submit(1, id="w")
    site.run()
    assert (status(job), site.done) == (DIVERGED, [5])


def test_accepted_change_delivers_only_the_new_value(site: Site, app: App) -> None:
    other = inbox(site).submit(9, id="a")
    payments = ["old"]

    @app.handler
    def work(_: int) -> None:
        for payment in payments:
            other.deliver("pay", payment, id=payment)
        app.sleep("nap", 60)

    job = work.submit(1, id="w")
    site.recover()
    payments.insert(0, "new")
    site.run()
    assert "the delivery to 'account/a/pay' with the ID 'old'" in error_of(job)
    job.retry(accept_changes=True)
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["old", "new"])


def test_retry_async_accepts_a_change_only_in_a_parked_job(site: Site, app: App) -> None:
    other = inbox(site).submit(9, id="a")
    payment = "old"

    @app.handler
    def work(_: int) -> None:
        other.deliver("pay", payment, id=payment)
        app.sleep("nap", 60)

    job = work.submit(1, id="w")
    site.recover()
    assert not asyncio.run(job.retry_async(accept_changes=True))

    payment = "new"
    site.run()
    assert status(job) == DIVERGED

    assert asyncio.run(job.retry_async(accept_changes=True))
    site.run()
    assert status(job) == COMPLETED


def test_branches_may_deliver_in_another_order(site: Site, app: App) -> None:
    other = inbox(site).submit(9, id="a")
    payments = Stub(["old"], ["new", "old"])

    @app.handler
    async def work(_: int) -> None:
        await asyncio.gather(*(other.deliver_async("pay", payment, id=payment) for payment in payments()))
        await app.sleep_async("nap", 60)

    job = work.submit(1, id="w")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["old", "new"])


def test_retention_keeps_an_existing_job_that_a_handler_submits_again(site: Site) -> None:
    app = site.deploy(retention=5)
    shared = add_handler(app, "shared", lambda number: number)

    @app.handler
    def work(number: int) -> Any:
        job = shared.submit(number, id="s")
        app.sleep("nap", 100)
        return job.result()

    shared.submit(7, id="s")
    job = work.submit(7, id="w")
    for _ in range(3):
        site.recover(after=60)
    assert job.result(0) == 7


@pytest.mark.parametrize("first", ["b", 2])
def test_replay_that_gives_an_id_to_another_value_is_parked(site: Site, app: App, first: Any) -> None:
    other = inbox(site).submit(9, id="a")
    payments = [first]

    @app.handler
    def work(_: int) -> None:
        for number, payment in enumerate(payments):
            other.deliver("pay", payment, id=str(number))
        app.sleep("nap", 60)

    job = work.submit(1, id="w")
    site.recover()
    payments.insert(0, "a")
    site.run()
    assert (status(job), site.done) == (DIVERGED, [first])
    job.retry(accept_changes=True)
    site.run()
    assert status(job) == COMPLETED


@pytest.mark.parametrize("end", ["expired", "forgotten", "erased"])
def test_new_field_with_a_default_does_not_park_a_job_whose_target_is_gone(site: Site, end: str) -> None:
    options = {"expired": {"retention": 5}, "forgotten": {"retention": 5, "forget_after": 10}, "erased": {}}[end]

    def release(*new_fields: Any) -> Any:
        app, payment = site.deploy(**options), make_dataclass("Payment", [("cents", int), *new_fields])
        account = inbox(site)

        @app.handler
        def pay(cents: int) -> None:
            account.job("a").deliver("pay", payment(cents))
            app.wait_for("end")

        return account, pay

    account, pay = release()
    account.submit(1, id="a")
    account.submit(0, id="later")
    pay.submit(5, id="p")
    for _ in range(3):
        site.recover(after=3600)
    if end == "erased":
        site.admin.erase("account", "a", **BY)

    _, pay = release(("currency", str, "EUR"))
    pay.job("p").deliver("end")
    site.recover()
    assert (status(pay.job("p")), site.done) == (COMPLETED, [{"cents": 5}])


@pytest.mark.parametrize("second", ["deliver", "cancel", "effect", "nothing"])
def test_replay_that_skips_a_delivery_is_parked_before_it_acts(site: Site, app: App, second: str) -> None:
    account, refund = inbox(site), site.effect("refund")
    shipping, refunding = account.submit(1, id="ship"), account.submit(1, id="refund")
    in_stock = Stub(True, False)

    @app.handler
    def decide(_: int) -> None:
        if in_stock():
            shipping.deliver("pay", "ship")
        elif second == "deliver":
            refunding.deliver("pay", "refund")
        elif second == "cancel":
            refunding.cancel()
        elif second == "effect":
            refund()
        app.sleep("nap", 60)

    job = decide.submit(1, id="d")
    site.run()
    assert (status(job), status(refunding), site.done) == (DIVERGED, ("waiting", "message"), ["ship"])


@pytest.mark.parametrize("action", ["cancel", "retry"])
def test_replay_has_to_reach_only_an_action_that_changed_its_job(site: Site, app: App, action: str) -> None:
    other = inbox(site).submit(1, id="a")
    acts = Stub(True, False)

    @app.handler
    def work(_: int) -> None:
        if acts():
            getattr(other, action)()  # The job is not parked, so `retry` does nothing.
        app.sleep("nap", 60)

    job = work.submit(1, id="w")
    site.run()
    assert status(job) == {"cancel": DIVERGED, "retry": COMPLETED}[action]

"""During a deployment, a job goes to a worker whose code can read it."""

import contextlib
import dataclasses
import threading
from collections.abc import Iterator
from typing import Any, Literal

import attrs
import msgspec
import pydantic
import pytest

from journal import App, Reducer, Retry
from tests.support.service import COMPLETED, Site, status
from tests.support.threads import TIMEOUT_SECONDS, wait_until


@contextlib.contextmanager
def busy_worker(app: App) -> Iterator[threading.Event]:
    """Run a worker that claims no job until the event is set, so that another worker gets each job first."""
    started, resume = threading.Event(), threading.Event()

    @app.handler(name=f"hold-{id(app)}")
    def hold() -> None:
        started.set()
        resume.wait()

    hold.submit(id="hold")
    with app.worker():
        try:
            assert started.wait(TIMEOUT_SECONDS)
            yield resume
        finally:
            resume.set()


def model(kind: str, name: str, **fields: Any) -> Any:
    if kind == "struct":
        return msgspec.defstruct(name, list(fields.items()))
    if kind == "dataclass":
        return dataclasses.make_dataclass(name, list(fields.items()))
    if kind == "attrs":
        return attrs.define(type(name, (), {"__annotations__": fields}))
    return pydantic.create_model(name, **fields)


def billing(site: Site, order_type: Any, result: str, *, is_reaction: bool = False) -> tuple[App, Any]:
    app = site.start(events=order_type)

    async def react(event: Any) -> str:
        return result

    def bill(order: order_type) -> str:
        return result

    return app, app.reaction(order_type, name="bill")(react) if is_reaction else app.handler(bill)


@pytest.mark.parametrize("is_reaction", [False, True])
@pytest.mark.parametrize("kind", ["struct", "dataclass", "attrs", "pydantic"])
def test_job_goes_to_the_worker_that_declares_a_nested_field(cluster: Site, kind: str, is_reaction: bool) -> None:
    # The old code has a field of that name too, but in another class.
    old_order = model(kind, "Order", coupon=int, line=model(kind, "Line", cents=int))
    new_line = model(kind, "Line", cents=int, coupon=int)
    new_order = model(kind, "Order", coupon=int, line=new_line)
    old, _ = billing(cluster, old_order, "old", is_reaction=is_reaction)
    new, bill = billing(cluster, new_order, "new", is_reaction=is_reaction)
    order = new_order(coupon=0, line=new_line(cents=1000, coupon=300))

    with busy_worker(new) as resume:
        if is_reaction:
            new.journal.append("orders", order, op_id="1")
        else:
            bill.submit(order, id="1")
        assert old.recover().completed == 0
        (job,) = new.jobs(handler="bill")
        resume.set()
        assert bill.job(job.id).result(TIMEOUT_SECONDS) == "new"


def test_job_runs_without_its_new_fields_if_no_worker_declares_them_all(cluster: Site) -> None:
    newest_order = model("struct", "Order", cents=int, coupon=int, tip=int)
    old, _ = billing(cluster, model("struct", "Order", cents=int), "old")
    new, _ = billing(cluster, model("struct", "Order", cents=int, coupon=int), "new")
    _, bill = billing(cluster, newest_order, "newest")

    with busy_worker(new):
        job = bill.submit(newest_order(1000, 300, 50), id="1")
        old.recover()
        assert job.result(0) == "old"


def test_job_comes_back_if_the_worker_that_declares_its_fields_cannot_decode_it(cluster: Site) -> None:
    order = model("struct", "Order", cents=int, coupon=int)
    old, _ = billing(cluster, model("struct", "Order", cents=int), "old")
    new, _ = billing(cluster, model("struct", "Order", cents=int, coupon=str), "new")
    _, bill = billing(cluster, order, "newest")

    with old.worker(), new.worker():
        job = bill.submit(order(1000, 300), id="1")
        wait_until(lambda: status(job) == COMPLETED)


def test_job_that_was_woken_for_a_limit_takes_its_turn_to_the_other_worker(cluster: Site) -> None:
    def release(order_type: Any) -> tuple[App, Any]:
        app = cluster.start()

        @app.effect(limit=app.limit("bank", rate=(1, 60)))
        def charge(cents: int) -> None: ...

        @app.handler
        def bill(order: order_type) -> None:
            charge(order.cents)

        return app, bill

    order = model("struct", "Order", cents=int, coupon=int)
    old, _ = release(model("struct", "Order", cents=int))
    new, bill = release(order)
    jobs = bill.submit_all([(name, order(1000, 300)) for name in "abc"])
    new.recover()
    with busy_worker(new) as resume:
        cluster.clock.advance(61)
        old.recover()
        assert [status(job) for job in jobs] == [COMPLETED, ("pending", None), ("waiting", "limit")]
        resume.set()
        jobs[1].result(TIMEOUT_SECONDS)


def approving(site: Site, answers: Any, errors: list[BaseException], *, is_broken: bool = False) -> tuple[App, Any]:
    app = site.start()
    app.on_error(lambda error, _: errors.append(error))

    @app.handler(limit=app.limit("customer", concurrency=1).by(lambda _: "ann"))
    async def approve(order: int) -> Any:
        if is_broken:
            raise KeyError(order)
        return await app.wait_for_async("answer", returns=answers)

    return app, approve


def test_message_goes_to_the_worker_that_can_read_it(cluster: Site) -> None:
    errors: list[BaseException] = []
    old, _ = approving(cluster, Literal["yes"], errors)
    new, approve = approving(cluster, Literal["yes", "later"], errors)

    with busy_worker(new) as resume:
        job = approve.submit(1, id="1")
        job.deliver("answer", "later")
        old.recover()
        resume.set()
        assert (job.result(TIMEOUT_SECONDS), errors) == ("later", [])


def test_messages_that_no_worker_can_read_are_rejected_once_even_under_a_limit(cluster: Site) -> None:
    errors: list[BaseException] = []
    first, _ = approving(cluster, bool, errors)
    second, approve = approving(cluster, bool, errors)
    jobs = approve.submit_all([("1", 1), ("2", 2), ("3", 3)])

    with first.worker(), second.worker():
        for job in jobs:
            job.deliver("answer", "perhaps", id="bad")
            job.deliver("answer", True, id="good")
        assert all(job.result(TIMEOUT_SECONDS) for job in jobs)
    assert [type(error) for error in errors] == [TypeError] * 3


def test_worker_that_cannot_replay_a_job_hands_its_message_back(cluster: Site) -> None:
    errors: list[BaseException] = []
    old, approve = approving(cluster, bool, errors)
    new, _ = approving(cluster, str, errors, is_broken=True)

    with busy_worker(new) as resume:
        job = approve.submit(1, id="1")
        job.deliver("answer", "perhaps")
        old.recover()
        with old.worker():
            resume.set()
            wait_until(lambda: status(job) == ("waiting", "message"))
    assert [type(error) for error in errors] == [KeyError, TypeError]


class Sold(msgspec.Struct, tag=True):
    pass


class Returned(msgspec.Struct, tag=True):
    pass


def sell(tx: Any) -> None:
    tx.load("stock")
    tx.append("stock", Sold())


def selling(start: Any, events: Any, *, is_async: bool = False, **options: Any) -> tuple[App, Any]:
    app = start(state=Reducer(int, lambda count, _: count + 1, int, events=events), **options)

    def work() -> None:
        app.journal.execute(sell)

    async def work_async() -> None:
        await app.journal_async.execute(sell)

    return app, app.handler(name="work")(work_async if is_async else work)


@pytest.mark.parametrize("is_async", [False, True])
def test_next_process_resumes_a_job_whose_command_met_an_unknown_event(site: Site, is_async: bool) -> None:
    new, _ = selling(site.deploy, Sold | Returned)
    new.journal.append("stock", Returned(), op_id="1")
    old, work = selling(site.deploy, Sold, is_async=is_async)
    job = work.submit(id="1")
    old.recover()
    assert status(job) == ("parked", "code-changed")

    new, _ = selling(site.deploy, Sold | Returned, is_async=is_async)
    new.recover()
    assert new.journal.sequence("stock") == 2


def test_command_is_retried_if_an_upcast_raises(site: Site) -> None:
    old, _ = selling(site.deploy, Sold | Returned)
    old.journal.append("stock", Returned(), op_id="1")
    new, work = selling(site.deploy, Sold, upcast={"Returned": lambda event: event["missing"]})
    job = work.submit(id="1")
    new.recover()
    assert status(job) == ("waiting", "retry")


def test_unknown_event_goes_to_the_new_worker_although_old_ones_started_later(cluster: Site) -> None:
    new, work = selling(cluster.start, Sold | Returned)
    with busy_worker(new) as resume:
        new.journal.append("stock", Returned(), op_id="1")
        first, _ = selling(cluster.start, Sold)
        second, _ = selling(cluster.start, Sold)
        with busy_worker(first) as resume_first:
            job = work.submit(id="1")
            second.recover()
            resume_first.set()
            resume.set()
            job.result(TIMEOUT_SECONDS)


def test_worker_resumes_a_job_that_was_parked_while_its_process_was_starting(cluster: Site) -> None:
    new, work = selling(cluster.start, Sold | Returned)
    new.journal.append("stock", Returned(), op_id="1")
    job = work.submit(id="1")
    old, _ = selling(cluster.start, Sold)
    assert old.recover().parked == 1
    with new.worker():
        wait_until(lambda: status(job) == COMPLETED)


def test_job_is_parked_once_every_worker_has_met_the_unknown_event(cluster: Site) -> None:
    new, work = selling(cluster.start, Sold | Returned)
    new.journal.append("stock", Returned(), op_id="1")
    first, _ = selling(cluster.start, Sold)
    second, _ = selling(cluster.start, Sold)
    with first.worker(), second.worker():
        job = work.submit(id="1")
        wait_until(lambda: status(job) == ("parked", "code-changed"))


@pytest.mark.parametrize("is_computed", [False, True])
def test_field_that_is_upcast_or_computed_does_not_count_as_ignored(cluster: Site, is_computed: bool) -> None:
    class Order(pydantic.BaseModel):
        cents: int

        if is_computed:

            @pydantic.computed_field
            def tax(self) -> int:
                return 0

    old_order = model("pydantic", "Order", cents=int, tax=int)
    old, _ = billing(cluster, old_order, "old", is_reaction=True)
    upcast = {} if is_computed else {None: lambda event: {"cents": event["cents"]}}
    new = cluster.start(events=Order, upcast=upcast)

    @new.reaction(Order)
    def bill(event: Any) -> None: ...

    with busy_worker(old):
        old.journal.append("orders", old_order(cents=1000, tax=190), op_id="1")
        assert new.recover().completed == 1


def test_job_stays_if_its_worker_reads_every_field(cluster: Site) -> None:
    order = model("struct", "Order", cents=int)
    old, bill = billing(cluster, order, "old")
    new, _ = billing(cluster, model("struct", "Order", cents=int, coupon=int), "new")

    with busy_worker(new):
        bill.submit(order(1000), id="1")
        assert old.recover().completed == 1


def test_check_reports_a_divergence_although_another_worker_could_take_the_job(cluster: Site) -> None:
    def release(order_type: Any, text: str) -> tuple[App, Any]:
        app = cluster.start()
        mail = cluster.effect("mail")

        @app.handler
        def bill(order: order_type) -> None:
            mail(text)
            app.wait_for("paid")

        return app, bill

    order = model("struct", "Order", cents=int, coupon=int)
    old, bill = release(order, "please pay")
    bill.submit(order(1000, 300), id="1")
    old.recover()
    new, _ = release(model("struct", "Order", cents=int), "pay now")

    with busy_worker(old):
        assert any("'mail'" in str(finding) for finding in new.check())


def test_job_that_has_used_its_attempts_is_not_handed_over(cluster: Site) -> None:
    def bill() -> None:
        raise KeyError

    first, second = cluster.start(), cluster.start()
    first.handler(bill)
    handler = second.handler(retry=Retry(attempts=1))(bill)

    with busy_worker(first):
        handler.submit(id="1")
        assert second.recover().parked == 1


@pytest.mark.parametrize(
    "change, expected",
    [
        ("fails before reading", ("waiting", "message")),
        ("diverges", ("waiting", "message")),
        ("completes", COMPLETED),
        ("fails after reading", ("parked", "retries-exhausted")),
    ],
)
def test_worker_hands_a_message_back_only_if_its_replay_fails(cluster: Site, change: str, expected: Any) -> None:
    def release(change: str) -> tuple[App, Any]:
        app = cluster.start()
        mail = cluster.effect("mail")

        @app.handler(retry=Retry(attempts=1))
        def approve() -> None:
            mail(change == "diverges")
            if change == "fails before reading":
                raise KeyError
            if change != "completes":
                app.wait_for("answer", returns=str if change else bool)
                raise KeyError

        return app, approve

    old, approve = release("")
    new, _ = release(change)
    with busy_worker(new) as resume:
        job = approve.submit(id="1")
        job.deliver("answer", "perhaps")
        old.recover()
        with old.worker():
            resume.set()
            wait_until(lambda: status(job) == expected)


def test_reaction_stays_if_another_worker_has_the_field_only_in_an_unlisted_type(cluster: Site) -> None:
    order = msgspec.defstruct("Order", [("cents", int)], tag=True)
    newest_order = msgspec.defstruct("Order", [("cents", int), ("coupon", int)], tag=True)
    gift = msgspec.defstruct("Gift", [("coupon", int)], tag=True)
    old, _ = billing(cluster, order, "old", is_reaction=True)
    new = cluster.start(events=order | gift)

    @new.reaction(order)
    def bill(event: Any) -> None: ...

    with busy_worker(new):
        cluster.start(events=newest_order).journal.append("orders", newest_order(1000, 300), op_id="1")
        assert old.recover().completed == 1

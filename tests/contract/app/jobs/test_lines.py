"""The line of a limit: its order, and which of its jobs get the room."""

import threading
from typing import Any

import pytest

from journal import App, NotPerformed, RetryAfter
from journal.testing import fast_forward
from tests.contract.app.jobs.limits import LIMITED, seconds
from tests.support.apps import DAY
from tests.support.service import BY, COMPLETED, Site, status
from tests.support.stubs import Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, wait_until


def service(site: Site, app: App, *names: str, rate: tuple[int, int] = (1, 1), by: Any = None) -> list[Any]:
    """Declare one handler per name, all of which call the same limited effect. Return the effect and the handlers."""
    limit = app.limit("provider", rate=rate)
    if by is not None:
        limit = limit.by(by)

    @app.effect(once_per=lambda order: order, limit=limit)
    def send(order: str) -> None:
        site.done.append((order, seconds(site)))

    def work(order: str) -> None:
        send(order)

    return [send, *(app.handler(name=name)(work) for name in names)]


def submit(handler: Any, *orders: str) -> list[Any]:
    return list(handler.submit_all((order, order) for order in orders))


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_priority_orders_the_line_of_a_call(site: Site, app: App, kind: str) -> None:
    @getattr(app, kind)(limit=app.limit("smtp", rate=(1, 3)))
    def send(subject: str) -> None:
        site.done.append(subject)

    @app.handler(priority=lambda subject: {"reset": 1, "survey": -1}.get(subject, 0))
    def mail(subject: str) -> None:
        send(subject)

    submit(mail, "news 1", "news 2", "survey")
    site.recover()
    site.clock.advance(1)
    submit(mail, "news 3", "reset")
    site.run()

    assert site.done == ["news 1", "reset", "news 2", "news 3", "survey"]


def test_jobs_without_a_worker_let_others_pass_and_keep_their_places(site: Site) -> None:
    _, bulk = service(site, site.deploy(), "bulk")
    submit(bulk, "b1", "b2", "b3")
    site.recover()
    _, urgent = service(site, site.deploy(), "urgent")
    submit(urgent, "u1", "u2")
    site.recover()
    site.recover(after=1)
    service(site, site.deploy(), "bulk", "urgent")
    site.run()

    assert site.done == [("b1", 0), ("u1", 1), ("b2", 2), ("b3", 3), ("u2", 4)]


def test_direct_call_passes_jobs_without_a_worker(site: Site) -> None:
    send, work = service(site, site.deploy(wait_timeout=0), "work")
    submit(work, *map(str, range(20)))
    site.recover()
    site.clock.advance(1)
    send("direct")

    assert site.done == [("0", 0), ("direct", 1)]


def test_direct_call_goes_after_earlier_jobs_and_before_later_ones(site: Site, app: App) -> None:
    send, work = service(site, app, "work")
    submit(work, "first", "earlier")
    site.recover()
    with app.worker():
        direct = BackgroundCall(lambda: send("direct"))
        direct.wait_until_blocked()
        site.clock.advance(0.5)
        (later,) = submit(work, "later")
        wait_until(lambda: status(later) == LIMITED)
        site.clock.advance(0.5)
        wait_until(lambda: len(site.done) == 2)
        wait_until(lambda: any(row.record.reservations for row in app.journal._store.scan(b"\x39", b"\x3a", 1)))
        site.clock.advance(1)
        direct.result()

    assert site.done == [("first", 0), ("earlier", 1), ("direct", 2)]


def test_job_that_is_cancelled_after_it_was_woken_gives_up_its_room(site: Site, app: App) -> None:
    (send,) = service(site, app, rate=(2, 1))

    @app.handler
    def work(order: str) -> None:
        send(order)
        if order == "c":
            work.job("d").cancel()

    submit(work, "a", "b", "c", "d", "e")
    site.run()

    assert site.done == [("a", 0), ("b", 0), ("c", 1), ("e", 1)]


def test_raised_bound_applies_to_a_job_that_an_old_release_has_put_in_line(cluster: Site) -> None:
    new, old = cluster.deploy(), cluster.start()
    service(cluster, new, "work", rate=(2, DAY))
    _, work = service(cluster, old, "work", rate=(1, DAY))
    has_started, has_recovered = threading.Event(), threading.Event()

    @new.handler
    def block(_: str) -> None:
        has_started.set()
        has_recovered.wait(TIMEOUT_SECONDS)

    submit(block, "the only slot")
    with new.worker():
        has_started.wait(TIMEOUT_SECONDS)
        _, second = submit(work, "a", "b")
        old.recover()
        has_recovered.set()
        second.result(TIMEOUT_SECONDS)

    assert cluster.done == [("a", 0), ("b", 0)]


def test_shorter_period_applies_to_the_jobs_in_line(site: Site) -> None:
    submit(service(site, site.deploy(), "work", rate=(1, DAY))[1], "a", "b")
    site.recover()
    service(site, site.deploy(), "work", rate=(1, 10))
    site.run()

    assert site.done == [("a", 0), ("b", 10)]


@pytest.mark.parametrize("old_by,start", [(None, 0), (lambda order: "all", 10)])
def test_jobs_leave_the_line_after_by_has_changed(site: Site, old_by: Any, start: int) -> None:
    submit(service(site, site.deploy(), "work", rate=(1, 10), by=old_by)[1], "a", "b", "c", "d")
    site.recover()
    service(site, site.deploy(), "work", rate=(1, 10), by=lambda order: order)
    site.run()

    assert site.done == [("a", 0), ("b", start), ("c", start), ("d", start)]


def test_job_keeps_its_place_for_a_call_if_its_handlers_rate_is_used_up(site: Site, app: App) -> None:
    send, other = service(site, app, "other", rate=(1, 10))

    @app.handler(limit=app.limit("customers", rate=(2, 15)).by(lambda order: "ann"))
    def work(order: str) -> None:
        send(order)

    send("first")
    submit(work, "first", "old")
    site.recover()
    site.clock.advance(1)
    submit(other, "new 1", "new 2", "new 3")
    site.run()

    assert site.done == [("first", 0), ("old", 10), ("new 1", 20), ("new 2", 30), ("new 3", 40)]


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_time_without_workers_does_not_count_as_retry_after(site: Site, app: App, kind: str) -> None:
    provider = Stub(RetryAfter(30), RetryAfter(30), "sent")

    @getattr(app, kind)
    def send() -> Any:
        return provider()

    @app.handler
    def work(order: str) -> Any:
        return send()

    (job,) = submit(work, "a")
    site.recover()
    site.clock.advance(2 * DAY)
    site.run()

    assert job.result(0) == "sent"


@pytest.mark.parametrize("first,end", [(NotPerformed(), COMPLETED), (TimeoutError(), ("parked", "uncertain"))])
def test_pause_uses_up_the_idempotent_period_only_of_an_interrupted_effect(
    site: Site, app: App, first: Exception, end: Any
) -> None:
    provider = Stub(first, TimeoutError(), "sent")

    @app.effect(idempotent=DAY)
    def charge() -> Any:
        return provider()

    @app.handler
    def work(order: str) -> Any:
        return charge()

    (job,) = submit(work, "a")
    site.recover()
    site.admin.pause("effect", "charge", **BY)
    site.recover(after=2 * DAY)
    site.admin.resume("effect", "charge", **BY)
    site.run()

    assert status(job) == end


def test_priority_orders_the_line_of_a_call_with_two_limits(site: Site, app: App) -> None:
    @app.effect(limit=[app.limit("smtp", rate=(1, 2)), app.limit("account", rate=(1, 6))])
    def send(subject: str) -> None:
        site.done.append(subject)

    @app.handler(priority=lambda subject: int(subject == "reset"))
    def mail(subject: str) -> None:
        send(subject)

    for subject in ("news 1", "news 2", "reset"):
        submit(mail, subject)
        site.recover()
        site.recover(after=1.5)
    site.run()
    assert site.done == ["news 1", "reset", "news 2"]


def test_jobs_finish_in_order_under_rates_on_their_handler_and_its_effect(site: Site, app: App) -> None:
    @app.effect(limit=app.limit("provider", rate=(1, 20)))
    def send(order: str) -> None:
        site.done.append(order)

    @app.handler(limit=app.limit("starts", rate=(1, 8)))
    def work(order: str) -> None:
        send(order)

    submit(work, "1", "2", "3", "4")
    fast_forward(app, site.clock, until=600)
    assert site.done == ["1", "2", "3", "4"]


@pytest.mark.parametrize("is_by_value", [False, True])
def test_wait_for_a_call_does_not_use_up_the_rate_of_its_handler(site: Site, app: App, is_by_value: bool) -> None:
    send, urgent = service(site, app, "urgent")
    gentle = app.limit("gentle", rate=(3, 3600))

    @app.handler(limit=gentle.by(lambda order: order[0]) if is_by_value else gentle)
    def bulk(order: str) -> None:
        send(order)

    submit(bulk, "b1", "b2", "b3", "b4", "b5")
    site.recover()
    submit(urgent, "u")
    site.run()

    assert site.done == [("b1", 0), ("b2", 1), ("b3", 2), ("u", 3), ("b4", 3600), ("b5", 3601)]


def test_jobs_that_wait_for_a_second_limit_leave_the_first_to_others(site: Site, app: App) -> None:
    api, quota = app.limit("api", rate=(1, 1)), app.limit("quota", rate=(1, 100))

    def note(order: str) -> None:
        site.done.append((order, seconds(site)))

    export = app.effect(name="export", limit=[api, quota])(note)
    send = app.effect(name="send", limit=api)(note)

    @app.handler
    def work(order: str) -> None:
        if order.startswith("export"):
            export(order)
        else:
            send(order)

    submit(work, "export 1", "export 2", "export 3", "mail")
    site.run()

    assert site.done == [("export 1", 0), ("mail", 1), ("export 2", 100), ("export 3", 200)]


@pytest.mark.parametrize("is_by_value", [False, True])
def test_jobs_whose_handler_is_full_let_others_pass_and_keep_their_places(
    site: Site, app: App, is_by_value: bool
) -> None:
    one = app.limit("one", concurrency=1)
    send, urgent = service(site, app, "urgent")
    has_started, may_end = threading.Event(), threading.Event()

    @app.handler(limit=one.by(lambda order: "ann") if is_by_value else one)
    def bulk(order: str) -> None:
        if order == "slow":
            has_started.set()
            may_end.wait(TIMEOUT_SECONDS)
        else:
            send(order)

    submit(bulk, "b1", "b2", "b3")
    site.recover()
    with app.worker(concurrency=2):
        submit(bulk, "slow")
        has_started.wait(TIMEOUT_SECONDS)
        site.clock.advance(0.5)
        first, second = submit(urgent, "u1", "u2")
        wait_until(lambda: status(first) == status(second) == LIMITED)
        site.clock.advance(0.5)
        first.result(TIMEOUT_SECONDS)
        may_end.set()
    site.run()

    assert site.done == [("b1", 0), ("u1", 1), ("b2", 2), ("b3", 3), ("u2", 4)]


@pytest.mark.slow
def test_call_with_two_limits_is_not_starved_by_their_backlogs(site: Site) -> None:
    app = site.deploy(concurrency=4)
    cpu, gpu = app.limit("cpu", concurrency=1), app.limit("gpu", concurrency=1)
    gates = {"cpu 1": threading.Event(), "gpu 1": threading.Event()}

    def render(name: str) -> None:
        site.done.append(name)
        if name in gates:
            assert gates[name].wait(TIMEOUT_SECONDS)

    limits = {"cpu": [cpu], "gpu": [gpu], "both": [cpu, gpu]}
    steps = {name: app.step(name=name, limit=limit)(render) for name, limit in limits.items()}

    @app.handler
    def work(name: str) -> None:
        steps[name.split(maxsplit=1)[0]](name)

    with app.worker():
        first, _ = submit(work, *gates)
        wait_until(lambda: len(site.done) == 2)
        waiting = submit(work, "both", "cpu 2", "gpu 2")
        wait_until(lambda: all(status(job) == LIMITED for job in waiting))
        site.clock.advance(6)

        gates["cpu 1"].set()
        first.result(TIMEOUT_SECONDS)
        statuses = [status(job) for job in waiting]
        gates["gpu 1"].set()
        for job in waiting:
            job.result(TIMEOUT_SECONDS)

    assert statuses == [LIMITED] * 3
    assert site.done[2] == "both"

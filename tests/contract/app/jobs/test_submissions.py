"""Declaring handlers, submitting operations and finding jobs."""

import asyncio
from datetime import datetime
from typing import Any

import pytest

from journal import App, IdentityConflictError
from journal.errors import InvalidOperationError, JobConflictError
from tests.support.service import BY, COMPLETED, Site, add_handler, error_of, status
from tests.support.stubs import Stub
from tests.support.threads import BlockingStub


def test_handler_without_a_stream_uses_its_name(app: App) -> None:
    @app.handler
    def bare(order: int) -> None: ...

    @app.handler(name="renamed")
    def with_options(order: int) -> None: ...

    assert (bare.stream, with_options.stream) == ("bare", "renamed")


def test_submit_all_is_atomic_and_returns_jobs_in_order(site: Site, app: App) -> None:
    @app.handler
    def double(number: int) -> int:
        return 2 * number

    double.submit(1, id="a")
    items: Any
    for items, error in (
        ([("b", 2), ("a", 9)], IdentityConflictError),
        ([("b", 2), ("c", "three")], InvalidOperationError),
        ([("b", 2), 3], TypeError),
        ("b2", TypeError),
    ):
        with pytest.raises(error):
            double.submit_all(items)
    assert ([job.id for job in app.jobs()], double.submit_all([])) == (["a"], [])

    jobs = asyncio.run(double.submit_all_async(pair for pair in [("b", 2), ("a", 1), ("b", 2)]))
    site.recover()
    assert [job.result(0) for job in jobs] == [4, 2, 4]


@pytest.mark.parametrize("delay,error", [(-1, ValueError), (datetime(2030, 1, 1), ValueError), ("1h", TypeError)])  # noqa: DTZ001 - the mistake
def test_bad_delay_is_refused(app: App, delay: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match="delay"):
        add_handler(app, "work", lambda _: None).submit(1, id="a", delay=delay)
    assert list(app.jobs()) == []


def labelled(app: App, name: str = "collect") -> Any:
    return add_handler(app, name, lambda _: None, labels=lambda invoice: invoice)


def ids(app: App, **filters: Any) -> list[str]:
    return [job.id for job in app.jobs(**filters)]


def test_jobs_are_found_by_label_before_and_after_they_run(site: Site, app: App) -> None:
    collect, remind = labelled(app), labelled(app, "remind")
    collect.submit_all(
        [
            ("c", {"customer": "ann", "plan": "pro"}),
            ("b", {"customer": "bob", "plan": "pro"}),
            ("a", {"customer": "ann"}),
        ]
    )
    site.clock.advance(1)
    remind.submit({"customer": "ann"}, id="r")

    for current, other in (("pending", "completed"), ("completed", "pending")):
        assert ids(app, labels={"customer": "ann"}) == ["c", "a", "r"]
        assert ids(app, labels={"customer": "ann", "plan": "pro"}, status=current) == ["c"]
        assert ids(app, labels={"customer": "ann"}, handler=remind) == ["r"]
        assert ids(app, labels={"customer": "ann"}, status=other) == ids(app, labels={"customer": "eve"}) == []
        assert collect.job("a").info().labels == {"customer": "ann"}
        site.recover()
    with pytest.raises(TypeError, match="label 'customer'"):
        ids(app, labels={"customer": 7})


def test_job_from_a_client_without_the_handler_gets_its_labels_from_a_worker(site: Site, app: App) -> None:
    labelled(app)
    app.journal.append("collect", {"customer": "ann"}, op_id="a")
    assert ids(app, labels={"customer": "ann"}) == []
    site.recover()
    assert ids(app, labels={"customer": "ann"}) == ["a"]


def test_more_than_eight_labels_park_the_job(site: Site, app: App) -> None:
    job = labelled(app).submit({str(number): "x" for number in range(9)}, id="a")
    site.recover()
    assert (status(job), "at most 8" in error_of(job)) == (("parked", "invalid-operation"), True)


def test_erasure_removes_labels_and_tracebacks(site: Site, app: App) -> None:
    job = add_handler(app, "collect", lambda name: {}[name], labels=lambda name: {"customer": name}).submit(
        "ann-7", id="a"
    )
    site.recover()
    job.cancel()
    site.admin.erase("collect", "a", **BY)

    assert (ids(app, labels={"customer": "ann-7"}), job.info().labels) == ([], {})
    assert "ann-7" not in repr(list(app.journal.log()))


def test_running_job_names_its_worker(site: Site, app: App) -> None:
    job: Any = add_handler(app, "work", lambda _: job.info().worker).submit(1, id="a")
    site.recover()
    assert (job.result(0).rpartition(":")[2].isdecimal(), job.info().worker) == (True, None)


@pytest.mark.parametrize("option", ["labels", "priority", "ordered_by"])
def test_job_that_was_parked_before_it_started_keeps_its_delay(site: Site, app: App, option: str) -> None:
    broken: Any = {option: lambda _: 1 / 0}
    add_handler(app, "remind", lambda _: None, **broken).submit(1, id="a", delay=3600)
    site.recover()
    assert [job.reason for job in app.jobs()] == ["invalid-operation"]

    fixed: Any = {option: lambda _: {} if option == "labels" else 1}
    job = add_handler(site.deploy(), "remind", lambda _: None, **fixed).job("a")
    site.recover(after=3599)
    assert status(job) == ("waiting", "delay")
    site.recover(after=1)
    assert status(job) == COMPLETED


def test_labels_are_computed_once(site: Site, app: App) -> None:
    labels = Stub({"day": "monday"}, {"day": "tuesday"})

    @app.handler(labels=lambda _: labels())
    def work(order: int) -> None:
        pass

    job = work.submit(1, id="a")
    site.recover()

    assert job.info().labels == {"day": "monday"}


def test_job_that_is_cancelled_but_still_running_cannot_be_erased(site: Site, app: App) -> None:
    body = BlockingStub()

    @app.handler
    def fulfil(order: int) -> None:
        body()

    job = fulfil.submit(1, id="a")
    with app.worker():
        try:
            body.wait_until_entered()
            job.cancel()
            with pytest.raises(JobConflictError):
                site.admin.erase("fulfil", "a", **BY)
        finally:
            body.open()

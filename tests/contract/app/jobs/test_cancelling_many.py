"""Cancelling many jobs starts none of them, whatever happens between two commits."""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from typing import Any

import pytest

from journal import App, Cancelled, JobCancelledError
from journal._runtime.group_commit import GroupCommit
from journal.admin import Applied
from journal.app._engine.changes import batches, cancelling
from journal.app.worker.services import Services
from tests.support.service import BY, Site
from tests.support.stubs import Boom, raising
from tests.support.threads import wait_until


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "BATCH_JOBS", 2)


def line(site: Site) -> Callable[[], object]:
    """Return a function that submits jobs which are behind one that waits for ever."""
    mail = site.effect("mail")

    @site.app.handler(ordered_by=lambda number: "ann")
    def work(number: int) -> None:
        if number == 0:
            site.app.wait_for("approval")
        mail()

    return lambda: work.submit_all((str(number), number) for number in range(7))


def chain(site: Site) -> Callable[[], object]:
    """Return a function that submits jobs which each wait for another, and act if that is cancelled."""
    mail = site.effect("mail")
    awaited = {0: 3, 1: 0, 2: 5, 4: 1, 5: 4, 6: 2}

    @site.app.handler
    def work(number: int) -> None:
        if number not in awaited:
            site.app.wait_for("approval")
        with contextlib.suppress(JobCancelledError):
            work.job(str(awaited[number])).result()
        mail()

    return lambda: work.submit_all((str(number), number) for number in range(7))


def tree(site: Site, submit: Callable[[], object], depth: int) -> Any:
    """Run a job that has the jobs of `submit` as descendants, `depth` levels below it."""

    @site.app.handler
    def node(levels: int) -> None:
        if levels > 1:
            node.submit(levels - 1, id=str(levels - 1))
        else:
            submit()
        site.app.wait_for("end")

    root = node.submit(depth, id="root")
    site.recover()
    return root


def cancel_and_die(root: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(cancelling, "change_all", raising(Boom()))
        with pytest.raises(Boom):
            root.cancel(children=True)


def statuses(app: App) -> set[str]:
    return {job.status for job in app.jobs()}


def test_cancel_async_cancels_children(site: Site) -> None:
    root = tree(site, line(site), 2)

    assert asyncio.run(root.cancel_async(children=True))
    assert statuses(site.app) == {"cancelled"}


@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("jobs", [line, chain])
def test_worker_that_finishes_a_cancellation_starts_no_descendant(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, jobs: Any, depth: int
) -> None:
    cancel_and_die(tree(site, jobs(site), depth), monkeypatch)
    site.recover()
    assert (site.done, statuses(app)) == ([], {"cancelled"})


@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("jobs,first", [(line, "0"), (chain, "3")])
def test_other_worker_starts_no_descendant_between_two_batches(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, jobs: Any, first: str, depth: int
) -> None:
    cancel_and_die(tree(site, jobs(site), depth), monkeypatch)
    site.admin.cancel("work", first, **BY)
    monkeypatch.setattr(Services, "poll_topics", lambda _: False)  # It does not help with the cancellation.
    site.recover()
    assert site.done == []


@pytest.mark.parametrize("jobs", [line, chain])
def test_retire_starts_none_of_its_jobs(site: Site, app: App, monkeypatch: pytest.MonkeyPatch, jobs: Any) -> None:
    jobs(site)()
    site.recover()
    with monkeypatch.context() as patch:
        patch.setattr(cancelling, "change_all", raising(Boom()))
        with pytest.raises(Boom):
            site.admin.retire("work", **BY)
    site.admin.cancel("work", "0", **BY)
    site.recover()
    assert (site.admin.retire("work", **BY), site.done) == (6, [])


@pytest.mark.parametrize("jobs", [line, chain])
def test_bulk_cancel_starts_none_of_its_jobs(site: Site, app: App, jobs: Any) -> None:
    jobs(site)()
    site.recover()
    applied = site.admin.apply(site.admin.preview("cancel"), progress=lambda _: site.recover(), **BY)
    assert (applied, site.done, statuses(app)) == (Applied(7, 0), [], {"cancelled"})


def test_bulk_cancel_starts_no_job_of_a_circle(site: Site, app: App) -> None:
    mail = site.effect("mail")

    @app.handler
    def work(other: str) -> None:
        with contextlib.suppress(JobCancelledError):
            work.job(other).result()
        mail()

    work.submit_all([("a", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("e", "a"), ("outside", "c")])
    site.recover()
    applied = site.admin.apply(site.admin.preview("cancel"), progress=lambda _: site.recover(), **BY)
    assert (applied, site.done) == (Applied(6, 0), [])


@pytest.mark.parametrize("way", ["bulk", "tree"])
def test_job_that_cleans_up_starts_none_that_is_cancelled_with_it(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    mail, undo = site.effect("mail"), site.effect("undo")

    @app.handler(cleanup=["undo"])
    def book(_: None) -> None:
        try:
            app.wait_for("approval")
        except Cancelled:
            undo()
            raise

    @app.handler
    def follow(number: int) -> None:
        with contextlib.suppress(JobCancelledError):
            book.job("a").result()
        mail()

    def submit() -> None:
        book.submit(None, id="a")
        follow.submit_all((str(number), number) for number in range(5))

    root = tree(site, submit, 1)
    if way == "bulk":
        site.admin.apply(site.admin.preview("cancel"), progress=lambda _: site.recover(), **BY)
    else:
        cancel_and_die(root, monkeypatch)
    site.recover()
    assert (site.done, statuses(app)) == (["undo"], {"cancelled"})


def test_bulk_cancel_frees_a_slot_only_after_its_waiters_are_cancelled(site: Site, app: App) -> None:
    may_end, others_at_cancellation = threading.Event(), list[set[str]]()

    @app.handler(limit=app.limit("exports", concurrency=1))
    def export(number: int) -> None:
        may_end.wait()

    def note(_: int) -> None:
        if first.info().status == "cancelled":
            others_at_cancellation.append(statuses(app))

    first = export.submit(0, id="0")
    with app.worker():
        try:
            wait_until(lambda: first.info().status == "running")
            export.submit_all((str(number), number) for number in range(1, 6))
            site.admin.apply(site.admin.preview("cancel"), progress=note, **BY)
        finally:
            may_end.set()
    assert others_at_cancellation == [{"cancelled"}]


def test_slot_of_a_cancelled_job_goes_to_none_of_its_children(site: Site, app: App) -> None:
    mail, exports = site.effect("mail"), app.limit("exports", concurrency=1)

    @app.handler(limit=exports)
    def page(number: int) -> None:
        mail()

    @app.handler(limit=exports)
    def export(count: int) -> None:
        page.submit_all((str(number), number) for number in range(count))
        with pytest.MonkeyPatch.context() as patch:
            cancel_and_die(export.job("a"), patch)

    export.submit(9, id="a")
    site.recover()
    site.recover()
    assert (site.done, statuses(app)) == ([], {"cancelled"})


def test_worker_runs_other_jobs_while_it_cancels_a_tree(site: Site, app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    @app.handler
    def remind(number: int) -> None:
        pass

    root = tree(site, lambda: [remind.submit(number, id=str(number), delay=60) for number in range(20)], 1)
    cancel_and_die(root, monkeypatch)
    unrelated = remind.submit(0, id="unrelated")
    with app.worker():
        wait_until(lambda: statuses(app) == {"cancelled", "completed"})

    claim = next(
        each for each in site.admin.job("remind", "unrelated").timeline if each.fields.get("status") == "running"
    )
    assert unrelated.info().status == "completed"
    assert claim.position < max(job.position for job in app.jobs(status="cancelled"))


@pytest.mark.parametrize("has_limit", [False, True])
def test_descendant_does_not_start_if_the_writes_of_a_round_are_applied_in_another_order(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, has_limit: bool
) -> None:
    """That happens if PostgreSQL makes the worker decide again, or if the main thread leads the commit."""

    @app.handler(limit=[app.limit("mails", concurrency=2)] if has_limit else [], cleanup=[])
    def work(number: int) -> None:
        site.done.append(number)

    root = tree(site, lambda: [work.submit(number, id=str(number), delay=60) for number in range(3)], 1)
    cancel_and_die(root, monkeypatch)
    commit = GroupCommit.commit
    monkeypatch.setattr(GroupCommit, "commit", lambda group, writes: commit(group, writes[::-1]))
    monkeypatch.setattr(Services, "poll_topics", lambda _: False)
    site.recover(after=60)
    assert (site.done, statuses(app)) == ([], {"cancelled"})

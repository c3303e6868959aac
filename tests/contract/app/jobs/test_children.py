"""Jobs that submit, wait for and cancel other jobs."""

import asyncio
from collections.abc import Callable
from dataclasses import make_dataclass
from typing import Any

import pytest

from journal import App, JobCancelledError, JobFailedError, Retry
from journal.app._engine.changes import cancelling
from journal.errors import InvalidCompactionError, JobConflictError, JobNotFoundError
from tests.support.service import BY, COMPLETED, DIVERGED, Site, add_handler, error_of, status
from tests.support.stubs import Boom, Stub, raising
from tests.support.threads import wait_until

WAITING = ("waiting", "job")


def test_parent_waits_for_its_child_without_a_slot(site: Site, app: App) -> None:
    child = add_handler(app, "child", lambda number: app.wait_for("go") * number)
    parent = add_handler(app, "parent", lambda number: child.submit(number, id="c").result())
    job = parent.submit(3, id="p")
    site.recover()
    assert (status(job), job.info().wait) == (WAITING, "child/c")
    assert [(info.id, info.parent) for info in app.jobs(parent=job)] == [("c", ("parent", "p"))]

    child.job("c").deliver("go", 2)
    site.recover()
    assert job.result(0) == 6
    assert [info.id for info in app.jobs(parent=("parent", "p"), status="completed")] == ["c"]


def test_async_parent_gathers_its_children(site: Site, app: App) -> None:
    child = add_handler(app, "child", lambda number: 2 * number)

    async def run(number: int) -> Any:
        return await (await child.submit_async(number, id=str(number))).result_async()

    @app.handler
    async def parent(count: int) -> list[int]:
        results = await asyncio.gather(*map(run, range(count)))
        await app.sleep_async("later", 60)
        return results

    job = parent.submit(3, id="p")
    with app.worker(concurrency=2):
        while job.info().reason != "sleep":
            site.recover()
    site.run()
    assert job.result(0) == [0, 2, 4]


@pytest.mark.parametrize("way", ["submit", "submit_all", "gather"])
def test_replay_that_gives_an_id_to_another_item_is_parked(site: Site, app: App, way: str) -> None:
    child = add_handler(app, "child", lambda item: site.done.append(item))
    items = ["b", "c"]

    @app.handler
    async def parent(_: int) -> None:
        pairs = [(f"p-{number}", item) for number, item in enumerate(items)]
        if way == "submit_all":
            await child.submit_all_async(pairs)
        elif way == "gather":
            await asyncio.gather(*(child.submit_async(item, id=name) for name, item in reversed(pairs)))
        else:
            for name, item in pairs:
                await child.submit_async(item, id=name)
        await app.sleep_async("nap", 60)

    job = parent.submit(1, id="p")
    site.recover()
    items.insert(0, "a")
    site.run()
    assert (status(job), sorted(site.done)) == (DIVERGED, ["b", "c"])
    assert "another value" in str(job.info().error)


def test_accepted_change_of_a_value_keeps_the_first_child(site: Site, app: App) -> None:
    child = add_handler(app, "child", lambda token: site.done.append(token))
    tokens = Stub("first", "second")

    @app.handler
    def parent(_: int) -> None:
        child.submit(tokens(), id="c")
        app.sleep("nap", 60)

    job = parent.submit(1, id="p")
    site.run()
    assert job.retry(accept_changes=True)
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["first"])


def test_new_field_with_a_default_does_not_park_a_job_that_submits_and_delivers(site: Site) -> None:
    def release(*new_fields: Any) -> Any:
        app, order = site.deploy(), make_dataclass("Order", [("number", int), *new_fields])

        @app.handler
        def child(operation: order) -> None:  # type: ignore[valid-type]  # differs by release
            site.done.append(app.wait_for("order"))

        @app.handler
        def parent(count: int) -> None:
            for number in range(count):
                child.submit(order(number), id=str(number)).deliver("order", order(number))
            app.sleep("nap", 60)

        return parent

    release().submit(2, id="p")
    site.recover()
    job = release(("currency", str, "EUR")).job("p")
    site.run()
    assert (status(job), site.done) == (COMPLETED, [{"number": 0}, {"number": 1}])


def test_parent_keeps_waiting_while_its_child_is_parked(site: Site, app: App) -> None:
    body = Stub(Boom(), "done")
    child = add_handler(app, "child", lambda _: body(), retry=Retry(attempts=1))
    job = add_handler(app, "parent", lambda _: child.submit(1, id="c").result()).submit(1, id="p")
    site.run()
    assert status(job) == WAITING
    child.job("c").retry()
    site.run()
    assert job.result(0) == "done"


def test_cancelled_child_parks_a_parent_that_does_not_catch_the_error(site: Site, app: App) -> None:
    child = add_handler(app, "child", lambda _: app.wait_for("never"))
    job = add_handler(app, "parent", lambda _: child.submit(1, id="c").result()).submit(1, id="p")
    site.recover()
    child.job("c").cancel("fraud")
    site.recover()
    assert (status(job), "fraud" in error_of(job)) == (("parked", "error"), True)


def test_child_that_finishes_just_before_the_suspension_wakes_its_parent(site: Site, app: App) -> None:
    child = add_handler(app, "child", lambda _: None)

    @app.handler
    def parent(_: int) -> str:
        try:
            child.submit(1, id="c").result()
        except JobCancelledError:
            return "cancelled"
        finally:
            site.admin.cancel("child", "c", **BY)
        return "completed"

    job = parent.submit(1, id="p")
    site.recover()
    assert job.result(0) == "cancelled"


@pytest.mark.parametrize("target", ["itself", "later", "other value"])
def test_wait_that_could_never_end_is_a_conflict(site: Site, app: App, target: str) -> None:
    @app.handler(ordered_by=lambda name: name[0])
    def work(name: str) -> None:
        if name == "a1":
            other = {"itself": "a1", "later": "a2", "other value": "b1"}[target]
            work.submit(other, id=other).result()

    job = work.submit("a1", id="a1")
    site.recover()
    assert status(job) == (COMPLETED if target == "other value" else ("parked", "conflict"))


@pytest.mark.parametrize("mistake,text", [("timeout", "wait_any"), ("step", "inside an effect or step")])
def test_misused_result_parks_at_once(site: Site, app: App, mistake: str, text: str) -> None:
    child = add_handler(app, "child", lambda _: None)
    calls = {
        "timeout": lambda: child.submit(1, id="c").result(5),
        "step": app.step(name="run_child")(lambda: child.submit(1, id="c").result()),
    }
    job = add_handler(app, "parent", lambda _: calls[mistake]()).submit(1, id="p")
    site.recover()
    assert (status(job), text in error_of(job)) == (("parked", "error"), True)


def test_wait_for_a_job_that_does_not_exist_yet_is_retried(site: Site, app: App) -> None:
    other = add_handler(app, "other", lambda number: number)
    job = add_handler(app, "work", lambda _: other.job("o").result()).submit(1, id="a")
    site.recover()
    assert error_of(job).startswith(JobNotFoundError.__name__)
    other.submit(7, id="o")
    site.run()
    assert job.result(0) == 7


def test_job_is_woken_if_the_job_that_it_waits_for_is_removed(site: Site, app: App) -> None:
    @app.handler
    def other(_: int) -> None:
        app.wait_for("go")

    @app.handler
    def work(_: int) -> None:
        other.job("o").result()

    other.submit(1, id="o")
    job = work.submit(1, id="a")
    site.recover()
    site.admin.retire("other", **BY)
    site.recover()
    assert status(job) == ("parked", "error")


@pytest.mark.parametrize("action", ["submit", "deliver", "cancel"])
def test_cancelled_job_changes_no_other(site: Site, app: App, action: str) -> None:
    other = add_handler(app, "other", lambda _: app.wait_for("go"))
    actions: dict[str, Callable[[], Any]] = {
        "submit": lambda: other.submit(1, id="new"),
        "deliver": lambda: other.job("old").deliver("go"),
        "cancel": other.job("old").cancel,
    }

    @app.handler
    def campaign(_: int) -> None:
        campaign.job("a").cancel()
        actions[action]()

    other.submit(1, id="old")
    campaign.submit(1, id="a")
    site.recover()
    assert [(job.id, job.status) for job in app.jobs()] == [("old", "waiting"), ("a", "cancelled")]


def family(site: Site) -> Any:
    """Run a job whose first child has completed, and whose other descendants wait."""

    @site.app.handler
    def node(name: str) -> None:
        if len(name) < 3:
            node.submit_all([(name + "1", name + "1"), (name + "2", name + "2")])
        if name != "r1":
            site.app.wait_for("end")

    root = node.submit("r", id="r")
    site.recover()
    return root


def statuses(app: App) -> dict[str, str]:
    return {job.id: job.status for job in app.jobs() if job.status != "cancelled"}


def test_cancel_reaches_descendants_only_on_request(site: Site, app: App) -> None:
    root = family(site)
    assert root.cancel("stop")
    assert len(statuses(app)) == 6
    assert [root.cancel("stop all", children=True) for _ in range(2)] == [True, False]
    assert statuses(app) == {"r1": "completed"}
    assert {job.reason for job in app.jobs(status="cancelled")} == {"stop", "stop all"}


def test_worker_finishes_a_cancellation_whose_caller_died(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    family(site)
    with monkeypatch.context() as patch:
        patch.setattr(cancelling, "change_all", raising(Boom()))
        with pytest.raises(Boom):
            site.admin.cancel("node", "r", children=True, **BY)
    site.recover()
    assert statuses(app) == {"r1": "completed"}


@pytest.mark.parametrize("is_child", [True, False])
def test_maintenance_keeps_a_job_that_an_unfinished_job_may_read(site: Site, app: App, is_child: bool) -> None:
    child = add_handler(app, "child", lambda number: number)
    if not is_child:
        child.submit(7, id="c")

    @app.handler
    def parent(_: int) -> Any:
        result = child.submit(7, id="c").result()
        app.sleep("nap", 60)
        return result

    job = parent.submit(1, id="p")
    site.recover()
    with pytest.raises(InvalidCompactionError, match="may still read"):
        app.journal.reset("child")
    with pytest.raises(JobConflictError, match="may still read"):
        site.admin.erase("child", "c", **BY)

    site.run()
    assert (job.result(0), app.journal.reset("child")) == (7, 2)


def test_wait_all_for_one_job_ends_at_its_timeout(site: Site, app: App) -> None:
    packing = add_handler(app, "pack", lambda _: None).submit(1, id="c", delay=3600)
    job = add_handler(app, "fulfil", lambda _: app.wait_all("packed", [packing], timeout=60)).submit(1, id="a")
    site.recover()
    site.recover(after=60)

    assert job.result(0) == []


def test_ordered_job_waits_for_a_child_whose_group_is_unknown(site: Site, app: App) -> None:
    work: Any = add_handler(app, "work", lambda _: work.submit(0, id="c").result(), ordered_by=lambda order: 1 // order)
    job = work.submit(1, id="a")
    site.recover()

    assert (status(job), status(work.job("c"))) == (("waiting", "job"), ("parked", "invalid-operation"))


def test_job_is_woken_once_if_two_of_its_sources_are_superseded_together(site: Site, app: App) -> None:
    index = add_handler(app, "index", lambda _: None, ordered_by=lambda _: "a", debounce=60)

    @app.handler
    def publish(order: int) -> None:
        app.wait_any("indexed", [index.job("1"), index.job("2")])

    index.submit_all([("1", 1), ("2", 2), ("3", 3)])
    job = publish.submit(1, id="a")
    with app.worker(handlers=["publish"]):
        wait_until(lambda: status(job) == ("waiting", "job"))
    site.recover()

    assert status(job) == COMPLETED


def test_parent_may_submit_no_children(site: Site, app: App) -> None:
    child = add_handler(app, "child", lambda _: None)
    job = add_handler(app, "parent", lambda _: len(child.submit_all([]))).submit(1, id="p")
    site.recover()
    assert job.result(0) == 0


def test_child_that_existed_before_is_compared_again_in_a_replay(site: Site, app: App) -> None:
    item = Stub(1, 2)

    @app.handler
    def pack(item: int) -> None:
        pass

    @app.handler
    def fulfil(order: int) -> None:
        pack.submit(item(), id="c")
        app.sleep("nap", 60)

    pack.submit(1, id="c")
    job = fulfil.submit(1, id="a")
    site.run()

    assert status(job) == DIVERGED


@pytest.mark.parametrize("fails", [False, True])
def test_first_result_or_a_failure_resumes_the_parent_before_its_other_children(app: App, fails: bool) -> None:
    started: list[int] = []

    @app.handler(permanent=Boom)
    def child(number: int) -> None:
        started.append(number)
        if number == 10:
            raise Boom

    @app.handler
    def parent(count: int) -> int:
        jobs = child.submit_all((str(number), number) for number in range(count))
        jobs[0].result()
        if fails:
            with pytest.raises(JobFailedError):
                jobs[10].result()
        return len(started)

    job = parent.submit(40, id="p")
    app.recover()
    assert job.result(0) < 20

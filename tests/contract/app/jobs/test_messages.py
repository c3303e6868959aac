"""Queued values, repeated waits, and waiting for several things."""

import asyncio
from datetime import UTC, datetime
from typing import Any

import pytest

from journal import App
from tests.support.service import BY, COMPLETED, Site, add_handler, error_of, status


def test_values_with_ids_queue_up_and_a_repeat_adds_nothing(site: Site, app: App) -> None:
    job = add_handler(app, "chat", lambda _: [app.wait_for("message") for _ in range(3)]).submit(1, id="ann")
    assert [job.deliver("message", text, id=key) for key, text in ("1y", "1y", "1n", "2y")] == [True, True, False, True]
    site.recover()
    assert status(job) == ("waiting", "message")

    site.admin.deliver("chat", "ann", "message", "n", message_id="0", **BY)
    job.deliver("message", "never taken", id="4")
    site.recover()
    assert job.result(0) == ["y", "y", "n"]
    assert (job.deliver("message", "y", id="1"), job.deliver("message", "late", id="5")) == (True, False)


def test_each_use_of_a_name_has_its_own_deadline_and_expiry(site: Site, app: App) -> None:
    @app.handler
    def dun(_: int) -> list[Any]:
        return [app.wait_for("card", timeout=days, default=None) for days in (10, 20, 30)]

    job = dun.submit(1, id="a")
    site.recover()
    site.recover(after=10)
    assert (job.info().due_at, job.deliver("card", "no ID")) == (site.clock() + 20 * 10**9, False)
    job.deliver("card", "visa", id="event-1")
    site.run()
    assert job.result(0) == [None, "visa", None]


def test_sleep_may_be_repeated_and_may_end_at_a_time(site: Site, app: App) -> None:
    @app.handler
    def poll(_: int) -> None:
        for duration in (10, 10, datetime(2026, 1, 1, 0, 1, tzinfo=UTC), datetime(2000, 1, 1, tzinfo=UTC)):
            app.sleep("poll", duration)

    job = poll.submit(1, id="a")
    site.run()
    assert (status(job), site.clock()) == (COMPLETED, (1_767_225_600 + 60) * 10**9)


@pytest.mark.parametrize("duration,text", [(None, "not None"), (datetime(2030, 1, 1), "time zone")])  # noqa: DTZ001 - the mistake
def test_bad_duration_parks_at_once(site: Site, app: App, duration: Any, text: str) -> None:
    job = add_handler(app, "work", lambda _: app.sleep("nap", duration)).submit(1, id="a")
    site.recover()
    assert (status(job), text in error_of(job)) == (("parked", "error"), True)


def test_two_waits_in_progress_cannot_share_a_name(site: Site, app: App) -> None:
    @app.handler
    async def work(_: int) -> None:
        await asyncio.gather(app.wait_for_async("approval"), app.wait_for_async("approval"))

    job = work.submit(1, id="a")
    site.recover()
    assert (status(job), "at once" in error_of(job)) == (("parked", "error"), True)


@pytest.mark.parametrize("ids", [(None, None), ("1", "2")])
@pytest.mark.parametrize("is_replaced", [True, False])
def test_value_of_the_wrong_type_is_rejected_and_the_wait_goes_on(
    site: Site, app: App, ids: Any, is_replaced: bool
) -> None:
    job = add_handler(app, "work", lambda _: app.wait_for("approval", returns=bool, timeout=60, default="late")).submit(
        1, id="a"
    )
    job.deliver("approval", "yes", id=ids[0])
    site.recover()
    assert (status(job), site.logger.only("message_rejected").level) == (("waiting", "message"), "warning")

    if is_replaced:
        assert job.deliver("approval", True, id=ids[1])
    site.run()
    assert job.result(0) == (True if is_replaced else "late")


def test_value_that_arrives_just_before_the_expiry_is_recorded_wins(site: Site) -> None:
    def clock() -> int:
        if readings:
            readings[0] -= 1
            if readings[0] == 0:
                readings.clear()
                delivered.append(site.admin.deliver("work", str(moment), "approval", "yes", **BY))
        return site.clock()

    readings: list[int] = []
    app = site.deploy(clock=clock)

    @app.handler
    def work(moment: int) -> Any:
        readings.append(moment)
        return app.wait_for("approval", timeout=0, default="expired")

    answers = set()
    for moment in range(1, 6):  # Deliver at each moment at which the wait reads the clock.
        delivered: list[bool] = []
        job = work.submit(moment, id=str(moment))
        site.recover()
        readings.clear()
        assert job.result(0) == ("yes" if delivered == [True] else "expired")
        answers.add(job.result(0))
    assert answers == {"yes", "expired"}


@pytest.mark.parametrize("order,first", [(["reject", "approve"], "reject"), (["job", "approve"], "job"), ([], None)])
@pytest.mark.parametrize("is_early", [True, False])
def test_wait_any_returns_the_source_that_was_ready_first(
    site: Site, app: App, order: list[str], first: str | None, is_early: bool
) -> None:
    other = add_handler(app, "other", lambda _: app.wait_for("never")).submit(1, id="job")

    @app.handler
    def work(_: int) -> Any:
        source = app.wait_any("decision", ["approve", "reject", other], timeout=60)
        app.sleep("later", 600)
        return source.id if source is other else source

    job = work.submit(1, id="a")
    if not is_early:
        site.recover()
    for name in order:
        other.cancel() if name == "job" else job.deliver(name)
    site.recover()
    site.recover(after=60)
    job.deliver("approve")
    site.run()
    assert job.result(0) == first


def test_wait_any_in_a_loop_takes_no_value(site: Site, app: App) -> None:
    @app.handler
    async def cart(_: int) -> list[str]:
        items = []
        while await app.wait_any_async("next", ["item", "checkout"]) == "item":
            items.append(await app.wait_for_async("item"))
        return items

    job = cart.submit(1, id="a")
    for item in ("tea", "cake"):
        job.deliver("item", item, id=item)
        site.recover()
    job.deliver("checkout")
    job.deliver("item", "too late", id="3")
    site.recover()
    assert job.result(0) == ["tea", "cake"]


def test_wait_all_wakes_the_job_once(site: Site, app: App) -> None:
    child = add_handler(app, "child", lambda number: [app.sleep("work", number + 1), number][1])
    executions = []

    @app.handler
    def parent(count: int) -> Any:
        executions.append(count)
        jobs = child.submit_all((str(number), number) for number in range(count))
        ready = app.wait_all("children", ["approval", *jobs])
        return [source if isinstance(source, str) else source.result() for source in ready]

    job = parent.submit(8, id="p")
    site.recover()
    site.run()
    job.deliver("approval")
    site.run()
    assert (job.result(0), executions) == (["approval", *range(8)], [8, 8])


def test_wait_all_returns_the_ready_sources_at_the_timeout_and_in_every_replay(site: Site, app: App) -> None:
    @app.handler
    async def work(_: int) -> Any:
        ready = await app.wait_all_async("votes", (name for name in ("ann", "bob", "eve")), timeout=60)
        await app.sleep_async("later", 600)
        return [ready, await app.wait_all_async("nothing", [])]

    job = work.submit(1, id="a")
    site.recover()
    job.deliver("eve")
    job.deliver("ann")
    site.recover()
    site.recover(after=60)
    job.deliver("bob")
    site.run()
    assert job.result(0) == [["ann", "eve"], []]


def test_source_that_answered_a_wait_cannot_be_removed(site: Site, app: App) -> None:
    sources = ["approve", "reject"]
    job = add_handler(app, "work", lambda _: [app.wait_any("decision", sources), app.sleep("later", 60)]).submit(
        1, id="a"
    )
    job.deliver("reject")
    site.recover()
    sources.pop()
    site.run()
    assert status(job) == ("parked", "code-changed")


@pytest.mark.parametrize("sources,text", [([], "no sources"), ("approve", "must be a list"), ([7], "must be a Job")])
def test_bad_sources_park_at_once(site: Site, app: App, sources: Any, text: str) -> None:
    job = add_handler(app, "work", lambda _: app.wait_any("decision", sources)).submit(1, id="a")
    site.recover()
    assert (status(job), text in error_of(job)) == (("parked", "error"), True)


def test_sleeping_job_shows_when_it_is_due(site: Site, app: App) -> None:

    @app.handler
    def fulfil(order: int) -> None:
        app.sleep("nap", 60)

    job = fulfil.submit(1, id="a")
    site.recover()

    assert job.info().due_at == site.clock() + 60 * 10**9

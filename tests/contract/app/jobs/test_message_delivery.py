"""Which messages count for a wait, and what happens to those that no wait reads."""

from pathlib import Path
from typing import Any

import pytest

from journal import App, NotPerformed
from tests.support.postgres import connect
from tests.support.service import BY, Site, status


def test_unread_message_is_logged_listed_and_refused_when_it_is_delivered_again(site: Site, app: App) -> None:
    @app.handler
    def collect(_: int) -> list[str]:
        return [app.wait_for("item") for _ in range(2)]

    job = collect.submit(0, id="0")
    assert [job.deliver("item", item, id=item) for item in "abc"] == [True, True, True]
    site.run()

    assert job.result(0) == ["a", "b"]
    assert [job.deliver("item", item, id=item) for item in "abc"] == [True, True, False]
    (line,) = site.logger.named("message_unread")
    assert line.level == "warning"
    detail = site.admin.job("collect", "0")
    assert detail.unread_messages == [("item", "c")]
    assert "c" in [entry.fields.get("value") for entry in detail.timeline]


@pytest.mark.parametrize("end", ["completed", "failed", "cancelled", "cancelled while running", "superseded"])
def test_message_is_unread_however_its_job_ends(site: Site, app: App, end: str) -> None:
    options: Any = {"ordered_by": lambda _: "all", "debounce": 5} if end == "superseded" else {}

    @app.handler(permanent=ValueError, **options)
    def ignore(_: int) -> None:
        if end == "failed":
            raise ValueError("no")
        if end == "cancelled while running":
            job.cancel()

    job = ignore.submit(0, id="a")
    assert job.deliver("note", "hello")
    if end == "cancelled":
        job.cancel()
    elif end == "superseded":
        ignore.submit(0, id="b")
    site.run()

    assert site.admin.job("ignore", "a").unread_messages == [("note", None)]
    assert (job.deliver("note", "hello"), len(site.logger.named("message_unread"))) == (False, 1)


def test_message_that_ends_a_wait_any_counts_as_read(site: Site, app: App) -> None:
    @app.handler
    def decide(_: int) -> Any:
        return app.wait_any("verdict", ["approved", "rejected"])

    job = decide.submit(0, id="a")
    job.deliver("approved")
    job.deliver("rejected")
    site.run()
    assert (job.deliver("approved"), job.deliver("rejected")) == (True, False)


def test_equal_messages_without_ids_from_several_jobs_all_arrive(site: Site, app: App) -> None:
    @app.handler
    def tally(_: int) -> list[Any]:
        return [app.wait_for("vote", timeout=99, default=None) for _ in range(4)]

    @app.handler
    def vote(_: int) -> None:
        tally.job("all").deliver("vote", 1)
        app.sleep("replay", 1)

    job = tally.submit(0, id="all")
    vote.submit_all((str(number), 0) for number in range(3))
    site.run()
    assert job.result(0) == [1, 1, 1, None]


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_messages_without_ids_from_retried_calls_of_several_jobs_arrive_once(site: Site, app: App, kind: str) -> None:
    @app.handler
    def tally(_: int) -> list[Any]:
        return [app.wait_for("vote", timeout=999, default=None) for _ in range(5)]

    @getattr(app, kind)
    def vote_twice(voter: str) -> None:
        tally.job("all").deliver("vote", 1)
        tally.job("all").deliver("vote", 1)
        if voter not in site.done:
            site.done.append(voter)
            raise NotPerformed("try again")

    @app.handler
    def vote(voter: str) -> None:
        vote_twice(voter)

    job = tally.submit(0, id="all")
    votes = vote.submit_all((voter, voter) for voter in ("ann", "ben"))
    site.run()
    assert job.result(0) == [1, 1, 1, 1, None]
    assert [each.result(0) for each in votes] == [None, None]


@pytest.mark.parametrize("after,expected", [(59, ["yes", None]), (60, [None, "yes"]), (61, [None, "yes"])])
def test_message_counts_only_before_the_deadline_however_late_a_worker_looks(
    site: Site, app: App, after: int, expected: list[Any]
) -> None:
    @app.handler
    async def approve(_: int) -> list[Any]:
        first = await app.wait_for_async("approval", timeout=60, default=None)
        return [first, await app.wait_for_async("approval", timeout=0, default=None)]

    job = approve.submit(0, id="a")
    site.recover()
    site.clock.advance(after)
    job.deliver("approval", "yes", id="click")
    site.recover(after=3600)
    assert job.result(0) == expected


def test_wait_without_time_takes_a_message_that_has_just_arrived(site: Site, app: App) -> None:
    @app.handler
    def poll(_: int) -> Any:
        return app.wait_for("stop", timeout=0, default=None)

    job = poll.submit(0, id="a")
    job.deliver("stop", "now")
    site.recover()
    assert job.result(0) == "now"


def test_jobs_and_messages_count_for_wait_all_only_before_its_deadline(site: Site, app: App) -> None:
    @app.handler
    def part(seconds: int) -> None:
        app.sleep("work", seconds)

    @app.handler
    def whole(_: int) -> list[str]:
        parts = part.submit_all([("fast", 10), ("slow", 70)])
        ready = app.wait_all("parts", [*parts, "early", "late"], timeout=60)
        return [getattr(each, "id", each) for each in ready]

    job = whole.submit(0, id="a")
    site.recover()
    site.admin.pause("handler", "whole", **BY)
    job.deliver("early")
    site.run(until=100)
    job.deliver("late")
    part.job("fast").cancel(children=True)  # This adds records to the finished job.
    site.admin.resume("handler", "whole", **BY)
    site.run()
    assert job.result(0) == ["fast", "early"]


def test_message_in_the_outbox_counts_from_when_it_was_sent(cluster: Site) -> None:
    app = cluster.app

    @app.handler
    def approve(_: int) -> Any:
        return app.wait_for("approval", timeout=60, default=None)

    job = approve.submit(0, id="a")
    cluster.recover()
    with connect(cluster.location) as connection:
        job.deliver("approval", "yes", connection=connection)
    cluster.recover(after=3600)
    assert job.result(0) == "yes"


@pytest.mark.lmdb
def test_message_counts_if_it_is_delivered_again_before_a_restore_is_confirmed(
    site: Site, app: App, tmp_path: Path
) -> None:
    @app.handler
    def approve(uses_any: bool) -> Any:
        if uses_any:
            return app.wait_any("verdict", ["approval"], timeout=60)
        return app.wait_for("approval", timeout=60, default=None)

    late, *jobs = approve.submit_all([("late", False), ("for", False), ("any", True)])
    site.recover()
    app.journal.backup(tmp_path / "backup")
    app.close()
    app._location = site.location = tmp_path / "backup"

    site.recover(after=3600)
    assert {status(job) for job in (late, *jobs)} == {("waiting", "restored")}
    for job in jobs:
        assert job.deliver("approval", "approval")
    app.journal.confirm_restored(without_logs=True)
    late.deliver("approval", "approval")
    site.run()
    assert [job.result(0) for job in (late, *jobs)] == [None, "approval", "approval"]

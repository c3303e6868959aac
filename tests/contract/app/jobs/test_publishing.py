"""A job publishes values, which its clients read while it runs."""

import asyncio
import itertools
from dataclasses import dataclass
from typing import Any

import pytest

from journal import App, Cancelled, NotPerformed, Retry, errors
from journal._store import digest, encode
from tests.support.service import BY, COMPLETED, Site, status


@dataclass
class Link:
    url: str


def declare_checkout(app: App, *statuses: str) -> Any:
    @app.handler
    def checkout(order: str) -> None:
        for each in statuses:
            app.publish("status", each)
        try:
            app.wait_for("payment")
        finally:
            app.publish("status", "paid")
        app.publish("status", "shipped")

    return checkout


def test_request_gets_a_value_once_although_a_replay_has_another(app: App) -> None:
    numbers = itertools.count()

    @app.handler
    def checkout(order: str) -> None:
        app.publish("link", Link(f"/pay/{next(numbers)}"))
        app.wait_for("payment")

    job = checkout.submit("a", id="a")
    assert job.latest("link", default="none yet") == "none yet"
    with app.worker():
        assert next(job.follow("link", returns=Link)) == Link("/pay/0")
    job.deliver("payment")
    app.recover()

    assert next(numbers) > 1
    assert list(job.follow("link")) == [{"url": "/pay/0"}]
    assert job.latest("link", returns=Link) == Link("/pay/0")
    with pytest.raises(TypeError, match="'link' does not fit returns="):
        job.latest("link", returns=int)


def test_follower_gets_every_value_of_concurrent_tasks_and_steps(app: App) -> None:
    @app.step
    async def convert(page: int) -> None:
        await app.publish_async("page", page)

    @app.handler
    async def book(pages: int) -> None:
        await asyncio.gather(convert(0), convert(1), *(app.publish_async("page", page) for page in range(2, pages)))

    async def main() -> None:
        async with app.worker_async():
            job = await book.submit_async(70, id="a")
            pages = [page async for page in job.follow_async("page")]
            assert sorted(pages) == list(range(70))
            assert [page async for page in job.follow_async("page", start=3)] == pages[3:]
            assert await job.latest_async("page") == pages[-1]

    asyncio.run(main())


def test_closing_the_app_ends_its_followers(app: App) -> None:
    job = declare_checkout(app, "new").submit("a", id="a")
    app.recover()

    async def main() -> None:
        values, values_async = job.follow("status", timeout=5), job.follow_async("status", timeout=5)
        assert next(values) == await anext(values_async) == "new"
        app.close()
        with pytest.raises(errors.JournalClosedError):
            next(values)
        with pytest.raises(errors.JournalClosedError):
            await anext(values_async)

    asyncio.run(main())


def test_each_attempt_publishes_until_the_job_is_cancelled(site: Site, app: App) -> None:
    attempts = itertools.count(1)

    @app.effect
    def upload(file: str) -> None:
        app.publish("attempt", attempt := next(attempts))
        if attempt == 1:
            raise NotPerformed
        job.cancel()
        app.publish("attempt", "dropped")

    @app.handler
    def export(file: str) -> None:
        upload(file)

    job = export.submit("a", id="a")
    site.run()

    values = job.follow("attempt")
    assert [next(values), next(values)] == [1, 2]
    with pytest.raises(errors.JobCancelledError):
        next(values)
    assert [effect.phase for effect in app.journal.effects()] == ["accepted"]


def test_storage_error_drops_the_value_of_an_effect(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise errors.JournalFullError("journal", "no space")

    @app.effect
    def upload(file: str) -> None:
        app.publish("percent", 50)

    @app.handler
    def export(file: str) -> None:
        upload(file)

    monkeypatch.setattr("journal.app._engine.model.publications.append", fail)
    job = export.submit("a", id="a")
    app.recover()

    assert list(job.follow("percent", timeout=0)) == []


def test_cleanup_publishes_without_being_listed(site: Site, app: App) -> None:
    refund = site.effect("refund")

    @app.handler(cleanup=[refund])
    def checkout(order: str) -> None:
        app.publish("status", "open")
        try:
            app.wait_for("payment")
        except Cancelled:
            app.publish("status", "refunding")
            app.sleep("settle", 60)
            refund(order)
            raise

    job = checkout.submit("a", id="a")
    site.run()
    job.cancel()
    site.run()

    values = job.follow("status")
    assert [next(values), next(values), *site.done] == ["open", "refunding", "refund"]
    with pytest.raises(errors.JobCancelledError):
        next(values)


def test_nothing_is_stored_during_a_wait_in_a_check_or_outside_a_job(site: Site) -> None:
    declare_checkout(site.app).submit("a", id="a")
    site.run()
    job = declare_checkout(site.deploy(), "new").job("a")

    site.app.check()
    site.app.publish("status", "outside")

    with pytest.raises(TimeoutError, match="still waiting"):
        next(job.follow("status", timeout=0))


@pytest.mark.parametrize(
    "statuses,expected", [([], ["open", "shipped"]), (["new", "open"], ["open", "open", "paid", "shipped"])]
)
def test_deployment_shifts_the_values_of_an_old_job(site: Site, statuses: list[str], expected: list[str]) -> None:
    declare_checkout(site.app, "open").submit("a", id="a")
    site.run()
    job = declare_checkout(site.deploy(), *statuses).job("a")
    job.deliver("payment")
    site.run()

    assert list(job.follow("status")) == expected


@pytest.mark.parametrize("removal", ["erasure", "retention"])
def test_values_go_with_their_job(site: Site, removal: str) -> None:
    app = site.deploy(retention=5)
    job = declare_checkout(app, "for Ann").submit("a", id="a")
    job.deliver("payment")
    app.recover()
    assert status(job) == COMPLETED
    assert "for Ann" in str(list(app.journal.log()))

    if removal == "erasure":
        site.admin.erase("checkout", "a", **BY)
        assert (job.latest("status"), site.admin.job("checkout", "a").published) == (None, {})
    else:
        site.recover(after=3600)

    assert "for Ann" not in str(list(app.journal.log()))
    with pytest.raises(errors.JobConflictError if removal == "erasure" else errors.JobNotFoundError):
        next(job.follow("status"))


@pytest.mark.parametrize("mistake", ["follow", "follow in a step", "value"])
def test_misuse_parks_the_job(app: App, mistake: str) -> None:
    def watch() -> None:
        next(job.follow("status"))

    actions: dict[str, Any] = {
        "follow": watch,
        "follow in a step": app.step(watch),
        "value": lambda: app.publish("status", object()),
    }

    @app.handler
    def checkout(order: str) -> None:
        actions[mistake]()

    job = checkout.submit("a", id="a")
    app.recover()

    with pytest.raises(errors.JobParkedError, match="plain JSON" if mistake == "value" else "could deadlock"):
        next(job.follow("status", timeout=0))


def test_follow_refuses_to_block_the_workers_loop(app: App) -> None:
    job = declare_checkout(app).submit("a", id="a")

    async def main() -> None:
        async with app.worker_async():
            with pytest.raises(RuntimeError, match="use follow_async"):
                next(job.follow("status"))

    asyncio.run(main())


@pytest.mark.parametrize("attempts", [2, 1], ids=["automatic", "manual"])
def test_retry_stores_a_changed_value_and_the_later_ones_once(site: Site, app: App, attempts: int) -> None:
    executions = itertools.count()
    charge = site.effect("charge")

    @app.handler(retry=Retry(attempts=attempts))
    def checkout(order: str) -> None:
        execution = next(executions)
        app.publish("link", execution)
        charge(order)
        app.publish("status", "open")
        app.publish("status", f"paid {execution}" if execution else "failed")
        app.publish("status", "closed")
        if not execution:
            raise OSError
        app.sleep("settle", 60)

    job = checkout.submit("a", id="a")
    site.run()
    if attempts == 1:
        job.retry()
        site.run()

    assert list(job.follow("status")) == ["open", "failed", "closed", "paid 1", "closed"]
    assert list(job.follow("link")) == [0]


def test_erasure_clears_the_hash_of_a_value(site: Site, app: App) -> None:
    def has_hash() -> bool:
        return any(digest(b'"for Ann"') in encode(row.record) for row in app.journal._store.read_log(0, 100))

    declare_checkout(app, "for Ann").submit("a", id="a").deliver("payment")
    app.recover()
    assert has_hash()

    site.admin.erase("checkout", "a", **BY)

    assert not has_hash()
    assert list(app.journal.verify()) == []

"""Tags in an app: their build when a worker starts, `App.check`, and reads by jobs."""

import threading
from dataclasses import dataclass
from typing import Any

import pytest

import journal
from journal import App, Committed, Refused, Tag, Transaction
from journal._core.log.tags import building
from journal.errors import InvalidOperationError, JournalBusyError
from tests.support.races import Races
from tests.support.service import COMPLETED, Site, error_of, status
from tests.support.threads import TIMEOUT_SECONDS, wait_until


@dataclass
class Registered:
    name: str


class Taken(Refused):
    pass


by_name = Tag("username", Registered, lambda event: event.name)
by_domain = Tag("domain", Registered, lambda event: event.name.split("@")[1])


def register(tx: Transaction, user: str, name: str) -> None:
    if tx.read(by_name(name), limit=1):
        raise Taken
    tx.append(user, Registered(name))


def deploy(site: Site, *tags: Tag) -> App:
    return site.deploy(events=Registered, tags=tags)


def store_without_tags(site: Site, *names: str) -> None:
    j = deploy(site).journal
    for name in names:
        j.append("earlier", Registered(name), op_id=name)


def completed_builds(site: Site) -> list[str]:
    lines = site.logger.named("tags_changed")
    return [name for line in lines if line.values["state"] == "complete" for name in line.values["tags"]]


def owners(app: App, name: str) -> list[str]:
    return [event.stream for event in app.journal.read(by_name(name))]


def declare_ping(app: App) -> Any:
    @app.handler(name="ping")
    def ping(_: int) -> None:
        pass

    return ping


@pytest.fixture
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(building, "_BUILD_EVENTS", 1)


@pytest.mark.usefixtures("small_pages")
def test_recover_builds_new_and_behind_tags(site: Site) -> None:
    for names in (["ann", "bob"], ["cyd"]):
        store_without_tags(site, *names)
        deploy(site, by_name).recover()
    assert completed_builds(site) == ["username"] * 2

    app = deploy(site, by_name)
    head = app.journal.head()
    app.recover()

    assert (owners(app, "cyd"), app.journal.head()) == (["earlier"], head)


def test_recover_does_its_other_work_before_raising_for_a_tag(site: Site) -> None:
    store_without_tags(site, "ann")
    app = deploy(site, by_domain, by_name)
    job = declare_ping(app).submit(1, id="a")

    with pytest.raises(InvalidOperationError, match="tag 'domain'"):
        app.recover()

    assert (status(job), completed_builds(site)) == (COMPLETED, ["username"])


def test_worker_logs_a_failed_build_once_and_does_its_other_work(site: Site) -> None:
    store_without_tags(site, "ann")
    app = deploy(site, by_domain, by_name)
    ping = declare_ping(app)

    with app.worker():
        wait_until(lambda: completed_builds(site))
        ping.submit(1, id="a").result(timeout=TIMEOUT_SECONDS)

    assert [line.values["service"] for line in site.logger.named("worker_failed")] == ["tag domain"]


@pytest.mark.slow
def test_worker_continues_a_build_after_a_busy_journal(site: Site, races: Races) -> None:
    def time_out() -> None:
        raise JournalBusyError("journal", None)

    store_without_tags(site, "ann")
    races.before(building, "_next_backfill", time_out)

    with deploy(site, by_name).worker():
        wait_until(lambda: completed_builds(site))


@pytest.mark.usefixtures("small_pages")
def test_worker_stops_between_the_pages_of_a_build(site: Site) -> None:
    tagged: list[str] = []
    has_started = threading.Event()

    def wait_for_shutdown(event: Registered) -> str:
        (worker,) = app._opener.workers
        has_started.set()
        wait_until(lambda: vars(worker)["_is_stopping"])
        tagged.append(event.name)
        return event.name

    store_without_tags(site, "ann", "bob", "cyd")
    app = deploy(site, Tag("username", Registered, wait_for_shutdown))

    with app.worker():
        assert has_started.wait(TIMEOUT_SECONDS)

    assert (tagged, completed_builds(site)) == (["ann"], [])
    assert owners(deploy(site, by_name), "cyd") == ["earlier"]


def test_check_reports_a_changed_function_and_a_tag_that_cannot_be_built(site: Site) -> None:
    store_without_tags(site, "ann")
    deploy(site, by_name).recover()
    app = deploy(site, Tag("username", Registered, lambda event: event.name.upper()), by_domain)

    changed, failing = app.check()

    assert changed.problem.startswith("tag 'username' lacks 1 event")
    assert failing.problem.startswith("tag 'domain' cannot be built")
    assert list(app.check(events=False)) == []


def test_check_replays_a_read_of_a_tag_without_building_it(site: Site) -> None:
    store_without_tags(site, "ann")
    app = deploy(site, by_name)

    @app.handler
    def look_up(name: str) -> None:
        site.done.extend(owners(app, name))

    look_up.submit("ann", id="a")
    head = app.journal.head()

    assert list(app.check()) == []
    assert (site.done, app.journal.head()) == (["earlier"], head)


def test_check_builds_a_tag_for_a_command_on_another_journal(site: Site) -> None:
    with journal.open(":memory:", events=Registered, tags=[by_name], wait_timeout=1) as other:
        app = deploy(site)

        @app.handler
        def sign_up(name: str) -> None:
            site.done.append(other.execute(register, "user", name, key=name)[0].stream)

        sign_up.submit("ann", id="a")

        assert list(app.check()) == []
        assert site.done == ["user"]


def start_sign_up(site: Site, *, is_async: bool = False) -> Any:
    """Submit a job that registers "ann", notes the outcome in `site.done`, and sleeps."""
    app = site.app

    def sign_up(user: str) -> None:
        try:
            site.done.append(app.journal.execute(register, user, "ann")[0].stream)
        except Taken:
            site.done.append("taken")
        app.sleep("rest", 60)

    async def sign_up_async(user: str) -> None:
        try:
            site.done.append((await app.journal_async.execute(register, user, "ann"))[0].stream)
        except Taken:
            site.done.append("taken")
        await app.sleep_async("rest", 60)

    handler: Any = app.handler(sign_up_async if is_async else sign_up)
    return handler.submit("user-1", id="a")


@pytest.mark.parametrize("is_async", [False, True])
def test_replay_is_not_refused_by_the_commands_own_event(site: Site, is_async: bool) -> None:
    app = deploy(site, by_name)
    job = start_sign_up(site, is_async=is_async)

    site.run()

    assert (status(job), site.done) == (COMPLETED, ["user-1", "user-1"])
    assert owners(app, "ann") == ["user-1"]
    assert list(app.journal.verify(deep=True)) == []


@pytest.mark.usefixtures("small_pages")
def test_replay_repeats_a_refusal_after_the_value_is_freed(site: Site) -> None:
    store_without_tags(site, "bob", "cyd", "ann")  # The job starts before `recover` has built the tag.
    app = deploy(site, by_name)
    job = start_sign_up(site)
    site.recover()

    app.journal.reset("earlier")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["taken", "taken"])
    assert owners(app, "ann") == []


def test_command_in_a_job_runs_again_if_the_value_gets_an_event(site: Site, races: Races) -> None:
    app = deploy(site, by_name)
    app.recover()
    job = start_sign_up(site)
    races.after(Transaction, "read", lambda: app.journal.append("rival", Registered("ann"), op_id="r"))

    site.run()

    assert (status(job), site.done) == (COMPLETED, ["taken", "taken"])
    assert owners(app, "ann") == ["rival"]


def test_failed_read_of_a_tag_is_hidden_from_the_handler(site: Site) -> None:
    app = deploy(site, by_name)
    app.recover()
    position = app.journal.append("earlier", Registered("ann"), op_id="a").position
    app.journal.compact("earlier", position, past_tags=["username"])
    job = start_sign_up(site)

    site.run()

    assert (status(job)[0], site.done) == ("parked", [])
    assert "past_compacted" in error_of(job)


def test_direct_read_of_a_tag_parks_a_reaction(site: Site) -> None:
    app = deploy(site, by_name)

    @app.reaction(Registered)
    def welcome(event: Committed[Registered]) -> None:
        site.done.extend(owners(app, event.data.name))

    app.journal.append("user-1", Registered("ann"), op_id="a")
    app.recover()

    (job,) = app.jobs()
    assert (job.status, site.done) == ("parked", [])
    assert "would call read() again" in str(job.error)

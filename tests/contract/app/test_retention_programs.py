"""Retention does not change what a program does."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from journal import App
from journal.admin import Admin
from journal.errors import EffectConflictError
from journal.testing import ManualClock, fast_forward
from tests.support.apps import DAY
from tests.support.service import BY, status

WEEK = 7 * DAY


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def app(path: Any, clock: ManualClock) -> Iterator[App]:
    with contextlib.closing(App(path, clock=clock, retention=DAY, forget_after=WEEK)) as opened:
        yield opened
        assert list(opened.journal.verify()) == []


@pytest.fixture(params=["no worker", "until retention", "throughout"])
def pass_week(request: pytest.FixtureRequest, app: App, clock: ManualClock) -> Any:
    """Return a function that lets `forget_after` pass, while a worker runs for none, part or all of that time."""

    def run() -> None:
        clock.advance(WEEK - 1)
        if request.param != "no worker":
            app.recover()
        clock.advance(1)
        if request.param == "throughout":
            app.recover()

    return run


@pytest.mark.parametrize("accounts", [["ann"], ["ann", "ben"]], ids=len)
def test_weekly_job_with_a_fixed_id_runs_every_week(app: App, pass_week: Any, accounts: list[str]) -> None:
    log = []

    @app.effect
    def fetch(account: str) -> None:
        log.append(account)

    @app.handler
    def refresh(account: str) -> None:
        fetch(account)
        app.wait_for("go")

    for _ in range(3):
        for account in accounts:
            assert refresh.submit(account, id=account).deliver("go", id="1")
        app.recover()
        pass_week()

    assert sorted(log) == sorted(3 * accounts)
    app.recover()
    assert app.journal.stats().operations == 0
    assert sum(entry.kind == "operation" for entry in app.journal.log()) == 1


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.parametrize("caller", ["job", "direct"])
def test_key_is_new_after_forget_after(app: App, pass_week: Any, kind: str, caller: str) -> None:
    log = []

    @getattr(app, kind)(once_per=lambda user: user)  # type: ignore[untyped-decorator]  # an effect or a step
    def remind(user: str) -> int:
        log.append(user)
        return len(log)

    @app.handler
    def order(user: str) -> None:
        remind(user)

    for week in range(2):
        if caller == "job":
            order.submit("ann", id=str(week))
            app.recover()
        else:
            remind("ann")
        pass_week()

    assert log == ["ann", "ann"]


def test_key_is_remembered_from_its_last_use_whichever_caller_is_deleted_last(app: App, clock: ManualClock) -> None:
    log = []

    @app.effect(once_per=lambda user: user)
    def welcome(user: str) -> None:
        log.append(user)

    @app.handler
    def order(user: str) -> None:
        welcome(user)

    welcome("ann")
    clock.advance(DAY - 1)
    order.submit("ann", id="1")
    app.recover()
    clock.advance(WEEK - 1)
    app.recover()
    welcome("ann")

    assert log == ["ann"]


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_returning_customer_is_welcomed_once(app: App, clock: ManualClock, kind: str) -> None:
    log = []

    @getattr(app, kind)(once_per=lambda user, language: user)  # type: ignore[untyped-decorator]  # an effect or a step
    async def welcome(user: str, language: str) -> None:
        log.append(user)

    @app.handler
    async def order(user: str) -> str:
        await welcome(user, "en")
        await app.sleep_async("pack", 60)
        return "shipped"

    for number in range(3):  # Each order is within `forget_after` of the one before it, but not of the first.
        job = order.submit("ann", id=str(number))
        fast_forward(app, clock, until=60)
        assert job.result(0) == "shipped"
        clock.advance(WEEK - DAY)
        app.recover()

    assert log == ["ann"]


def test_direct_call_gets_a_deleted_none_without_extending_its_life(app: App, clock: ManualClock) -> None:
    log = []

    @app.effect(once_per=lambda user, language: user)
    def welcome(user: str, language: str) -> None:
        log.append(user)

    welcome("ann", "en")
    clock.advance(WEEK - 1)
    app.recover()
    welcome("ann", "en")
    with pytest.raises(EffectConflictError):
        welcome("ann", "fr")
    assert log == ["ann"]

    clock.advance(1)
    welcome("ann", "fr")
    assert log == ["ann", "ann"]


def test_deleted_jobs_count_as_finished(app: App, clock: ManualClock) -> None:
    @app.handler(permanent=ValueError)
    def part(name: str) -> None:
        if name == "failed":
            raise ValueError(name)
        app.wait_for("go")

    @app.handler
    def whole(names: list[str]) -> list[Any]:
        jobs = [part.job(name) for name in names]
        answers = [jobs[0].deliver("more"), jobs[0].cancel()]
        first = app.wait_any("first", jobs)
        return [*answers, first.id, len(app.wait_all("all", [*jobs, "end"]))]

    names = ["completed", "cancelled", "failed"]
    completed, cancelled, _ = part.submit_all((name, name) for name in names)
    app.recover()
    clock.advance(1)
    completed.deliver("go")
    cancelled.cancel()
    app.recover()
    clock.advance(DAY)
    app.recover()
    assert list(app.jobs()) == []

    job = whole.submit(names, id="whole")
    app.recover()
    clock.advance(WEEK)
    app.recover()
    job.deliver("end")
    app.recover()

    assert job.result(0) == [False, False, "failed", 4]


def test_cancel_reaches_descendants_of_deleted_jobs(app: App, clock: ManualClock) -> None:
    log = []

    @app.effect
    def bill(day: int) -> None:
        log.append(day)

    @app.handler
    def daily(day: int) -> None:
        bill(day)
        app.sleep("day", DAY)
        daily.submit(day + 1, id=str(day + 1))

    @app.handler
    def subscription(user: str) -> None:
        daily.submit(0, id="0")
        app.wait_for("end")

    root = subscription.submit("ann", id="ann")
    fast_forward(app, clock, until=5.5 * DAY)
    assert sorted(job.id for job in app.jobs()) == ["0", "4", "5", "ann"]

    assert root.cancel(children=True)
    fast_forward(app, clock, until=2 * DAY)

    assert len(log) == 6


def test_first_job_of_an_endless_chain_stays_until_the_chain_is_cancelled(app: App, clock: ManualClock) -> None:
    @app.handler
    def daily(day: int) -> None:
        app.sleep("day", DAY)
        daily.submit(day + 1, id=str(day + 1))

    first = daily.submit(0, id="0")
    fast_forward(app, clock, until=5.5 * DAY)
    assert sorted(job.id for job in app.jobs()) == ["0", "4", "5"]

    assert first.cancel(children=True)
    clock.advance(2 * DAY)
    app.recover()
    assert list(app.jobs()) == []


@pytest.mark.parametrize("is_child", [False, True])
def test_id_is_not_forgotten_while_a_child_is_unfinished(app: App, clock: ManualClock, is_child: bool) -> None:
    @app.handler
    def remind(name: str) -> None:
        app.wait_for("due")

    @app.handler
    def order(name: str) -> None:
        remind.submit(name, id=name)

    @app.handler
    def checkout(name: str) -> None:
        order.submit(name, id=name)

    (checkout if is_child else order).submit("a", id="a")
    app.recover()
    clock.advance(100 * DAY)
    app.recover()

    assert order.submit("a", id="a").cancel(children=True)
    assert [job.status for job in app.jobs(handler="remind")] == ["cancelled"]


@pytest.mark.slow
@pytest.mark.parametrize("days", [1, 6.5])
def test_children_of_a_reused_id_run_even_if_they_ended_later(app: App, clock: ManualClock, days: float) -> None:
    log = []

    @app.effect(once_per=lambda user: user)
    def welcome(user: str) -> None:
        log.append("welcome")

    @app.handler
    def mail(user: str) -> None:
        welcome(user)
        log.append("mail")

    @app.handler
    def report(user: str) -> None:
        mail.submit(user, id=user)

    @app.handler
    def refresh(delay: float) -> None:
        report.submit("ann", id="ann", delay=delay)

    for delay in (days * DAY, 0):
        refresh.submit(delay, id="ann")
        fast_forward(app, clock, until=WEEK)

    assert log == ["welcome", "mail", "mail"]


def test_jobs_that_submit_each_other_end_after_one_id_is_forgotten(app: App, clock: ManualClock) -> None:
    log: list[str] = []

    @app.handler
    def visit(page: str) -> None:
        if page == "start":
            visit.submit("a", id="a")
        elif page == "a":
            log.append(page)
            visit.submit("link", id="link")
        elif page == "link":  # Retention keeps this job and the first while "b" is unfinished, but not "a".
            visit.submit("b", id="b")
        elif page == "b":
            app.sleep("slow", 2 * WEEK)
            visit.submit("a", id="a")

    visit.submit("start", id="start")
    for _ in range(6):
        app.recover()
        clock.advance(WEEK)

    assert log == ["a", "a"]


def test_child_of_a_reused_id_runs_again_while_its_own_old_child_is_unfinished(app: App, clock: ManualClock) -> None:
    log = []

    @app.handler
    def follow_up(user: str) -> None:
        app.wait_for("reply")

    @app.handler
    def mail(user: str) -> None:
        log.append(user)
        follow_up.submit(user, id=user)

    @app.handler
    def remind(user: str) -> None:
        mail.submit(user, id=user)

    @app.handler
    def campaign(user: str) -> None:
        remind.submit(user, id=user)

    first = campaign.submit("ann", id="spring")
    fast_forward(app, clock, until=2 * WEEK)
    campaign.submit("ann", id="autumn")
    app.recover()
    assert log == ["ann", "ann"]
    assert first.cancel(children=True)
    assert follow_up.job("ann").info().status == "cancelled"


def declare_campaign(app: App, log: list[str]) -> tuple[Any, Any, Any]:
    """Declare four generations of jobs. Retention can forget the second while the last is unfinished."""

    @app.effect
    def send(text: str) -> None:
        log.append(text)

    @app.handler
    def follow_up(text: str) -> None:
        send(text)
        app.wait_for("reply")

    @app.handler
    def mail(text: str) -> None:
        follow_up.submit(text, id="ann")

    @app.handler
    def remind(text: str) -> None:
        mail.submit(text, id="ann")

    @app.handler
    def campaign(text: str) -> None:
        remind.submit(text, id="ann")

    return campaign, mail, follow_up


@pytest.mark.parametrize("has_started,second", [(True, "hello"), (True, "hello again"), (False, "hello")])
def test_reused_id_waits_for_its_unfinished_old_child_and_then_submits_a_new_one(
    app: App, clock: ManualClock, has_started: bool, second: str
) -> None:
    log: list[str] = []
    campaign, mail, follow_up = declare_campaign(app, log)
    admin = Admin(app.journal)
    if not has_started:
        admin.pause("handler", "follow_up", **BY)
    campaign.submit("hello", id="spring")
    fast_forward(app, clock, until=2 * WEEK)
    campaign.submit(second, id="autumn")
    app.recover()
    assert status(mail.job("ann")) == ("waiting", "job")

    admin.resume("handler", "follow_up", **BY)
    follow_up.job("ann").deliver("reply")
    app.recover()
    assert log == ["hello", second]


def test_reused_id_is_parked_while_another_job_needs_its_finished_old_child(app: App, clock: ManualClock) -> None:
    log: list[str] = []
    campaign, mail, follow_up = declare_campaign(app, log)

    @app.handler
    def report(_: int) -> None:
        follow_up.job("ann").result()
        app.wait_for("approval")

    campaign.submit("hello", id="spring")
    app.recover()
    reader = report.submit(0, id="1")
    follow_up.job("ann").deliver("reply")
    fast_forward(app, clock, until=2 * WEEK)
    campaign.submit("hello", id="autumn")
    app.recover()
    assert "'ann' belongs to a child of an earlier job" in str(mail.job("ann").info().error)

    reader.deliver("approval")
    app.recover()
    assert mail.job("ann").retry()
    app.recover()
    assert log == ["hello", "hello"]

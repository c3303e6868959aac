"""Kill a process before and after each commit of a schedule, a parent, a limit or a message. The provider judges."""

import contextlib
import itertools
from collections import Counter
from collections.abc import Sequence
from datetime import datetime, timedelta
from functools import partial

import pytest

from journal import App, NotPerformed
from journal.values import JobInfo
from tests.faults.crash.support.breakpoints import at_each_commit
from tests.faults.crash.support.service import Workspace
from tests.support.processes import Processes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
killed_or_resumed = pytest.mark.parametrize("is_killed", [True, False], ids=["killed", "resumed"])

DAY = timedelta(days=1)


class Site(contextlib.AbstractContextManager["Site"]):
    """The app in one process. Its clock stands at the start of `day` in January 1970."""

    def __init__(self, workspace: Workspace, day: int = 1, *, has_schedule: bool = False) -> None:
        self.day = day
        app = self.app = App(workspace.path, concurrency=1, clock=lambda: (self.day - 1) * 86_400 * 10**9 + 1)
        provider, calendar = workspace.provider("authoritative"), workspace.provider("queryable")

        def deliver(text: str) -> str:
            calendar.deliver(f"{self.day}/{text}")
            return provider.deliver(text)

        def find(text: str) -> str:
            calendar.deliver(f"{self.day}/lookup of {text}")
            if (message := provider.find(text)) is None:
                raise NotPerformed("not found")
            return message

        send = app.effect(name="send")(deliver)
        send_daily = app.effect(name="send_daily", limit=app.limit("daily", rate=(1, DAY)))(deliver)
        send_alone = app.effect(name="send_alone", limit=app.limit("alone", concurrency=1))(deliver)
        for effect in (send, send_daily, send_alone):
            effect.reconcile(find)

        def nightly(at: datetime) -> None:
            send(f"tick {at.day}")

        if has_schedule:
            app.schedule("0 0 * * *", missed="all")(nightly)
        one_slot = app.limit("family", concurrency=1)

        @app.handler(limit=one_slot)
        def child(text: str) -> str:
            return send(text)

        @app.handler(limit=one_slot)
        def parent(text: str) -> list[str]:
            jobs = [*child.submit_all([("a", "a"), ("b", "b")]), child.submit("late", id="late", delay=200 * DAY)]
            results = [job.result() for job in app.wait_all("children", jobs)]
            send(text)
            return results

        @app.handler
        def limited(text: str) -> None:
            (send_daily if text.startswith("daily") else send_alone)(text)

        @app.handler
        def chat(user: str) -> None:
            for number in itertools.count(1):
                if (text := app.wait_for("message", timeout=50 * DAY, default=None)) is None:
                    return
                send(f"{number}: {text}")

        @app.handler(ordered_by=lambda text: 0, debounce=DAY)
        def index(text: str) -> None:
            send(text)

        self.parent, self.limited, self.chat, self.index = parent, limited, chat, index

    def __exit__(self, *_: object) -> None:
        self.app.close()


def work(workspace: Workspace, days: Sequence[int], *, has_schedule: bool = False) -> list[JobInfo]:
    with Site(workspace, days[0], has_schedule=has_schedule) as site:
        for day in days:
            site.day = day
            site.app.recover()
        return list(site.app.jobs())


def finish(workspace: Workspace, *days: int) -> dict[str, str]:
    """Work on the given days, check the journal, and return the status of each job by its ID."""
    jobs = work(workspace, days)
    with Site(workspace, days[-1]) as site:
        head = site.app.journal.head()
        site.app.recover()
        assert site.app.journal.head() == head
        assert list(site.app.journal.verify()) == []
    return {job.id: job.status for job in jobs}


def delivered(workspace: Workspace) -> list[str]:
    provider = workspace.provider("authoritative")
    return sorted(key for key in provider.known_keys() for _ in provider.deliveries(key))


def calls_by_day(workspace: Workspace) -> Counter[str]:
    calendar = workspace.provider("queryable")
    return Counter(key.partition("/")[0] for key in calendar.known_keys() for _ in calendar.deliveries(key))


@killed_or_resumed
def test_each_tick_runs_once_beside_another_worker(processes: Processes, workspace: Workspace, is_killed: bool) -> None:
    work(workspace, [1], has_schedule=True)
    on_day_3 = partial(work, days=[3], has_schedule=True)

    for raced, _ in at_each_commit(processes, workspace, on_day_3, on_day_3, is_killed=is_killed):
        jobs = work(raced, [3, 4], has_schedule=True)

        assert [job.status for job in jobs] == ["completed"] * 3
        assert delivered(raced) == ["tick 2", "tick 3", "tick 4"]


@pytest.mark.parametrize("day", [1, 201], ids=["starting", "finishing"])
def test_parent_and_children_complete_once_under_one_slot(processes: Processes, workspace: Workspace, day: int) -> None:
    with Site(workspace) as site:
        site.parent.submit("summary", id="parent")
        if day > 1:
            site.app.recover()

    for crashed, _ in at_each_commit(processes, workspace, partial(work, days=[day])):
        if day == 1:
            work(crashed, [2, 3, 200])
            assert delivered(crashed) == ["a", "b"]

        assert finish(crashed, 202, 203, 204) == dict.fromkeys(["parent", "a", "b", "late"], "completed")
        assert delivered(crashed) == ["a", "b", "late", "summary"]


def cancel_family(workspace: Workspace) -> None:
    with Site(workspace) as site:
        site.parent.job("parent").cancel(children=True)


def test_cancellation_of_a_family_is_finished_by_a_worker(processes: Processes, workspace: Workspace) -> None:
    with Site(workspace) as site:
        site.parent.submit("summary", id="parent")
        site.app.recover()
    outcomes = set()

    for crashed, _ in at_each_commit(processes, workspace, cancel_family):
        statuses = finish(crashed, 202, 203)

        outcomes.add((statuses["parent"], statuses["late"], *delivered(crashed)))
    assert outcomes == {("cancelled", "cancelled", "a", "b"), ("completed", "completed", "a", "b", "late", "summary")}


@killed_or_resumed
def test_rate_limit_holds_across_workers_and_crashes(
    processes: Processes, workspace: Workspace, is_killed: bool
) -> None:
    texts = ["daily 1", "daily 2"]
    with Site(workspace) as site:
        site.limited.submit_all(zip(texts, texts, strict=True))
    on_day_1 = partial(work, days=[1])

    for raced, _ in at_each_commit(processes, workspace, on_day_1, on_day_1, is_killed=is_killed):
        assert finish(raced, *range(1, 14)) == dict.fromkeys(texts, "completed")
        assert delivered(raced) == texts
        assert set(calls_by_day(raced).values()) == {1}


def test_slot_of_a_killed_worker_is_freed(processes: Processes, workspace: Workspace) -> None:
    texts = ["alone 1", "alone 2"]
    with Site(workspace) as site:
        site.limited.submit_all(zip(texts, texts, strict=True))
    on_day_1, reasons = partial(work, days=[1]), set()

    for crashed, jobs_meanwhile in at_each_commit(processes, workspace, on_day_1, on_day_1):
        reasons |= {job.reason for job in jobs_meanwhile}

        assert finish(crashed, 1, 2) == dict.fromkeys(texts, "completed")
        assert delivered(crashed) == texts
    assert "limit" in reasons


def say(workspace: Workspace, texts: tuple[str, ...] = ("yes", "no")) -> None:
    with Site(workspace) as site:
        for text in texts:
            assert site.chat.job("ann").deliver("message", text, id=text)


def converse(workspace: Workspace) -> None:
    say(workspace, ("yes",))
    work(workspace, [1])


@killed_or_resumed
def test_repeated_messages_are_taken_once_and_in_order(
    processes: Processes, workspace: Workspace, is_killed: bool
) -> None:
    with Site(workspace) as site:
        site.chat.submit("ann", id="ann")
        site.app.recover()

    for raced, _ in at_each_commit(processes, workspace, converse, say, is_killed=is_killed):
        work(raced, [1, 2])  # The timeout has not passed.

        assert delivered(raced) == ["1: yes", "2: no"]
        assert finish(raced, 100) == {"ann": "completed"}
        assert delivered(raced) == ["1: yes", "2: no"]


def edit(workspace: Workspace) -> None:
    with Site(workspace) as site:
        for text in ("draft", "final"):
            site.index.submit(text, id=text)
            site.app.recover()


def test_only_the_last_debounced_operation_runs(processes: Processes, workspace: Workspace) -> None:
    work(workspace, [1])

    for crashed, _ in at_each_commit(processes, workspace, edit):
        edit(crashed)

        assert finish(crashed, 3, 4) == {"draft": "cancelled", "final": "completed"}
        assert delivered(crashed) == ["final"]

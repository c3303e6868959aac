"""Jobs whose tasks were cancelled during their calls move between this version and 0.6."""

import inspect
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from journal import App
from tests.integration.releases.beside import Version06
from tests.support import timed_tasks
from tests.support.timed_tasks import SCENARIOS, TimedTasks

pytestmark = pytest.mark.needs("git history")


@pytest.fixture
def old(release_source: Callable[[str], Path], new_journal_location: Callable[[], str]) -> Iterator[Version06]:
    with closing(Version06(release_source("0.6"), new_journal_location)) as process:
        process.run(inspect.getsource(timed_tasks))
        process.run("j.close()")
        process.run("app = journal.App(location)")
        process.run("tasks = TimedTasks(app)")
        process.run("j = app.journal")
        yield process


def test_jobs_that_0_6_started_replay_in_the_order_of_0_6(old: Version06) -> None:
    with closing(App(old.location)) as app:
        tasks = TimedTasks(app)
        for scenario in SCENARIOS:
            old.run(f"job = tasks.work.submit({scenario!r}, id={scenario!r})")
            old.run("app.recover()")
            old.run("job.deliver('replay', True, id='old')")
            old.run("app.recover()")
            replayed = old.evaluate("tasks.executions[-1]")

            tasks.executions.clear()
            for number in range(2):  # The first replay stores the cancellations again.
                tasks.work.job(scenario).deliver("replay", True, id=str(number))
                app.recover()
            assert tasks.executions == [replayed, replayed], scenario


def test_0_6_backs_up_the_order_and_finishes_the_jobs(old: Version06) -> None:
    with closing(App(old.location)) as app:
        tasks = TimedTasks(app)
        for scenario in SCENARIOS:
            tasks.work.submit(scenario, id=scenario)
            app.recover()
        restored = old.check_journal()

        for scenario in SCENARIOS:
            job = tasks.work.job(scenario)
            job.deliver("replay", False)
            old.run("app.recover()")
            assert job.info().status == "completed"
        assert list(app.journal.verify(deep=True)) == []

    with closing(App(restored)) as app:
        replays = TimedTasks(app)
        app.journal.confirm_restored()
        for scenario in SCENARIOS:
            replays.work.job(scenario).deliver("replay", False)
            app.recover()
    assert replays.executions == tasks.executions

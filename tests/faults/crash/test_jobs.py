"""Kill a worker, or let another process act, before and after each of its commits. The providers judge the result."""

import pathlib
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest

from journal._storage.lmdb.store import LmdbStore
from journal.app._engine.retention import scans
from journal.values import JobInfo
from tests.faults.crash.support.breakpoints import at_each_commit
from tests.faults.crash.support.injection import CrashInjector, around
from tests.faults.crash.support.service import Workspace
from tests.faults.crash.support.shop import DAY_SECONDS, Shop, Version, deliveries, finish
from tests.support.processes import KILLED, Processes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
killed_or_resumed = pytest.mark.parametrize("is_killed", [True, False], ids=["killed", "resumed"])

ORDER = "order-1"


def submit(workspace: Workspace) -> None:
    with Shop(workspace) as shop:
        shop.fulfil.submit(ORDER, id=ORDER)


def approve(workspace: Workspace) -> Any:
    with Shop(workspace) as shop:
        return shop.fulfil.job(ORDER).deliver("approval", True)


def work(workspace: Workspace, version: Version = "old", day: int = 1, concurrency: int = 1) -> None:
    with Shop(workspace, version, day=day, concurrency=concurrency) as shop:
        shop.app.recover()


def whole_job(workspace: Workspace, version: Version) -> None:
    submit(workspace)
    pathlib.Path(workspace.directory, "submitted").touch()
    work(workspace, version)
    approve(workspace)
    pathlib.Path(workspace.directory, "approved").touch()
    work(workspace, version)
    work(workspace, version, day=2)


def assert_fulfilled_once(workspace: Workspace, job: JobInfo) -> None:
    assert job.status == "completed"
    assert deliveries(workspace, job.id) == [[job.result]] * 3


@pytest.mark.parametrize("version", ["old", "async"])
def test_job_killed_at_any_commit_delivers_each_effect_once(
    processes: Processes, workspace: Workspace, version: Version
) -> None:
    for crashed, _ in at_each_commit(processes, workspace, partial(whole_job, version=version)):
        # The client repeats only the calls that did not return.
        if not pathlib.Path(crashed.directory, "submitted").exists():
            submit(crashed)
        if not pathlib.Path(crashed.directory, "approved").exists():
            assert approve(crashed)

        assert_fulfilled_once(crashed, *finish(crashed, version))


@killed_or_resumed
def test_message_delivered_while_a_job_starts_to_wait_wakes_it(
    processes: Processes, workspace: Workspace, is_killed: bool
) -> None:
    submit(workspace)

    for raced, is_delivered in at_each_commit(processes, workspace, work, approve, is_killed=is_killed):
        work(raced)  # The timeout has not passed.

        assert is_delivered
        assert all(deliveries(raced, ORDER))
        assert_fulfilled_once(raced, *finish(raced, "old"))


@killed_or_resumed
def test_deliver_racing_expiry_returns_what_the_job_sees(
    processes: Processes, workspace: Workspace, is_killed: bool
) -> None:
    submit(workspace)
    work(workspace)
    answers = set()

    for raced, is_delivered in at_each_commit(
        processes, workspace, partial(work, day=20), approve, is_killed=is_killed
    ):
        (job,) = finish(raced, "old")

        answers.add(is_delivered)
        if is_delivered:
            assert_fulfilled_once(raced, job)
        else:
            assert (job.result, deliveries(raced, ORDER)) == ("expired", [[], [], []])
    assert answers == {True, False}


@killed_or_resumed
def test_cancel_racing_an_effect_starts_no_further_one(
    processes: Processes, workspace: Workspace, is_killed: bool
) -> None:
    def cancel(raced: Workspace) -> tuple[int, list[list[str]]]:
        with Shop(raced) as shop:
            assert shop.fulfil.job(ORDER).cancel()
            return len(list(shop.app.journal.effects())), deliveries(raced, ORDER)

    submit(workspace)
    approve(workspace)

    for raced, (intents, before) in at_each_commit(processes, workspace, work, cancel, is_killed=is_killed):
        (job,) = finish(raced, "old")

        count = sum(map(len, before)) if is_killed else intents
        assert job.status == "cancelled"
        assert list(map(len, deliveries(raced, ORDER))) == [1] * count + [0] * (3 - count)
        with Shop(raced) as shop:
            accepted = [record.guarantee for record in shop.app.journal.effects(phase="accepted")]
        assert accepted.count("at_most_once") == max(count - 1, 0)  # The first effect is idempotent.


@pytest.mark.parametrize("first, second", [("old", "new"), ("new", "old")])
def test_job_killed_during_a_deployment_is_finished_by_code_that_fits(
    processes: Processes, workspace: Workspace, first: Version, second: Version
) -> None:
    submit(workspace)
    approve(workspace)
    act, meanwhile = partial(work, version=first), partial(work, version=second)

    for crashed, _ in at_each_commit(processes, workspace, act, meanwhile):
        assert_fulfilled_once(crashed, *finish(crashed, second, first))


def expire(workspace: Workspace, day: int) -> None:
    """Delete two jobs per commit. Jobs finish on day 2, expire on day 3, and are forgotten on day 10."""
    periods: dict[str, Any] = {"retention": DAY_SECONDS, "forget_after": 8 * DAY_SECONDS}
    with patch.object(scans, "BATCH_ROWS_MAX", 2), Shop(workspace, day=day, **periods) as shop:
        shop.app.recover()


def submit_and_approve(workspace: Workspace, orders: str, day: int) -> None:
    with Shop(workspace, day=day) as shop:
        shop.app.journal.append_all("fulfil", [(order, order) for order in orders])
        for job in shop.app.jobs(status="pending"):
            shop.fulfil.job(job.id).deliver("approval", True)
        for _ in range(2):
            shop.app.recover()
            shop.day += 1


@killed_or_resumed
@pytest.mark.parametrize("day", [3, 10], ids=["deleting", "forgetting"])
def test_deletion_stopped_at_any_commit_runs_nothing_again_before_forget_after(
    processes: Processes, workspace: Workspace, is_killed: bool, day: int
) -> None:
    def submit_again(raced: Workspace) -> None:
        with Shop(raced) as shop:
            assert list(shop.app.journal.verify()) == []
        expire(raced, day)
        submit_and_approve(raced, "abcde", day)

    submit_and_approve(workspace, "abcde", day=1)
    if day == 10:
        expire(workspace, day=3)

    for raced, _ in at_each_commit(processes, workspace, partial(expire, day=day), submit_again, is_killed=is_killed):
        jobs = finish(raced, "old")

        new = "abcde" if day == 10 else ""
        assert [(job.id, job.status) for job in jobs] == [(order, "completed") for order in new]
        for order in "abcde":
            assert list(map(len, deliveries(raced, order))) == [1 + (order in new)] * 3


def work_until_killed(workspace: Workspace, version: Version, crash_at: int) -> None:
    around(LmdbStore, "commit", injector := CrashInjector(crash_at), lambda *_: "a commit")
    with injector.armed():
        work(workspace, version, concurrency=4)


def test_concurrent_workers_of_three_versions_survive_kills(processes: Processes, workspace: Workspace) -> None:
    versions: tuple[Version, ...] = ("old", "new", "async")
    with Shop(workspace) as shop:
        for number in range(100):
            shop.fulfil.submit(str(number), id=str(number)).deliver("approval", True)

    exit_codes = []
    for crash_at in range(15, 39, 3):
        workers = [processes.start(work_until_killed, workspace, version, crash_at) for version in versions]
        exit_codes += [worker.wait() for worker in workers]
    jobs = finish(workspace, "old", "new")

    assert set(exit_codes) - {0} == {KILLED}
    assert [job.status for job in jobs] == ["completed"] * 100
    for provider in workspace.providers():
        assert {key: len(provider.deliveries(key)) for key in provider.known_keys()} == {job.result: 1 for job in jobs}

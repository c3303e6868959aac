"""The order that `journal._runtime.group_commit` promises, for each kind of write."""

import asyncio
import itertools
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal
from journal._codec.keys import encode_key
from journal._format.records import StepRecord
from journal._runtime.group_commit import GroupCommit, LoopCommits, _Waiter
from journal._store import STEPS, Decision, Pending, Reader, Receipt, Write

KINDS = ["write", "decision", "merging"]


@pytest.fixture(params=["memory", "lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def j(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Journal]:
    location: Any = {"memory": ":memory:", "lmdb": tmp_path / "journal"}.get(request.param)
    with journal.open(location or request.getfixturevalue("postgres_url")) as j:
        yield j


def step(key: Any) -> Write:
    return Write({STEPS + encode_key(key): 0}, [StepRecord(encode_key(key), 1, b"1")])


def pending(kind: str, key: Any) -> Pending:
    write = step(key)
    return Pending(write if kind == "write" else Decision(lambda *_: write, merges=kind == "merging"))


def position(write: Pending) -> int:
    assert isinstance(write.result, Receipt)
    return write.result.position


def commit_from_tasks(j: Journal, writes: list[Pending]) -> list[Pending]:
    """Commit each write from a task of its own. Return them in the order in which the tasks continued."""
    continued = []

    async def task(commits: LoopCommits, write: Pending) -> None:
        await commits.submit(write)
        continued.append(write)

    async def main() -> None:
        commits = LoopCommits(j._handle.group, j._handle.pool, asyncio.get_running_loop())
        await asyncio.gather(*(task(commits, write) for write in writes))

    asyncio.run(main())
    return continued


def test_writes_of_another_thread_keep_their_order_if_the_main_thread_leads(j: Journal) -> None:
    for kinds in itertools.product(KINDS, repeat=3):
        if j._store.is_remote and kinds.count("merging") > 1:
            continue  # The store may apply these out of turn.
        group = GroupCommit(j._store, 30, lambda _: None)
        writes = [pending(kind, (*kinds, index)) for index, kind in enumerate(kinds)]
        group._queue.append(_Waiter(writes, time.monotonic() + 30, thread=-1))  # A thread that has yet to wake.

        group.commit([pending("write", kinds)])
        group.run_exclusively(lambda: None)

        assert writes == sorted(writes, key=position), kinds


def start_lingering(j: Journal, pool: ThreadPoolExecutor) -> Future[Any]:
    """Queue a write that waits much longer than the test needs."""
    group = j._handle.group
    future = pool.submit(group.commit_one, Decision(lambda *_: step("lingering"), linger_seconds=30))
    while not group._queue:
        time.sleep(0.001)
    return future


def test_lingering_write_joins_the_next_commit(j: Journal) -> None:
    before = j.stats().commits
    with ThreadPoolExecutor(2) as pool:
        lingering = start_lingering(j, pool)

        pool.submit(j._handle.group.commit_one, step("urgent")).result()

        assert isinstance(lingering.result(), Receipt)
    assert j.stats().commits == before + 1


def test_lingering_write_commits_alone_if_no_other_commit_comes(j: Journal) -> None:
    result = j._handle.group.commit_one(Decision(lambda *_: step("alone"), linger_seconds=0.001))

    assert isinstance(result, Receipt)


def test_close_commits_a_lingering_write_without_waiting(j: Journal) -> None:
    with ThreadPoolExecutor(1) as pool:
        lingering = start_lingering(j, pool)

        j.close()

        assert isinstance(lingering.result(), Receipt)


def test_next_leader_is_woken_although_a_lingering_write_is_ahead_of_it(j: Journal) -> None:
    lingering = _Waiter([pending("decision", "lingering")], 0, thread=-1, linger_seconds=30)
    urgent = _Waiter([pending("write", "urgent")], 0, thread=-2)
    group = GroupCommit(j._store, 30, lambda _: None)
    group._queue += [lingering, urgent]

    group._wake_next()

    assert urgent.wakeup.wait(0)
    assert not lingering.wakeup.wait(0)


def test_tasks_continue_in_the_order_of_the_log(j: Journal) -> None:
    for kinds in itertools.product(KINDS, repeat=3):
        writes = [pending(kind, (*kinds, index)) for index, kind in enumerate(kinds)]

        assert commit_from_tasks(j, writes) == sorted(writes, key=position), kinds


@pytest.mark.postgres
def test_task_whose_decision_is_retried_continues_after_the_write_that_overtook_it(postgres_url: str) -> None:
    with journal.open(postgres_url) as j, journal.open(postgres_url) as other:

        def decide(reader: Reader, _: object) -> Write:
            if reader.get([STEPS + encode_key("contested")]) == [None]:
                other._handle.group.commit([pending("write", "contested")])
            return step("retried")

        retried, later = Pending(Decision(decide)), pending("write", "later")

        assert commit_from_tasks(j, [retried, later]) == [later, retried]
        assert position(later) < position(retried)

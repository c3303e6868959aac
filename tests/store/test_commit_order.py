"""The order that `journal._engine.runtime.group_commit` promises, for each kind of write."""

import asyncio
import itertools
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal
from journal._base.codec.keys import encode_key
from journal._base.format.records import StepRecord
from journal._base.format.tables import STEPS
from journal._base.storage import Decision, Pending, Reader, Receipt, Write
from journal._engine.runtime.group_commit import GroupCommit, LoopCommits, _Waiter

KINDS = ["write", "decision"]


@pytest.fixture(params=["memory", "lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def j(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Journal]:
    location: Any = {"memory": ":memory:", "lmdb": tmp_path / "journal"}.get(request.param)
    with journal.open(location or request.getfixturevalue("postgres_url"), create=True) as j:
        yield j


def step(key: Any) -> Write:
    return Write({STEPS + encode_key(key): 0}, [StepRecord(encode_key(key), 1, b"1")])


def pending(kind: str, key: Any) -> Pending:
    write = step(key)
    return Pending(write if kind == "write" else Decision(lambda *_: write))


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
        group = GroupCommit(j._store, 30, lambda _: None)
        writes = [pending(kind, (*kinds, index)) for index, kind in enumerate(kinds)]
        group._queue.append(_Waiter(writes, time.monotonic() + 30, thread=-1))  # A thread that has yet to wake.

        group.commit([pending("write", kinds)])
        group.run_exclusively(lambda: None)

        assert writes == sorted(writes, key=position), kinds


def test_tasks_continue_in_the_order_of_the_log(j: Journal) -> None:
    for kinds in itertools.product(KINDS, repeat=3):
        writes = [pending(kind, (*kinds, index)) for index, kind in enumerate(kinds)]

        assert commit_from_tasks(j, writes) == sorted(writes, key=position), kinds


@pytest.mark.postgres
@pytest.mark.slow
def test_task_whose_decision_is_retried_continues_after_the_write_that_overtook_it(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j, journal.open(postgres_url) as other:

        def decide(reader: Reader, _: object) -> Write:
            if reader.get([STEPS + encode_key("contested")]) == [None]:
                other._handle.group.commit([pending("write", "contested")])
            return step("retried")

        retried, later = Pending(Decision(decide)), pending("write", "later")

        assert commit_from_tasks(j, [retried, later]) == [later, retried]
        assert position(later) < position(retried)

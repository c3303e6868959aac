"""Commands that follow links between streams. States from different times can form a cycle that never existed."""

from collections.abc import Callable
from contextvars import Context
from typing import Any

import msgspec
import pytest

from journal import Journal, Reducer, Tag, Transaction

Open = Callable[..., Journal]

DEPTH_MAX = 2_000


class Moved(msgspec.Struct, tag=True):
    folder: str
    parent: str


class Measured(msgspec.Struct, tag=True):
    depth: int


PARENT = Reducer(str, lambda _, event: event.parent, str, prefix="folder-")
by_folder = Tag("folder", Moved, lambda event: event.folder)
OPTIONS = {"events": Moved | Measured, "state": PARENT}

concurrent_changes: list[Callable[[], None]] = []
"""What another writer does after a command has loaded the folder "a"."""


def move(j: Journal, folder: str, parent: str) -> None:
    j.append(PARENT.stream(folder), Moved(folder, parent), op_id=f"to-{parent}")


def put_b_under_a(j: Journal) -> None:
    move(j, "a", "")
    move(j, "b", "a")


def measure(tx: Transaction, folder: str) -> None:
    depth = 0
    while parent := tx.load(PARENT.stream(folder)):
        if folder == "a" and concurrent_changes:
            Context().run(concurrent_changes.pop())
        folder = parent
        depth += 1
        if depth > DEPTH_MAX:
            pytest.fail("the command would never return")
    tx.append("depths", Measured(depth))


def read_until_it_agrees(tx: Transaction) -> None:
    parent = tx.load(PARENT.stream("a"))
    if concurrent_changes:
        Context().run(concurrent_changes.pop())
    for _ in range(DEPTH_MAX):
        if tx.read(by_folder("a"))[-1].data.parent == parent:
            return
    pytest.fail("the command would never return")


@pytest.mark.slow
def test_cycle_through_a_cached_state_does_not_hang_a_command(facade: Any, postgres_url: str) -> None:
    with facade.open(postgres_url, create=True, **OPTIONS) as j, facade.open(postgres_url, **OPTIONS) as other:
        move(j, "a", "b")
        j.load(PARENT.stream("a"))
        put_b_under_a(other)

        (event,) = j.execute(measure, "b", key="1")

    assert event.data == Measured(1)


@pytest.mark.parametrize("levels_below", [0, pytest.param(300, marks=pytest.mark.slow)])
def test_cycle_through_a_concurrent_move_does_not_hang_a_command(open_journal: Open, levels_below: int) -> None:
    j = open_journal(**OPTIONS)
    folders = [*map(str, range(levels_below)), "a"]
    moves = map(Moved, folders, [*folders[1:], "b"])
    j.append_across([(PARENT.stream(each.folder), "created", each) for each in moves])
    concurrent_changes.append(lambda: put_b_under_a(j))

    j.execute(measure, folders[0], key="1")

    assert [event.data for event in j.read("depths")] == [Measured(levels_below)]
    assert j.execute(measure, folders[0], key="1")[0].repeated


def test_loop_that_only_reads_a_tag_is_ended_too(open_journal: Open) -> None:
    j = open_journal(tags=[by_folder], **OPTIONS)
    move(j, "a", "b")
    concurrent_changes.append(lambda: put_b_under_a(j))

    assert j.execute(read_until_it_agrees, key="1") == []

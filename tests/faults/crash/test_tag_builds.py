"""Kills before and after each commit that changes whether a tag is complete."""

import contextlib
import itertools
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import journal
from journal import Journal, Tag
from journal._engine.log.tags import building
from tests.faults.crash.support.injection import CrashInjector, around
from tests.support.processes import KILLED, Processes

pytestmark = pytest.mark.slow

NAMES = ("ann", "bob", "cat")
PAGE_EVENTS = 4
"""The number of events that each commit of a build examines in a child process."""
PAGES = 3
BUILD_POINTS = range(1, 2 * (1 + PAGES) + 1)
"""The points before and after each commit of a build. One commit starts it, and one adds each page."""


@dataclass
class Registered:
    name: str


def name_of(event: Registered) -> str:
    return event.name


BY_NAME = Tag("name", Registered, name_of)


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "postgres":
        return str(request.getfixturevalue("empty_postgres_journal"))
    return str(tmp_path / "journal")


def register(j: Journal, count: int) -> None:
    names = itertools.islice(itertools.cycle(NAMES), count)
    j.append_across((f"user-{name}", uuid.uuid4().hex, Registered(name)) for name in names)


def register_with(location: str, tags: list[Tag[Registered]], count: int) -> None:
    with journal.open(location, create=True, events=Registered, tags=tags) as j:
        register(j, count)


def assert_reads_equal_filters(location: str, tag: Tag[Registered], *, readonly: bool = False) -> None:
    with journal.open(location, create=True, events=Registered, tags=[tag], readonly=readonly) as j:
        events = list(j.read())
        for name in NAMES:
            assert list(j.read(tag(name))) == [event for event in events if event.data.name == name]


def assert_verifies(location: str, tag: Tag[Registered]) -> None:
    with journal.open(location, create=True, events=Registered, tags=[tag]) as j:
        assert list(j.store.verify(deep=True)) == []


@contextlib.contextmanager
def crashing_at(j: Journal, point: int) -> Iterator[None]:
    """Crash at a point in the block. Point 1 is before its first commit, point 2 after that, and so on."""
    injector = CrashInjector(point)
    around(type(j._store), "commit", injector, lambda *_, **__: "a commit")
    with injector.armed():
        yield


def build(location: str, tag: Tag[Registered], point: int) -> None:
    building._BUILD_EVENTS = PAGE_EVENTS
    with journal.open(location, create=True, events=Registered, tags=[tag]) as j, crashing_at(j, point):
        list(j.read(tag("ann")))


def register_without_the_tag(location: str, point: int) -> None:
    with journal.open(location, create=True, events=Registered) as j, crashing_at(j, point):
        register(j, 1)


def is_killed(processes: Processes, target: Callable[..., None], *arguments: object) -> bool:
    process = processes.start(target, *arguments)
    if process.wait() == KILLED:
        return True
    process.value()  # Raise the child's exception, if there is one.
    return False


def count_examined(location: str, tag_name: str) -> int:
    """Finish a tag's build, and return the number of events that it had left."""
    examined = []

    def note_name(event: Registered) -> str:
        examined.append(event)
        return event.name

    tag = Tag(tag_name, Registered, note_name)
    with journal.open(location, create=True, events=Registered, tags=[tag]) as j:
        assert list(j.read(tag("nobody"))) == []
    return len(examined)


def test_killed_first_build_resumes_after_its_last_commit(processes: Processes, location: str) -> None:
    count = PAGES * PAGE_EVENTS - 1
    register_with(location, [], count)

    for point in BUILD_POINTS:
        tag = Tag(f"name-{point}", Registered, name_of)  # Each name needs a build of its own.
        assert is_killed(processes, build, location, tag, point)

        stored_pages = max(0, point // 2 - 1)
        assert_reads_equal_filters(location, tag, readonly=True)
        assert count_examined(location, tag.name) == max(0, count - stored_pages * PAGE_EVENTS)
        assert_reads_equal_filters(location, tag)
        assert_verifies(location, tag)


@pytest.mark.parametrize("tags_of_next_writer", [[], [BY_NAME]], ids=["writer without the tag", "writer with the tag"])
def test_killed_catch_up_misses_no_earlier_or_later_event(
    processes: Processes, location: str, tags_of_next_writer: list[Tag[Registered]]
) -> None:
    register_with(location, [BY_NAME], 1)
    assert_reads_equal_filters(location, BY_NAME)

    for point in BUILD_POINTS:
        register_with(location, [], PAGES * PAGE_EVENTS - 1)
        assert is_killed(processes, build, location, BY_NAME, point)

        register_with(location, tags_of_next_writer, len(NAMES))
        assert_reads_equal_filters(location, BY_NAME)
    assert_verifies(location, BY_NAME)


def test_killed_writer_without_the_tag_hides_no_event(processes: Processes, location: str) -> None:
    assert_reads_equal_filters(location, BY_NAME)

    point = 1
    while is_killed(processes, register_without_the_tag, location, point):
        assert_reads_equal_filters(location, BY_NAME)
        point += 1

    with journal.open(location, create=True, events=Registered) as j:
        assert len(list(j.read())) > 1, "no writer was killed after it had stored its event"
    assert_verifies(location, BY_NAME)

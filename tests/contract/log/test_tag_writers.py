"""No writer can hide an event from a tag, so a username is never given out again."""

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from typing import Any

import pytest

import journal
from journal import Journal, Refused
from journal._engine.log import append, checks
from journal.errors import InvalidOperationError, JournalBusyError
from tests.support.interpreter import Interpreter
from tests.support.races import Races
from tests.support.usernames import (
    AFTER_RENAME,
    OTHER_SERVICES,
    RELEASES,
    SERVICE,
    WRITE_METHODS,
    Registered,
    Reserved,
    by_name,
    check_taken,
    lowercasing,
    register,
    register_slowly,
    rivals,
    runs,
    write,
)

Open = Callable[..., Journal]

for_each_release = pytest.mark.parametrize("release", RELEASES)


class Other:
    """A handle in another process, because a process can open a local journal only once."""

    def __init__(self, process: Interpreter, path: Any) -> None:
        self._process = process
        self._location = str(path)

    def open(self, release: str) -> None:
        self._process.run(f"release = ALL_RELEASES[{release!r}]")
        self._process.run(f"j = stack.enter_context(journal.open({self._location!r}, create=True, **release.options))")

    def store(self, name: str, method: str = "append", stream: str | None = None) -> None:
        """Store the release's event for a name."""
        self._process.run(f"write(j, {method!r}, {stream or name!r}, release.event({name!r}))")

    def register(self, name: str) -> None:
        self._process.run(f"j.execute(register, {name!r}, {name!r}, key={name!r})")


@pytest.fixture(scope="module")
def process() -> Iterator[Interpreter]:
    with contextlib.closing(Interpreter()) as started:
        started.run("from tests.support.usernames import *")
        started.run("import contextlib; stack = contextlib.ExitStack()")
        yield started


@pytest.fixture
def other(process: Interpreter, path: Any) -> Iterator[Other]:
    yield Other(process, path)
    process.run("stack.close()")


@for_each_release
def test_name_from_before_the_first_read_of_the_tag_is_taken(open_journal: Open, release: str) -> None:
    with open_journal(**RELEASES[release].options) as old:
        old.append("user-1", RELEASES[release].event("Ann"), op_id="1")

    check_taken(open_journal(**SERVICE), "ann")


@for_each_release
def test_name_is_taken_after_another_release_has_built_its_own_tags(open_journal: Open, release: str) -> None:
    with open_journal(**RELEASES["no tag"].options) as oldest:
        for name in ("no tag", "tag with fewer classes"):
            oldest.append("users", RELEASES[name].event(name), op_id=name)
    options = RELEASES[release].options
    with open_journal(**options) as old:
        for tag in options.get("tags", []):
            list(old.read(tag("bob")))

    j = open_journal(**SERVICE)

    check_taken(j, "no tag")
    check_taken(j, "tag with fewer classes")


@pytest.mark.slow
@for_each_release
def test_name_that_a_live_release_stores_in_any_way_is_taken(open_journal: Open, other: Other, release: str) -> None:
    j = open_journal(**SERVICE)
    other.open(release)
    j.execute(register, "first", "first", key="first")

    # Each check leaves the tag complete, so the next write has to notice that again.
    for method in WRITE_METHODS:
        other.store(method.upper(), method)
        check_taken(j, method)

    assert list(j.store.verify(deep=True)) == []


@pytest.mark.slow
@for_each_release
@pytest.mark.parametrize("tag_at_commit", ["as it was left", "built again"])
def test_name_that_a_live_release_stores_during_a_command_is_taken(
    open_journal: Open, other: Other, release: str, tag_at_commit: str
) -> None:
    j = open_journal(**SERVICE)
    other.open(release)
    rivals[:] = [partial(other.store, "Ann")]
    if tag_at_commit == "built again":
        rivals.append(lambda: list(j.read(by_name("bob"))))

    with pytest.raises(Refused, match="taken"):
        j.execute(register_slowly, "2", "ann", key="2")

    assert [event.stream for event in j.read()] == ["Ann"]


@pytest.mark.slow
@for_each_release
@pytest.mark.parametrize("method", ["append", "execute"])
def test_name_is_taken_if_the_tag_is_built_during_its_write(
    *, path: Any, other: Other, races: Races, release: str, method: str
) -> None:
    with journal.open(path, create=True, **RELEASES[release].options) as old:
        other.open("same release")
        races.before_commit(old, partial(other.register, "bob"))
        write(old, method, "user-1", RELEASES[release].event("Ann"))

    with journal.open(path, **SERVICE) as j:
        check_taken(j, "ann")


@pytest.mark.slow
@pytest.mark.parametrize("service", OTHER_SERVICES)
def test_unknown_event_of_another_service_stops_no_command(open_journal: Open, other: Other, service: str) -> None:
    j = open_journal(**SERVICE)
    other.open(service)
    other.store("ann", stream="before the build")
    j.execute(register, "1", "Ann", key="1")
    other.store("bob", stream="after the build")
    rivals[:] = [partial(other.store, "bob", stream="during a command")]

    j.execute(register_slowly, "2", "Bob", key="2")

    assert rivals == []
    check_taken(j, "ann")
    check_taken(j, "bob")


def test_old_release_raises_for_a_name_that_a_class_unknown_to_it_has_taken(open_journal: Open) -> None:
    with open_journal(**SERVICE) as new:
        new.append("user-1", Reserved("Ann"), op_id="1")
    options = RELEASES["fewer classes and no others"].options
    (narrow_tag,) = options["tags"]
    old = open_journal(**options)

    assert list(old.read(narrow_tag("bob"))) == []
    with pytest.raises(InvalidOperationError, match="Reserved"):
        list(old.read(narrow_tag("ann")))


@pytest.mark.slow
@pytest.mark.parametrize(
    "release, key",
    [
        ("tagged struct", "Registered"),
        ("plain class in a union", "Joined"),
        ("sole plain class", None),
        ("name in another field", None),
        ("tagged dict", "Registered"),
    ],
)
def test_name_that_only_the_new_release_converts_is_taken(
    open_journal: Open, other: Other, release: str, key: str | None
) -> None:
    other.open(release)
    j = open_journal(**lowercasing(key))
    assert list(j.read(by_name("ann"))) == []

    for method in WRITE_METHODS:
        other.store(method.upper(), method)
        check_taken(j, method)


@pytest.mark.slow
def test_unrelated_upcast_makes_no_command_run_again(open_journal: Open, other: Other) -> None:
    other.open("before the rename")
    other.register("Ann")
    j = open_journal(**AFTER_RENAME)
    rivals[:] = [partial(other.store, method, method) for method in WRITE_METHODS]
    runs.clear()

    j.execute(register_slowly, "2", "Bob", key="2")

    assert runs == ["Bob"]
    for name in ("ann", *WRITE_METHODS):
        check_taken(j, name)


def read_before_writes(monkeypatch: pytest.MonkeyPatch, other: Other, times: int) -> None:
    """Let the service read its tag just before the next attempts to append, as on a slow network."""
    attempts = count()

    def delayed(*arguments: Any) -> Any:
        if (attempt := next(attempts)) < times:
            other.register(f"rival-{attempt}")
        return checks.tagged(*arguments)

    other.open("same release")
    monkeypatch.setattr(append, "tagged", delayed)


@pytest.mark.slow
def test_writer_without_a_tag_raises_busy_error_if_readers_keep_building_it(
    open_journal: Open, other: Other, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = open_journal(**RELEASES["no tag"].options, wait_timeout=0)
    read_before_writes(monkeypatch, other, times=50)

    for method in WRITE_METHODS:
        with pytest.raises(JournalBusyError, match=r"tag 'username'.*Pass the same tags="):
            write(script, method, "script", Registered("Ann"))

    assert list(script.read("script")) == []


@pytest.mark.slow
@pytest.mark.parametrize("wait_timeout, builds", [(0, 1), (120, 4)])
def test_writer_without_a_tag_appends_if_the_builds_end_in_time(
    open_journal: Open, other: Other, monkeypatch: pytest.MonkeyPatch, wait_timeout: int, builds: int
) -> None:
    script = open_journal(**RELEASES["no tag"].options, wait_timeout=wait_timeout)
    read_before_writes(monkeypatch, other, times=builds)

    assert script.append("script", Registered("Ann"), op_id="1").sequence == 1

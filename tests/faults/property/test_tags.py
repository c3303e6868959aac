"""A state machine in which two processes with different releases write and read tagged events.

`test_machine.py` combines a tag with every other call. This machine has only the calls that concern tags, so it reaches
their rare sequences. Each process is a *side* with a handle of its own. On PostgreSQL, both handles stay open. A local
journal can be open only once in a process, so there they take turns.
"""

import contextlib
import itertools
import os
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Literal

import pytest
from hypothesis import HealthCheck, settings, strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

import journal
from journal import Journal, Tag, Transaction
from journal._engine.log.tags import building
from journal.errors import CompactedCursorError, InvalidCompactionError
from tests.support.stubs import RecordingLogger

IS_DEEP = os.environ.get("HYPOTHESIS_PROFILE") == "deep"
EXAMPLE_COUNTS = {"lmdb": 1_500, "postgres": 300} if IS_DEEP else {"lmdb": 25, "postgres": 3}
STEP_COUNT = 40
IMPORTED_AT = 1_600_000_000_000_000_000

NAMES = ["ann", "bob", "cat"]
COVERED, UNCOVERED = ["log-1", "log-2"], "users"
"""The streams that the tag's `past_compacted` covers, and the one that it does not."""


@dataclass
class Registered:
    name: str


@dataclass
class Renamed:
    old: str
    new: str


@dataclass
class Greeted:
    """No tag covers this class."""

    name: str


Event = Registered | Renamed | Greeted


def names_in(event: Registered | Renamed) -> list[str]:
    return [event.name] if isinstance(event, Registered) else [event.old, event.new]


CLASSES: dict[str, Any] = {"narrow": Registered, "wide": Registered | Renamed}
"""The classes of the tag in each release that has it. The tag always has the same name."""
TAGS: dict[str, Tag[Any]] = {
    release: Tag("name", classes, names_in, past_compacted=("log-",)) for release, classes in CLASSES.items()
}

sides = st.integers(0, 1)
tagged_releases = st.sampled_from(list(TAGS))
releases = st.sampled_from([*TAGS, "untagged"])
names = st.sampled_from(NAMES)
streams = st.sampled_from([*COVERED, UNCOVERED])
events = st.one_of(st.builds(Registered, names), st.builds(Renamed, names, names), st.builds(Greeted, names))
numbers = st.integers(0, 2**16)


@dataclass
class Stored:
    """The model of an event in the current epoch of its stream."""

    stream: str
    position: int
    data: Any
    is_compacted: bool = False
    is_erased: bool = False


def register_once(tx: Transaction, release: str, stream: str, name: str) -> None:
    if not tx.read(TAGS[release](name), limit=1):
        tx.append(stream, Registered(name))


class TagMachine(RuleBasedStateMachine):
    """Compares each read of a tag with a filter over a list. No invariant reads it, because that would build it."""

    new_location: ClassVar[Callable[[], str]]
    """The test sets this function, which returns the location of a new journal."""

    def __init__(self) -> None:
        super().__init__()
        self.location = TagMachine.new_location()
        self.is_local = not self.location.startswith("postgresql:")
        self.stored: list[Stored] = []
        self.is_tag_declared = False
        self.op_ids = map(str, itertools.count())
        self.handles: dict[int, Journal] = {}
        self.releases: dict[int, str] = {}

    def open(self, release: str, *, readonly: bool = False) -> Journal:
        if self.is_local:
            self.close_all()
        tags = [TAGS[release]] if release in TAGS else []
        if tags and not readonly:
            self.is_tag_declared = True
        return journal.open(
            self.location, create=True, events=Event, tags=tags, readonly=readonly, logger=RecordingLogger()
        )

    def handle(self, side: int) -> Journal:
        if side not in self.handles:
            opened = self.open(self.releases[side])
            self.handles[side] = opened
        return self.handles[side]

    def close_all(self) -> None:
        for j in self.handles.values():
            j.close()
        self.handles.clear()

    def teardown(self) -> None:
        self.close_all()

    def has_tagged_side(self) -> bool:
        return any(release in TAGS for release in self.releases.values())

    def with_tag(self, side: int) -> int:
        """Return a side if its release has the tag, or else the other one."""
        return side if self.releases[side] in TAGS else 1 - side

    def matches(self, release: str, name: str) -> list[Stored]:
        """Return the events that a read must either return or report as compacted."""
        found = []
        for each in self.stored:
            is_left_out = each.is_erased or (each.is_compacted and each.stream in COVERED)
            if not is_left_out and isinstance(each.data, CLASSES[release]) and name in names_in(each.data):
                found.append(each)
        return found

    def has_uncovered_compaction(self) -> bool:
        return any(each.is_compacted and each.stream == UNCOVERED for each in self.stored)

    def allowing_compaction_error(self) -> contextlib.AbstractContextManager[None]:
        """Allow the error after an uncovered compaction. A build cannot know the values of the deleted events."""
        if self.has_uncovered_compaction():
            return contextlib.suppress(CompactedCursorError)
        return contextlib.nullcontext()

    # Writers

    @initialize(first=releases, second=releases)
    def begin(self, first: str, second: str) -> None:
        self.releases = {0: first, 1: second}
        self.handle(0)  # Create the journal.

    @rule(side=sides, release=releases)
    def deploy(self, side: int, release: str) -> None:
        if side in self.handles:
            self.handles.pop(side).close()
        self.releases[side] = release

    @rule(side=sides, stream=streams, event=events)
    def append(self, side: int, stream: str, event: Event) -> None:
        committed = self.handle(side).append(stream, event, op_id=next(self.op_ids))
        self.stored.append(Stored(stream, committed.position, event))

    @rule(
        side=sides,
        drafts=st.lists(st.tuples(streams, events), min_size=1, max_size=4),
        method=st.sampled_from(["append_across", "import_events"]),
    )
    def append_several(
        self, side: int, drafts: list[tuple[str, Event]], method: Literal["append_across", "import_events"]
    ) -> None:
        j = self.handle(side)
        triples = [(stream, next(self.op_ids), event) for stream, event in drafts]
        if method == "append_across":
            j.append_across(triples)
        else:
            j.store.import_events(
                {"stream": stream, "op_id": op_id, "data": event, "at": IMPORTED_AT} for stream, op_id, event in triples
            )
        for stream, op_id, event in triples:
            committed = j.find(stream, op_id)
            assert committed is not None
            self.stored.append(Stored(stream, committed.position, event))

    @precondition(has_tagged_side)
    @rule(side=sides, stream=streams, name=names)
    def register_if_free(self, side: int, stream: str, name: str) -> None:
        side = self.with_tag(side)
        release = self.releases[side]
        is_free = not self.matches(release, name)
        with self.allowing_compaction_error():
            appended = self.handle(side).execute(register_once, release, stream, name, key=next(self.op_ids))
            assert len(appended) == (1 if is_free else 0)
            self.stored += [Stored(stream, each.position, Registered(name)) for each in appended]

    # Maintenance

    @precondition(lambda self: self.stored)
    @rule(side=sides, number=numbers, method=st.sampled_from(["reset", "erase", "compact", "compact"]))
    def remove(self, side: int, number: int, method: str) -> None:
        """Remove events of a stream that has some. One rule does it all, so that most events stay for a while."""
        j, chosen = self.handle(side), self.stored[number % len(self.stored)]
        if method == "reset":
            j.store.reset(chosen.stream)
            self.stored = [each for each in self.stored if each.stream != chosen.stream]
        elif method == "erase":
            self.erase(j, chosen.stream)
        elif not chosen.is_compacted:
            self.compact(j, chosen, overrides=number % 2 == 1)

    def erase(self, j: Journal, stream: str) -> None:
        j.admin.erase_stream(stream, actor="operator", reason="a request")
        for each in self.stored:
            if each.stream == stream:
                each.is_erased = True

    def compact(self, j: Journal, last: Stored, *, overrides: bool) -> None:
        if last.stream == UNCOVERED and self.is_tag_declared:
            with pytest.raises(InvalidCompactionError):
                j.store.compact(last.stream, last.position)
            if not overrides:
                return
            j.store.compact(last.stream, last.position, past_tags=["name"])
        else:
            j.store.compact(last.stream, last.position)
        for each in self.stored:
            if each.stream == last.stream and each.position <= last.position:
                each.is_compacted = True

    @precondition(lambda self: self.is_local)
    @rule(side=sides)
    def reindex(self, side: int) -> None:
        self.handle(side).store.reindex()

    # Readers

    @precondition(has_tagged_side)
    @rule(side=sides)
    def read_every_name(self, side: int) -> None:
        side = self.with_tag(side)
        for name in NAMES:
            self.compare_read(self.handle(side), self.releases[side], name)

    @precondition(has_tagged_side)
    @rule(side=sides, name=names, bounds=st.tuples(numbers, numbers), limit=st.integers(1, 4), backwards=st.booleans())
    def read_a_part(self, side: int, name: str, bounds: tuple[int, int], limit: int, backwards: bool) -> None:
        side = self.with_tag(side)
        j = self.handle(side)
        after, last = sorted(bound % (j.head() + 1) for bound in bounds)
        self.compare_read(j, self.releases[side], name, after=after, before=last + 1, limit=limit, backwards=backwards)

    @rule(release=tagged_releases)
    def read_without_writing(self, release: str) -> None:
        with self.open(release, readonly=True) as j:
            for name in NAMES:
                self.compare_read(j, release, name)
            problems = [finding.problem for finding in j.store.verify(deep=True)]
        if self.has_uncovered_compaction():
            problems = [problem for problem in problems if "past_compacted=" not in problem]
        assert problems == []

    def compare_read(self, j: Journal, release: str, name: str, **options: Any) -> None:
        after, before = options.get("after", 0), options.get("before", j.head() + 1)
        expected = [each for each in self.matches(release, name) if after < each.position < before]
        if options.get("backwards"):
            expected.reverse()
        expected = expected[: options.get("limit")]
        with self.allowing_compaction_error():
            found = j.read(TAGS[release](name), **options)
            assert [Stored(each.stream, each.position, each.data) for each in found] == expected


@pytest.mark.slow
@pytest.mark.timeout(60 * 60)
@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_tagged_reads_match_the_model(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, store: str
) -> None:
    monkeypatch.setattr(building, "_BUILD_EVENTS", 3)  # Most builds then need several commits.
    paths = (str(tmp_path / f"journal-{number}") for number in itertools.count())
    new_location = request.getfixturevalue("new_postgres_url") if store == "postgres" else partial(next, paths)
    monkeypatch.setattr(TagMachine, "new_location", new_location, raising=False)
    options = settings(
        max_examples=EXAMPLE_COUNTS[store],
        stateful_step_count=STEP_COUNT,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )

    run_state_machine_as_test(TagMachine, settings=options)

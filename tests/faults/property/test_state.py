"""The loaded state equals a replay of the log, whatever the cache and the snapshots contain."""

import shutil
import tempfile
import threading
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
from hypothesis import HealthCheck, example, given, settings, strategies as st

import journal
from journal import Journal, Reducer
from journal._engine.log import snapshots
from journal._engine.log.streams import read_epoch
from journal._engine.runtime import state_cache
from journal.errors import CorruptRecordError, InvalidCompactionError, InvalidOperationError
from tests.support.rows import snapshot_of

STREAMS = ("s", "t")
REJECTED = 7
"""The operation for which `apply` raises."""


class Tally(msgspec.Struct):
    """A state that depends on the order of operations."""

    last: dict[str, int] = {}
    seen: list[int] = []


def reducer(version: int, every: int) -> Reducer:
    """Return a reducer whose result depends on its version."""

    def apply(tally: Tally, number: int) -> Tally:
        if number == REJECTED:
            raise ValueError("not this one")
        tally.last.pop(str(number % 3), None)
        tally.last[str(number % 3)] = number * version
        tally.seen.append(number)
        return tally

    return Reducer(Tally, apply, Tally, snapshot_every=every, version=version)


def fold(numbers: list[int], version: int) -> Tally:
    """Compute the expected state without a journal."""
    one = reducer(version, 1)
    tally = Tally()
    for number in numbers:
        tally = one.apply(tally, number)
    return tally


class Model:
    """Simulates processes that use one journal alternately, and tracks the expected operations."""

    def __init__(self, path: Path, patch: pytest.MonkeyPatch) -> None:
        self.patch = patch
        self.path = path
        self.numbers: dict[str, list[int]] = {stream: [] for stream in STREAMS}
        self.compacted_by: dict[str, int] = {}
        self.floors: dict[str, int] = {}
        self.count = 0
        self.caches: dict[tuple[int, int], state_cache.StateCache] = {}
        self.is_open = False
        self.start(0, 1, 100, 1_000)

    def start(self, process: int, version: int, every: int, cache_bytes: int) -> None:
        """Switch to a process, which keeps the cache from its last run."""
        self.stop()
        self.version = version
        self.j: Any = journal.open(self.path, create=True, events=int, state=reducer(version, every))
        self.is_open = True
        self.patch.setattr(state_cache, "STATES_BYTES_MAX", cache_bytes)
        self.j._handle.hooks.states = self.caches.setdefault((process, version), state_cache.StateCache())

    def stop(self) -> None:
        if self.is_open:
            self.j.close()
            self.is_open = False

    def append(self, stream: str, numbers: list[int]) -> None:
        pairs = []
        for number in numbers:
            self.count += 1
            pairs.append((str(self.count), number))
        try:
            self.j.append_all(stream, pairs)
        except InvalidOperationError:
            assert REJECTED in numbers
        except CorruptRecordError:
            self.check_may_be_lost(stream)
        else:
            assert REJECTED not in numbers
            self.numbers[stream] += numbers

    def append_concurrently(self, stream: str, numbers: list[int]) -> None:
        """Append each number in its own thread, and take their order from the log."""
        j: Journal = self.j
        first = self.count
        self.count += len(numbers)

        def work(index: int, number: int) -> None:
            try:
                j.append(stream, number, op_id=str(first + index))
            except (InvalidOperationError, CorruptRecordError) as error:
                errors.append(error)

        errors: list[Exception] = []
        threads = [threading.Thread(target=work, args=pair) for pair in enumerate(numbers, 1)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        if any(isinstance(error, CorruptRecordError) for error in errors):
            self.check_may_be_lost(stream)
        else:
            assert len(errors) == numbers.count(REJECTED)
        before = len(self.numbers[stream])
        after = j.read(stream, after=self.floors.get(stream, 0))
        self.numbers[stream] += [one.data for one in after if one.sequence > before]

    def load(self, stream: str) -> None:
        numbers = self.numbers[stream]
        try:
            loaded = self.j.load(stream)
        except CorruptRecordError:
            self.check_may_be_lost(stream)
            return
        assert loaded.state == fold(numbers, self.version)
        assert list(loaded.state.last) == list(fold(numbers, self.version).last)
        assert loaded.sequence == len(numbers)
        loaded.state.seen.append(1_000_000)

    def compact(self, stream: str, back: int) -> None:
        """Compact through `back` positions before the head."""
        through = self.j.head() - back
        if through < 1 or stream not in self.j.streams():
            return
        before = self.j.store.floor(stream)
        try:
            floor = self.j.store.compact(stream, through)
        except CorruptRecordError:
            self.check_may_be_lost(stream)
            return
        except InvalidCompactionError:
            row = snapshot_of(self.j, stream)
            assert row is not None
            assert row.highest_version > self.version or self.compacted_by[stream] == row.version != self.version
            return
        if floor > before:
            self.floors[stream] = floor
            if read_epoch(self.j._store, stream).last_dropped:
                # No other version can rebuild its state from now on.
                assert self.compacted_by.setdefault(stream, self.version) == self.version

    def reset(self, stream: str) -> None:
        if stream not in self.j.streams():
            return
        self.j.store.reset(stream)
        self.numbers[stream] = []
        self.compacted_by.pop(stream, None)
        self.floors[stream] = self.j.head()

    def check_may_be_lost(self, stream: str) -> None:
        """Check that a different version compacted the stream."""
        assert self.compacted_by.get(stream, self.version) != self.version


streams = st.sampled_from(STREAMS)
some = st.lists(st.integers(0, 9), min_size=1, max_size=5)
actions = st.one_of(
    st.tuples(st.just("append"), streams, some),
    st.tuples(st.just("append"), streams, some),
    st.tuples(st.just("append_concurrently"), streams, some),
    st.tuples(st.just("load"), streams),
    st.tuples(
        st.just("start"),
        st.integers(0, 1),
        st.integers(1, 2),
        st.sampled_from([1, 2, 3, 7, 100]),
        st.sampled_from([0, 40, 1_000]),
    ),
    st.tuples(st.just("compact"), streams, st.integers(0, 4)),
    st.tuples(st.just("reset"), streams),
)

BUSY = [("start", 1, 1, 2, 1_000), ("append", "s", [3]), ("compact", "s", 0), ("start", 0, 1, 100, 1_000)]
"""A second process appends and compacts, so the cache of the first falls below the floor."""

NEWER: Final = [
    ("start", 0, 2, 100, 1_000),
    ("append", "s", [1, 2]),
    ("start", 1, 1, 1, 1_000),
    ("load", "s"),
    ("start", 0, 2, 100, 1_000),
    ("compact", "s", 0),
    ("start", 1, 1, 1, 1_000),
]
"""An earlier version continues from its cache after a later version has compacted."""


@pytest.mark.parametrize("page", [2, 256])
@settings(max_examples=settings().max_examples // 3, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(actions, max_size=25))
@example([("append", "s", [1, 2]), *BUSY, ("load", "s"), ("append", "s", [4])])
@example([("append", "s", [1, 2]), *BUSY, ("append", "s", [4])])
@example([*NEWER, ("append", "s", [3]), ("start", 2, 2, 100, 1_000), ("load", "s")])
@example([*NEWER, ("append", "s", [3]), ("compact", "s", 0)])
@example([("start", 0, 2, 1, 0), ("append", "s", [1]), ("start", 0, 1, 1, 0), ("compact", "s", 0)])
def test_state_is_the_fold_of_the_log(page: int, todo: list[tuple[Any, ...]]) -> None:
    directory = Path(tempfile.mkdtemp(prefix="journal-"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(snapshots, "PAGE_RECORDS", page)
        model = Model(directory / "journal", patch)
        try:
            for name, *arguments in todo:
                getattr(model, name)(*arguments)
            for stream in STREAMS:
                model.load(stream)
        finally:
            model.stop()
            shutil.rmtree(directory)

"""A journal that has reached `max_size`."""

import contextlib
import threading
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from journal import Accepted, EffectUnresolvedError, Journal
from journal.errors import JournalFullError
from tests.support.journals import accept, leave_open
from tests.support.peer import Peer
from tests.support.stubs import Stub, unused
from tests.support.threads import BackgroundCall

pytestmark = pytest.mark.lmdb

MIB = 1024 * 1024


@pytest.mark.slow
def test_reads_succeed_while_map_grows(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(_map_size=MIB)
    accept(j, "k", "m-1")
    finished = threading.Event()

    def read() -> int:
        count = 0
        while not finished.is_set():
            sequences = [c.sequence for c in j.read("s", limit=3)]
            assert sequences == list(range(1, len(sequences) + 1))
            assert j.effect("k", run=unused(), reconcile=unused()) == Accepted("m-1", "run")
            count += 1
        return count

    readers = [BackgroundCall(read) for _ in range(2)]
    for index in range(6):
        j.append("s", "x" * MIB, op_id=str(index))
    finished.set()

    assert all(reader.result() for reader in readers)
    assert [len(c.data) for c in j.read()] == [MIB] * 6


@pytest.mark.slow
def test_handle_adopts_map_grown_by_other_process(
    open_journal: Callable[..., Journal], start_peer: Callable[..., Peer]
) -> None:
    j = open_journal(_map_size=MIB)
    j.append("s", "before", op_id="before")
    peer = start_peer("grow")
    assert peer.expect("grown")["head"] == 41

    assert len(list(j.read("large"))) == 40
    assert j.append("s", "after", op_id="after").position == 42
    assert accept(j, "k") == Accepted("proof", "run")


@pytest.fixture
def small(open_journal: Callable[..., Journal]) -> Journal:
    return open_journal(_map_size=MIB, max_size=4 * MIB)


def fill(j: Journal) -> int:
    count = 0
    for size in (100_000, 1_000, 10):
        while True:
            try:
                j.append("filler", "x" * size, op_id=str(count))
            except JournalFullError:
                break
            count += 1
            assert count < 100_000
    return count


@pytest.mark.slow
def test_map_grows_until_max_size(small: Journal) -> None:
    count = fill(small)

    assert [c.sequence for c in small.read("filler")] == list(range(1, count + 1))
    assert sum(len(c.data) for c in small.read()) > MIB
    assert small.head() == count


def test_full_journal_rejects_new_effects_before_they_run(small: Journal) -> None:
    fill(small)
    run = unused()

    with pytest.raises(JournalFullError):
        small.effect("k", run=run, reconcile=unused())

    assert run.count == 0
    assert small.get_effect("k") is None


def test_outcome_is_recorded_if_journal_fills_during_run(small: Journal) -> None:

    def run() -> str:
        fill(small)
        return "m-1" * 1000

    outcome = small.effect("k", run=run, reconcile=unused())

    assert outcome == Accepted("m-1" * 1000, "run")
    assert small.effect("k", run=unused(), reconcile=unused()) == outcome


@pytest.mark.slow
def test_open_effects_of_a_full_journal_can_be_settled(small: Journal) -> None:
    keys = [("k", index) for index in range(20)]
    for key in keys:
        leave_open(small, key)
    fill(small)

    outcomes: list[Any] = [small.effect(key, run=unused(), reconcile=Stub("m", None)) for key in keys]

    assert outcomes == [Accepted("m", "reconcile")] * 20
    assert small.unfinished() == []


@pytest.mark.slow
def test_full_journal_can_be_read_and_reopened(open_journal: Callable[..., Journal], small: Journal) -> None:
    accept(small, "k", "m-1")
    count = fill(small)

    assert len(list(small.read())) == count
    assert small.effect("k", run=unused(), reconcile=unused()) == Accepted("m-1", "run")
    small.close()
    again = open_journal()
    assert again.append("filler", "more", op_id="more").sequence == count + 1
    assert again.effect("u", run=lambda: 1, reconcile=unused()) == Accepted(1, "run")


@pytest.mark.slow
@pytest.mark.parametrize("size", [3_000, 1_000, 300, 100])
def test_compaction_frees_space_in_full_journal(small: Journal, size: int) -> None:
    count = 0
    while True:
        try:
            small.append_all("s", [(str(count + index), "x" * size) for index in range(20)])
        except JournalFullError:
            break
        count += 20
    fill(small)
    head = small.head()

    assert small.store.compact("s", head) == head

    if size > 100:
        for index in range(count // 40):
            small.append("s", "x" * 100, op_id=f"new-{index}")
        assert accept(small, "k") == Accepted("proof", "run")
    assert list(small.store.verify()) == []


def work_until_full(j: Journal, size: int) -> int:
    """Run effects until 20 are rejected. Assert that every run was recorded, and return their number."""
    ran: list[int] = []
    accepted = rejected = number = 0
    while rejected < 20:

        def run(number: int = number) -> str:
            ran.append(number)
            return "p" * size

        try:
            j.effect(("mail", number), run=run, reconcile=unused())
            accepted += 1
        except JournalFullError:
            rejected += 1
        number += 1
    assert len(ran) == accepted
    return accepted


@pytest.mark.slow
@pytest.mark.parametrize("size", [40, 1_500, 20_000, 60_000])
def test_no_outcome_is_lost_when_effects_fill_journal(open_journal: Callable[..., Journal], size: int) -> None:
    j = open_journal(_map_size=MIB, max_size=2 * MIB)
    j.append("s", "x" * 1_350_000, op_id="1")

    accepted = work_until_full(j, size)

    assert accepted > 0
    assert j.unfinished() == []


@pytest.mark.slow
def test_large_outcomes_are_recorded_despite_fragmentation(open_journal: Callable[..., Journal]) -> None:
    """LMDB needs contiguous pages for a large value, but compaction frees scattered ones."""
    j = open_journal(_map_size=MIB, max_size=3 * MIB)
    with contextlib.suppress(JournalFullError):
        for number in range(10_000):
            j.append("s", "x" * (3_000, 500)[number % 2], op_id=str(number))
    j.store.compact("s", j.head() * 9 // 10)

    accepted = work_until_full(j, 20_000)

    assert accepted > 5
    assert j.unfinished() == []


@pytest.mark.slow
@pytest.mark.parametrize("method", ["compact", "prune_effects"])
def test_freed_space_is_usable_immediately(open_journal: Callable[..., Journal], method: str) -> None:
    """LMDB normally reuses freed pages only two commits later."""
    j = open_journal(max_size=4 * MIB)
    effects = 0 if method == "compact" else 100
    for number in range(effects):
        j.run_effect(("mail", number), lambda: "x" * 20_000)
    with contextlib.suppress(JournalFullError):
        for number in range(1_000):
            j.append("filler", "x" * 20_000, op_id=str(number))

    if method == "compact":
        j.store.compact("filler", j.head())
    else:
        assert j.store.prune_effects(older_than=timedelta(0)) == effects

    assert j.append("s", "tiny", op_id="1").sequence == 1
    assert accept(j, "k") == Accepted("proof", "run")


@pytest.mark.slow
def test_compact_and_prune_work_after_outcomes_exhaust_reserve(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(max_size=2 * MIB)
    j.append_all("s", [(str(number), "y" * 500) for number in range(500)])
    keys = [("k", number) for number in range(200)]
    for key in keys:
        leave_open(j, key)
    fill(j)
    for size in (20_000, 3_000, 1):
        with pytest.raises(EffectUnresolvedError) as caught:
            while True:
                j.effect(keys.pop(), run=unused(), reconcile=Stub("p" * size))
        assert caught.value.reason == "outcome-unrecorded"

    assert j.store.compact("s", 400) == 400
    assert j.store.prune_effects(older_than=timedelta(0)) > 0
    assert list(j.store.verify()) == []

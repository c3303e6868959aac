"""`load` with `before`."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Journal, Reducer, StateErasedError
from journal._engine.log.snapshots import StateLoader
from journal.errors import CompactedCursorError, InvalidCursorError
from tests.support.operators import BY
from tests.support.races import Races
from tests.support.rows import snapshot_of

Open = Callable[..., Journal]

NUMBERS = Reducer[list[int]](list, lambda numbers, number: [*numbers, number], list[int], snapshot_every=3)


def append(j: Journal, *numbers: int) -> list[int]:
    """Append each number to the stream `s`, after an event of another stream. Return the positions in `s`."""
    positions = []
    for number in numbers:
        j.append("other", 0, op_id=str(number))
        positions.append(j.append("s", number, op_id=str(number)).position)
    return positions


def test_state_has_the_events_below_the_position(open_journal: Open) -> None:
    j = open_journal(state=NUMBERS)
    positions = append(j, 0, 1, 2, 3, 4)

    for before in range(j.head() + 2):
        earlier = [position for position in positions if position < before]
        loaded = j.load("s", before=before)
        assert loaded.state == list(range(len(earlier)))
        assert (loaded.cursor, loaded.sequence) == (max(earlier, default=0), len(earlier))


def test_current_reducer_is_applied_and_nothing_is_saved_or_cached(open_journal: Open) -> None:
    old = open_journal(state=NUMBERS)
    *_, last = append(old, 1, 2, 3, 4)
    old.close()
    applied: list[int] = []

    def add_negated(numbers: list[int], number: int) -> list[int]:
        applied.append(number)
        return [*numbers, -number]

    j = open_journal(state=replace(NUMBERS, apply=add_negated, version=2))
    snapshot = snapshot_of(j, "s")

    assert j.load("s", before=last).state == [-1, -2, -3]
    assert snapshot_of(j, "s") == snapshot
    applied.clear()
    j.load("s")
    assert applied == [1, 2, 3, 4]


@pytest.mark.parametrize("before", [-1, 4])
def test_position_outside_the_log_is_refused(open_journal: Open, before: int) -> None:
    j = open_journal(state=NUMBERS)
    append(j, 1)

    with pytest.raises(InvalidCursorError) as raised:
        j.load("s", before=before)
    assert (raised.value.cursor, raised.value.head) == (before, 2)


def test_position_that_a_restore_has_lost_is_refused(tmp_path: Path) -> None:
    with journal.open(tmp_path / "live", create=True, state=NUMBERS) as j:
        append(j, 1)
        j.store.backup(tmp_path / "backup")
        _, lost = append(j, 2, 3)
    journal.restore(tmp_path / "backup", tmp_path / "restored")

    with journal.open(tmp_path / "restored", state=NUMBERS) as j:
        new = j.append("s", 4, op_id="4")
        assert j.load("s", before=new.position).state == [1]
        with pytest.raises(InvalidCursorError, match="lost in a restore"):
            j.load("s", before=lost)


def test_compacted_stream_has_only_the_states_from_its_snapshot_on(open_journal: Open) -> None:
    j = open_journal(state=NUMBERS)
    first, second = append(j, 1, 2)
    j.store.compact("s", first)
    third, fourth = append(j, 3, 4)

    assert [j.load("s", before=each).state for each in (first, third, fourth)] == [[], [1, 2], [1, 2, 3]]
    with pytest.raises(CompactedCursorError, match=f"is compacted through .* Pass before={second + 1} or later"):
        j.load("s", before=second)


def test_reset_stream_has_only_the_states_after_the_reset(open_journal: Open) -> None:
    j = open_journal(state=NUMBERS)
    _, second = append(j, 1, 2)
    j.store.reset("s")
    third, fourth = append(j, 3, 4)

    assert [j.load("s", before=each).state for each in (third, fourth)] == [[], [3]]
    with pytest.raises(CompactedCursorError, match="it was reset"):
        j.load("s", before=second)


def test_erased_stream_has_no_earlier_state(path: Any) -> None:
    with journal.open(path, create=True, state=NUMBERS) as j:
        _, second = append(j, 1, 2)
        j.admin.erase_stream("s", **BY)

        with pytest.raises(StateErasedError):
            j.load("s", before=second)


def test_concurrent_compaction_is_not_reported_as_corruption(path: Any, races: Races) -> None:
    with journal.open(path, create=True, state=NUMBERS) as j:
        _, second = append(j, 1, 2)
        races.after(StateLoader, "choose_start", lambda: j.store.compact("s", second))

        with pytest.raises(CompactedCursorError):
            j.load("s", before=second)

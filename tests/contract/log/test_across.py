"""`append_across` and `find`."""

import contextlib
import operator
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import CapturingLogger

from journal import AlreadyCommitted, IdentityConflictError, Journal, Reducer, SequenceConflictError
from journal.errors import InvalidOperationError
from tests.support.threads import TIMEOUT_SECONDS

Open = Callable[..., Journal]

TOTAL = Reducer(int, operator.add, int, snapshot_every=2)
TRANSFER = [("ann", "t1", -50), ("bob", "t1", 50)]
INTERLEAVED = [("ann", "1", 1), ("bob", "1", 10), ("bob", "2", 20), ("ann", "2", 2), ("cy", "1", 100)]


def test_operations_get_consecutive_positions_and_the_sequences_of_their_streams(open_journal: Open) -> None:
    logger = CapturingLogger()
    j = open_journal(logger=logger)
    first = j.append("bob", 0, op_id="0")

    results = j.append_across(iter(INTERLEAVED), actor="teller")

    assert [each.position - first.position for each in results] == [1, 2, 3, 4, 5]
    assert [each.sequence for each in results] == [1, 2, 3, 2, 1]
    assert {each.actor for each in results} == {"teller"}
    assert list(j.read(after=first.position)) == results
    assert list(j.read("ann")) == [results[0], results[3]]
    assert [call.kwargs["sequence"] for call in logger.calls if "sequence" in call.kwargs] == [1, 1, 2, 3, 2, 1]
    assert list(j.store.verify()) == []
    assert list(j.read("bob")) == [first, *results[1:3]]


@pytest.mark.lmdb
def test_interleaved_streams_survive_reindex_and_backup(open_journal: Open, tmp_path: Path) -> None:
    j = open_journal(state=TOTAL)
    results = j.append_across(INTERLEAVED)

    j.store.reindex()
    j.store.vacuum()
    j.store.backup(tmp_path / "backup")

    copy = open_journal(tmp_path / "backup", state=TOTAL)
    assert list(copy.read("ann")) == [results[0], results[3]]
    assert copy.load("bob") == j.load("bob")
    assert list(copy.store.verify()) == []


def test_hooks_see_each_operation_with_the_state_of_its_stream(open_journal: Open) -> None:
    seen = []
    j = open_journal(state=TOTAL, validate=lambda amount, total: seen.append((amount, total)))

    j.append_across(INTERLEAVED)

    assert seen == [(1, 0), (10, 0), (20, 10), (2, 1), (100, 0)]


def test_cached_states_and_snapshots_end_at_the_last_operation_of_their_stream(open_journal: Open) -> None:
    applied = []

    def add(total: int, amount: int) -> int:
        applied.append(amount)
        return total + amount

    reducer = Reducer(int, add, int, snapshot_every=2)
    j = open_journal(state=reducer)
    *_, bob, ann, cy = j.append_across(INTERLEAVED)
    applied.clear()

    assert [j.load(name).cursor for name in ("ann", "bob", "cy")] == [ann.position, bob.position, cy.position]
    j.close()
    j = open_journal(state=reducer)
    assert (j.load("bob").state, j.load("bob").cursor) == (30, bob.position)
    assert applied == []
    assert list(j.store.verify()) == []

    j.store.compact("ann", ann.position)
    j.append_across([("ann", "3", 3), ("cy", "2", 200)])
    assert [j.load(name).state for name in ("ann", "cy")] == [6, 300]


def test_refused_credit_leaves_no_debit(open_journal: Open) -> None:
    def validate(cents: int, total: int) -> None:
        assert total + cents <= 100

    j = open_journal(state=TOTAL, validate=validate)
    opened = j.append_across([("ann", "open", 100), ("bob", "open", 100)])

    with pytest.raises(InvalidOperationError) as caught:
        j.append_across(TRANSFER)

    assert caught.value.stream == "bob"
    assert list(j.read()) == opened
    assert j.load("ann").state == 100


@pytest.mark.parametrize("stream", ["bob", "only read"])
def test_unexpected_sequence_stores_nothing(j: Journal, stream: str) -> None:
    other = j.append(stream, 1, op_id="other")

    with pytest.raises(SequenceConflictError) as caught:
        j.append_across(TRANSFER, expected={"ann": 0, stream: 0})

    assert (caught.value.stream, caught.value.sequence, caught.value.expected) == (stream, 1, 0)
    assert list(j.read()) == [other]
    assert len(j.append_across(TRANSFER, expected={"ann": 0, stream: 1})) == 2


def test_whole_repeat_succeeds_before_expected_is_checked(j: Journal) -> None:
    debit, credit = j.append_across(TRANSFER, expected={"ann": 0})
    j.store.compact("ann", debit.position)

    again = j.append_across(TRANSFER, expected={"ann": 0})

    assert [(each.position, each.repeated) for each in again] == [(debit.position, True), (credit.position, True)]
    assert isinstance(again[0], AlreadyCommitted)
    assert [j.find("ann", "t1"), j.find("bob", "t1")] == again


@pytest.mark.parametrize(
    "credit, message", [(("cy", "t1", 50), "other events"), (("bob", "t1", 60), "different value")]
)
def test_id_that_is_reused_for_another_transfer_is_refused(j: Journal, credit: Any, message: str) -> None:
    first = j.append_across(TRANSFER)

    with pytest.raises(IdentityConflictError, match=message):
        j.append_across([TRANSFER[0], credit])

    assert list(j.read()) == first


def test_halves_of_two_transfers_are_not_a_repeat(j: Journal) -> None:
    j.append_across([("ann", "t1", -5), ("bob", "t1", 5)])
    j.append_across([("cat", "t1", -5), ("dan", "t1", 5)])

    with pytest.raises(IdentityConflictError):
        j.append_across([("ann", "t1", -5), ("dan", "t1", 5)])


def test_reset_frees_the_ids_of_its_stream_only(j: Journal) -> None:
    j.append_across(TRANSFER)

    j.store.reset("ann")
    with pytest.raises(IdentityConflictError) as caught:
        j.append_across(TRANSFER)
    assert (caught.value.stream, caught.value.is_partial) == ("bob", True)

    j.store.reset("bob")
    assert j.find("bob", "t1") is None
    assert [(each.epoch, each.repeated) for each in j.append_across(TRANSFER)] == [(2, False)] * 2


def test_empty_list_writes_nothing(j: Journal) -> None:
    assert j.append_across([], expected={"ann": 7}) == []
    assert list(j.store.log()) == []


def test_invalid_arguments_store_nothing(j: Journal) -> None:
    cases: list[tuple[Any, Any, type[Exception], str]] = [
        ([*TRANSFER, TRANSFER[0]], None, ValueError, "twice"),
        ([*TRANSFER, ("t2", 1)], None, TypeError, "item 2"),
        ([*TRANSFER, (print, "t2", 1)], None, TypeError, "stream"),
        ([*TRANSFER, ("cy", "", 1)], None, ValueError, "op_id"),
        ([*TRANSFER, ("cy", "t2", object())], None, InvalidOperationError, "cy"),
        (TRANSFER, 0, TypeError, "map streams"),
        (TRANSFER, {"ann": -1}, ValueError, "ann"),
    ]
    for operations, expected, error, message in cases:
        with pytest.raises(error, match=message):
            j.append_across(operations, expected=expected)

    assert list(j.store.log()) == []


def test_find_lets_the_retry_of_a_command_succeed(open_journal: Open) -> None:
    j = open_journal(state=Reducer(lambda: 100, operator.add, int))

    def withdraw(key: str) -> str:
        account = j.load("ann")
        if not j.find("ann", key):
            if account.state < 100:
                return "insufficient funds"
            j.append("ann", -100, op_id=key, expected=account.sequence)
        return "paid"

    assert [withdraw(key) for key in ("w1", "w1", "w2")] == ["paid", "paid", "insufficient funds"]


@pytest.mark.slow
@pytest.mark.parametrize("writes_student", [True, False], ids=["both written", "others only read"])
def test_concurrent_enrolments_break_neither_limit(open_journal: Open, path: Any, writes_student: bool) -> None:
    """A course has three seats, and a student may take two courses."""
    names = Reducer(list, lambda names, name: [*names, name], list[str], snapshot_every=2)
    handles = [open_journal(state=names) for _ in range(4 if isinstance(path, str) else 1)]
    courses = ["art", "biology", "chemistry", "drama"]
    students = [f"student-{number}" for number in range(8)]
    all_have_read = threading.Barrier(8, timeout=TIMEOUT_SECONDS)

    def enrol(j: Journal, student: str, course: str, after_reading: Callable[[], object]) -> None:
        loaded = {name: j.load(name) for name in ([course, student] if writes_student else courses)}
        after_reading()
        operations = [(course, student, student)]
        if writes_student:
            operations.append((student, course, course))
            taken = len(loaded[student].state)
        else:
            taken = sum(student in each.state for each in loaded.values())
        if len(loaded[course].state) < 3 and taken < 2:
            j.append_across(operations, expected={name: each.sequence for name, each in loaded.items()})

    def serve(number: int) -> None:
        """In each round, two students apply for all courses at once."""
        j, course = handles[number % len(handles)], courses[number % 4]
        for student in students[number // 4 :: 2]:
            after_reading: Callable[[], object] = all_have_read.wait
            while True:
                with contextlib.suppress(SequenceConflictError):
                    enrol(j, student, course, after_reading)
                    break
                after_reading = tuple

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(serve, range(8)))

    j = handles[0]
    seats = {course: j.load(course).state for course in courses}
    assert [len(seats[course]) for course in courses] == [3] * 4
    for student in students:
        taken = [course for course in courses if student in seats[course]]
        assert len(taken) <= 2
        assert sorted(j.load(student).state) == (taken if writes_student else [])
    assert list(j.store.verify()) == []

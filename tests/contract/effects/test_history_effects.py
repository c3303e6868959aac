"""Tests for `history`, `unfinished` and `effects`."""

from collections.abc import Callable
from typing import Any

import pytest

from journal import Journal, NotPerformed, Uncertain
from journal._base.support.times import to_nanoseconds
from tests.support.journals import Key, accept, leave_failed, leave_open, leave_uncertain, phases
from tests.support.stubs import START, Clock, Stub, unused

KEYS: list[Key] = [
    "\x00",
    "A",
    "a",
    "a\x00",
    "aa",
    "b",
    "e\u0301",
    "\u00e9",
    "\ud7ff",
    "\uffff",
    "\U00010000",
    (-(2**40),),
    (-1,),
    (0,),
    (2,),
    (10,),
    (10, -3),
    (10, 3),
    (10, "3"),
    (2**40,),
    ("a",),
    ("a", -1),
    ("a", 0),
    ("a", 0, "x"),
    ("a", 1),
    ("a", "0"),
    ("a", "a"),
    ("a\x00",),
    ("aa",),
    ("b", 1),
]
"""Keys in sort order."""


def listed(records: Any) -> list[Key]:
    return [record.key for record in records]


@pytest.fixture
def filled(j: Journal) -> Journal:
    for index in sorted(range(len(KEYS)), key=lambda index: index * 7 % len(KEYS)):
        if index % 3:
            accept(j, KEYS[index])
        elif index % 2:
            leave_open(j, KEYS[index])
        else:
            leave_failed(j, KEYS[index])
    return j


# effects


def test_effects_are_ordered_by_key(filled: Journal) -> None:
    assert listed(filled.effects()) == KEYS


def test_listed_records_equal_individual_lookups(filled: Journal) -> None:
    for record in [*filled.effects(), *filled.unfinished()]:
        assert record == filled.get_effect(record.key)


@pytest.mark.parametrize("size", [1, 2, 5, 100])
def test_paging_returns_each_effect_once(filled: Journal, size: int) -> None:
    pages: list[Key] = []
    after: Key | None = None
    while page := listed(filled.effects(after=after, limit=size)):
        assert len(page) <= size
        pages.extend(page)
        after = page[-1]

    assert pages == KEYS


@pytest.mark.parametrize(
    "after,expected",
    [
        ("a\x00\x00", "aa"),
        ("zzz", "\u00e9"),
        ("\U0010ffff", (-(2**40),)),
        ((3,), (10,)),
        ((10, 4), (10, "3")),
        (("a", "a", 1), ("a\x00",)),
    ],
    ids=repr,
)
def test_after_accepts_unknown_key(filled: Journal, after: Key, expected: Key) -> None:
    assert listed(filled.effects(after=after, limit=1)) == [expected]


@pytest.mark.parametrize(
    "prefix,expected",
    [
        ("a", ["a", "a\x00", "aa"]),
        ("a\x00", ["a\x00"]),
        ("aa", ["aa"]),
        ("c", []),
        (("a",), [key for key in KEYS if isinstance(key, tuple) and key[0] == "a"]),
        (("a", 0), [("a", 0), ("a", 0, "x")]),
        (("a", "0"), [("a", "0")]),
        ((10,), [(10,), (10, -3), (10, 3), (10, "3")]),
        ((1,), []),
        (("A",), []),
    ],
    ids=repr,
)
def test_effects_are_filtered_by_prefix(filled: Journal, prefix: Key, expected: list[Key]) -> None:
    assert listed(filled.effects(prefix=prefix)) == expected
    assert listed(filled.unfinished(prefix=prefix)) == [key for key in expected if KEYS.index(key) % 3 == 0]


def test_filters_can_be_combined(filled: Journal) -> None:
    tuples = [key for key in KEYS if isinstance(key, tuple) and key[0] == "a"]
    accepted = [key for key in tuples if KEYS.index(key) % 3]

    assert listed(filled.effects(phase="accepted", prefix=("a",))) == accepted
    assert listed(filled.effects(phase="accepted", prefix=("a",), after=accepted[0], limit=2)) == accepted[1:3]
    assert listed(filled.effects(phase="accepted", prefix=("a",), after=accepted[-1])) == []


def test_effects_are_filtered_by_phase(j: Journal) -> None:
    accept(j, "a")
    leave_open(j, "i")
    leave_failed(j, "f")
    leave_uncertain(j, "u")

    assert listed(j.effects(phase="accepted")) == ["a"]
    assert listed(j.effects(phase="intent")) == ["i"]
    assert listed(j.effects(phase="failed")) == ["f"]
    assert listed(j.effects(phase="uncertain")) == ["u"]
    assert listed(j.effects()) == ["a", "f", "i", "u"]


def test_limit_applies_after_phase_filter(j: Journal) -> None:
    for index in range(50):
        accept(j, ("k", index))
    leave_open(j, ("k", 100))

    assert listed(j.effects(phase="intent", limit=1)) == [("k", 100)]


@pytest.mark.parametrize("options", [{"phase": "nonsense"}, {"phase": ""}, {"limit": 0}, {"limit": -1}], ids=repr)
def test_invalid_phase_or_limit_raises_value_error(j: Journal, options: dict[str, Any]) -> None:
    accept(j, "a")

    with pytest.raises(ValueError):
        list(j.effects(**options))


def test_effects_can_change_while_they_are_listed(j: Journal) -> None:
    for index in range(20):
        accept(j, ("k", index))

    for record in j.effects(prefix=("k",)):
        j.clear_effect(record.key, reason="r")

    assert list(j.effects()) == []


@pytest.mark.slow
def test_listing_spans_multiple_pages(j: Journal) -> None:
    for index in range(600):
        leave_failed(j, ("k", index))

    assert listed(j.effects()) == [("k", index) for index in range(600)]
    assert listed(j.unfinished()) == [("k", index) for index in range(600)]
    assert listed(j.effects(after=("k", 511), limit=3)) == [("k", 512), ("k", 513), ("k", 514)]


# unfinished


def test_unfinished_lists_open_and_failed_effects(j: Journal) -> None:
    leave_open(j, "open")
    leave_failed(j, "failed")
    leave_open(j, ("t", 1))
    accept(j, "accepted")
    leave_uncertain(j, "uncertain")
    leave_open(j, "cleared")
    j.clear_effect("cleared", reason="r")

    assert isinstance(j.unfinished(), list)
    assert [(r.key, r.phase) for r in j.unfinished()] == [
        ("failed", "failed"),
        ("open", "intent"),
        (("t", 1), "intent"),
    ]


def test_unfinished_includes_running_effect(j: Journal) -> None:
    seen: list[Any] = []

    j.effect("k", run=lambda: seen.extend(j.unfinished()), reconcile=unused())

    assert listed(seen) == ["k"]
    assert j.unfinished() == []


def test_unfinished_tracks_phase_changes(j: Journal) -> None:
    leave_failed(j, "k")
    assert listed(j.unfinished()) == ["k"]
    leave_open(j, "k")
    assert listed(j.unfinished()) == ["k"]
    j.effect("k", run=unused(), reconcile=Stub("m-1"))
    assert j.unfinished() == []
    j.clear_effect("k", reason="r")
    leave_open(j, "k")
    assert listed(j.unfinished()) == ["k"]


# history


def test_history_has_every_event_in_order(j: Journal, clock: Clock) -> None:
    leave_failed(j, "k", "refused")
    clock.advance()
    leave_open(j, "k")
    clock.advance()
    j.effect("k", run=unused(), reconcile=Stub(None))
    record = j.get_effect("k")
    assert record is not None
    j.admin.resolve("k", NotPerformed("no"), expected_position=record.position, actor="ann", reason="asked")
    accept(j, "k", "m-1")

    events = j.store.history("k")

    assert isinstance(events, list)
    assert [(e.position, to_nanoseconds(e.at) - START, e.phase, e.attempt) for e in events] == [
        (1, 0, "intent", 1),
        (2, 0, "failed", 1),
        (3, 1000, "intent", 2),
        (4, 1000, "released", 2),
        (5, 2000, "uncertain", 2),
        (6, 2000, "failed", 2),
        (7, 2000, "intent", 3),
        (8, 2000, "accepted", 3),
    ]
    assert {(e.key, e.guarantee) for e in events} == {("k", "at_most_once")}
    assert (events[-1].via, events[-1].proof) == ("run", "m-1")
    assert events[4].via == "reconcile"
    assert (events[5].via, events[5].reason) == ("resolve", "asked (by ann)")


def test_history_excludes_other_keys_and_steps(j: Journal) -> None:
    accept(j, "k")
    accept(j, "k1")
    accept(j, ("k",))
    j.step("k", lambda: 1)

    assert {e.key for e in j.store.history("k")} == {"k"}
    assert phases(j, ("k",)) == ["intent", "accepted"]
    assert j.store.history("unknown") == []


def test_positions_are_unique_and_contiguous(j: Journal) -> None:
    taken: list[int] = []
    for index in range(5):
        taken.append(j.append("s", index, op_id=str(index)).position)
        leave_open(j, ("e", index))
        j.effect(("e", index), run=lambda: 1, reconcile=Stub(NotPerformed("absent")))
        j.step(("e", index), lambda: 1)
        taken.append(j.head())
        taken.extend(e.position for e in j.store.history(("e", index)))

    assert sorted(taken) == list(range(1, j.head() + 1))


@pytest.mark.slow
def test_long_history_is_complete(j: Journal) -> None:
    for _ in range(300):
        leave_failed(j, "k")

    events = j.store.history("k")

    assert len(events) == 600
    assert [e.attempt for e in events[::2]] == list(range(1, 301))


def test_owner_is_the_handle_that_wrote_the_intent(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    accept(j, "a")
    accept(j, "b")
    j.close()
    again = open_journal()
    accept(again, "c")

    owners = [again.store.history(key)[0].owner for key in ("a", "b", "c")]
    assert owners[0] == owners[1] != owners[2]
    record = again.get_effect("a")
    assert record is not None
    assert record.owner == owners[0]


def test_uncertain_record_has_no_proof(j: Journal) -> None:
    leave_uncertain(j, "k")

    record = j.get_effect("k")
    assert record is not None
    assert (record.phase, record.proof) == ("uncertain", None)
    assert j.effect("k", run=unused(), reconcile=unused()) == Uncertain()

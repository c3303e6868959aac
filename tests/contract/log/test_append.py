"""Tests for `append` and `append_all`."""

from collections.abc import Callable
from dataclasses import make_dataclass
from typing import Any
from uuid import UUID

import msgspec
import pytest

from journal import Committed, IdentityConflictError, Journal, JournalError, SequenceConflictError
from journal.errors import InvalidOperationError
from tests.support.journals import accept, nested
from tests.support.peer import Peer
from tests.support.stubs import START, Clock


class Item(msgspec.Struct):
    name: str
    count: int


class Order(msgspec.Struct):
    total: int
    items: list[Item] = []


def committed(result: Any) -> Committed:
    assert isinstance(result, Committed)
    return result


def test_append_returns_committed_fields(j: Journal) -> None:
    c = committed(j.append("orders", {"n": 1}, op_id="o-1", actor="ann"))

    assert (c.stream, c.sequence, c.position, c.op_id, c.actor, c.at_ns, c.data, c.repeated) == (
        "orders",
        1,
        1,
        "o-1",
        "ann",
        START,
        {"n": 1},
        False,
    )
    assert isinstance(c.position, int)


def test_actor_defaults_to_empty(j: Journal) -> None:
    assert committed(j.append("s", 1, op_id="1")).actor == ""


def test_sequences_are_per_stream_and_positions_are_global(j: Journal) -> None:
    a1 = committed(j.append("a", 1, op_id="1"))
    b1 = committed(j.append("b", 1, op_id="1"))
    accept(j, "k")
    j.step("k", lambda: 1)
    a2 = committed(j.append("a", 2, op_id="2"))

    assert [(c.sequence, c.position) for c in (a1, b1, a2)] == [(1, 1), (1, 2), (2, 6)]
    assert [event.position for event in j.store.history("k")] == [3, 4]
    assert j.head() == 6


def test_timestamp_comes_from_clock(j: Journal, clock: Clock) -> None:
    j.append("s", 1, op_id="1")
    later = clock.advance()
    j.append("s", 2, op_id="2")

    assert [c.at_ns for c in j.read()] == [START, later]


# Identity


def test_resend_returns_original_commit(j: Journal, clock: Clock) -> None:
    first = committed(j.append("s", {"a": 1, "b": [2]}, op_id="1", actor="ann"))
    j.append("s", 2, op_id="2")
    clock.advance()

    again = committed(j.append("s", {"b": [2], "a": 1}, op_id="1", actor="ann"))

    assert again == msgspec.structs.replace(first, repeated=True)
    assert j.head() == 2


def test_op_id_is_scoped_to_stream(j: Journal) -> None:
    j.append("a", 1, op_id="1")

    assert committed(j.append("b", 2, op_id="1")).repeated is False


@pytest.mark.parametrize(
    "other",
    [{"data": {"n": 2}}, {"actor": "bob"}, {"data": {"n": True}}, {"data": {"n": "1"}}],
    ids=["payload", "actor", "bool", "text"],
)
def test_reused_op_id_with_different_payload_or_actor_conflicts(j: Journal, other: dict[str, Any]) -> None:
    first: dict[str, Any] = {"data": {"n": 1}, "actor": "ann"}
    j.append("s", first["data"], op_id="1", actor=first["actor"])
    sent = {**first, **other}

    with pytest.raises(IdentityConflictError) as caught:
        j.append("s", sent["data"], op_id="1", actor=sent["actor"])

    assert (caught.value.stream, caught.value.op_id) == ("s", "1")
    assert j.head() == 1
    assert committed(j.append("s", {"n": 1}, op_id="1", actor="ann")).repeated


def test_resend_with_reordered_list_conflicts(j: Journal) -> None:
    j.append("s", [1, 2], op_id="1")

    with pytest.raises(IdentityConflictError):
        j.append("s", [2, 1], op_id="1")


def test_resend_with_reordered_nested_dict_is_repeated(j: Journal) -> None:
    j.append("s", {"x": [{"a": {"p": 1, "q": 2}, "b": 2}]}, op_id="1")

    assert committed(j.append("s", {"x": [{"b": 2, "a": {"q": 2, "p": 1}}]}, op_id="1")).repeated


def test_resend_is_detected_after_reopening(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    j.append("s", {"a": 1}, op_id="1")
    j.close()

    assert committed(open_journal().append("s", {"a": 1}, op_id="1")).repeated


# expected


@pytest.mark.parametrize("at", [0, 1, 3])
def test_matching_expected_sequence_succeeds(j: Journal, at: int) -> None:
    for index in range(at):
        j.append("s", index, op_id=str(index))

    assert committed(j.append("s", "new", op_id="new", expected=at)).sequence == at + 1


@pytest.mark.parametrize("expected", [0, 1, 3, 100])
def test_wrong_expected_sequence_conflicts(j: Journal, expected: int) -> None:
    j.append("s", 1, op_id="1")
    j.append("s", 2, op_id="2")

    with pytest.raises(SequenceConflictError) as caught:
        j.append("s", 3, op_id="3", expected=expected)

    assert (caught.value.stream, caught.value.sequence, caught.value.expected) == ("s", 2, expected)
    assert j.head() == 2
    assert committed(j.append("s", "another", op_id="3")).sequence == 3


def test_expected_sequence_ignores_other_streams(j: Journal) -> None:
    j.append("a", 1, op_id="1")

    assert committed(j.append("b", 1, op_id="1", expected=0)).sequence == 1


def test_op_id_is_checked_before_expected_sequence(j: Journal) -> None:
    j.append("s", 1, op_id="1", expected=0)
    j.append("s", 2, op_id="2", expected=1)

    assert committed(j.append("s", 1, op_id="1", expected=0)).repeated
    with pytest.raises(IdentityConflictError):
        j.append("s", "other", op_id="1", expected=0)


# append_all


def test_append_all_commits_in_order(j: Journal) -> None:
    j.append("s", 0, op_id="0")

    results = [committed(c) for c in j.append_all("s", [("1", "a"), ("2", "b"), ("3", "c")], actor="ann", expected=1)]

    assert [(c.op_id, c.sequence, c.position, c.data, c.actor, c.repeated) for c in results] == [
        ("1", 2, 2, "a", "ann", False),
        ("2", 3, 3, "b", "ann", False),
        ("3", 4, 4, "c", "ann", False),
    ]
    assert [c.data for c in j.read("s")] == [0, "a", "b", "c"]


def test_empty_append_all_writes_nothing(j: Journal) -> None:
    assert j.append_all("s", []) == []
    assert (j.head(), j.streams()) == (0, [])


def test_append_all_appends_only_new_op_ids(j: Journal) -> None:
    j.append("s", "b", op_id="2")

    results = [committed(c) for c in j.append_all("s", [("1", "a"), ("2", "b"), ("3", "c")])]

    assert [(c.op_id, c.sequence, c.repeated) for c in results] == [("1", 2, False), ("2", 1, True), ("3", 3, False)]
    assert j.head() == 3


def test_resent_batch_is_repeated_despite_stale_expected(j: Journal) -> None:
    first = j.append_all("s", [("1", "a"), ("2", "b")], expected=0)

    again = j.append_all("s", [("1", "a"), ("2", "b")], expected=0)

    assert [c.position for c in again] == [c.position for c in first]
    assert all(committed(c).repeated for c in again)
    assert j.head() == 2


def test_duplicate_op_id_in_batch_is_repeated(j: Journal) -> None:
    results = [committed(c) for c in j.append_all("s", [("1", "a"), ("1", "a"), ("2", "b")])]

    assert [(c.position, c.repeated) for c in results] == [(1, False), (1, True), (2, False)]
    assert j.head() == 2


def test_duplicate_op_id_in_batch_with_different_payload_conflicts(j: Journal) -> None:
    with pytest.raises(IdentityConflictError):
        j.append_all("s", [("1", "a"), ("1", "b")])

    assert (j.head(), j.streams()) == (0, [])


INVALID_BATCHES: dict[str, tuple[list[tuple[str, Any]], int | None, type[JournalError]]] = {
    "identity": ([("new", 1), ("known", "other")], None, IdentityConflictError),
    "sequence": ([("new", 1), ("newer", 2)], 7, SequenceConflictError),
    "value": ([("new", 1), ("newer", {1, 2})], None, InvalidOperationError),
}


@pytest.mark.parametrize("reason", INVALID_BATCHES)
def test_append_all_is_atomic(j: Journal, reason: str) -> None:
    operations, expected, error = INVALID_BATCHES[reason]
    j.append("s", "first", op_id="known")

    with pytest.raises(error):
        j.append_all("s", operations, expected=expected)

    assert j.head() == 1
    c = committed(j.append("s", "different", op_id="new"))
    assert (c.sequence, c.position, c.repeated) == (2, 2, False)


# Names

MAX_NAME_BYTES = {"stream": 255, "op_id": 4096, "actor": 4096}


def append_named(j: Journal, **names: Any) -> Any:
    given = {"stream": "s", "op_id": "1", "actor": "ann", **names}
    return j.append(given["stream"], 1, op_id=given["op_id"], actor=given["actor"])


@pytest.mark.parametrize("character", ["x", "é", "😀", "\x00"])
@pytest.mark.parametrize("name", MAX_NAME_BYTES)
def test_name_at_byte_limit_is_accepted(j: Journal, name: str, character: str) -> None:
    longest = character * (MAX_NAME_BYTES[name] // len(character.encode()))

    append_named(j, **{name: longest})

    assert [getattr(c, name) for c in j.read()] == [longest]


@pytest.mark.parametrize("character", ["x", "é", "😀"])
@pytest.mark.parametrize("name", MAX_NAME_BYTES)
@pytest.mark.invalid_input
def test_name_over_byte_limit_is_rejected(j: Journal, name: str, character: str) -> None:
    with pytest.raises(ValueError):
        append_named(j, **{name: character * (MAX_NAME_BYTES[name] // len(character.encode()) + 1)})

    assert j.head() == 0


@pytest.mark.parametrize("name", ["stream", "op_id"])
@pytest.mark.invalid_input
def test_empty_name_is_rejected(j: Journal, name: str) -> None:
    with pytest.raises(ValueError):
        append_named(j, **{name: ""})

    assert j.head() == 0


@pytest.mark.parametrize("name", MAX_NAME_BYTES)
@pytest.mark.invalid_input
def test_name_with_lone_surrogate_is_rejected(j: Journal, name: str) -> None:
    with pytest.raises(ValueError):
        append_named(j, **{name: "a\ud800"})

    assert j.head() == 0


@pytest.mark.parametrize("value", [None, 1, b"s", ("s",)], ids=repr)
@pytest.mark.parametrize("name", MAX_NAME_BYTES)
@pytest.mark.invalid_input
def test_non_string_name_is_rejected(j: Journal, name: str, value: Any) -> None:
    with pytest.raises((TypeError, ValueError)):
        append_named(j, **{name: value})

    assert j.head() == 0


def test_names_are_compared_code_point_by_code_point(j: Journal) -> None:
    names = ["a", "a\x00", "a\x00b", "A", "é", "e\u0301", "x" * 255, "x" * 254]

    for name in names:
        j.append(name, name, op_id="1")

    assert j.streams() == sorted(names)
    for name in names:
        assert [c.data for c in j.read(name)] == [name]


def test_long_op_ids_with_common_prefix_are_distinct(j: Journal) -> None:
    op_ids = ["x" * 600 + end for end in ("a", "b", "")]

    for op_id in op_ids:
        assert not committed(j.append("s", op_id, op_id=op_id)).repeated

    assert [c.op_id for c in j.read("s")] == op_ids
    assert committed(j.append("s", op_ids[1], op_id=op_ids[1])).sequence == 2


# Values


@pytest.mark.parametrize(
    "operation",
    [None, True, False, 0, -1, 2**63 - 1, 1.5, "", "é😀\x00", [], {}, {"": None}, [[{"a": [1, "2", 3.0]}]]],
    ids=repr,
)
def test_json_operation_round_trips(j: Journal, operation: Any) -> None:
    c = committed(j.append("s", operation, op_id="1"))

    (read,) = j.read()
    assert c.data == read.data == operation
    assert type(c.data) is type(read.data) is type(operation)


@pytest.mark.parametrize(
    "operation",
    [
        float("nan"),
        (1, 2),
        {1, 2},
        {1: 2},
        Order(1),
        object(),
        {"field": (1,)},
        [{"field": float("nan")}],
        "\ud800",
        nested(129),
    ],
    ids=["nan", "tuple", "set", "int key", "struct", "object", "tuple inside", "nan inside", "surrogate", "too deep"],
)
@pytest.mark.invalid_input
def test_operation_that_cannot_round_trip_is_rejected(j: Journal, operation: Any) -> None:
    with pytest.raises(InvalidOperationError):
        j.append("s", operation, op_id="1")

    assert (j.head(), j.streams()) == (0, [])
    assert committed(j.append("s", 1, op_id="1")).sequence == 1


def test_invalid_operation_error_names_field(j: Journal) -> None:
    with pytest.raises(InvalidOperationError, match="amounts"):
        j.append("s", {"fine": 1, "amounts": (1, 2)}, op_id="1")


def test_mutating_input_does_not_change_committed_operation(j: Journal) -> None:
    given = {"list": [1]}
    c = committed(j.append("s", given, op_id="1"))
    given["list"].append(2)

    assert c.data == {"list": [1]}
    assert [r.data for r in j.read()] == [{"list": [1]}]


def test_typed_operation_round_trips(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(events=Order)

    c = committed(j.append("s", Order(3, [Item("pen", 2)]), op_id="1"))

    (read,) = j.read()
    assert c.data == read.data == Order(3, [Item("pen", 2)])
    assert committed(j.append("s", Order(3, [Item("pen", 2)]), op_id="1")).data == read.data


def test_struct_with_wrong_field_type_is_rejected(open_journal: Callable[..., Journal]) -> None:
    """msgspec does not validate a struct on construction, so `append` must."""
    j = open_journal(events=Order)

    with pytest.raises(InvalidOperationError, match=r"count"):
        j.append("s", Order(1, [Item("pen", "two")]), op_id="1")

    assert j.head() == 0


def test_tagged_union_round_trips(open_journal: Callable[..., Journal]) -> None:

    class Opened(msgspec.Struct, tag=True, frozen=True):
        by: str

    class Closed(msgspec.Struct, tag=True, frozen=True):
        reason: str

    j = open_journal(events=Opened | Closed)
    j.append("s", Opened("ann"), op_id="1")
    j.append("s", Closed("done"), op_id="2")

    assert [c.data for c in j.read()] == [Opened("ann"), Closed("done")]


@pytest.mark.slow
def test_operation_under_16_mib_is_stored(j: Journal) -> None:
    large = "x" * (16 * 1024 * 1024 - 1024)

    j.append("s", large, op_id="1")

    assert [c.data == large for c in j.read()] == [True]


def test_operation_over_16_mib_is_rejected(j: Journal) -> None:
    with pytest.raises(InvalidOperationError):
        j.append("s", "x" * (16 * 1024 * 1024 + 1), op_id="1")

    assert j.head() == 0


# Durability and other processes


@pytest.mark.slow
def test_acknowledged_appends_survive_sigkill(j: Journal, start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("append", stream="s", op_ids=["1", "2", "3"], after="die")
    peer.expect("opened")
    acknowledged = [peer.expect("appended")["position"] for _ in range(3)]
    peer.wait_until_dead()

    assert [c.position for c in j.read("s")] == acknowledged == [1, 2, 3]


@pytest.mark.slow
def test_resend_is_detected_across_processes(j: Journal, start_peer: Callable[..., Peer]) -> None:
    peer = start_peer("append", stream="s", op_ids=["1"])
    peer.expect("opened")
    peer.expect("appended")

    c = committed(j.append("s", {"op": "1"}, op_id="1"))

    assert (c.position, c.repeated) == (1, True)
    with pytest.raises(IdentityConflictError):
        j.append("s", "other", op_id="1")
    with pytest.raises(SequenceConflictError):
        j.append("s", "new", op_id="2", expected=0)
    peer.finish()


def test_uuid_op_id_means_its_string(j: Journal) -> None:
    op_id = UUID(int=7)

    assert j.append("s", 1, op_id=op_id).op_id == str(op_id)
    assert j.append("s", 1, op_id=str(op_id)).repeated


@pytest.mark.parametrize("item", ["SECRET", ("2", "SECRET", 3)])
def test_append_all_rejects_item_that_is_not_a_pair_without_quoting_it(j: Journal, item: Any) -> None:
    with pytest.raises(TypeError, match="item 1") as caught:
        j.append_all("s", [("1", 1), item])

    assert "SECRET" not in str(caught.value)
    assert j.head() == 0


def test_expected_sequence_of_a_missing_stream_conflicts(j: Journal) -> None:
    with pytest.raises(SequenceConflictError):
        j.append("missing", 1, op_id="1", expected=1)


@pytest.mark.parametrize("field", ["cents", "order"])
def test_error_names_an_undeclared_class(open_journal: Callable[..., Journal], field: str) -> None:
    credited, debited = (make_dataclass(name, [("cents", int)]) for name in ("Credited", "Debited"))
    refunded = make_dataclass("Refunded", [(field, int)])
    j = open_journal(events=credited | debited)

    with pytest.raises(InvalidOperationError, match=r"Refunded is not one of this journal's event types\. Add it to"):
        j.append("ann", refunded(5), op_id="1")
    with pytest.raises(InvalidOperationError, match="cents"):
        j.append("ann", credited("five"), op_id="1")


def test_error_for_a_class_that_was_defined_again_says_to_reopen(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(events=make_dataclass("Credited", [("cents", int)]))
    credited = make_dataclass("Credited", [("cents", int)])

    with pytest.raises(InvalidOperationError, match="as in a notebook, close the journal and open it again"):
        j.append("ann", credited(5), op_id="1")

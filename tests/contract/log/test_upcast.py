"""Converting old operations with `upcast`."""

from collections.abc import Callable
from dataclasses import make_dataclass
from typing import Any

import msgspec
import pytest

from journal import AlreadyCommitted, Committed, IdentityConflictError, Intent, Journal, Reducer
from journal.errors import InvalidOperationError

Open = Callable[..., Journal]


class Opened(msgspec.Struct, tag="opened"):
    name: str


class Renamed(msgspec.Struct, tag="renamed"):
    to: str
    by: str = "nobody"


class Placed(msgspec.Struct, tag="placed", tag_field="kind"):
    total: int


class Row(msgspec.Struct, tag=2, array_like=True):
    a: int
    b: int


def write(open_journal: Open, *operations: Any, **options: Any) -> None:
    j = open_journal(**options)
    for number, operation in enumerate(operations, 1):
        j.append("s", operation, op_id=str(number))
    j.close()


def operations_of(j: Journal) -> list[Any]:
    return [c.data for c in j.read()]


def test_old_tag_is_converted_to_current_type(open_journal: Open) -> None:
    write(open_journal, {"type": "created", "title": "a"}, {"type": "opened", "name": "b"})
    j = open_journal(events=Opened | Renamed, upcast={"created": lambda old: {"type": "opened", "name": old["title"]}})

    assert operations_of(j) == [Opened("a"), Opened("b")]


@pytest.mark.parametrize(
    "kind, old, upcast, new",
    [
        (
            Placed,
            {"kind": "ordered", "sum": 3},
            {"ordered": lambda o: {"kind": "placed", "total": o["sum"]}},
            Placed(3),
        ),
        (Row, [1, 5], {1: lambda o: [2, *o[1:], 0]}, Row(5, 0)),
        (Any, {"type": "old"}, {"old": lambda o: {**o, "type": "new"}}, {"type": "new"}),
        (dict[str, int], {"type": 1, "n": 2}, {1: lambda o: {"n": o["n"]}}, {"n": 2}),
        (Opened, {"type": 7}, {7: lambda _: Opened("struct")}, Opened("struct")),
        (Row, [1, 5], {1: lambda _: [2, 5, 6]}, Row(5, 6)),
    ],
)
def test_tag_location_follows_declared_type(open_journal: Open, kind: Any, old: Any, upcast: Any, new: Any) -> None:
    write(open_journal, old)

    assert operations_of(open_journal(events=kind, upcast=upcast)) == [new]


def test_upcasts_are_chained(open_journal: Open) -> None:
    write(open_journal, {"type": "v1", "n": "a"}, {"type": "v2", "name": "b"})

    def second(old: Any) -> Any:
        old["type"] = "v2"
        old["name"] = old.pop("n")
        return old

    j = open_journal(events=Opened, upcast={"v1": second, "v2": lambda old: {"type": "opened", "name": old["name"]}})

    assert operations_of(j) == [Opened("a"), Opened("b")]
    assert operations_of(j) == [Opened("a"), Opened("b")]


@pytest.mark.parametrize(
    "upcast, reason",
    [
        ({"old": lambda old: old["gone"]}, "KeyError"),
        ({"old": lambda _: {"type": "opened"}}, "name"),
        ({"old": lambda _: {"type": "unheard"}}, "unheard"),
        ({"old": lambda _: object()}, "'old'"),
        ({"old": lambda _: None}, "'old'"),
        ({"old": lambda _: {"type": ["x"]}}, "'old'"),
        ({"old": lambda old: old}, "'old'"),
        ({"old": lambda _: {"type": "older"}, "older": lambda _: {"type": "old"}}, "'old'"),
        (None, "'old'"),
        ({"other": lambda old: old}, "'old'"),
    ],
)
def test_upcast_failure_has_position_and_tag(open_journal: Open, upcast: Any, reason: str) -> None:
    write(open_journal, {"type": "opened", "name": "a"}, {"type": "old"})
    j = open_journal(events=Opened | Renamed, upcast=upcast, state=Reducer(list, lambda state, _: state, list[int]))
    reader = iter(j.read())
    assert next(reader).data == Opened("a")
    calls: list[Callable[[], Any]] = [
        lambda: next(reader),
        lambda: j.load("s"),
        lambda: j.recover(0, intents=lambda _: []),
        lambda: j.append("s", Opened("b"), op_id="3"),
    ]
    for call in calls:
        with pytest.raises(InvalidOperationError, match=reason) as caught:
            call()
        assert (caught.value.position, caught.value.op_id, caught.value.stream) == (2, "2", "s")
        assert "'old'" in str(caught.value)
    assert j.head() == 2


def test_upcast_exception_is_chained_as_cause(open_journal: Open) -> None:
    error = LookupError("not there")

    def fail(_: Any) -> Any:
        raise error

    write(open_journal, {"type": "old"})
    with pytest.raises(InvalidOperationError) as caught:
        operations_of(open_journal(events=Opened, upcast={"old": fail}))

    assert caught.value.__cause__ is error


def test_upcast_applies_to_recovery_reducer_and_hooks(open_journal: Open) -> None:
    write(open_journal, {"type": "old", "n": "a"})
    seen: list[Any] = []

    def apply(names: list[str], operation: Opened) -> list[str]:
        return [*names, operation.name]

    j = open_journal(
        events=Opened,
        upcast={"old": lambda old: {"type": "opened", "name": old["n"]}},
        state=Reducer(list, apply, list[str]),
        validate=lambda operation, state: seen.append((operation, state)),
    )
    j.append("s", Opened("b"), op_id="2")

    def intents(committed: Committed) -> list[Intent]:
        seen.append(committed.data)
        return []

    j.recover(0, intents=intents)

    assert j.load("s").state == ["a", "b"]
    assert seen == [(Opened("b"), ["a"]), Opened("a"), Opened("b")]


def test_append_returns_upcast_operation(open_journal: Open) -> None:
    j = open_journal(upcast={"old": lambda old: {**old, "type": "new"}})

    first = j.append("s", {"type": "old"}, op_id="1")
    again = j.append("s", {"type": "old"}, op_id="1")

    assert isinstance(first, Committed)
    assert first.data == next(iter(j.read())).data == {"type": "new"}
    assert again == msgspec.structs.replace(first, repeated=True)


def test_append_with_cyclic_upcast_is_rejected(open_journal: Open) -> None:
    j = open_journal(upcast={"old": lambda old: old})
    with pytest.raises(InvalidOperationError, match="'old'"):
        j.append("s", {"type": "old"}, op_id="1")

    assert j.head() == 0


# Identity


class Wider(msgspec.Struct, tag="opened"):
    name: str
    rank: int = 0


def test_resend_with_added_default_field_is_repeated_after_compaction(open_journal: Open) -> None:
    write(open_journal, Opened("a"), events=Opened)
    j = open_journal(events=Wider)
    j.store.compact("s", 1)

    assert j.append("s", Wider("a"), op_id="1") == AlreadyCommitted("s", 1, 1, "1", "")
    for other in (Wider("a", 1), Wider("b")):
        with pytest.raises(IdentityConflictError):
            j.append("s", other, op_id="1")


def test_resend_with_added_default_field_is_repeated(open_journal: Open) -> None:
    write(open_journal, Opened("a"), events=Opened)
    j = open_journal(events=Wider)

    again = j.append("s", Wider("a"), op_id="1")

    assert isinstance(again, Committed)
    assert (again.repeated, again.data, again.position) == (True, Wider("a"), 1)
    for other in (Wider("a", 1), Wider("b")):
        with pytest.raises(IdentityConflictError):
            j.append("s", other, op_id="1")
    with pytest.raises(IdentityConflictError):
        j.append("s", Wider("a"), op_id="1", actor="ann")
    assert j.head() == 1


def test_resend_of_upcast_operation_is_repeated(open_journal: Open) -> None:
    write(open_journal, {"type": "old", "n": "a"})
    j = open_journal(events=Opened, upcast={"old": lambda old: {"type": "opened", "name": old["n"]}})

    again = j.append("s", Opened("a"), op_id="1")

    assert isinstance(again, Committed)
    assert again.repeated
    with pytest.raises(IdentityConflictError):
        j.append("s", Opened("b"), op_id="1")


def test_resend_conflicts_if_stored_operation_is_undecodable(open_journal: Open) -> None:
    write(open_journal, {"type": "old"})
    j = open_journal(events=Opened)
    with pytest.raises(IdentityConflictError):
        j.append("s", Opened("a"), op_id="1")


def test_class_name_in_untagged_union_is_a_tag(open_journal: Open) -> None:
    old, new, other = (make_dataclass(name, [("n", int)]) for name in ("Old", "New", "Other"))
    write(open_journal, old(1), other(2), events=old | other)

    j = open_journal(events=new | other, upcast={"Old": lambda value: new(value["n"])})

    assert [committed.data for committed in j.read()] == [new(1), other(2)]

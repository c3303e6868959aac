"""Reducers, snapshots, `validate` and `authorize`."""

import asyncio
import enum
import functools
import threading
from collections.abc import Callable
from dataclasses import dataclass, make_dataclass
from types import GenericAlias
from typing import Any
from unittest.mock import ANY, sentinel

import msgspec
import pytest

import journal
from journal import Committed, IdentityConflictError, Intent, Journal, Reducer, SequenceConflictError
from journal._base.storage import PAGE_RECORDS
from journal.errors import CorruptRecordError, InvalidCompactionError, InvalidOperationError, OperationRefusedError
from journal.values import Loaded
from tests.support.accounts import Account, apply_entry, put, summing
from tests.support.journals import nested, sum_reducer
from tests.support.stubs import Stub

Open = Callable[..., Journal]


# Load


def test_load_returns_state_cursor_and_sequence(open_journal: Open) -> None:
    j = open_journal(state=summing())
    put(j, 1, 2)
    put(j, 7, stream="t")
    put(j, 3)
    put(j, 8, stream="t")

    loaded = j.load("s")

    assert loaded == Loaded(Account(6, [1, 2, 3]), journal.values.Cursor(4), 3)
    assert isinstance(loaded.cursor, journal.values.Cursor)


class Phase(enum.StrEnum):
    PLACED = "placed"
    CANCELLED = "cancelled"


LATEST = Reducer(initial=lambda: "new", apply=lambda _state, event: event, type=str)


def test_condition_that_forgets_state_stops_instead_of_charging(open_journal: Open) -> None:
    j = open_journal(state=LATEST)
    j.append_all("order-1", [("1", "placed"), ("2", "cancelled")])
    charge = Stub("paid")

    def intents(event: Committed) -> list[Intent]:
        def is_cancelled() -> bool:
            return j.load(event.stream) == "cancelled"

        return [Intent("charge", charge, idempotent=False, give_up_if=is_cancelled)]

    with pytest.raises(TypeError, match="Compare its state instead"):
        j.recover("orders", intents=intents)

    assert charge.count == 0


@pytest.mark.parametrize(
    "compare",
    [
        lambda loaded: loaded == "cancelled",
        lambda loaded: loaded != "cancelled",
        lambda loaded: "cancelled" == loaded,  # noqa: SIM300 - the order is the point
        lambda loaded: loaded in ("expired", "cancelled"),
        lambda loaded: loaded in {"expired", "cancelled"},
        lambda loaded: loaded == Phase.CANCELLED,
        lambda loaded: loaded == Phase.PLACED,
    ],
)
@pytest.mark.parametrize("state_type", [str, Phase])
def test_result_of_load_cannot_be_compared_with_a_state(
    open_journal: Open, state_type: type[Any], compare: Callable[[object], bool]
) -> None:
    latest = Reducer(initial=lambda: state_type("placed"), apply=lambda _, event: state_type(event), type=state_type)
    j = open_journal(state=latest)
    j.append("order-1", "cancelled", op_id="1")

    with pytest.raises(TypeError, match=r"j\.load\(stream\)\.state"):
        compare(j.load("order-1"))


def test_result_of_load_has_no_truth_value(open_journal: Open) -> None:
    is_paid = Reducer(initial=lambda: False, apply=lambda _state, _event: True, type=bool)

    with pytest.raises(TypeError, match=r"j\.load\(stream\)\.state"):
        bool(open_journal(state=is_paid).load("payment-7"))


@pytest.mark.parametrize("state", ["placed", None])
def test_result_of_load_works_with_mocks_sentinels_and_caches(open_journal: Open, state: str | None) -> None:
    j = open_journal(state=Reducer(initial=lambda: state, apply=lambda state, _event: state, type=str | None))
    before = j.load("order-1")
    j.append("order-1", "noted", op_id="1")
    after = j.load("order-1")
    sequence_of = functools.cache(lambda loaded: loaded.sequence)

    assert after == ANY
    assert after not in (None, object(), sentinel.missing, before)
    assert after != before
    assert [sequence_of(each) for each in (before, after, j.load("order-1"))] == [0, 1, 1]
    assert sequence_of.cache_info().hits == 1


def test_unknown_stream_has_the_initial_state(open_journal: Open) -> None:
    assert open_journal(state=summing()).load("none") == Loaded(Account(), journal.values.Cursor(0), 0)


def test_load_without_reducer_raises_type_error(j: Journal) -> None:
    with pytest.raises(TypeError, match="state"):
        j.load("s")


@pytest.mark.parametrize("stream", ["", "x" * 256, "\ud800", 1])
def test_load_rejects_invalid_stream_name(open_journal: Open, stream: Any) -> None:
    with pytest.raises((TypeError, ValueError)):
        open_journal(state=summing()).load(stream)


def test_load_returns_copy_of_state(open_journal: Open) -> None:
    j = open_journal(state=summing())
    put(j, 1)
    j.load("s").state.entries.append(99)
    put(j, 2)

    assert j.load("s").state == Account(3, [1, 2])
    assert j.load("s").state.entries is not j.load("s").state.entries


def test_apply_receives_copy_of_operation(open_journal: Open) -> None:

    def take(state: list[Any], operation: dict[str, Any]) -> list[Any]:
        operation["n"] += 100
        return [*state, operation]

    j = open_journal(state=Reducer(list, take, Any))
    given = {"n": 1}

    answer = j.append("s", given, op_id="1")

    assert isinstance(answer, Committed)
    assert (given, answer.data) == ({"n": 1}, {"n": 1})
    assert [c.data for c in j.read()] == [{"n": 1}]
    assert j.load("s").state == [{"n": 101}]


def test_state_is_converted_to_declared_type_after_each_apply(open_journal: Open) -> None:
    seen: list[type] = []

    def apply(state: Any, _: Any) -> Any:
        seen.append(type(state["members"]))
        return {"members": [*state["members"]]}

    j = open_journal(state=Reducer(lambda: {"members": ["x"]}, apply, dict[str, set[str]]))
    j.append("s", 1, op_id="1")
    j.append("s", 2, op_id="2")

    assert j.load("s").state == {"members": {"x"}}
    assert set(seen) == {set}


def test_state_preserves_dict_order(open_journal: Open) -> None:
    reducer = Reducer(dict, lambda state, name: {**state, name: 1}, dict[str, int], snapshot_every=1)
    j = open_journal(state=reducer)
    for name in "cab":
        j.append("s", name, op_id=name)
    j.close()

    assert list(open_journal(state=reducer).load("s").state) == ["c", "a", "b"]


def test_long_stream_is_read_in_pages(open_journal: Open) -> None:
    j = open_journal()
    count = 2 * PAGE_RECORDS + 3
    j.append_all("s", [(str(n), {"n": n % 7}) for n in range(count)])
    j.close()
    j = open_journal(state=summing())

    loaded = j.load("s")

    assert (loaded.state.balance, loaded.sequence) == (sum(n % 7 for n in range(count)), count)


def test_append_replays_long_stream_before_validating(open_journal: Open) -> None:
    j = open_journal()
    j.append_all("s", [(str(n), {"n": 1}) for n in range(2 * PAGE_RECORDS)])
    j.close()
    states: list[int] = []
    j = open_journal(state=summing(), validate=lambda _, state: states.append(state.balance))

    j.append("s", {"n": 1}, op_id="new")

    assert states == [2 * PAGE_RECORDS]
    assert j.load("s").state.balance == 2 * PAGE_RECORDS + 1


def test_readonly_handle_can_load_state(open_journal: Open) -> None:
    j = open_journal(state=summing())
    put(j, 1)
    j.close()
    j = open_journal(state=summing(), readonly=True)

    assert j.load("s").state.balance == 1


# Snapshots


def test_load_replays_only_operations_after_snapshot(open_journal: Open) -> None:
    applied: list[int] = []

    def apply(account: Account, entry: Any) -> Account:
        applied.append(entry["n"])
        return apply_entry(account, entry)

    j = open_journal(state=summing(snapshot_every=3, apply=apply))
    put(j, 1, 2, 3, 4)
    j.close()
    applied.clear()
    j = open_journal(state=summing(snapshot_every=3, apply=apply))

    assert j.load("s").state == Account(10, [1, 2, 3, 4])
    assert applied == [4]


def test_state_is_cached(open_journal: Open) -> None:
    applied: list[int] = []

    def apply(account: Account, entry: Any) -> Account:
        applied.append(entry["n"])
        return apply_entry(account, entry)

    j = open_journal(state=summing(apply=apply))
    put(j, 1, 2, 3)
    j.load("s")
    put(j, 4)

    assert applied == [1, 2, 3, 4]


def test_added_field_rebuilds_state(open_journal: Open) -> None:

    @dataclass
    class Count:
        entries: int = 0

    @dataclass
    class CountAndSum(Count):
        total: int = 0

    j = open_journal(state=Reducer(Count, lambda state, _: Count(state.entries + 1), Count, snapshot_every=1))
    put(j, 1, 2, 3)
    j.close()

    def apply(state: CountAndSum, entry: Any) -> CountAndSum:
        return CountAndSum(state.entries + 1, state.total + entry["n"])

    j = open_journal(state=Reducer(CountAndSum, apply, CountAndSum))

    assert j.load("s").state == CountAndSum(3, 6)
    assert list(j.store.verify(deep=True)) == []


def test_field_added_after_compaction_needs_upgrade(open_journal: Open) -> None:
    j = open_journal(state=sum_reducer("total"))
    put(j, 1, 2)
    j.store.compact("s", 2)
    j.close()
    with open_journal(state=sum_reducer("total", "more")) as j, pytest.raises(CorruptRecordError, match="upgrade"):
        j.load("s")
    newer = sum_reducer("total", "more", version=2, upgrade=lambda state: state)
    j = open_journal(state=newer)
    assert msgspec.structs.astuple(j.load("s").state) == (3, 0)
    put(j, 3)
    j.store.compact("s", 4)
    j.close()

    assert msgspec.structs.astuple(open_journal(state=newer).load("s").state) == (6, 3)


def test_upgrade_applies_once_and_only_to_compacted_streams(open_journal: Open) -> None:
    with open_journal(state=sum_reducer("total", snapshot_every=1)) as j:
        put(j, 1, 2)
        put(j, 1, 2, stream="t")
        j.store.compact("s", 2)
    with open_journal(state=sum_reducer("sum", version=2, upgrade=lambda old: {"sum": old["total"] * 100})) as j:
        put(j, 4)
        assert (j.load("s").state.sum, j.load("t").state.sum) == (304, 3)

    with open_journal(state=sum_reducer("sum", version=2)) as j:
        assert j.load("s").state.sum == 304
    with open_journal(state=sum_reducer("total", upgrade=lambda _: {})) as j, pytest.raises(CorruptRecordError):
        j.load("s")


def test_upgrade_within_one_version_never_overwrites_only_snapshot(open_journal: Open) -> None:
    with open_journal(state=sum_reducer("total", "more")) as j:
        put(j, 1, 2)
        j.store.compact("s", 2)
    with open_journal(state=sum_reducer("total", snapshot_every=1, upgrade=lambda old: {"total": old["total"]})) as j:
        put(j, 4)
        with pytest.raises(InvalidCompactionError, match="higher version"):
            j.store.compact("s", j.head())

    assert msgspec.structs.astuple(open_journal(state=sum_reducer("total", "more")).load("s").state) == (7, 7)


def test_earlier_version_cannot_compact_after_replacing_snapshot(open_journal: Open) -> None:
    with open_journal(state=summing(version=2)) as j:
        put(j, 1)
    j = open_journal(state=summing(snapshot_every=1))
    put(j, 2)

    with pytest.raises(InvalidCompactionError, match="version 2"):
        j.store.compact("s", 1)

    assert j.store.compact("s", 1, past_state=True) == 1
    assert j.store.compact("s", 2) == 2


@pytest.mark.parametrize(
    "options",
    [
        {"validate": lambda operation, _: operation},
        {"authorize": lambda _, operation, __: operation},
        {"events": dict[str, int]},
        {"state": Reducer(int, lambda _, operation: operation, int)},
        {"validate": lambda operation, _: int(operation["type"]), "redact": lambda text: text.replace("SECRET", "")},
    ],
)
def test_rejection_does_not_quote_the_payload(open_journal: Open, options: dict[str, Any]) -> None:
    j = open_journal(**options)

    with pytest.raises((TypeError, InvalidOperationError)) as caught:
        j.append("s", {"type": "SECRET"}, op_id="1")

    assert "SECRET" not in repr(caught.value)


def test_field_renamed_after_compaction_raises(open_journal: Open) -> None:
    j = open_journal(state=sum_reducer("total"))
    put(j, 1, 2)
    j.store.compact("s", 2)
    j.close()
    j = open_journal(state=sum_reducer("sum"))

    with pytest.raises(CorruptRecordError):
        j.load("s")
    with pytest.raises(CorruptRecordError):
        put(j, 3)
    j.close()
    assert open_journal(state=sum_reducer("total")).load("s").state.total == 3


def test_changed_default_does_not_alter_compacted_state(open_journal: Open) -> None:

    def item(*fields: Any) -> Any:
        return make_dataclass("Item", [("n", int), *fields])

    def listing(kind: Any) -> Reducer:
        return Reducer(list, lambda state, operation: [*state, operation], GenericAlias(list, kind))

    old, euros, dollars = item(), item(("currency", str, "EUR")), item(("currency", str, "USD"))
    with open_journal(events=old) as j:
        j.append("s", old(1), op_id="1")
    with open_journal(events=euros, state=listing(euros)) as j:
        j.append("s", euros(2), op_id="2")
        j.store.compact("s", 2)

    j = open_journal(events=dollars, state=listing(dollars), check_types="warn")

    assert [(each.n, each.currency) for each in j.load("s").state] == [(1, "EUR"), (2, "EUR")]


@pytest.mark.slow
@pytest.mark.lmdb
def test_state_is_correct_after_map_growth(open_journal: Open) -> None:
    reducer = Reducer(list, lambda state, operation: [*state, operation["n"] * 100_000], list[str], snapshot_every=1)
    j = open_journal(state=reducer, _map_size=1024 * 1024)
    for letter in "abcdefgh":
        j.append("s", {"n": letter}, op_id=letter)

    assert [part[0] for part in j.load("s").state] == list("abcdefgh")
    j.close()
    assert open_journal(state=reducer).load("s").sequence == 8


# Order of hooks


@pytest.fixture
def strict(open_journal: Open) -> tuple[Journal, list[str]]:
    """Return a journal whose hooks are controlled by the operation, and the list of hooks called."""
    hook_calls: list[str] = []

    def validate(operation: Any, _: Any) -> None:
        hook_calls.append("validate")
        if operation.get("invalid"):
            raise ValueError("no good")

    def authorize(_: str, operation: Any, __: Any) -> Any:
        hook_calls.append("authorize")
        return operation.get("answer", True)

    def apply(state: int, operation: Any) -> Any:
        hook_calls.append("apply")
        return state + operation["n"]

    return open_journal(state=Reducer(lambda: 0, apply, int), validate=validate, authorize=authorize), hook_calls


def test_hooks_are_called_in_order(strict: tuple[Journal, list[str]]) -> None:
    j, hook_calls = strict
    j.append("s", {"n": 1}, op_id="1")

    assert hook_calls == ["validate", "authorize", "apply"]


def test_resends_and_conflicts_skip_hooks(strict: tuple[Journal, list[str]]) -> None:
    j, hook_calls = strict
    first = j.append("s", {"n": 1}, op_id="1")
    hook_calls.clear()

    assert j.append("s", {"n": 1}, op_id="1", expected=7) == msgspec.structs.replace(first, repeated=True)
    with pytest.raises(IdentityConflictError):
        j.append("s", {"n": 1, "invalid": True}, op_id="1")
    with pytest.raises(SequenceConflictError):
        j.append("s", {"n": 1, "invalid": True}, op_id="2", expected=0)
    assert hook_calls == []


def test_validate_exception_is_chained_as_cause(strict: tuple[Journal, list[str]]) -> None:
    j, hook_calls = strict
    with pytest.raises(InvalidOperationError, match="no good") as caught:
        j.append("s", {"n": 1, "invalid": True, "answer": False}, op_id="1")

    assert isinstance(caught.value.__cause__, ValueError)
    assert (caught.value.stream, caught.value.op_id, caught.value.position) == ("s", "1", None)
    assert hook_calls == ["validate"]
    assert (j.head(), j.streams()) == (0, [])


@pytest.mark.parametrize("answer, reason", [(False, ANY), ("over the limit", "over the limit")])
def test_authorize_rejection_has_actor_and_reason(strict: tuple[Journal, list[str]], answer: Any, reason: str) -> None:
    j, hook_calls = strict
    with pytest.raises(OperationRefusedError) as caught:
        j.append("s", {"n": 1, "answer": answer}, op_id="1", actor="ann")

    assert (caught.value.stream, caught.value.op_id, caught.value.reason) == ("s", "1", reason)
    assert caught.value.actor == "ann"
    assert "apply" not in hook_calls
    assert j.head() == 0
    put(j, 4)
    assert j.load("s") == Loaded(4, journal.values.Cursor(1), 1)


@pytest.mark.parametrize("answer", [None, 1, 0, [], {}])
def test_invalid_authorize_result_raises_type_error(strict: tuple[Journal, list[str]], answer: Any) -> None:
    j, _ = strict
    with pytest.raises(TypeError, match="authorize"):
        j.append("s", {"n": 1, "answer": answer}, op_id="1")

    assert j.head() == 0


@pytest.mark.parametrize("answer", [False, "too much", "coroutine"])
def test_validate_returning_value_raises_type_error(open_journal: Open, answer: Any) -> None:
    j = open_journal(validate=lambda *_: async_hook() if answer == "coroutine" else answer)
    with pytest.raises(TypeError, match="validate"):
        j.append("s", 1, op_id="1")

    assert j.head() == 0


def test_hooks_get_actor_operation_and_state(open_journal: Open) -> None:
    seen: list[Any] = []

    def validate(operation: Any, account: Account) -> None:
        seen.append(("validate", operation["n"], account.balance))
        account.balance = operation["n"] = 77

    def authorize(actor: str, operation: Any, account: Account) -> bool:
        seen.append((actor, operation["n"], account.balance))
        account.balance = operation["n"] = 88
        return True

    j = open_journal(state=summing(), validate=validate, authorize=authorize)
    put(j, 1, 2, actor="ann")

    assert seen == [("validate", 1, 0), ("ann", 1, 0), ("validate", 2, 1), ("ann", 2, 1)]
    assert j.load("s").state == Account(3, [1, 2])


def test_hooks_without_a_reducer_get_no_state(open_journal: Open) -> None:
    seen: list[Any] = []

    def authorize(actor: str, operation: int, state: Any) -> bool:
        seen.append((actor, operation, state))
        return operation < 3

    j = open_journal(validate=lambda operation, state: seen.append((operation, state)), authorize=authorize)
    with pytest.raises(OperationRefusedError):
        j.append_all("s", [("1", 1), ("3", 3)], actor="ann")

    assert seen == [(1, None), ("ann", 1, None), (3, None), ("ann", 3, None)]
    assert j.head() == 0


def test_append_all_validates_against_intermediate_states(open_journal: Open) -> None:
    seen: list[int] = []

    def validate(_: Any, account: Account) -> None:
        seen.append(account.balance)
        if account.balance > 5:
            raise ValueError("enough")

    j = open_journal(state=summing(), validate=validate)
    j.append_all("s", [("2", {"n": 2}), ("3", {"n": 3}), ("2", {"n": 2})])
    with pytest.raises(InvalidOperationError) as caught:
        j.append_all("s", [("2", {"n": 2}), ("4", {"n": 4}), ("5", {"n": 5})])

    assert seen == [0, 2, 5, 9]
    assert caught.value.op_id == "5"
    assert j.load("s") == Loaded(Account(5, [2, 3]), journal.values.Cursor(2), 2)
    assert j.head() == 2


# Hook failures


def test_apply_exception_rejects_operation(open_journal: Open) -> None:
    j = open_journal(state=summing())
    put(j, 1)
    with pytest.raises(InvalidOperationError, match="thirteen") as caught:
        put(j, 13)

    assert isinstance(caught.value.__cause__, ArithmeticError)
    assert j.load("s") == Loaded(Account(1, [1]), journal.values.Cursor(1), 1)


def test_apply_exception_during_replay_has_position(open_journal: Open) -> None:
    j = open_journal()
    put(j, 1, 13, 2)
    j.close()
    j = open_journal(state=summing())

    with pytest.raises(InvalidOperationError) as caught:
        j.load("s")
    with pytest.raises(InvalidOperationError) as append_error:
        put(j, 4)

    assert [(error.value.position, error.value.op_id) for error in (caught, append_error)] == [(2, "13")] * 2
    assert j.head() == 3
    put(j, 4, stream="t")
    assert len(list(j.read())) == 4


@pytest.mark.slow
@pytest.mark.parametrize(
    "state, detail",
    [
        ({1, 2}, "set"),
        ({"a": float("nan")}, r"\$\.a"),
        (nested(200), None),
        ("x" * (16 * 1024 * 1024), None),
    ],
    ids=["set", "nan", "too deep", "too large"],
)
def test_unserializable_state_rejects_operation(open_journal: Open, state: Any, detail: str | None) -> None:
    j = open_journal(state=Reducer(lambda: None, lambda _, __: state, Any))
    with pytest.raises(InvalidOperationError, match=detail):
        j.append("s", 1, op_id="1")

    assert j.head() == 0


def test_wrong_state_field_type_error_has_path(open_journal: Open) -> None:
    j = open_journal(state=summing(apply=lambda *_: Account("much")))
    with pytest.raises(InvalidOperationError, match=r"\$\.balance"):
        put(j, 1)


def broken() -> Any:
    raise LookupError("no beginning")


@pytest.mark.parametrize("initial, detail", [(broken, "LookupError"), (set, "set")])
def test_invalid_initial_state_fails_load_and_append(open_journal: Open, initial: Any, detail: str) -> None:
    j = open_journal(state=Reducer(initial, lambda state, _: state, Any))
    with pytest.raises(InvalidOperationError, match=detail) as caught:
        j.load("s")
    with pytest.raises(InvalidOperationError, match=detail):
        put(j, 1)

    assert caught.value.stream == "s"
    assert j.head() == 0


class Stop(BaseException):
    pass


@pytest.mark.parametrize(
    "error", [SystemExit(3), KeyboardInterrupt(), Stop(), GeneratorExit(), asyncio.CancelledError()]
)
@pytest.mark.parametrize("hook", ["validate", "authorize", "apply"])
def test_base_exception_from_hook_propagates(open_journal: Open, hook: str, error: BaseException) -> None:

    def raise_on_nine(answer: Any, operation: Any) -> Any:
        if operation["n"] == 9:
            raise error
        return answer

    hooks = {
        "validate": lambda operation, _: raise_on_nine(None, operation),
        "authorize": lambda _, operation, __: raise_on_nine(True, operation),
    }
    apply = raise_on_nine if hook == "apply" else (lambda state, _: state)
    j = open_journal(state=Reducer(lambda: 1, apply, int), **({hook: hooks[hook]} if hook in hooks else {}))
    put(j, 1)
    with pytest.raises(type(error)):
        put(j, 9)
    put(j, 2)

    assert [c.op_id for c in j.read()] == ["1", "2"]


@pytest.mark.slow
@pytest.mark.parametrize("raised", [SystemExit, KeyboardInterrupt, Stop, ValueError])
def test_hook_exception_does_not_fail_concurrent_appends(open_journal: Open, raised: type[BaseException]) -> None:

    def validate(operation: Any, _: Any) -> None:
        if operation["n"] % 3 == 0:
            raise raised

    j = open_journal(state=summing(snapshot_every=4), validate=validate)
    rejected: list[int] = []

    def append(number: int) -> None:
        try:
            j.append("s", {"n": number}, op_id=str(number))
        except (InvalidOperationError, SystemExit, KeyboardInterrupt, Stop):
            rejected.append(number)

    numbers = range(100, 160)
    threads = [threading.Thread(target=append, args=(number,)) for number in numbers]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert sorted(rejected) == [number for number in numbers if number % 3 == 0]
    assert sorted(int(c.op_id) for c in j.read()) == [number for number in numbers if number % 3]
    assert j.load("s").state.entries == [c.data["n"] for c in j.read("s")]
    assert [c.sequence for c in j.read("s")] == list(range(1, 41))


@pytest.mark.parametrize(
    "call", ["head", "append", "load", "close", "stats", "save_cursor", "read", "verify", "effects"]
)
@pytest.mark.parametrize(
    "hook",
    # In a checkout, the digest of a reducer that refers to a handle covers the library's code too.
    ["validate", "authorize", "upcast", *(pytest.param(each, marks=pytest.mark.slow) for each in ("initial", "apply"))],
)
def test_hook_that_calls_the_journal_is_rejected(open_journal: Open, hook: str, call: str) -> None:
    def call_journal(*given: Any) -> Any:
        calls: dict[str, Callable[[], Any]] = {
            "append": lambda: j.append("s", {"n": 5}, op_id="5"),
            "load": lambda: j.load("s"),
            "save_cursor": lambda: j.save_cursor("c", 0),
            "read": lambda: list(j.read()),
            "verify": lambda: list(j.store.verify()),
            "effects": lambda: list(j.effects()),
            "stats": j.store.stats,
        }
        (calls.get(call) or getattr(j, call))()
        raise AssertionError(given)

    j = open_journal()
    j.append("s", {"n": 1, "type": "old"}, op_id="1")
    j.close()
    reducer = summing(**({hook: call_journal} if hook in ("initial", "apply") else {}))
    options = (
        {hook: call_journal}
        if hook in ("validate", "authorize")
        else {"upcast": {"old": call_journal}}
        if hook == "upcast"
        else {}
    )
    j = open_journal(state=reducer, **options)

    with pytest.raises(InvalidOperationError) as caught:
        j.append("s", {"n": 2}, op_id="2")
    assert isinstance(caught.value.__cause__, RuntimeError)

    assert j.head() == 1
    if hook in ("validate", "authorize"):
        assert j.load("s").state.balance == 1


# Several handles


@pytest.mark.slow
def test_concurrent_reducer_versions_keep_separate_states(open_journal: Open, start_peer: Callable[..., Any]) -> None:
    j = open_journal(state=summing(snapshot_every=2))
    peer = start_peer("append_with_state", version=2, snapshot_every=3)
    total = 0
    for number in range(100, 120):
        put(j, number)
        total += number
        peer.send(str(number + 1_000))
        message = peer.expect("loaded")
        total += number + 1_000
        assert message["state"] == -total
        assert j.load("s").state.balance == total
    peer.finish()

    assert j.load("s").sequence == 40


# Invalid arguments


async def async_hook(*_: Any) -> Any:
    pass


@pytest.mark.parametrize(
    "options",
    [
        {"state": Reducer(async_hook, apply_entry, Account)},
        {"state": Reducer(Account, async_hook, Account)},
        {"validate": async_hook},
        {"authorize": async_hook},
        {"upcast": {"old": async_hook}},
        {"state": apply_entry},
        {"state": summing(type=3)},
        {"validate": 1},
        {"validate": lambda operation: None},
        {"authorize": lambda operation, state: True},
        {"upcast": {"old": lambda: 1}},
        {"authorize": "all"},
        {"upcast": [async_hook]},
        {"upcast": {True: apply_entry}},
        {"upcast": {None: lambda old: old}},
        {"upcast": {"old": "new"}},
    ],
)
@pytest.mark.lmdb
def test_invalid_hooks_are_rejected_at_open(open_journal: Open, path: Any, options: dict[str, Any]) -> None:
    with pytest.raises(TypeError):
        open_journal(**options)

    assert not path.exists()


@pytest.mark.parametrize(
    "options, error",
    [
        ({"initial": 1}, TypeError),
        ({"apply": None}, TypeError),
        ({"initial": lambda state: state}, TypeError),
        ({"apply": lambda state: state}, TypeError),
        ({"upgrade": lambda: 1}, TypeError),
        ({"snapshot_every": 0}, ValueError),
        ({"snapshot_every": -1}, ValueError),
        ({"snapshot_every": True}, TypeError),
        ({"snapshot_every": 1.5}, TypeError),
        ({"version": -1}, ValueError),
        ({"version": 1 << 63}, ValueError),
        ({"version": True}, TypeError),
        ({"version": "2"}, TypeError),
    ],
)
def test_invalid_reducer_argument_is_rejected(options: dict[str, Any], error: type[Exception]) -> None:
    with pytest.raises(error, match=next(iter(options))):
        summing(**options)


def test_reducer_version_zero_is_valid() -> None:
    assert summing(version=0).version == 0


def test_deep_verify_needs_no_reducer(open_journal: Open) -> None:
    j: Any = open_journal()

    assert list(j.store.verify(deep=True)) == []
    with pytest.raises(TypeError, match="deep"):
        j.store.verify(deep=1)

"""`execute`, `Transaction` and `Refused`."""

import contextlib
import operator
import threading
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from datetime import timedelta
from functools import partial, wraps
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import AlreadyCommitted, IdentityConflictError, Journal, Reducer, Refused, Transaction
from journal.errors import EffectPrunedError, InvalidOperationError, OperationRefusedError
from tests.support.cli import run
from tests.support.operators import BY

Open = Callable[..., Journal]

BALANCE = Reducer(int, operator.add, int, snapshot_every=3)
SCRIPT: list[Callable[[Transaction], Any]] = []
"""What each further run of `scripted` does."""


def transfer(tx: Transaction, sender: str, recipient: str, cents: int) -> None:
    if tx.load(sender) < cents:
        raise Refused("insufficient funds")
    tx.append(sender, -cents)
    tx.append(recipient, cents)


def deposit(tx: Transaction, account: str, amounts: list[int]) -> None:
    while amounts:
        tx.append(account, amounts.pop(0))


def scripted(tx: Transaction) -> Any:
    return SCRIPT.pop(0)(tx)


def execute_runs(j: Journal, *runs: Callable[[Transaction], Any]) -> list[Any]:
    SCRIPT[:] = runs
    return j.execute(scripted, key="scripted")


def meanwhile(function: Callable[..., object], *arguments: Any, **options: Any) -> None:
    """Call the journal as another request would."""
    Context().run(function, *arguments, **options)


def as_repeats(events: list[Any]) -> list[Any]:
    return [replace(event, repeated=True) for event in events]


@pytest.fixture
def bank(open_journal: Open) -> Iterator[Journal]:
    j = open_journal(state=BALANCE)
    j.append("ann", 10, op_id="opening")
    yield j
    assert list(j.store.verify(deep=True)) == []


def test_retry_returns_the_first_events_although_the_command_now_refuses(bank: Journal) -> None:
    key = uuid.UUID(int=1)
    first: list[Any] = bank.execute(transfer, "ann", "bob", 10, key=key, actor="ann", metadata={"try": "1"})
    head = bank.head()

    again = bank.execute(transfer, "ann", "bob", 10, key=str(key), actor="ann", metadata={"try": "2"})

    assert [(each.stream, each.data) for each in first] == [("ann", -10), ("bob", 10)]
    assert [(each.op_id, each.actor, each.metadata) for each in first] == [(str(key), "ann", {"try": "1"})] * 2
    assert list(bank.read())[1:] == first
    assert again == as_repeats(first)
    assert bank.head() == head


@pytest.mark.parametrize("amounts", [[], [1, 2]])
def test_retry_returns_the_first_events_whatever_the_command_decides(bank: Journal, amounts: list[int]) -> None:
    first = execute_runs(bank, lambda tx: deposit(tx, "ann", amounts.copy()))
    head = bank.head()

    for account, others in [("ann", []), ("ann", [1]), ("ann", [1, 2]), ("ann", [1, 2, 3]), ("ann", [9]), ("bob", [1])]:
        assert execute_runs(bank, partial(deposit, account=account, amounts=others)) == as_repeats(first)

    assert [each.data for each in first] == amounts
    assert bank.head() == head


@pytest.mark.parametrize("error", [Refused("no"), StopIteration()])
def test_exception_stores_nothing_and_leaves_the_key_unused(bank: Journal, error: Exception) -> None:
    def fail(tx: Transaction) -> None:
        tx.append("ann", tx.load("ann"))
        raise error

    with pytest.raises((type(error), RuntimeError)) as caught:  # A coroutine cannot raise StopIteration.
        execute_runs(bank, fail)

    assert error in (caught.value, caught.value.__cause__)
    assert bank.head() == 1
    assert not bank.execute(deposit, "bob", [1], key="scripted")[0].repeated


def test_rejection_by_a_hook_stores_nothing(open_journal: Open) -> None:
    j = open_journal(authorize=lambda actor, cents, state: cents < 5)

    with pytest.raises(OperationRefusedError):
        j.execute(deposit, "ann", [1, 5], key="r1")

    assert j.head() == 0


@pytest.mark.parametrize("decision", ["ann", "bob", "nothing", "refuse"])
@pytest.mark.parametrize("is_reset", [False, True])
def test_command_runs_again_if_a_loaded_stream_changes(bank: Journal, decision: str, is_reset: bool) -> None:
    def outdated(tx: Transaction) -> None:
        tx.load("ann")
        if is_reset:
            meanwhile(bank.store.reset, "ann")
        meanwhile(bank.append, "ann", 1, op_id="other")
        if decision == "refuse":
            raise Refused
        if decision != "nothing":
            tx.append(decision, tx.load("ann"))

    (event,) = execute_runs(bank, outdated, lambda tx: tx.append("bob", tx.load("ann")))

    assert event.data == bank.load("bob").state == (1 if is_reset else 11)


def test_change_after_the_wait_timeout_raises_sequence_conflict(open_journal: Open) -> None:
    j = open_journal(state=BALANCE, wait_timeout=0)

    with pytest.raises(journal.SequenceConflictError) as caught:
        execute_runs(j, lambda tx: meanwhile(j.append, "ann", tx.load("ann"), op_id="other"))

    assert (caught.value.stream, caught.value.sequence, caught.value.expected) == ("ann", 1, 0)


def test_concurrent_requests_and_retries_never_overdraw(bank: Journal) -> None:
    def request(number: int) -> list[Any]:
        with contextlib.suppress(Refused):
            return bank.execute(transfer, "ann", "bob", 1, key=str(number // 2))
        return []

    with ThreadPoolExecutor(6) as pool:
        results = list(pool.map(request, range(28)))

    assert list(map(as_repeats, results[::2])) == list(map(as_repeats, results[1::2]))
    assert sum(not events[0].repeated for events in results if events) == 10
    assert (bank.load("ann").state, bank.load("bob").state) == (0, 10)


def test_load_includes_the_commands_own_events(bank: Journal) -> None:
    def double(tx: Transaction) -> None:
        tx.append("ann", 1)
        with pytest.raises(InvalidOperationError):
            tx.append("ann", object())
        for stream in ("ann", "bob", "ann"):
            tx.append(stream, tx.load("ann"))

    assert [each.data for each in execute_runs(bank, double)] == [1, 11, 22, 22]
    assert bank.load("ann").state == 44


def test_command_gets_copies_and_its_ids_never_collide_with_those_of_another_key(j: Journal) -> None:
    amounts = [1, 1]

    ids = [each.op_id for key in ("a", "a#2", "a#") for each in j.execute(deposit, "ann", amounts, key=key)]

    assert ids == ["a", "a#2", "a##2", "a##2#2", "a##", "a###2"]


def test_key_of_another_request_raises_identity_conflict(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    j.execute(deposit, "ann", [1], key="r1")

    for account, actor in [("bob", ""), ("ann", "eve")]:
        with pytest.raises(IdentityConflictError, match="For a separate request, use a new key"):
            j.execute(deposit, account, [1], key="r1", actor=actor)
    for attribute in ("__module__", "__qualname__"):
        with monkeypatch.context() as patch:
            renamed = deposit
            patch.setattr(renamed, attribute, "other")
            patch.delitem(globals(), "deposit")  # The old name would count as an alias.
            with pytest.raises(IdentityConflictError):
                j.execute(renamed, "ann", [1], key="r1")

    assert j.head() == 2


@pytest.mark.parametrize("modules", [("__main__", "bank"), ("bank", "__main__"), ("__mp_main__", "bank")])
def test_script_matches_any_module(j: Journal, monkeypatch: pytest.MonkeyPatch, modules: tuple[str, str]) -> None:
    for module, is_repeat in zip(modules, (False, True), strict=True):
        monkeypatch.setattr(deposit, "__module__", module)
        assert j.execute(deposit, "ann", [1], key="r1")[0].repeated is is_repeat


def test_equal_events_of_an_append_become_those_of_the_command(bank: Journal) -> None:
    first = bank.append_across([("ann", "r1", -5), ("bob", "r1", 5)])

    assert bank.execute(transfer, "ann", "bob", 5, key="r1") == as_repeats(first)
    bank.execute(transfer, "ann", "bob", 5, key="r2")
    assert bank.execute(transfer, "ann", "bob", 5, key="r1") == as_repeats(first)


@pytest.mark.parametrize("amounts", [[9], [10, 1]])
def test_other_or_fewer_events_of_an_append_raise_identity_conflict(bank: Journal, amounts: list[int]) -> None:
    with pytest.raises(IdentityConflictError):
        bank.execute(deposit, "ann", amounts, key="opening")

    assert bank.head() == 1


@pytest.mark.parametrize("actions", ["reset", "compact", "compact reset", "erase", "erase reset"])
def test_retry_after_maintenance_returns_a_result_for_each_event(path: Any, actions: str) -> None:
    with journal.open(path, create=True, state=BALANCE) as j:
        j.append("ann", 10, op_id="opening")
        first = j.execute(transfer, "ann", "bob", 5, key="r1")
        if "compact" in actions:
            j.store.compact("bob", j.head())
        if "erase" in actions:
            j.admin.erase_stream("bob", **BY)
        if "reset" in actions:
            j.store.reset("bob")
        if isinstance(path, Path):
            j.store.reindex()

        again = j.execute(transfer, "ann", "bob", 5, key="r1")

        assert [(each.position, each.repeated) for each in again] == [(each.position, True) for each in first]
        assert isinstance(again[1], AlreadyCommitted) is (actions != "reset")
        assert list(j.store.verify()) == []
    if actions != "erase":
        with journal.open(path, state=BALANCE, wait_timeout=1) as j:
            assert len(j.execute(transfer, "bob", "ann", 0, key="r2")) == 2


def test_retry_after_pruning_raises(bank: Journal) -> None:
    bank.execute(transfer, "ann", "bob", 5, key="r1")
    assert bank.store.prune_effects(older_than=timedelta(0)) == 1

    with pytest.raises(EffectPrunedError, match="command with the key 'r1' has already happened"):
        bank.execute(transfer, "ann", "bob", 5, key="r1")

    assert bank.load("bob").state == 5


def test_retry_returns_more_events_than_one_read_holds() -> None:
    with journal.open(":memory:") as j:
        first = j.execute(deposit, "ann", list(range(300)), key="r1")

        assert j.execute(deposit, "ann", list(range(300)), key="r1") == as_repeats(first)


def test_backup_keeps_the_key(bank: Journal, tmp_path: Path) -> None:
    first = bank.execute(transfer, "ann", "bob", 10, key="r1")
    bank.store.backup(tmp_path / "backup")

    with journal.open(tmp_path / "backup", state=BALANCE) as restored:
        assert restored.execute(transfer, "ann", "bob", 10, key="r1") == as_repeats(first)


@pytest.mark.slow
def test_move_keeps_the_key(tmp_path: Path, postgres_url: str) -> None:
    with journal.open(tmp_path / "old", create=True) as j:
        first = execute_runs(j, lambda tx: tx.append("ann", 1))

    assert run("store", "move", tmp_path / "old", postgres_url).exit_code == 0

    with journal.open(postgres_url) as j:
        assert execute_runs(j, lambda tx: tx.append("bob", 2)) == as_repeats(first)


def test_function_that_cannot_be_a_command_raises_type_error(j: Journal) -> None:
    def closure(tx: Transaction) -> None:
        tx.append("ann", j.path)

    def with_default(tx: Transaction, captured: str = j.path) -> None:
        pass

    def generator(tx: Transaction) -> Iterator[int]:
        yield 1

    async def coroutine(tx: Transaction) -> None:
        pass

    def returning(tx: Transaction) -> list[int]:
        return [1]

    functions: list[Any] = [closure, with_default, generator, coroutine, returning]
    for function in [*functions, lambda tx: None, partial(scripted), threading.Event().wait, None]:
        with pytest.raises(TypeError, match="command"):
            j.execute(function, key="r1")

    assert j.head() == 0


def test_invalid_key_or_argument_raises(j: Journal) -> None:
    missing_header: Any = None
    unserializable: Any = object()

    with pytest.raises(TypeError, match="key must be a str"):
        j.execute(deposit, "ann", [1], key=missing_header)
    with pytest.raises(TypeError, match="arguments of command deposit"):
        j.execute(deposit, "ann", unserializable, key="r1")
    for key in ("", "#" * 1025):
        with pytest.raises(ValueError, match="key"):
            j.execute(deposit, "ann", [1], key=key)


def test_journal_inside_and_transaction_outside_a_command_raise(bank: Journal) -> None:
    kept: list[Transaction] = []

    with pytest.raises(RuntimeError, match="may not call a journal"):
        execute_runs(bank, lambda _: bank.load("ann"))
    execute_runs(bank, kept.append)
    with pytest.raises(RuntimeError, match="has ended"):
        kept[0].append("ann", 1)


def with_amount(cents: int) -> Callable[[Callable[..., None]], Callable[..., None]]:
    return lambda command: wraps(command)(lambda tx, account: command(tx, account, [cents]))


@with_amount(5)
def give_bonus(tx: Transaction, account: str, amounts: list[int]) -> None:
    deposit(tx, account, amounts)


def test_wrapper_is_a_command_only_if_its_module_declares_it(j: Journal) -> None:
    assert len(j.execute(give_bonus, "ann", key="bonus")) == 1
    with pytest.raises(TypeError, match="closure"):
        j.execute(with_amount(99)(deposit), "ann", key="other")


def test_retry_keeps_the_order_of_events_that_an_append_has_stored(open_journal: Open) -> None:
    j = open_journal(state=BALANCE)
    j.append_across([("dan", "k", 0), ("eve", "k", 0)])

    for _ in range(2):
        assert [each.stream for each in j.execute(transfer, "eve", "dan", 0, key="k")] == ["eve", "dan"]


def test_retry_after_the_key_was_erased_raises(path: Path) -> None:
    with journal.open(path, create=True) as j:
        j.execute(deposit, "ann", [5], key="1")
        j.admin.erase_effect(("journal.command", "1"), **BY)

        with pytest.raises(EffectPrunedError):
            j.execute(deposit, "ann", [5], key="1")
